package datacmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mirrorWait contains the flags of commands that wait for a mirrored volume.
type mirrorWait struct {
	Detach  bool           `group:"Progress" help:"Do not wait until both copies of a mirrored volume are up to date."`
	Quiet   bool           `short:"q" group:"Progress" help:"Wait, but show no progress."`
	Timeout *time.Duration `group:"Progress" help:"Stop waiting after this time; 0 for no limit. Default: no limit on a terminal; in scripts, stop after 10m without progress." placeholder:"DURATION"`
}

func (w mirrorWait) look() command.LookOn {
	return command.LookOn{Detach: w.Detach, Quiet: w.Quiet, Timeout: w.Timeout, Monitor: time.Second}
}

// until shows the progress of a mirrored volume until `done` reports true.
func (w mirrorWait) until(ctx context.Context, s *command.Session, name string, done func(*warrenv1.VolumeEntry) bool) (*warrenv1.VolumeEntry, error) {
	return progress.FollowMirror(ctx, s.Client, w.look().Streams(s), name, w.look().Limits(s), done)
}

// settle waits for the second copy and the size of a mirrored volume. It returns a sentence that says where
// the copies are, or why there is only one. It fails if tasks cannot use the volume, or if it cannot grow.
func (w mirrorWait) settle(ctx context.Context, s *command.Session, name string) (result string, err error) {
	e, err := w.until(ctx, s, name, progress.Settled)
	if err != nil {
		return "", err
	}
	members, why := view.MirrorMembers(e), output.OneLine(e.GetCondition().GetReason())
	start := fmt.Sprintf("Volume %s (%s)", name, view.Memory(e.GetVolume().GetSpec().GetSizeBytes()))
	switch {
	case e.GetCondition().GetState() == warrenv1.ConditionState_CONDITION_STATE_DOWN || view.MirrorGrows(e):
		return "", fmt.Errorf("volume %s: %s; the managers keep trying: see `warrenctl why volume %[1]s`", name, why)
	case view.MirrorState(e) != view.MirrorHealthy || len(members) < 2:
		return start + " is degraded: " + why + ".", nil
	}
	return fmt.Sprintf("%s is mirrored on %s and %s.", start, view.MirrorHost(members[0]), view.MirrorHost(members[1])), nil
}

// WarnOfUnknownMirrors names the mirrored volumes among the given ones that nodes have, but the cluster does
// not know. After a restore of the managers, a new volume with the same name would be empty.
func WarnOfUnknownMirrors(ctx context.Context, s *command.Session, volumes ...*warrenv1.VolumeSpec) {
	if !slices.ContainsFunc(volumes, (*warrenv1.VolumeSpec).GetMirrored) {
		return
	}
	// The warning is only additional information.
	unknown, _ := rpc.All(ctx, s.Volumes.ListVolumes, func(token string) *warrenv1.ListVolumesRequest {
		return &warrenv1.ListVolumesRequest{PageToken: token}
	}, (*warrenv1.ListVolumesResponse).GetUnknown)
	for _, v := range volumes {
		if slices.ContainsFunc(unknown, func(e *warrenv1.VolumeEntry) bool { return e.GetVolume().GetSpec().GetName() == v.GetName() }) {
			s.Warn(fmt.Sprintf("nodes have a volume %s that the cluster does not know, and no task uses its data: "+
				"to use it, delete the cluster's own volume %[1]s, and run `warrenctl volume adopt %[1]s`", v.GetName()))
		}
	}
}

// VolumeMirror is the command `volume mirror`.
type VolumeMirror struct {
	Size   specflags.DiskSize `help:"Size of each copy, such as 20G. Required to convert a volume. A mirrored volume grows to this size." placeholder:"SIZE"`
	Node   string             `short:"n" complete:"node" help:"Node for the second copy (default: the managers choose one)." placeholder:"NODE"`
	DryRun bool               `aliases:"plan" help:"Change nothing. Check the nodes, their free space and the quota, and show the warnings."`
	Volume string             `arg:"" name:"volume" complete:"volume" help:"Name."`
	mirrorWait
}

// Help returns the text below the usage line.
func (VolumeMirror) Help() string {
	return "Converts an ordinary volume to a mirrored volume. Warren copies the files while the tasks run, and then stops the tasks once " +
		"to copy the last changes. If the command is interrupted before this stop, the volume is not converted.\n\n" +
		"You can enlarge a mirrored volume while it is in use, but you cannot shrink it.\n\n" +
		"Examples:\n\n    warrenctl volume mirror pgdata --size 20G\n    warrenctl volume mirror pgdata --node n3"
}

// Run runs the command.
func (c *VolumeMirror) Run(ctx context.Context, s *command.Session) error {
	before, err := Volumes.Get(ctx, s, c.Volume)
	if err != nil {
		return err
	}
	converts := !before.GetVolume().GetSpec().GetMirrored()
	if converts && c.Size == 0 {
		return failure.Usagef("a mirrored volume has a fixed size: give --size with room for the files of %s, such as --size 20G", c.Volume)
	}
	var users volumeUsers
	if converts {
		users = usersOf(ctx, s, c.Volume)
	}
	last, err := c.receive(ctx, s, converts)
	if err != nil {
		if converts && ctx.Err() != nil {
			s.Err.Printf("The conversion is cancelled, unless it was already complete: `warrenctl volume ls` shows the volume's type.")
		}
		return err
	}
	if s.Warn(last.GetWarnings()...); c.DryRun {
		s.Err.Printf("The managers would accept this. Nothing has changed.")
		return nil
	}
	if converts {
		pause := texts.WithPrefix("; its tasks were stopped for ", pauseOf(last))
		if err := s.Print("Converted volume " + c.Volume + pause + "."); err != nil {
			return err
		}
	}
	if c.Detach {
		return nil
	}
	result, err := c.settle(ctx, s, c.Volume)
	if err != nil {
		return err
	}
	if err := s.Print(result); err != nil {
		return err
	}
	look := c.look()
	look.Quiet = look.Quiet || !s.Err.Terminal
	return awaitUsers(ctx, s, look, users, "the volume is converted")
}

// receive sends the request, and shows its progress. It returns the last message.
func (c *VolumeMirror) receive(ctx context.Context, s *command.Session, converts bool) (last *warrenv1.MirrorVolumeResponse, err error) {
	stream, err := s.Volumes.MirrorVolume(ctx, &warrenv1.MirrorVolumeRequest{Name: c.Volume, SizeBytes: int64(c.Size), Node: c.Node, DryRun: c.DryRun})
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	shown := newCopyProgress(c.look().Streams(s), c.Volume)
	defer shown.End()
	for msg, err := range rpc.Messages(stream) {
		if err != nil {
			return nil, err
		}
		if last = msg; converts && !c.DryRun {
			showConversion(shown, msg)
		}
	}
	if last.GetPhase() != warrenv1.MovePhase_MOVE_PHASE_DONE {
		return nil, fmt.Errorf("the manager ended the call before it was complete: see `warrenctl volume describe %s`", c.Volume)
	}
	return last, nil
}

// VolumeAccept is the command `volume accept`.
type VolumeAccept struct {
	Node   string `short:"n" required:"" complete:"node" help:"Node whose copy the tasks will use." placeholder:"NODE"`
	DryRun bool   `aliases:"plan" help:"Change nothing. Show what would be lost."`
	Force  bool   `short:"f" aliases:"yes" help:"Do not ask for confirmation."`
	Volume string `arg:"" name:"volume" complete:"volume" help:"Name of a mirrored volume."`
}

// Help returns the text below the usage line.
func (VolumeAccept) Help() string {
	return "If no up-to-date copy of a mirrored volume is reachable, the volume's tasks wait. Use this command only if the node with " +
		"that copy is permanently lost. The command shows what you would lose, and asks for confirmation. It discards all other " +
		"copies, even if they are newer.\n\n" +
		"Example:\n\n    warrenctl volume accept pgdata --node n2 --dry-run"
}

// Run runs the command.
func (c *VolumeAccept) Run(ctx context.Context, s *command.Session) error {
	req := &warrenv1.AcceptVolumeCopyRequest{Name: c.Volume, Node: c.Node, DryRun: true}
	plan, err := s.Volumes.AcceptVolumeCopy(ctx, req)
	if err != nil {
		return err
	}
	if err := s.Print(view.AcceptedLoss(plan, c.Node, s.Now())); err != nil {
		return err
	}
	switch {
	case c.DryRun:
		s.Err.Printf("Nothing has changed.")
		return nil
	case !c.Force:
		if err := s.Confirm(ctx, "Accept this copy?", "--force"); err != nil {
			return err
		}
	}
	// With the version, the managers refuse if the loss is no longer the one that the user has seen.
	req.DryRun, req.Version = false, plan.GetVersion()
	if _, err := s.Volumes.AcceptVolumeCopy(ctx, req); err != nil {
		return err
	}
	s.Err.Printf("Save a new backup of the cluster (`warrenctl cluster backup save`): after a restore of an older one, " +
		"the managers could choose a discarded copy.")
	e, err := mirrorWait{}.until(ctx, s, c.Volume, func(e *warrenv1.VolumeEntry) bool {
		m := e.GetMirror().GetMirror()
		return m.GetRecord().GetVersion() > plan.GetVersion() && !m.GetRecord().GetAccepted()
	})
	if err != nil {
		return err
	}
	return s.Print(fmt.Sprintf("Volume %s uses the copy on %s now.%s", c.Volume, c.Node,
		texts.WithPrefix(" The tasks of these services start there: ", strings.Join(e.GetServices(), ", "))))
}

// WarnOfReplicas says what several replicas of a service mean for its volumes.
func WarnOfReplicas(ctx context.Context, s *command.Session, spec *warrenv1.ServiceSpec) {
	warning := specs.SeparateCopies(spec)
	if warning == "" {
		return
	}
	entries, _ := s.ListVolumes(ctx, false) // the warning is only additional information
	for m := range specs.LocalVolumes(spec.GetTask()) {
		if slices.ContainsFunc(entries, func(e *warrenv1.VolumeEntry) bool {
			return e.GetVolume().GetSpec().GetMirrored() && e.GetVolume().GetSpec().GetName() == m.GetSource()
		}) {
			warning = "all replicas run on one node, and share the files of the mirrored volume " + m.GetSource()
		}
	}
	s.Warn(warning)
}
