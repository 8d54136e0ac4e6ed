package datacmd

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackMirror is the command `stack mirror`.
type StackMirror struct {
	Size   []string `sep:"none" help:"Size of all volumes, or of one, as in db=20G or ./data=5G. Default: three times the data." placeholder:"[NAME=]SIZE"`
	DryRun bool     `aliases:"plan" help:"Change nothing. Show the sizes, the nodes and the services that stop."`
	Force  bool     `short:"f" aliases:"yes" help:"Do not ask for confirmation."`
	Output string   `short:"o" enum:"text,json,yaml" default:"text" help:"Format of the plan: text, json or yaml." placeholder:"FORM"`
	Stack  string   `arg:"" complete:"stack" help:"Name of the stack."`
	mirrorWait
}

// Help returns the text below the usage line.
func (StackMirror) Help() string {
	return "Converts the stack's volumes, and its writable folders such as ./data, to mirrored volumes. Warren shows the plan, " +
		"copies the files while the tasks run, and then stops the services once to copy the last changes.\n\n" +
		"Examples:\n\n    warrenctl stack mirror shop --dry-run\n    warrenctl stack mirror shop --size ./data/db=20G"
}

func (c *StackMirror) request() (*warrenv1.MirrorStackRequest, error) {
	req := &warrenv1.MirrorStackRequest{Stack: c.Stack, Sizes: map[string]int64{}, DryRun: true}
	for i, flag := range c.Size {
		at := strings.LastIndex(flag, "=")
		var size specflags.DiskSize
		if err := size.UnmarshalText([]byte(flag[at+1:])); err != nil {
			return nil, failure.Usagef("--size: %v", err)
		}
		if problem := specs.CheckMirrorSize(int64(size)); problem != "" {
			return nil, failure.Usagef("--size: %s", problem)
		}
		switch name := flag[:max(at, 0)]; {
		case at < 0:
			req.SizeBytes = int64(size)
		case name == "":
			return nil, failure.Usagef("--size %s: write SIZE or NAME=SIZE", flag)
		case slices.ContainsFunc(c.Size[:i], func(earlier string) bool { return strings.HasPrefix(earlier, name+"=") && earlier != flag }):
			return nil, failure.Usagef("--size names %s twice", name)
		case strings.Contains(name, "/") && !strings.HasPrefix(name, "../") && !path.IsAbs(name):
			req.Sizes["./"+path.Clean(name)] = int64(size)
		default:
			req.Sizes[name] = int64(size)
		}
	}
	return req, nil
}

// Run runs the command.
func (c *StackMirror) Run(ctx context.Context, s *command.Session) error {
	req, err := c.request()
	if err != nil {
		return err
	}
	plan, _, err := c.call(ctx, s, req)
	if err != nil {
		return err
	}
	if err := c.showPlan(s, plan); err != nil {
		return err
	}
	volumes := slices.DeleteFunc(slices.Clone(plan.GetVolumes()), (*warrenv1.PlannedMirror).GetUnchanged)
	switch {
	case c.DryRun || len(volumes) == 0:
		s.Err.Printf("Nothing has changed.")
		return nil
	case !c.Force:
		if err := s.Confirm(ctx, "Mirror "+texts.Plural(len(volumes), "volume")+"?", "--force"); err != nil {
			return err
		}
	}
	req.DryRun, req.Sizes = false, map[string]int64{}
	var users volumeUsers
	for _, v := range volumes {
		req.Sizes[v.GetName()] = v.GetSizeBytes() // the sizes that the user has seen
		of := usersOf(ctx, s, v.GetName())
		users = volumeUsers{working: distinct(users.working, of.working), warnings: distinct(users.warnings, of.warnings)}
	}
	_, last, err := c.call(ctx, s, req)
	if err != nil {
		if ctx.Err() != nil || client.Transient(err) {
			s.Err.Printf("The conversion has ended early. No data is lost, and stopped tasks start again. " +
				"Some volumes may be mirrored already; the same command converts the others.")
		}
		return err
	}
	return c.finish(ctx, s, volumes, last, users)
}

func distinct(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

func (c *StackMirror) showPlan(s *command.Session, plan *warrenv1.MirrorStackResponse) error {
	defer s.Warn(slices.Concat(plan.GetLeftOut(), plan.GetWarnings())...)
	if c.Output != "text" {
		return output.Document(s.Out, c.Output, plan)
	}
	return output.ListFlags{}.List(s.Out, view.MirrorPlan(plan.GetVolumes()))
}

// call sends a request, and shows its progress. It returns the plan, and the last progress.
func (c *StackMirror) call(
	ctx context.Context, s *command.Session, req *warrenv1.MirrorStackRequest,
) (plan *warrenv1.MirrorStackResponse, last *warrenv1.MirrorVolumeResponse, err error) {
	stream, err := s.Volumes.MirrorStack(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	defer stream.Close()
	shown := newCopyProgress(c.look().Streams(s), c.Stack)
	defer shown.End()
	for msg, err := range rpc.Messages(stream) {
		switch last = msg.GetProgress(); {
		case err != nil:
			return nil, nil, err
		case last == nil:
			plan = msg
		default:
			showConversion(shown, last)
		}
	}
	if plan == nil || !req.GetDryRun() && last.GetPhase() != warrenv1.MovePhase_MOVE_PHASE_DONE {
		return nil, nil, errors.New("the manager ended the call before it was complete: see `warrenctl volume ls`")
	}
	return plan, last, nil
}

// finish waits for the second copies and the services. The results go to standard error, so that standard
// output has only the plan.
func (c *StackMirror) finish(
	ctx context.Context, s *command.Session, volumes []*warrenv1.PlannedMirror, last *warrenv1.MirrorVolumeResponse, users volumeUsers,
) error {
	s.Err.Printf("Converted %s%s.", texts.Plural(len(volumes), "volume"), texts.WithPrefix("; the tasks were stopped for ", pauseOf(last)))
	if c.Detach {
		return nil
	}
	for _, v := range volumes {
		result, err := c.settle(ctx, s, v.GetName())
		if err != nil {
			return err
		}
		s.Err.Printf("%s", result)
	}
	look := c.look()
	look.Quiet = look.Quiet || !s.Err.Terminal
	return awaitUsers(ctx, s, look, users, "the volumes are converted")
}

// pauseOf returns how long the tasks were stopped. It returns "" if the conversion stopped no task.
func pauseOf(last *warrenv1.MirrorVolumeResponse) string {
	if last.GetStoppedAt() == nil || last.GetDowntime() == nil {
		return ""
	}
	return last.GetDowntime().AsDuration().Round(100 * time.Millisecond).String()
}

func showConversion(shown *copyProgress, msg *warrenv1.MirrorVolumeResponse) {
	preparing := ""
	if msg.GetTotalBytes() == 0 {
		preparing = "creating the copies"
	}
	shown.update(msg, preparing, "starting the tasks")
}
