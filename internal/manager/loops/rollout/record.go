package rollout

import (
	"cmp"
	"math"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	running   = warrenv1.RolloutState_ROLLOUT_STATE_RUNNING
	paused    = warrenv1.RolloutState_ROLLOUT_STATE_PAUSED
	waiting   = warrenv1.RolloutState_ROLLOUT_STATE_WAITING
	complete  = warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE
	abandoned = warrenv1.RolloutState_ROLLOUT_STATE_ABANDONED
)

// next returns the service with the next change to the record of its rollout, or nil if there is
// nothing to change. It adds new information about failed revisions to the map `failures`.
func (v *survey) next(failures map[uint64]string) *warrenv1.Service {
	r := v.service.GetRollout()
	if next := v.recordSuccess(); next != nil {
		return next
	}
	switch {
	case v.unstarted:
		return v.completeUnstarted()
	case v.service.GetRevision() != cmp.Or(r.GetTo(), 1):
		if rolloutpolicy.Underway(r) {
			if len(r.GetAwaited()) > 0 { // a rollback, which never waits, must not choose this revision
				failures[r.GetTo()] = "was replaced while it waited for service " + r.GetAwaited()[0].GetService()
			}
			return v.withState(abandoned, reasonOf(warrenv1.ReasonCode_REASON_CODE_ROLLOUT_SUPERSEDED,
				&warrenv1.RolloutReason{Revision: v.service.GetRevision(), By: user(v.service.GetWrittenBy())}))
		}
		return v.startRollout()
	case r == nil:
		return nil
	}
	switch r.GetState() {
	case paused:
		return v.resume()
	case complete:
		return v.endKeeping()
	case abandoned:
		return v.startRollout()
	case running, waiting:
		if next := v.pause(); next != nil {
			return next
		}
		if v.awaiting() {
			return v.await(failures)
		}
		if next := v.trackClosed(); next != nil {
			return next
		}
		if next := v.trackBlocked(); next != nil {
			return next
		}
		if next := v.trackMissing(); next != nil {
			return next
		}
		if next := v.handleFailure(failures); next != nil {
			return next
		}
		if v.awaitsRequests() {
			return nil
		}
		if v.sideBySide {
			return v.nextSideBySide()
		}
		if next := v.leaveSideBySide(); next != nil {
			return next
		}
		return v.completeRollout(failures)
	}
	return nil
}

// user returns the name of the user who has written a service, or an empty string if Warren itself
// has written it.
func user(who string) string {
	if who == specs.WrittenByWarren {
		return ""
	}
	return who
}

func reasonOf(code warrenv1.ReasonCode, r *warrenv1.RolloutReason) *warrenv1.Reason {
	return &warrenv1.Reason{Code: code, Details: &warrenv1.Reason_Rollout{Rollout: r}}
}

// withState returns a copy of the service whose rollout has another state.
func (v *survey) withState(s warrenv1.RolloutState, why *warrenv1.Reason) *warrenv1.Service {
	return withRollout(v.service, func(r *warrenv1.Rollout) { v.setState(r, s, why) })
}

// setState changes the state of a rollout. `why` is the reason for the new state, and may be nil.
func (v *survey) setState(r *warrenv1.Rollout, s warrenv1.RolloutState, why *warrenv1.Reason) {
	r.State, r.Since, r.Message, r.Reason = s, timestamppb.New(v.now), reason.Text(why), why
	if s == complete {
		r.Message = v.requestSummary()
	}
	if at := v.lastGood; at.After(r.GetAdvancedAt().AsTime()) && !at.After(v.now) {
		r.AdvancedAt = timestamppb.New(at)
	}
}

// startRollout starts the rollout to the current revision.
func (v *survey) startRollout() *warrenv1.Service {
	was, to := v.service.GetRollout(), v.service.GetRevision()
	r := v.newRollout(to)
	switch {
	case was == nil:
		r.From = cmp.Or(v.service.GetPreviousRevision(), 1)
	case was.GetState() == complete, was.GetRollback():
		r.From = was.GetTo()
	default:
		// The previous rollout did not complete. So the new rollout starts from the same revision
		// as the previous rollout.
		r.From = was.GetFrom()
	}
	r.Rollback = v.service.GetReverted()
	// If the service returns to the revision from which the abandoned rollout started, the new
	// rollout is a rollback, even if the user has requested an update.
	if r.From == to {
		r.From, r.Rollback = was.GetTo(), true
	}
	if r.From == to {
		r.From = was.GetFrom()
	}
	if !r.Rollback && !v.unstarted {
		r.Awaited = progress.Awaited(v.snapshot, v.service)
	}
	if !v.policy.StopFirst && v.switchesAtOnce(r) {
		r.Weight = 100
	}
	changed := proto.CloneOf(v.service)
	changed.Rollout = r
	keepShares(was, changed)
	return changed
}

// completeUnstarted handles a service that still waits for other services. It immediately completes
// the rollout to the service's current revision, for two reasons. The service has no running task
// that a rollout could replace. And the time until the service's tasks may start must not count as
// a failure.
func (v *survey) completeUnstarted() *warrenv1.Service {
	service, r := v.service, v.service.GetRollout()
	if service.GetRevision() != cmp.Or(r.GetTo(), 1) {
		service = v.startRollout()
	} else if r == nil || r.GetState() == complete {
		return nil
	}
	return withRollout(service, func(r *warrenv1.Rollout) {
		v.setState(r, complete, nil)
		r.Weight, r.Awaited = 0, nil
	})
}

// newRollout returns the record of a rollout that starts now. If users have asked to resume or
// promote an earlier rollout, this does not apply to the new one.
func (v *survey) newRollout(to uint64) *warrenv1.Rollout {
	now, orders := timestamppb.New(v.now), v.service.GetOrders()
	return &warrenv1.Rollout{
		To: to, State: running, StartedAt: now, Since: now, AdvancedAt: now,
		Resumes: orders.GetResumes(), Promotes: orders.GetPromotes(),
	}
}

// keepShares handles a blue-green rollout that rolls back the previous rollout. At the start of the
// rollback, both revisions keep their current shares of the connections. Otherwise, all connections
// would first be switched to the revision that the rollback replaces, and then back to the earlier
// revision.
func keepShares(was *warrenv1.Rollout, service *warrenv1.Service) {
	r := service.GetRollout()
	back := r.GetRollback() && was.GetFrom() == r.GetTo() && was.GetTo() == r.GetFrom()
	if back && rolloutpolicy.Of(service).Strategy == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN &&
		(was.GetState() != complete || was.GetKeepUntil() != nil) {
		r.Weight = 100 - min(was.GetWeight(), 100)
	}
}

// pause pauses the rollout if a user has requested a pause.
func (v *survey) pause() *warrenv1.Service {
	orders := v.service.GetOrders()
	if !orders.GetPaused() {
		return nil
	}
	return withRollout(v.service, func(r *warrenv1.Rollout) {
		v.setState(r, paused, reasonOf(warrenv1.ReasonCode_REASON_CODE_ROLLOUT_PAUSED, &warrenv1.RolloutReason{By: user(orders.GetBy())}))
		r.Resumes = orders.GetResumes()
	})
}

// trackClosed stops the progress deadline while the rollout waits for nodes. The deadline starts again
// when the rollout can continue.
func (v *survey) trackClosed() *warrenv1.Service {
	if v.waitsForNodes() == (v.service.GetRollout().GetAdvancedAt() == nil) {
		return nil
	}
	return withRollout(v.service, func(r *warrenv1.Rollout) {
		r.AdvancedAt = nil
		if !v.waitsForNodes() {
			r.AdvancedAt = timestamppb.New(v.now)
		}
	})
}

func (v *survey) waitsForNodes() bool { return v.allClosed() || v.blocked != nil }

// trackBlocked records that a rollout waits for unavailable tasks, for a node with a fault or for an
// earlier migration, and removes this reason afterwards.
func (v *survey) trackBlocked() *warrenv1.Service {
	switch code := v.service.GetRollout().GetReason().GetCode(); {
	case v.blocked != nil && changes.Of(v.snapshot, v.service).RolledBack() != nil:
		return nil // the failure that has caused the rollback remains visible
	case v.blocked != nil:
		return v.withReason(v.blocked.Reason())
	case reason.DelaysRollout(code):
		return v.withReason(nil)
	}
	return nil
}

// trackMissing records since when new tasks are missing in a step in which all of them were good, for example
// because a node was lost. The progress deadline starts again at this time: the step itself can last longer
// than the deadline.
func (v *survey) trackMissing() *warrenv1.Service {
	r := v.service.GetRollout()
	missing := r.GetState() == running && v.weightReached() && v.unfinished > 0
	if missing == (r.GetMissingSince() != nil) {
		return nil
	}
	return withRollout(v.service, func(r *warrenv1.Rollout) {
		r.MissingSince = nil
		if missing {
			r.MissingSince = timestamppb.New(v.now)
		}
	})
}

// resume resumes the rollout if a user has requested this. Failures from before the request no
// longer count.
func (v *survey) resume() *warrenv1.Service {
	orders := v.service.GetOrders()
	if orders.GetPaused() || orders.GetResumes() <= v.service.GetRollout().GetResumes() {
		return nil
	}
	return withRollout(v.service, func(r *warrenv1.Rollout) {
		v.setState(r, running, nil)
		r.Resumes, r.Failed, r.AdvancedAt = orders.GetResumes(), 0, r.Since
	})
}

// endKeeping lets the old tasks of a blue-green rollout stop when their keep time is over.
func (v *survey) endKeeping() *warrenv1.Service {
	until := v.service.GetRollout().GetKeepUntil()
	if until == nil {
		return nil
	}
	if until.AsTime().After(v.now) {
		v.wakeAt(until.AsTime())
		return nil
	}
	return withRollout(v.service, func(r *warrenv1.Rollout) { r.KeepUntil = nil })
}

// handleFailure applies the policy's failure action if the rollout has failed.
func (v *survey) handleFailure(failures map[uint64]string) *warrenv1.Service {
	r := v.service.GetRollout()
	failed := max(r.GetFailed(), uint32(v.failed))
	why := v.failureReason(failed)
	switch {
	case why == nil && failed == r.GetFailed():
		return nil
	case why == nil:
		return withRollout(v.service, func(r *warrenv1.Rollout) { r.Failed = failed })
	case v.policy.Action == warrenv1.FailureAction_FAILURE_ACTION_CONTINUE:
		if failed == r.GetFailed() && r.GetMessage() != "" {
			return nil
		}
		why.GetRollout().Consequence = warrenv1.RolloutConsequence_ROLLOUT_CONSEQUENCE_CONTINUES
		return withRollout(v.service, func(r *warrenv1.Rollout) { r.Failed, r.Message, r.Reason = failed, reason.Text(why), why })
	}
	return v.fail(why, failed, failures)
}

// fail rolls back a failed rollout if the policy says so, and pauses it otherwise. The parameter `failed`
// is the number of slots with a failed task.
func (v *survey) fail(why *warrenv1.Reason, failed uint32, failures map[uint64]string) *warrenv1.Service {
	if v.policy.Action == warrenv1.FailureAction_FAILURE_ACTION_ROLLBACK {
		// An earlier migration that has not succeeded must not run again.
		to := changes.Target(v.snapshot, v.service, v.service.GetRevision()).GetNumber()
		if to != 0 && (!v.runsToEnd || slot.Succeeded(v.service, to)) {
			failures[v.service.GetRollout().GetTo()] = reason.Text(why)
			return v.rollBack(to, why)
		}
		why.GetRollout().Consequence = warrenv1.RolloutConsequence_ROLLOUT_CONSEQUENCE_NO_ROLLBACK
	}
	return withRollout(v.service, func(r *warrenv1.Rollout) {
		v.setState(r, paused, why)
		r.Failed, r.Resumes = failed, v.service.GetOrders().GetResumes()
	})
}

// failureReason returns why the rollout has failed, or nil if it has not failed. The parameter
// `failed` is the number of slots with a failed task.
func (v *survey) failureReason(failed uint32) *warrenv1.Reason {
	r := v.service.GetRollout()
	if v.allClosed() {
		return nil
	}
	if allowed := math.Floor(v.policy.MaxFailureRatio*float64(v.counted) + 1e-9); float64(failed) > allowed {
		why := &warrenv1.RolloutReason{Failed: failed, Slots: uint32(v.counted)}
		v.nameTask(why, v.failedTask)
		return reasonOf(warrenv1.ReasonCode_REASON_CODE_ROLLOUT_TASKS_FAILED, why)
	}
	if why := v.requestFailure(); why != nil {
		return why
	}
	// A migration may take long. To stop it in the middle would do more harm than to wait.
	if r.GetState() != running || v.unfinished == 0 || v.blocked != nil || v.working {
		return nil
	}
	since := times.Later(r.GetAdvancedAt().AsTime(), v.lastGood)
	if missing := r.GetMissingSince(); missing != nil {
		since = times.Later(since, missing.AsTime())
	}
	at := since.Add(v.policy.ProgressDeadline + v.policy.Delay)
	if at.After(v.now) {
		v.wakeAt(at)
		return nil
	}
	why := &warrenv1.RolloutReason{Deadline: durationpb.New(v.policy.ProgressDeadline)}
	v.nameTask(why, v.waitingFor)
	return reasonOf(warrenv1.ReasonCode_REASON_CODE_ROLLOUT_DEADLINE, why)
}

// nameTask adds a task and its problem to a reason. t may be nil.
func (v *survey) nameTask(why *warrenv1.RolloutReason, t *warrenv1.Task) {
	if t != nil {
		why.Task, why.TaskProblem = lifecycle.Name(t, v.snapshot.Hostname(t.GetNodeId())), reason.Clip(problem(t))
		why.TaskId = t.GetMeta().GetId()
	}
}

// rollBack makes an earlier revision current again, and starts the rollout to it.
func (v *survey) rollBack(to uint64, why *warrenv1.Reason) *warrenv1.Service {
	was := v.service.GetRollout()
	changed := proto.CloneOf(v.service)
	id := v.service.GetMeta().GetId()
	changed.Spec.Task = proto.CloneOf(v.snapshot.Revision(id, to).GetTask())
	changed.WrittenBy, changed.Trace = specs.WrittenByWarren, ""
	changes.Add(v.snapshot, v.service, changed, changes.Next{
		Revision: to, Cause: changes.AutomaticRollback, At: v.now, Failure: reason.Text(why),
	})
	specs.RestorePorts(changed.GetSpec(), v.service, to)
	changed.RevisionPorts = specs.RevisionPorts(v.service, changed, v.snapshot.Revisions(id))
	r := v.newRollout(to)
	r.From, r.Rollback, r.Message, r.Reason = was.GetTo(), true, reason.RollingBack(was.GetTo(), reason.Text(why)), why
	changed.Rollout = r
	if rolloutpolicy.Of(changed).Strategy == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN {
		r.Weight = 100 // the bad revision receives no more connections, even if old tasks are missing
	}
	return changed
}

// recordResult writes the result of the current change if the rollout has ended in `next`, the edited
// copy of the service. The rollout of a service that has not started tests nothing, and has no result.
func (v *survey) recordResult(next *warrenv1.Service) {
	changes.Settle(next)
	if next.GetRollout().GetState() != complete || !underway(v.service) || v.unstarted {
		return
	}
	if why := progress.TaskFailure(v.snapshot, next); why != "" { // the failure action is continue
		changes.End(next, changes.Failed, why)
	}
	changes.End(next, changes.Succeeded, "")
}

// completeRollout completes a rollout if all of its slots have a good task of the new revision.
func (v *survey) completeRollout(failures map[uint64]string) *warrenv1.Service {
	if v.unfinished > 0 {
		return nil
	}
	v.clearFailure(failures)
	return withRollout(v.service, func(r *warrenv1.Rollout) {
		message, why := r.GetMessage(), r.GetReason()
		v.setState(r, complete, nil)
		if r.GetRollback() {
			r.Message, r.Reason = message, why // the reason for the rollback remains visible
		}
	})
}

// clearFailure removes the failure mark of the current revision, because its tasks are good now.
func (v *survey) clearFailure(failures map[uint64]string) {
	to := v.service.GetRollout().GetTo()
	if v.snapshot.Revision(v.service.GetMeta().GetId(), to).GetFailure() != "" {
		failures[to] = ""
	}
}

// elapsed reports whether the duration d has passed since the time `since`. If not, it makes the
// loop wake at the end of this duration.
func (v *survey) elapsed(since *timestamppb.Timestamp, d time.Duration) bool {
	at := since.AsTime().Add(d)
	if at.After(v.now) {
		v.wakeAt(at)
		return false
	}
	return true
}
