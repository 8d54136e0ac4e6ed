package deploycmd

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/composefile"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackDiff is the command `stack diff`.
type StackDiff struct {
	Stack  string  `arg:"" complete:"stack" help:"Name of the stack."`
	From   *uint64 `arg:"" optional:"" help:"Number of the first deploy. Default: the deploy before the current one."`
	To     *uint64 `arg:"" optional:"" help:"Number of the second deploy. Default: the current one."`
	Output string  `short:"o" enum:"diff,json,yaml" default:"diff" help:"Output format: diff, json or yaml." placeholder:"FORM"`
}

// Help returns the text below the usage line.
func (StackDiff) Help() string {
	return "Changed files appear with their path and size.\n\nExamples:\n\n    warrenctl stack diff shop\n    warrenctl stack diff shop 40 41"
}

// Run runs the command.
func (c *StackDiff) Run(ctx context.Context, s *command.Session) error {
	res, err := s.Stacks.ListStackDeploys(ctx, &warrenv1.ListStackDeploysRequest{Name: c.Stack})
	if err != nil {
		return err
	}
	kept, current := map[uint64]*warrenv1.StackSpec{0: {}}, uint64(1) // the first deploy is compared with nothing
	for _, d := range res.GetDeploys() {
		kept[d.GetNumber()], current = d.GetSpec(), max(current, d.GetNumber())
	}
	from, to := *cmp.Or(c.From, new(current-1)), *cmp.Or(c.To, &current)
	for _, number := range []uint64{from, to} {
		if kept[number] == nil {
			return fmt.Errorf("stack %s has no stored deploy %d: see `warrenctl stack history %[1]s`; "+
				"`warrenctl history %[1]s --diff --since 1y` shows older changes", c.Stack, number)
		}
	}
	lines, err := composefile.Diff(c.Stack, kept[from], kept[to])
	switch {
	case err != nil:
		return err
	case c.Output != "diff":
		return output.Value(s.Out, c.Output, map[string]any{"stack": c.Stack, "from": from, "to": to, "lines": append([]string{}, lines...)})
	case len(lines) == 0:
		s.Err.Printf("Deploys %d and %d have the same settings.", from, to)
	}
	_, err = io.WriteString(s.Out, view.DiffLines(s.Out, "", lines))
	return err
}

// takeFiles returns the lines of a diff about the sent files of two templates, and makes the templates equal in
// this respect. Templates only have the names of hidden secrets, so paths and sizes come from the stack's deploys.
func takeFiles(ctx context.Context, s *command.Session, stack string, before, after *warrenv1.TaskSpec) (lines []string) {
	if stack == "" {
		return nil
	}
	res, _ := s.Stacks.ListStackDeploys(ctx, &warrenv1.ListStackDeploysRequest{Name: stack}) // without them, the templates stay
	described := map[string]string{}
	for _, d := range res.GetDeploys() {
		for _, secret := range d.GetSpec().GetSecrets() {
			described[fmt.Sprint(secret.GetSpec().GetName(), "/", secret.GetVersion())] = composefile.SentFiles(secret)
		}
	}
	for _, old := range before.GetContainer().GetSecrets() {
		next := specs.FilesUse(after.GetContainer(), old.GetName())
		was, is := described[fmt.Sprint(old.GetName(), "/", old.GetVersion())], described[fmt.Sprint(next.GetName(), "/", next.GetVersion())]
		if was != "" && is != "" && was != is {
			lines, next.Version = append(lines, "- "+was, "+ "+is), old.GetVersion()
		}
	}
	return lines
}
