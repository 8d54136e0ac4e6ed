package stacks

import (
	"context"
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// watch cancels the attempt as soon as `check` fails. The stream of a dead machine breaks only much later.
func (a *attempt) watch(ctx context.Context, cancel context.CancelCauseFunc) {
	for ctx.Err() == nil {
		changed := a.Store.Changed()
		if err := a.check(a.Store.Snapshot()); err != nil {
			cancel(err)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// check returns why the backup cannot begin or continue in the state s.
func (a *attempt) check(s state.Snapshot) error {
	switch stack := s.Stack(a.stack); {
	case a.beforeRestore:
	case stack == nil || stack.GetRemoving():
		return ErrNoStack
	case stack.GetRestore() != nil:
		return errRestoring
	}
	for _, p := range a.parts {
		for i, c := range p.Copies {
			now := s.VolumeCopy(c.GetVolumeId(), c.GetNodeId())
			if p.GetVolumes()[i].GetMirrored() {
				now = mirroring.AsCopy(s.Mirror(c.GetVolumeId()))
			}
			switch hold := now.GetHold(); {
			case now == nil || !state.Usable(now) || now.GetDataId() != c.GetDataId():
				return fmt.Errorf("volume %s was moved, restored or deleted during the backup", c.GetVolumeName())
			case now.GetNodeId() != c.GetNodeId():
				return fmt.Errorf("mirrored volume %s has switched to another node during the backup", c.GetVolumeName())
			case hold == nil || a.beforeRestore:
			case hold.GetOperation() != warrenv1.VolumeOperation_VOLUME_OPERATION_BACKUP || p.Data == nil:
				// A backup to a tar archive changes no files, but it stops the task of a backup command.
				return fmt.Errorf("`volume %s` works on volume %s: %w", texts.Enum(hold.GetOperation()), c.GetVolumeName(), stopping.ErrBusy)
			}
		}
		if err := checkPart(s, p); err != nil {
			return err
		}
	}
	return nil
}

// checkPart returns why the node of a part cannot save it now.
func checkPart(s state.Snapshot, p stackdata.Part) error {
	switch node := s.Node(p.NodeID); {
	case node == nil:
		return fmt.Errorf("no node can read %s now", p)
	case stackdata.IsLost(s, p.NodeID): // a few late heartbeats must not end a long upload
		return fmt.Errorf("%s is on node %s, which is down: bring it back, or restore the stack", p, p.GetNode())
	case !slices.Contains(node.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_STACK_BACKUPS):
		return targets.Finalf("%s is on node %s, whose agent is too old for backups of stacks: run `warrenctl cluster upgrade`",
			p, p.GetNode())
	case p.Data == nil && p.Task == nil:
		return fmt.Errorf("service %s has no running task on node %s for its backup command: see `warrenctl why %[1]s`",
			p.GetService(), p.GetNode())
	}
	return nil
}
