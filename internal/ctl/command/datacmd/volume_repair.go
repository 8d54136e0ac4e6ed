package datacmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// VolumeRepair is the command `volume repair`.
type VolumeRepair struct {
	DryRun bool   `aliases:"plan" help:"Change nothing. Show what the repair would do."`
	Force  bool   `short:"f" aliases:"yes" help:"Do not ask for confirmation."`
	Volume string `arg:"" name:"volume" complete:"volume" help:"Name of a mirrored volume."`
	mirrorWait
}

// Help returns the text below the usage line.
func (VolumeRepair) Help() string {
	return "Stops the volume's tasks, runs e2fsck, and starts them again. e2fsck may delete damaged files, so make a backup first.\n\n" +
		"If the only known problem is that the two copies differ, the tasks keep running. The second copy then gets the blocks " +
		"of the copy that the tasks use.\n\n" +
		"Example:\n\n    warrenctl volume repair pgdata"
}

// Run runs the command.
func (c *VolumeRepair) Run(ctx context.Context, s *command.Session) error {
	plan, err := c.call(ctx, s, nil)
	if err != nil {
		return err
	}
	if plan.GetChecksFileSystem() {
		s.Err.Printf("The tasks of volume %s stop while e2fsck runs on %s. It may delete damaged files, so make a backup first.", c.Volume, plan.GetNode())
	}
	if different := plan.GetDifferentBytes(); different > 0 {
		s.Err.Printf("The copies differ in %s. The data on %s replaces that of the second copy.", view.Memory(different), plan.GetNode())
	}
	switch {
	case c.DryRun:
		s.Err.Printf("Nothing has changed.")
		return nil
	case !c.Force:
		if err := s.Confirm(ctx, "Repair the volume?", "--force"); err != nil {
			return err
		}
	}
	users := usersOf(ctx, s, c.Volume)
	last, err := c.call(ctx, s, &warrenv1.ConfirmedRepair{
		Node: plan.GetNode(), ChecksFileSystem: plan.GetChecksFileSystem(), DifferentBytes: plan.GetDifferentBytes(),
	})
	if err != nil {
		if ctx.Err() != nil || client.Transient(err) {
			s.Err.Printf("If e2fsck has started, it continues, and the tasks start afterwards. "+
				"Before you try again, look for its result with `journalctl -u warren-mirror` on %s.", plan.GetNode())
		}
		return err
	}
	if err := c.showResult(s, last); err != nil || c.Detach {
		return err
	}
	result, err := c.settle(ctx, s, c.Volume)
	if err == nil {
		err = s.Print(result)
	}
	if err != nil {
		return err
	}
	look := c.look()
	look.Quiet = look.Quiet || !s.Err.Terminal
	return awaitUsers(ctx, s, look, users, "the volume is repaired")
}

// call sends the request, and shows its progress. It returns the last message. Without a confirmed
// plan, the request is a dry run.
func (c *VolumeRepair) call(
	ctx context.Context, s *command.Session, confirmed *warrenv1.ConfirmedRepair,
) (last *warrenv1.RepairVolumeResponse, err error) {
	dryRun := confirmed == nil
	stream, err := s.Volumes.RepairVolume(ctx, &warrenv1.RepairVolumeRequest{Name: c.Volume, DryRun: dryRun, Confirmed: confirmed})
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	steps := map[warrenv1.MovePhase]string{
		warrenv1.MovePhase_MOVE_PHASE_STOPPING: "stopping the tasks", warrenv1.MovePhase_MOVE_PHASE_FINISHING: "running e2fsck",
	}
	for msg, err := range rpc.Messages(stream) {
		if err != nil {
			return nil, err
		}
		if last = msg; steps[msg.GetPhase()] != "" && !c.Quiet {
			s.Err.Printf("%s: %s", c.Volume, steps[msg.GetPhase()])
		}
	}
	if last == nil || !dryRun && last.GetPhase() != warrenv1.MovePhase_MOVE_PHASE_DONE {
		return nil, errors.New("the manager ended the call before it was complete: see `warrenctl why volume " + c.Volume + "`")
	}
	return last, nil
}

// showResult prints the result of e2fsck, and returns an error if it has failed.
func (c *VolumeRepair) showResult(s *command.Session, last *warrenv1.RepairVolumeResponse) error {
	result := last.GetResult()
	if result == nil {
		return nil
	}
	if !result.GetCorrected() && result.GetError() == "" {
		return s.Print("e2fsck has found no errors, and has marked the file system as clean.")
	}
	for line := range strings.Lines(result.GetOutput()) {
		if line = strings.TrimSpace(line); line != "" {
			s.Err.Printf("  %s", output.OneLine(line))
		}
	}
	details := "`journalctl -u warren-mirror` on " + output.OneLine(last.GetNode()) + " has all its output"
	if result.GetError() != "" {
		return fmt.Errorf("volume %s is not repaired: %s; try again, or restore a backup; %s", c.Volume, output.OneLine(result.GetError()), details)
	}
	return s.Print("e2fsck has corrected errors; " + details + ". Check the data, and restore a backup if files are missing.")
}
