package rollout

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// availability counts the slots of a replicated service with stop-first order that are missing from
// the application. Such a service may be a quorum, which cannot spare a second member.
type availability struct {
	// missing is the number of these slots. Slots with a failed new task do not count, because the
	// policy says what happens then.
	missing int
	// away has a task for each missing slot that a new revision cannot repair, because its node is
	// lost. unplaced counts those of these tasks that wait for another node.
	away     []*warrenv1.Task
	unplaced int
	// next is the number of slots whose old task serves and is still to be replaced.
	next int
}

// countAvailability adds a slot to the survey's availability.
func (v *survey) countAvailability(p *slotState) {
	if !v.policy.StopFirst || p.Number == 0 {
		return
	}
	t := p.Unavailable(v.snapshot, v.service)
	if t == nil || slot.Serving(t) {
		if slices.ContainsFunc(p.Live, func(t *warrenv1.Task) bool { return slot.Serving(t) && !v.isCurrent(t) }) {
			v.availability.next++
		}
	}
	if t == nil && len(p.Live) > 0 && v.rejoins(p.Live[0]) {
		v.availability.missing++
	}
	if p.missing = t != nil; !p.missing || p.failed {
		return
	}
	v.availability.missing++
	unplaced := p.LostWithoutRoom()
	if unplaced {
		v.availability.unplaced++
	}
	if unplaced || slot.Silent(v.snapshot.Node(t.GetNodeId())) {
		v.availability.away = append(v.availability.away, t)
	}
}

// countFaulted adds the task of a slot to survey.faulted, if an update must not stop it now.
func (v *survey) countFaulted(p *slotState) {
	if p.closed || len(p.outdated) == 0 || slices.ContainsFunc(p.updated, slot.Running) {
		return
	}
	if p.faulted = slot.RestartFault(v.snapshot, v.service, p.outdated[0]) != nil; p.faulted {
		v.faulted = append(v.faulted, p.outdated[0])
	}
}

// rejoins reports whether the node of a member has just returned. The first report after a reboot can still
// describe the earlier run, and the member needs the same time to join its peers as a new one.
func (v *survey) rejoins(t *warrenv1.Task) bool {
	since := v.snapshot.Node(t.GetNodeId()).GetStatus().GetSince()
	returned := since.AsTime().After(t.GetMeta().GetCreatedAt().AsTime())
	return returned && v.service.GetSpec().GetReplicated().GetReplicas() > 1 && !v.elapsed(since, max(v.policy.Monitor, v.policy.Delay))
}

// countsMissing reports whether missing slots count against the parallelism of an update.
func (v *survey) countsMissing() bool {
	rollback := underway(v.service) && v.service.GetRollout().GetRollback()
	return v.policy.StopFirst && v.service.GetSpec().GetReplicated() != nil && !rollback
}

func (v *survey) ignoresMissing() bool { return v.service.GetOrders().GetOverrides().GetUnavailable() }

// canSpare reports whether the application can spare the task of a slot now. It can always spare a task
// that does not serve, so an update repairs these slots first.
func (v *survey) canSpare(p *slotState, why trigger) bool {
	switch a := v.availability; {
	case p.missing:
		return true
	case why > outdated:
		return a.missing-a.unplaced < v.policy.MaxUnavailable
	case p.faulted:
		return false
	case !v.countsMissing() || v.ignoresMissing():
		return true
	default: // a member of a quorum on a full disk may serve, but it does not help the others
		return a.missing+len(v.faulted) < v.policy.Parallelism
	}
}

// stopCounted stops the task of a slot, which is missing from then on.
func (d *decision) stopCounted(p *slotState, t *warrenv1.Task) {
	d.stop(t)
	if !p.missing && p.Number > 0 {
		d.availability.missing++
	}
}

// isBlocked reports whether the rollout can do nothing until lost nodes return, or faults of nodes end.
func (v *survey) isBlocked() bool {
	a, faulted := v.availability, len(v.faulted)
	return v.active && (faulted > 0 && faulted >= v.unfinished || v.countsMissing() && !v.ignoresMissing() &&
		len(a.away)+faulted >= v.policy.Parallelism && a.next > 0 && a.next >= v.unfinished)
}

// blockedReason returns the reason why a blocked rollout waits.
func (v *survey) blockedReason() *warrenv1.Reason {
	if len(v.faulted) > 0 {
		t := v.faulted[0]
		return slot.FaultReason(v.snapshot, t, slot.RestartFault(v.snapshot, v.service, t))
	}
	away := v.availability.away
	why := &warrenv1.RolloutReason{Unavailable: uint32(len(away)), Slots: v.service.GetSpec().GetReplicated().GetReplicas()}
	v.nameTask(why, away[0])
	if n := v.snapshot.Node(away[0].GetNodeId()); n == nil {
		why.TaskProblem = "was lost with its node, and fits on no other node"
	} else if v.nodeDown(away[0]) {
		why.TaskProblem = "node " + v.snapshot.Hostname(away[0].GetNodeId()) + " is down"
	} else {
		why.TaskProblem = "node " + v.snapshot.Hostname(away[0].GetNodeId()) + " does not answer"
	}
	return reasonOf(warrenv1.ReasonCode_REASON_CODE_ROLLOUT_UNAVAILABLE, why)
}
