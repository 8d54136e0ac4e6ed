package condition

import (
	"cmp"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mirrorWait returns the cause for a task that waits for a mirrored volume. `why` has details about it.
func (s Judge) mirrorWait(t *warrenv1.Task, why *warrenv1.Reason) cause {
	m := mirroring.Named(s.Snapshot, why.GetMirror().GetVolume())
	if m != nil && why.GetMirror().GetState() == 0 && why.GetCode() == warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_MIRROR {
		why = cmp.Or(mirroring.Waits(s.Snapshot, m), why) // an agent knows only that the volume is not mounted
	}
	c := s.newCause(t)
	c.rank, c.message = inProgress, firstLine(reason.Text(why))
	c.key = c.message
	details := "`warrenctl why volume " + why.GetMirror().GetVolume() + "` shows its state"
	switch state, remedy := why.GetMirror().GetState(), s.MirrorRemedy(m); {
	case why.GetCode() == warrenv1.ReasonCode_REASON_CODE_MIRROR_UNSUPPORTED:
		c.rank, c.remedy = startFailure, details
	case m == nil || state == warrenv1.MirrorState_MIRROR_STATE_DELETING:
		c.rank, c.remedy = startFailure, "its data was deleted: remove the mount, delete the volume, and create it again"
	case state == warrenv1.MirrorState_MIRROR_STATE_WAITING, state == warrenv1.MirrorState_MIRROR_STATE_RECOVERING,
		state == warrenv1.MirrorState_MIRROR_STATE_CREATING && remedy != "":
		c.rank, c.remedy = nodeDown, cmp.Or(remedy, details)
	case m.GetStatus().GetProblems()[m.GetRecord().GetWriter().GetNodeId()] != "":
		c.rank, c.remedy = startFailure, details
	case m.GetStatus().GetCopiesDiffer() && mirroring.Behind(s.Snapshot, m) != "":
		c.rank, c.remedy = startFailure, s.DifferenceRemedy(m)
	}
	return c
}

// mirrorAway returns the cause for a task on a node that is down, if the task has a mirrored volume. It
// also reports whether this is so.
func (s Judge) mirrorAway(t *warrenv1.Task) (c cause, is bool) {
	for _, m := range mirroring.Of(s.Snapshot, t) {
		why := mirroring.Waits(s.Snapshot, m)
		if why == nil || is && why.GetMirror().GetState() == warrenv1.MirrorState_MIRROR_STATE_SWITCHING {
			continue // a volume without a takeover explains more
		}
		c, is = s.mirrorWait(t, why), true
		c.rank = nodeDown
		c.message += "; node " + s.NodeName(t.GetNodeId()) + " is down" + s.since(s.Node(t.GetNodeId()).GetStatus().GetSince())
	}
	return c, is
}
