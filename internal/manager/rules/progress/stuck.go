package progress

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// A service is stuck if a slot has failed so often in the same way that another try will probably
// not help. These limits leave enough time for problems that pass. For example, the programs of a
// Compose file without depends_on often crash two to five times, until their database runs.
const (
	// startTime is how long a program may take until it listens on its ports, and until the programs
	// that use it succeed: a database creates its first files in this time.
	startTime = 2 * time.Minute
	// A program is in a crash loop if it has ended loopEnds times in a row in the same way, and
	// loopTime lies between the first and the last of these ends. With the usual restart delays, this
	// is the eighth end. After that, Warren tries only once a minute. For a failed step or hook, the
	// number is enough.
	loopEnds = 3
	loopTime = time.Minute
	// Nodes report only the last ten ends of a task. If the restart delays are very short, these cover
	// less than loopTime. Then the number of starts counts.
	loopAttempts = 20
	// stableTime is how long a program runs before its end counts as the first one again. Agents have the
	// same default for the delays of restarts.
	stableTime = 5 * time.Minute
	// refusedWait is the wait of a slot after the third task in a row that nodes could not start. One
	// refusal is not enough, because the image may still be on its way to the registry. Jobs use the
	// same number (specs.JobStartAttempts).
	refusedWait = 2 * slot.ShortestBackOff
)

// obstacle is what a slot has failed at again and again.
type obstacle struct {
	reason *warrenv1.Reason
	// at is the time from which the slot counts as stuck.
	at time.Time
	// mayDepend reports whether the cause can be another service that does not work yet.
	mayDepend bool
}

// explainStuck stores in p why the service will probably not converge until a user changes something.
// It stores nothing if the service may still converge, or if its rollout handles failures: a failed
// rollout is rolled back or paused.
func explainStuck(p *warrenv1.ServiceProgress, s state.Snapshot, service *warrenv1.Service, slots []slot.Slot, wanted demand, m *mover) {
	if !specs.IsJob(service.GetSpec()) && !rolledOut(service) && rolloutpolicy.Of(service).Action != warrenv1.FailureAction_FAILURE_ACTION_CONTINUE {
		return
	}
	o := findObstacle(s, service, slots, wanted, m)
	if o == nil {
		return
	}
	if o.mayDepend {
		started, all := neighborsStarted(s, service)
		if !all {
			return
		}
		if !started.IsZero() {
			o.at = times.Later(o.at, started.Add(startTime))
		}
	}
	p.StuckReason, p.StuckAt = o.reason, timestamppb.New(o.at)
}

// findObstacle returns the obstacle of the first slot that has one, or nil. The programs of jobs need
// not listen on ports, and a job whose programs fail ends by itself, as its restart policy says.
func findObstacle(s state.Snapshot, service *warrenv1.Service, slots []slot.Slot, wanted demand, m *mover) *obstacle {
	for i := range slots {
		if !wanted.includes(&slots[i]) || satisfied(service, &slots[i], m) || slots[i].Done(service, service.GetRevision()) {
			continue
		}
		o := refusal(s, service, slots, &slots[i])
		if o == nil && !specs.IsJob(service.GetSpec()) {
			o = cmp.Or(closedPorts(service, &slots[i]), crashLoop(service, &slots[i]))
		}
		if o != nil {
			return o
		}
	}
	return nil
}

// closedPorts returns the obstacle of a slot whose program runs, but does not listen on any port of
// its service.
func closedPorts(service *warrenv1.Service, in *slot.Slot) *obstacle {
	for _, t := range in.Live {
		why := reason.Of(t.GetStatus())
		if slot.Running(t) && t.GetRevision() == service.GetRevision() && why.GetCode() == warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING {
			// The node reported this a few seconds after the start. Its own clock may be wrong.
			return &obstacle{why, t.GetMeta().GetUpdatedAt().AsTime().Add(startTime), true}
		}
	}
	return nil
}

// crashLoop returns the obstacle of a slot whose program ends in the same way after each start. It
// returns nil while the program runs, because this attempt may succeed.
func crashLoop(service *warrenv1.Service, in *slot.Slot) *obstacle {
	if slices.ContainsFunc(in.Live, slot.Running) {
		return nil
	}
	var last *warrenv1.Incident
	ends, first := 0, time.Time{}
	for end := range endsOf(service, in) {
		// An unhealthy program has not worked, however long its health check took.
		start, exited := end.GetStartedAt(), end.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_EXIT
		if exited && start != nil && end.GetAt().AsTime().Sub(start.AsTime()) >= stableTime {
			break // the program has worked for a while, so this is no loop
		}
		if last == nil {
			last = end
		} else if !sameEnd(last, end) {
			break
		}
		ends, first = ends+1, end.GetAt().AsTime()
	}
	if ends < loopEnds {
		return nil
	}
	at := last.GetAt().AsTime()
	if at.Sub(first) < loopTime && last.GetAttempt() < loopAttempts && last.GetReason().GetHook() == nil {
		return nil
	}
	return &obstacle{last.GetReason(), at, true}
}

// endsOf iterates over the known ends of a slot's programs of the current revision, the last one
// first. If a program was stopped because it was unhealthy, this is also an end.
func endsOf(service *warrenv1.Service, in *slot.Slot) iter.Seq[*warrenv1.Incident] {
	return func(yield func(*warrenv1.Incident) bool) {
		for _, t := range slices.Concat(in.Live, in.Ended) {
			if t.GetRevision() != service.GetRevision() {
				continue
			}
			for _, i := range slices.Backward(t.GetStatus().GetIncidents()) {
				switch i.GetKind() {
				case warrenv1.IncidentKind_INCIDENT_KIND_EXIT, warrenv1.IncidentKind_INCIDENT_KIND_UNHEALTHY:
					if !yield(i) {
						return
					}
				}
			}
		}
	}
}

// sameEnd reports whether a program has ended twice in the same way. The outputs may differ: they
// often contain the time.
func sameEnd(a, b *warrenv1.Incident) bool {
	return a.GetKind() == b.GetKind() && a.GetReason().GetCode() == b.GetReason().GetCode() &&
		a.GetReason().GetExit().GetCode() == b.GetReason().GetExit().GetCode()
}

// refusal returns the obstacle of a slot whose tasks cannot be started on any node, for a cause that
// does not pass by itself. A slot of a global service has only one node. For other services, the
// managers try nodes that have refused a task only if no other node fits. They keep only a few ended
// tasks. So in a large cluster, the slot counts as stuck if its wait has reached the maximum, which
// takes eight refusals.
func refusal(s state.Snapshot, service *warrenv1.Service, slots []slot.Slot, in *slot.Slot) *obstacle {
	if len(in.Live) > 0 || len(in.Ended) < 2 || !refused(service, in.Ended[0]) || !refused(service, in.Ended[1]) {
		return nil
	}
	last := in.Ended[0]
	at := last.GetMeta().GetUpdatedAt().AsTime()
	wait := in.NotBefore(service, service.GetRevision(), at).Sub(at)
	if wait < refusedWait || wait < slot.LongestBackOff && in.Number != 0 && !allRefused(s, service, slots) && !triedAgain(in, wait) {
		return nil
	}
	return &obstacle{reason.Of(last.GetStatus()), at, false}
}

// triedAgain reports whether the managers have tried a node a second time, and the first ended tasks
// of the slot are deleted, so that allRefused can no longer see all nodes that have refused. The wait
// doubles after each refused task except the first, so its length shows how many tasks were refused.
func triedAgain(in *slot.Slot, wait time.Duration) bool {
	nodes := map[string]bool{}
	for _, t := range in.Ended {
		nodes[t.GetNodeId()] = true
	}
	return len(nodes) < len(in.Ended) && wait>>(len(in.Ended)-1) >= slot.ShortestBackOff
}

// refused reports whether a node could not start a task of the current revision, for a cause that
// does not pass by itself. If the image or the program does not exist, a job fails by itself.
func refused(service *warrenv1.Service, t *warrenv1.Task) bool {
	if t.GetRevision() != service.GetRevision() || t.GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_REJECTED {
		return false
	}
	why := reason.Of(t.GetStatus())
	return why.GetCode() == warrenv1.ReasonCode_REASON_CODE_MOUNT_SOURCE_MISSING || reason.Unstartable(why) && !specs.IsJob(service.GetSpec())
}

// allRefused reports whether each node that fits the service has refused one of its tasks.
func allRefused(s state.Snapshot, service *warrenv1.Service, slots []slot.Slot) bool {
	by := map[string]bool{}
	for i := range slots {
		for _, t := range slots[i].Ended {
			if refused(service, t) {
				by[t.GetNodeId()] = true
			}
		}
	}
	rules, err := placement.Compile(service.GetSpec().GetPlacement())
	if err != nil {
		return false
	}
	rules = rules.ForImage(s.Revision(service.GetMeta().GetId(), service.GetRevision()).GetImagePlatforms())
	for n := range s.Nodes() {
		if placement.Open(n) && rules.Admits(n) && !by[n.GetMeta().GetId()] {
			return false
		}
	}
	return true
}

// neighborsStarted returns when the last task of the other services in the same stack has started to
// serve. It returns false if one of them is still starting. Services that are stuck themselves, or
// wait for other services, do not count, and neither do jobs that have ended.
func neighborsStarted(s state.Snapshot, service *warrenv1.Service) (latest time.Time, all bool) {
	stack := service.GetSpec().GetLabels()[specs.StackLabel]
	if stack == "" {
		return time.Time{}, true
	}
	for other := range s.Services() {
		if other.GetMeta().GetId() == service.GetMeta().GetId() || other.GetSpec().GetLabels()[specs.StackLabel] != stack ||
			other.GetRemoving() || specs.AwaitsDependencies(other) || specs.IsJob(other.GetSpec()) && specs.JobEnded(other) {
			continue
		}
		slots, m := slot.Of(s, other.GetMeta().GetId()), newMover(s, other)
		wanted := demandOf(s, other, slots)
		if findObstacle(s, other, slots, wanted, m) != nil {
			continue
		}
		missing := int(wanted.size())
		for i := range slots {
			switch in := &slots[i]; {
			case !wanted.includes(in):
			case satisfied(other, in, m) || in.Done(other, other.GetRevision()):
				missing--
				latest = times.Later(latest, servingSince(in))
			}
		}
		if missing > 0 {
			return time.Time{}, false
		}
	}
	return latest, true
}

// servingSince returns when the first task of a slot has started to serve, or the zero time.
func servingSince(in *slot.Slot) time.Time {
	if len(in.Live) == 0 || lifecycle.Ended(in.Live[0].GetStatus().GetState()) {
		return time.Time{}
	}
	status := in.Live[0].GetStatus()
	return times.Later(status.GetStartedAt().AsTime(), status.GetHealth().GetSince().AsTime())
}
