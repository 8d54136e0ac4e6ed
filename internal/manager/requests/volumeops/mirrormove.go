package volumeops

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mirrorMove is the move of a mirrored volume. It only records the wanted node. The control loops
// then give this node a current copy, stop the tasks and switch the copies, also those of the
// tasks' other mirrored volumes.
type mirrorMove struct {
	*volumeMove
	volumeID string
	resync   resyncProgress

	// These fields describe the tasks just before the switch began, at the time stoppedAt.
	slots     []string
	broken    map[string]bool
	stoppedAt time.Time
}

// moveMirror implements MoveVolume for a mirrored volume.
func (m *volumeMove) moveMirror(ctx context.Context, req *warrenv1.MoveVolumeRequest) error {
	h, move := m.service, &mirrorMove{volumeMove: m}
	h.awaitWriter(ctx, req.GetName())
	if _, err := move.check(h.Store.Snapshot(), req); err != nil {
		return err
	}
	if err := m.tryTasks(ctx); err != nil {
		return err
	}
	if err := m.hold.awaitStoppable(ctx, m.copies); err != nil {
		return err
	}
	if _, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		mirror, err := move.check(s, req)
		if err == nil {
			move.noteTasks(s)
			state.Update(t, mirror, func(mirror *warrenv1.Mirror) { mirror.MoveTo = m.to })
		}
		return err
	}); err != nil {
		return err
	}
	if err := h.followMirrors(ctx, move.follow); err != nil {
		move.abandon(ctx)
		return err
	}
	if err := m.send(warrenv1.MovePhase_MOVE_PHASE_STARTING); err != nil {
		return err
	}
	res := m.result(ctx, move.slots, move.slots, move.broken, move.stoppedAt)
	res.CopiedBytes, res.TotalBytes = move.resync.total, move.resync.total
	return m.report(res)
}

// check returns the mirror of the volume, or an error if the volume cannot move.
func (m *mirrorMove) check(s state.Snapshot, req *warrenv1.MoveVolumeRequest) (*warrenv1.Mirror, error) {
	name, mirror := req.GetName(), mirroring.Named(s, req.GetName())
	if mirror == nil {
		return nil, refusal.NotFound("volume %s was deleted", name)
	}
	c, err := writerCopy(s, mirror, "")
	if err != nil {
		return nil, err
	}
	node, err := newCopyNode(s, req.GetTo())
	if err != nil {
		return nil, err
	}
	m.volumeID, m.copies, m.to = c.GetVolumeId(), []*warrenv1.VolumeCopy{c}, node.GetMeta().GetId()
	if req.GetFrom() != "" {
		from, err := requests.FindNode(s, req.GetFrom())
		if err != nil {
			return nil, err
		}
		if from.GetMeta().GetId() != c.GetNodeId() {
			return nil, refusal.NotPossible("the tasks of mirrored volume %s do not run on %s: omit --from; to move only its second copy, "+
				"run `warrenctl volume mirror %[1]s --node %[3]s`", name, requests.NodeName(from), s.Hostname(m.to))
		}
	}
	switch plain, pin := mirroring.Pinned(s, mirror); {
	case m.to == c.GetNodeId():
		return nil, refusal.NotPossible("volume %s is on %s already", name, requests.NodeName(node))
	case plain != "" && pin != m.to:
		return nil, refusal.NotPossible("the tasks of volume %s also use volume %s, which is not mirrored: "+
			"`warrenctl volume move %[2]s --to %s` moves both", name, plain, s.Hostname(m.to))
	case mirror.GetMoveTo() != "" && mirror.GetMoveTo() != m.to:
		return nil, refusal.NotPossible("volume %s is moving to %s: try again when that has finished", name, s.Hostname(mirror.GetMoveTo()))
	}
	if !mirror.GetStatus().GetCopiesDiffer() { // otherwise this move is the user's choice of a copy
		if err := checkDecided(s, name, m.to); err != nil {
			return nil, err
		}
	}
	return mirror, cmp.Or(
		m.hold.checkFree(s, c), checkReachable(s, c.GetNodeId()), m.hold.checkStoppable(s, c), checkWritable(node),
		checkTarget(s, mirror, node), checkRoom(s, m.copies, node),
	)
}

// checkDecided returns an error if the move of a volume would also switch one whose copies differ.
func checkDecided(s state.Snapshot, name, to string) error {
	if m := mirroring.BundleOf(s, name).Undecided(to); m != nil {
		return refusal.NotPossible("volume %s would move too, but its two copies differ: choose one first, "+
			"as `warrenctl why volume %[1]s` explains", m.GetVolumeName())
	}
	return nil
}

// checkTarget returns an error if a node cannot become the writer of a mirrored volume.
func checkTarget(s state.Snapshot, m *warrenv1.Mirror, node *warrenv1.Node) error {
	if err := cmp.Or(mirroring.CanRun(s, m, node), checkMirrorSupport(m, node)); err != nil {
		return err
	}
	if r := mirrorwire.Record(m.GetRecord()); !r.Member(node.GetMeta().GetId()) {
		return mirroring.Fits(s, node, r.Size)
	}
	return nil
}

// noteTasks records which tasks use the volume now.
func (m *mirrorMove) noteTasks(s state.Snapshot) {
	m.slots, m.broken = nil, brokenSlots(s, m.copies)
	for _, t := range movingTasks(s, m.copies) {
		m.slots = append(m.slots, requests.TaskName(s, t))
	}
}

// follow sends the progress to the client, and reports whether the writer is now on the target node
// and ready for tasks.
func (m *mirrorMove) follow(s state.Snapshot) (done bool, err error) {
	mirror := s.Mirror(m.volumeID)
	v, name := mirrorwire.Volume(mirror), m.copies[0].GetVolumeName()
	switch {
	case v.Writer.Node == m.to || v.Release || v.Next == m.to:
		if m.stoppedAt.IsZero() {
			m.stoppedAt = time.Now()
			err = m.send(warrenv1.MovePhase_MOVE_PHASE_STOPPING)
		}
		if err != nil || v.Home() == m.to {
			return true, err
		}
	case m.stoppedAt.IsZero():
		m.noteTasks(s)
	}
	if err := checkProgress(s, mirror, name, m.to); err != nil || v.Writer.Node == m.to {
		return false, err
	}
	if mirror.GetMoveTo() != m.to || mirroring.BundleOf(s, name).Writer() != m.to {
		return false, cmp.Or[error](checkTarget(s, mirror, s.Node(m.to)), refusal.NotPossible(
			"volume %s no longer moves to %s: the node has no room for another mirrored volume of the same tasks, "+
				"or another command has chosen another node", name, s.Hostname(m.to)))
	}
	if !m.stoppedAt.IsZero() {
		return false, nil
	}
	return false, m.resync.report(m.volumeMove, s, []*warrenv1.Mirror{mirror})
}

// checkProgress returns an error if a mirrored volume will not get a current copy on a node without
// intervention.
func checkProgress(s state.Snapshot, m *warrenv1.Mirror, name, node string) error {
	switch {
	case m == nil || m.GetRecord().GetDeleted():
		return refusal.NotFound("volume %s was deleted", name)
	case isStuck(m):
		_, err := writerCopy(s, m, "")
		return err
	case s.Node(node) == nil || isLost(s, &warrenv1.VolumeCopy{NodeId: node}):
		return refusal.Errorf(refusal.Away, "volume %s was not moved, because node %s is down", name, cmp.Or(s.Hostname(node), node))
	}
	return nil
}

// abandon cancels the move after a failure. A second copy that was created for the move stays. If
// this manager is no longer the leader, it cannot write the cancellation, so the move continues
// although the command has ended.
func (m *mirrorMove) abandon(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	_, _ = m.service.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		if mirror := s.Mirror(m.volumeID); mirror.GetMoveTo() == m.to {
			state.Update(t, mirror, func(mirror *warrenv1.Mirror) { mirror.MoveTo = "" })
		}
		return nil
	})
}

// prepareMirrors runs before a plain volume moves. It gives the target node a current copy of each
// mirrored volume that the same tasks use. These volumes must follow the plain volume, so the
// stopped tasks would otherwise have to wait for their resync.
func (m *volumeMove) prepareMirrors(ctx context.Context) error {
	var names []string
	if _, err := m.service.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		names = nil
		for _, task := range append(movingTasks(s, m.copies), m.waitingTasks(s)...) {
			for _, mirror := range mirroring.Of(s, task) {
				if slices.Contains(names, mirror.GetVolumeName()) {
					continue
				}
				names = append(names, mirror.GetVolumeName())
				if err := checkTarget(s, mirror, s.Node(m.to)); err != nil {
					return refusal.NotPossible("the tasks also need mirrored volume %s: %v", mirror.GetVolumeName(), err)
				}
				if err := checkDecided(s, mirror.GetVolumeName(), m.to); err != nil {
					return err
				}
				if !mirrorwire.Volume(mirror).Member(m.to) {
					state.Update(t, mirror, func(mirror *warrenv1.Mirror) { mirror.Replacement = m.to })
				}
			}
		}
		return nil
	}); err != nil || len(names) == 0 {
		return err
	}
	var resync resyncProgress
	return m.service.followMirrors(ctx, func(s state.Snapshot) (bool, error) {
		var behind []*warrenv1.Mirror
		for _, name := range names {
			mirror := mirroring.Named(s, name)
			if err := checkProgress(s, mirror, name, m.to); err != nil {
				return false, err
			}
			switch v := mirrorwire.Volume(mirror); {
			case !v.Member(m.to) && mirror.GetReplacement() != m.to:
				return false, refusal.NotPossible("nothing was moved, because another node has received the second copy of volume %s", name)
			case !v.Current(m.to):
				behind = append(behind, mirror)
			}
		}
		if len(behind) == 0 {
			return true, nil
		}
		return false, resync.report(m, s, behind)
	})
}

// followMirrors calls `step` after each change of the state or of the reports about mirrored
// volumes, until it returns true or an error.
func (h *Handler) followMirrors(ctx context.Context, step func(state.Snapshot) (done bool, err error)) error {
	for {
		written, reported := h.Store.Changed(), h.Mirrors.Changed()
		if done, err := step(h.Store.Snapshot()); done || err != nil {
			return err
		}
		select {
		case <-written:
		case <-reported:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// resyncProgress turns the reports about resyncs into the progress of a move.
type resyncProgress struct {
	total, copied int64
	problem       string
	sent          bool
}

// report sends the progress of the resyncs to the client, unless it is unchanged.
func (p *resyncProgress) report(m *volumeMove, s state.Snapshot, mirrors []*warrenv1.Mirror) error {
	now, left := *p, int64(0)
	now.sent, now.problem = true, ""
	for _, mirror := range mirrors {
		if record := mirror.GetRecord(); record.GetPeer().GetNodeId() == m.to {
			left += m.service.Mirrors.Of(mirror.GetMeta().GetId())[record.GetWriter().GetNodeId()].GetResyncBytes()
		}
		if !p.sent && !mirrorwire.Volume(mirror).Current(m.to) {
			now.problem = "no copy can take over until the one on " + s.Hostname(m.to) + " is current"
		}
		if problem := mirror.GetStatus().GetProblems()[m.to]; problem != "" {
			now.problem = "waiting for the copy on " + s.Hostname(m.to) + ": " + problem
		}
	}
	now.total = max(p.total, left)
	if now.copied = now.total - left; now == *p {
		return nil
	}
	*p = now
	return m.report(&warrenv1.MoveVolumeResponse{
		Phase: warrenv1.MovePhase_MOVE_PHASE_COPYING, CopiedBytes: p.copied, TotalBytes: p.total, Preparing: p.problem,
	})
}
