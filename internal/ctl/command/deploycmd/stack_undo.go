package deploycmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/datacmd"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackHistory is the command `stack history`.
type StackHistory struct {
	output.ListFlags `set:"columns={{.Deploy}}: {{.Images}}"`
	Stack            string `arg:"" complete:"stack" help:"Name of the stack."`
}

// Help returns the text below the usage line.
func (StackHistory) Help() string {
	return "The cluster keeps the last 10 deploys. A deploy counts as failed if one of its services failed to run, is stuck, or was " +
		"rolled back or paused after a failure.\n\nExample:\n\n    warrenctl stack history shop"
}

// Run runs the command.
func (c *StackHistory) Run(ctx context.Context, s *command.Session) error {
	res, err := s.Stacks.ListStackDeploys(ctx, &warrenv1.ListStackDeploysRequest{Name: c.Stack})
	if err != nil {
		return err
	}
	if err := c.List(s.Out, view.StackDeploys(res.GetDeploys(), s.Now())); err != nil || c.Quiet {
		return err
	}
	// A refused commit, and one without changes, has no deploy.
	if stack, _ := getStack(ctx, s, c.Stack); stack.GetEntry().GetGit() != nil {
		s.Err.Printf("%s: %s", c.Stack, stack.GetEntry().GetGit().GetMessage())
	}
	return nil
}

// StackRollback is the command `stack rollback`.
type StackRollback struct {
	To     *uint64 `help:"Number of the deploy, as in the output of \"stack history\". Default: the deploy before the current one." placeholder:"DEPLOY"`
	DryRun bool    `aliases:"plan" help:"Change nothing. Show what would change."`
	Output string  `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json or yaml." placeholder:"FORM"`
	command.LookOn
	Stack string `arg:"" complete:"stack" help:"Name of the stack."`
}

// Help returns the text below the usage line.
func (StackRollback) Help() string {
	return "Restores all services, and the versions of secrets and configs that they used. Data in volumes stays as it is, and migrations that have succeeded do not run again.\n\nExample:\n\n    warrenctl stack rollback shop --to 3"
}

// Run runs the command.
func (c *StackRollback) Run(ctx context.Context, s *command.Session) error {
	to := uint64(0)
	if c.To != nil {
		if to = *c.To; to == 0 {
			return failure.Usagef("--to: deploys start at 1: see `warrenctl stack history %s`; without --to, the stack returns to the previous deploy", c.Stack)
		}
	}
	if !c.DryRun {
		return rollBackStack(ctx, c.LookOn, s, c.Stack, to, true, c.Output)
	}
	res, err := s.Stacks.RollBackStack(ctx, &warrenv1.RollBackStackRequest{Name: c.Stack, Deploy: to, DryRun: true})
	switch {
	case err != nil:
		return err
	case c.Output != "text":
		return output.Document(s.Out, c.Output, res)
	}
	s.Warn(res.GetWarnings()...)
	return errors.Join(showFolders(s, res.GetFolders(), nil, true), showStackPlan(s, res.GetChanges()))
}

// rollBackStack returns a stack to an earlier deploy and shows the progress. If the parameter `to`
// is 0, this is the deploy before the current one. The parameter `form` is the output format. Unless the user
// has `chosen` the deploy, the request does not name it, so that the managers skip its aborted versions.
func rollBackStack(ctx context.Context, l command.LookOn, s *command.Session, name string, to uint64, chosen bool, form string) error {
	req := &warrenv1.RollBackStackRequest{Name: name}
	if chosen {
		req.Deploy = to
	}
	res, err := s.Stacks.RollBackStack(ctx, req)
	if err != nil {
		return err
	}
	s.Warn(res.GetWarnings()...)
	if !l.Quiet {
		where := "the previous deploy"
		if to > 0 {
			where = fmt.Sprintf("deploy %d", to)
		}
		s.Err.Printf("%s returns to %s.", name, where)
	}
	if form != "text" {
		err = output.Document(s.Out, form, res)
	} else {
		if err = showStackChanges(s, name, res.GetChanges(), l.Quiet); !l.Quiet {
			err = errors.Join(err, showFolders(s, res.GetFolders(), nil, false))
		}
	}
	if err != nil || l.Detach {
		return err
	}
	err = progress.FollowStack(ctx, s.Client, l.Streams(s), progress.Stack{
		Name: name, Services: stackTargets(res.GetStack(), res.GetChanges(), true),
		Continues: fmt.Sprintf("Stopped watching; the rollback of %s continues. Watch it with `warrenctl stack services %s`.", name, name),
	}, l.Limits(s))
	if err == nil {
		datacmd.WarnOfLateWrites(ctx, s, res.GetFolders(), res.GetChanges())
	}
	return err
}

// StackRm is the command `stack rm`.
type StackRm struct {
	command.Planned
	command.LookOn
	Volumes bool     `short:"v" help:"Also delete the volumes of the stacks, with their data."`
	Stacks  []string `arg:"" name:"stack" complete:"stack" help:"Names of the stacks."`
}

// Help returns the text below the usage line.
func (StackRm) Help() string {
	return "Waits until the services, networks, secrets and configs are gone. The volumes and their data are kept, unless you add " +
		"--volumes. To delete them later, run the command again with --volumes. Folder volumes, which Warren creates for bind mounts " +
		"such as ./data, are always kept: `volume rm` deletes them.\n\nExample:\n\n    warrenctl stack rm shop"
}

// Run runs the command.
func (c *StackRm) Run(ctx context.Context, s *command.Session) error {
	removals, failed := removeStacks(ctx, s, c.Stacks, c.Volumes)
	return errors.Join(failed, followRemovals(ctx, c.LookOn, s, removals))
}

// removeStacks starts the removal of stacks. The managers refuse to remove a stack while the services
// of another one use it. If the other stack is removed, too, removeStacks tries again after that, so
// the order of the names does not matter. If the stacks use each other, the managers remove them only
// if the requests name all of them.
func removeStacks(ctx context.Context, s *command.Session, names []string, volumes bool) ([]stackRemoval, error) {
	var removals []stackRemoval
	var failed []error
	var together []string
	for len(names) > 0 {
		var refused []string
		var reasons []error
		before := len(removals)
		for _, name := range names {
			switch removal, err := removeStack(ctx, s, name, volumes, together...); {
			case err == nil:
				removals = append(removals, removal)
			case connect.CodeOf(err) == connect.CodeNotFound:
				// As in Docker, this is no failure, so that scripts can remove a stack in any case.
				s.Err.Printf("Nothing found in stack: %s", name)
			case connect.CodeOf(err) == connect.CodeFailedPrecondition:
				refused = append(refused, name)
				if !slices.ContainsFunc(reasons, func(other error) bool { return other.Error() == err.Error() }) {
					reasons = append(reasons, err)
				}
			default:
				failed = append(failed, err)
			}
		}
		names = refused
		if len(removals) > before {
			continue
		}
		if together != nil || len(refused) < 2 {
			failed = append(failed, reasons...)
			break
		}
		together = refused
	}
	return removals, errors.Join(failed...)
}

// stackRemoval is a stack that is being removed.
type stackRemoval struct {
	progress.Stack
	// kept are the names of its ordinary volumes that are not deleted.
	kept []string
	// folders are its volumes that stand for folders, by name.
	folders map[string]*warrenv1.VolumeFolder
}

// removeStack starts the removal of a stack. The parameter `together` contains the names of stacks
// that the caller removes too, and that may use this stack.
func removeStack(ctx context.Context, s *command.Session, name string, volumes bool, together ...string) (stackRemoval, error) {
	r := stackRemoval{Stack: progress.Stack{
		Name: name, Removal: true,
		Continues: fmt.Sprintf("Stopped watching; the removal of %s continues. The same command watches it again.", name),
	}}
	was, err := getStack(ctx, s, name)
	if err != nil && (!volumes || connect.CodeOf(err) != connect.CodeNotFound) { // a removed stack can have left volumes
		return r, err
	}
	for _, e := range was.GetEntry().GetServices() {
		r.Services = append(r.Services, progress.Target{Name: e.GetService().GetSpec().GetName(), Removal: true})
	}
	res, err := s.Stacks.DeleteStack(ctx, &warrenv1.DeleteStackRequest{Name: name, Volumes: volumes, TogetherWith: together})
	if err != nil {
		return r, err
	}
	r.folders = res.GetKeptFolders()
	r.kept = slices.DeleteFunc(res.GetKeptVolumes(), func(name string) bool { return r.folders[name] != nil })
	return r, s.Print(name)
}

// followRemovals shows the progress of removals, then the names of the volumes that are kept.
func followRemovals(ctx context.Context, l command.LookOn, s *command.Session, removals []stackRemoval) error {
	var failed []error
	var kept []string
	folders := map[string]*warrenv1.VolumeFolder{}
	for _, r := range removals {
		kept = append(kept, r.kept...)
		maps.Copy(folders, r.folders)
		if !l.Detach && ctx.Err() == nil {
			failed = append(failed, progress.FollowStack(ctx, s.Client, l.Streams(s), r.Stack, l.Limits(s)))
		}
	}
	if len(kept) > 0 && !l.Quiet {
		s.Err.Printf("Volumes with their data are kept: %s. Delete them with `warrenctl volume rm %s`.", strings.Join(kept, ", "), strings.Join(kept, " "))
	}
	datacmd.NoteKeptFolders(s, folders)
	return errors.Join(failed...)
}
