package volumeops

import (
	"cmp"
	"context"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// RepairVolume implements warrenv1connect.VolumeServiceHandler. The hold asks the writer to run e2fsck, and
// keeps tasks from starting. If the call ends early, a running e2fsck continues, and the tasks wait for it
// on their node.
func (h *Handler) RepairVolume(ctx context.Context, req *warrenv1.RepairVolumeRequest, stream warrenv1connect.VolumeServiceRepairVolumeServerStream) error {
	h.awaitWriter(ctx, req.GetName())
	hold := h.newHold(warrenv1.VolumeOperation_VOLUME_OPERATION_REPAIR)
	s := h.Store.Snapshot()
	writer, res, err := h.planRepair(s, req.GetName(), hold)
	if err != nil {
		return err
	}
	if exceeds(res, req.GetConfirmed()) {
		return refusal.NotPossible("volume %s has changed since the plan, so nothing was repaired: run the command again", req.GetName())
	}
	if err := stream.Send(res); err != nil || req.GetDryRun() {
		return err
	}
	send := func(phase warrenv1.MovePhase) error {
		res.Phase = phase
		return stream.Send(res)
	}
	if res.GetChecksFileSystem() {
		if res.Result, err = h.checkFileSystem(ctx, writer, hold, send); err != nil {
			return err
		}
	}
	if res.GetDifferentBytes() > 0 {
		if err := h.resync(ctx, s.Mirror(writer.GetVolumeId())); err != nil {
			return err
		}
	}
	return send(warrenv1.MovePhase_MOVE_PHASE_DONE)
}

// exceeds reports whether a plan does something that the user has not confirmed.
func exceeds(plan *warrenv1.RepairVolumeResponse, confirmed *warrenv1.ConfirmedRepair) bool {
	stops := plan.GetChecksFileSystem() && !confirmed.GetChecksFileSystem()
	overwrites := plan.GetDifferentBytes() > 0 && confirmed.GetDifferentBytes() == 0
	return confirmed != nil && (stops || overwrites || plan.GetNode() != confirmed.GetNode())
}

// planRepair returns the writer of a volume and the plan, or why the volume cannot be repaired now.
func (h *Handler) planRepair(s state.Snapshot, name string, hold *volumeHold) (*warrenv1.VolumeCopy, *warrenv1.RepairVolumeResponse, error) {
	if _, err := FindVolume(s, name); err != nil {
		return nil, nil, err
	}
	m := mirroring.Named(s, name)
	if m == nil {
		return nil, nil, refusal.NotPossible("volume %s is not mirrored, so it has no file system of its own: check that of its node", name)
	}
	writer, err := writerCopy(s, m, "")
	if err != nil {
		return nil, nil, err
	}
	node := s.Node(writer.GetNodeId())
	if err := cmp.Or(checkReachable(s, writer.GetNodeId()), checkMirrorSupport(m, node), hold.checkFree(s, writer)); err != nil {
		return nil, nil, err
	}
	if support := node.GetFacts().GetMirrors(); !support.GetFoldersAndRepairs() {
		return nil, nil, refusal.NotPossible("%s cannot repair volumes: %s", requests.NodeName(node),
			cmp.Or(mirroring.Unsupported(node), "upgrade it with `warrenctl cluster upgrade`"))
	}
	res := &warrenv1.RepairVolumeResponse{
		Node: s.Hostname(writer.GetNodeId()), DifferentBytes: h.Mirrors.Of(writer.GetVolumeId())[writer.GetNodeId()].GetDifferentBytes(),
	}
	res.ChecksFileSystem = res.GetDifferentBytes() == 0 || m.GetStatus().GetFileSystemErrors()
	return writer, res, nil
}

// checkFileSystem stops the tasks of a volume, and returns the result of e2fsck.
func (h *Handler) checkFileSystem(
	ctx context.Context, writer *warrenv1.VolumeCopy, hold *volumeHold, send func(warrenv1.MovePhase) error,
) (result *warrenv1.MirrorRepair, err error) {
	defer hold.release(ctx)
	if err := send(warrenv1.MovePhase_MOVE_PHASE_STOPPING); err != nil {
		return nil, err
	}
	// The tasks of a lost node never end, so a takeover must also end the wait for them.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		if h.awaitState(ctx, func(s state.Snapshot) bool { return refreshed(s, writer) == nil || isLost(s, writer) }) {
			cancel(refusal.Errorf(refusal.Away, "the writer of volume %s has failed during the repair: try again", writer.GetVolumeName()))
		}
	}()
	if _, err := hold.stopTasks(ctx, []*warrenv1.VolumeCopy{writer}); err != nil {
		return nil, err
	}
	if err := send(warrenv1.MovePhase_MOVE_PHASE_FINISHING); err != nil {
		return nil, err
	}
	err = h.followMirrors(ctx, func(s state.Snapshot) (bool, error) {
		report := h.Mirrors.Of(writer.GetVolumeId())[writer.GetNodeId()]
		if !hold.stillHolds(refreshed(s, writer)) {
			return false, errHoldLost
		}
		result = report.GetRepair()
		// After a success, wait for the mount, so that the volume's status is true when the call ends.
		settled := report.GetMounted() || report.GetError() != "" || result.GetError() != ""
		return result.GetId() == hold.hold.GetId() && settled, nil
	})
	return result, err
}

// resync ends the epoch in which the copies were found to differ, and waits for the next one.
func (h *Handler) resync(ctx context.Context, m *warrenv1.Mirror) error {
	id, epoch := m.GetMeta().GetId(), m.GetRecord().GetEpoch()
	if _, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		if m := s.Mirror(id); m != nil {
			state.Update(t, m, func(m *warrenv1.Mirror) { m.ResyncEpoch = epoch })
		}
		return nil
	}); err != nil {
		return err
	}
	h.awaitState(ctx, func(s state.Snapshot) bool {
		return s.Mirror(id).GetRecord().GetEpoch() != epoch || isStuck(s.Mirror(id))
	})
	return context.Cause(ctx)
}
