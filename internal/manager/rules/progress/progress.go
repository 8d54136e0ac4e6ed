package progress

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxSlots limits the length of ServiceProgress.slots.
const maxSlots = 1000

// Of returns the progress of a service in s, including each slot.
func Of(s state.Snapshot, service *warrenv1.Service) *warrenv1.ServiceProgress {
	slots := slot.Of(s, service.GetMeta().GetId())
	wanted := demandOf(s, service, slots)
	p := count(s, service, slots, wanted)
	for i := range slots {
		if len(p.Slots) == maxSlots {
			break
		}
		if wanted.includes(&slots[i]) || alive(&slots[i]) {
			p.Slots = append(p.Slots, describe(service, newest(&slots[i])))
		}
	}
	return p
}

// Summary is like Of, but without the slots. Lists of services use it.
func Summary(s state.Snapshot, service *warrenv1.Service) *warrenv1.ServiceProgress {
	slots := slot.Of(s, service.GetMeta().GetId())
	return count(s, service, slots, demandOf(s, service, slots))
}

// Summarize returns the results of Summary and WantedSlots, but reads the tasks only once.
func Summarize(s state.Snapshot, service *warrenv1.Service) (*warrenv1.ServiceProgress, []slot.Slot) {
	slots := slot.Of(s, service.GetMeta().GetId())
	wanted := demandOf(s, service, slots)
	p := count(s, service, slots, wanted)
	return p, slices.DeleteFunc(slots, func(in slot.Slot) bool { return !wanted.includes(&in) })
}

func count(s state.Snapshot, service *warrenv1.Service, slots []slot.Slot, wanted demand) *warrenv1.ServiceProgress {
	if specs.IsJob(service.GetSpec()) {
		return countJob(s, service, slots, wanted)
	}
	p := &warrenv1.ServiceProgress{Desired: wanted.size()}
	serving := uint32(0) // the serving tasks among the updated ones
	settled, m := true, newMover(s, service)
	for i := range slots {
		for _, t := range slots[i].Live {
			if kept(service, t) || slot.OnDownNode(s, t) && !wanted.includes(&slots[i]) {
				continue
			}
			if t.GetStatus().GetHealth().GetState() == warrenv1.HealthState_HEALTH_STATE_UNHEALTHY {
				p.Unhealthy++
			}
			// The service has not converged while a new task does not run yet: the old task may
			// still run on a node that it must leave.
			settled = settled && slot.Running(t) && m.moveReason(t) == ""
			if !slot.Running(t) || s.Node(t.GetNodeId()).GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN {
				continue
			}
			p.Running++
			if slot.Serving(t) {
				p.Serving++
			}
			if t.GetRevision() == service.GetRevision() {
				p.Updated++
				if slot.Serving(t) {
					serving++
				}
			}
		}
		p.Stopping += countStopping(s, &slots[i])
	}
	p.Converged = rolledOut(service) && settled &&
		p.Desired == p.Running && p.Running == p.Updated && p.Updated == serving && p.Stopping == 0
	if p.RunsToEnd = RunsToEnd(s, service); p.RunsToEnd {
		p.Converged = rolledOut(service) && p.Running+p.Stopping == 0 && Completed(s, service)
	}
	if !p.Converged {
		e := latestExplanation(service, slots, wanted, m)
		if of := rolloutExplanation(service); of.text != "" && (e.text == "" || rolloutWaits(service)) {
			e = of
		}
		explain(p, service, e)
		explainStuck(p, s, service, slots, wanted, m)
	} else {
		explainClosedPorts(p, service, slots)
	}
	return p
}

// countStopping counts the tasks of a slot that still run or of which something is left on their node,
// although the service does not need them.
func countStopping(s state.Snapshot, in *slot.Slot) uint32 {
	n := uint32(len(in.Ending))
	for _, t := range in.Spent {
		if !slot.Deletable(s, t) {
			n++
		}
	}
	return n
}

// kept reports whether a task of the old revision still runs after a blue-green rollout, only so
// that connections can be switched back to it. The progress does not count such a task.
func kept(service *warrenv1.Service, t *warrenv1.Task) bool {
	r := service.GetRollout()
	return r.GetKeepUntil() != nil && r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE &&
		t.GetRevision() == r.GetFrom() && t.GetRevision() != service.GetRevision()
}

// rolledOut reports whether the rollout to the current revision is complete. The first revision has
// no rollout.
func rolledOut(service *warrenv1.Service) bool {
	r := service.GetRollout()
	if r == nil {
		return service.GetRevision() <= 1
	}
	return r.GetTo() == service.GetRevision() && r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE
}

// rolloutWaits reports whether the current rollout waits: for a user to resume or promote it, for other
// services, or for unavailable tasks.
func rolloutWaits(service *warrenv1.Service) bool {
	r := service.GetRollout()
	waits := r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_PAUSED || r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_WAITING ||
		reason.DelaysRollout(r.GetReason().GetCode())
	return waits && r.GetTo() == service.GetRevision()
}

// alive reports whether a slot has a task that has not ended. If a slot is neither desired nor
// alive, it contains only history.
func alive(s *slot.Slot) bool { return len(s.Live)+len(s.Ending) > 0 }

// newest returns the task of a slot that was created last. Every slot has at least one task.
func newest(s *slot.Slot) *warrenv1.Task {
	var last *warrenv1.Task
	for _, tasks := range [][]*warrenv1.Task{s.Live, s.Ending, s.Ended, s.Spent} {
		for _, t := range tasks {
			if last == nil || compareAge(last, t) < 0 {
				last = t
			}
		}
	}
	return last
}

// compareAge orders tasks by age, the oldest first.
func compareAge(a, b *warrenv1.Task) int {
	return cmp.Or(
		compareTime(a.GetMeta().GetCreatedAt(), b.GetMeta().GetCreatedAt()),
		cmp.Compare(a.GetMeta().GetId(), b.GetMeta().GetId()),
	)
}

func compareTime(a, b *timestamppb.Timestamp) int {
	return cmp.Or(cmp.Compare(a.GetSeconds(), b.GetSeconds()), cmp.Compare(a.GetNanos(), b.GetNanos()))
}

func describe(service *warrenv1.Service, t *warrenv1.Task) *warrenv1.SlotProgress {
	status := t.GetStatus()
	message := status.GetMessage()
	switch {
	case !slot.Running(t):
		message = cmp.Or(failure(status), message)
	case lifecycle.Wanted(t) && !slot.Serving(t):
		message = notServing(service, status)
	}
	return &warrenv1.SlotProgress{
		Slot: t.GetSlot(), NodeId: t.GetNodeId(), TaskId: t.GetMeta().GetId(),
		State: status.GetState(), Attempt: status.GetAttempt(),
		Current: t.GetRevision() == service.GetRevision(),
		Message: message, Held: t.GetHeld(), Prepared: t.GetHeld() && status.GetPrepared(),
	}
}
