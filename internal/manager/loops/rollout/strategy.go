package rollout

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// nextSideBySide makes the next change to a rollout that keeps tasks of both revisions: the new
// revision receives more of the connections, the rollout waits for its tasks or for a promotion, or
// the rollout completes. nextSideBySide returns nil if there is nothing to change.
func (v *survey) nextSideBySide() *warrenv1.Service {
	if v.policy.Strategy == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY {
		return v.nextCanary()
	}
	return v.nextBlueGreen()
}

// nextBlueGreen switches all connections to the new tasks when every new task is good. The rollout
// is complete when the new tasks have received all connections for the monitor time.
func (v *survey) nextBlueGreen() *warrenv1.Service {
	r, orders := v.service.GetRollout(), v.service.GetOrders()
	promoted := r.GetStep() > 0
	switch {
	case orders.GetPromotes() > r.GetPromotes():
		return withRollout(v.service, func(r *warrenv1.Rollout) {
			r.Promotes = orders.GetPromotes()
			r.Step = max(r.GetStep(), 1)
			v.markAdvanced(r)
		})
	case v.unfinished > 0:
		return nil
	case r.GetWeight() < 100 && v.policy.Manual && !promoted:
		if r.GetState() == waiting {
			return nil
		}
		return v.withState(waiting, reasonOf(warrenv1.ReasonCode_REASON_CODE_ROLLOUT_WAITS, &warrenv1.RolloutReason{Revision: r.GetTo()}))
	case r.GetWeight() < 100:
		return withRollout(v.service, func(r *warrenv1.Rollout) {
			r.Weight, r.Step, r.StepSince = 100, 1, timestamppb.New(v.now)
			v.markAdvanced(r)
		})
	case !v.elapsed(r.GetStepSince(), v.policy.Monitor):
		return nil
	}
	return withRollout(v.service, func(r *warrenv1.Rollout) {
		v.setState(r, complete, nil)
		if until := r.GetStepSince().AsTime().Add(v.policy.Keep); until.After(v.now) {
			r.KeepUntil = timestamppb.New(until)
		}
	})
}

// nextCanary gives the new revision the current step's share of the connections when enough of its
// tasks are good. The next step starts when these tasks have been good for the step's hold time, or
// when a user promotes the rollout. After the last step, the remaining old tasks are replaced as in
// a rolling update.
func (v *survey) nextCanary() *warrenv1.Service {
	r, orders := v.service.GetRollout(), v.service.GetOrders()
	step := v.policy.Canary[r.GetStep()]
	switch {
	case orders.GetPromotes() > r.GetPromotes():
		return withRollout(v.service, func(r *warrenv1.Rollout) {
			steps := min(orders.GetPromotes()-r.GetPromotes(), uint64(len(v.policy.Canary)))
			r.Promotes = orders.GetPromotes()
			v.advanceSteps(r, uint32(steps))
		})
	case v.unfinished > 0:
		return nil
	case r.GetWeight() != step.GetWeight():
		return withRollout(v.service, func(r *warrenv1.Rollout) {
			r.Weight, r.StepSince = step.GetWeight(), timestamppb.New(v.now)
			v.markAdvanced(r)
		})
	case step.GetHold().AsDuration() == 0:
		if r.GetState() == waiting {
			return nil
		}
		return v.withState(waiting, reasonOf(warrenv1.ReasonCode_REASON_CODE_ROLLOUT_WAITS, &warrenv1.RolloutReason{Revision: r.GetTo(), Weight: step.GetWeight()}))
	}
	well := timestamppb.New(times.Later(r.GetStepSince().AsTime(), v.lastGood))
	if !v.elapsed(well, step.GetHold().AsDuration()) {
		return nil
	}
	return withRollout(v.service, func(r *warrenv1.Rollout) { v.advanceSteps(r, 1) })
}

// leaveSideBySide continues a rollout as a rolling update if a user has changed its strategy or its
// canary steps, so that it no longer keeps tasks of both revisions. No promotion is needed then.
func (v *survey) leaveSideBySide() *warrenv1.Service {
	r := v.service.GetRollout()
	// The rollback of a blue-green rollout keeps its weight of 100 until it is complete.
	weighted := r.GetWeight() > 0 && v.policy.Strategy != warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN && !v.switchesAtOnce(r)
	if r.GetState() != waiting && !weighted {
		return nil
	}
	return withRollout(v.service, func(r *warrenv1.Rollout) {
		r.Weight = 0 // from now on all tasks receive connections equally
		v.markAdvanced(r)
	})
}

// switchesAtOnce reports whether the new task of a rolling update gets all new connections while it is
// watched. This is so if the only change is the content of files or configs, and the service has one
// replica: users who edit such a file expect its effect with the next request.
func (v *survey) switchesAtOnce(r *warrenv1.Rollout) bool {
	spec := v.service.GetSpec()
	rolling := rolloutpolicy.Strategy(spec, false) == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_ROLLING
	if !rolling || r.GetRollback() || spec.GetReplicated().GetReplicas() != 1 {
		return false
	}
	id := v.service.GetMeta().GetId()
	from, to := v.snapshot.Revision(id, r.GetFrom()), v.snapshot.Revision(id, r.GetTo())
	return from != nil && to != nil && !proto.Equal(from.GetTask(), to.GetTask()) &&
		proto.Equal(withoutFileVersions(from.GetTask()), withoutFileVersions(to.GetTask()))
}

func withoutFileVersions(task *warrenv1.TaskSpec) *warrenv1.TaskSpec {
	task = proto.CloneOf(task)
	for _, use := range task.GetContainer().GetSecrets() {
		if use.GetKind() == specs.FilesKind || use.GetKind() == warrenv1.SecretKind_SECRET_KIND_CONFIG {
			use.Version = 0
		}
	}
	return task
}

// weightReached reports whether the rollout keeps tasks of both revisions, and the new revision
// already receives the share of the connections that it gets in the current step.
func (v *survey) weightReached() bool {
	r, weight := v.service.GetRollout(), uint32(100)
	if !v.sideBySide {
		return false
	}
	if v.policy.Strategy == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY {
		weight = v.policy.Canary[r.GetStep()].GetWeight()
	}
	return r.GetWeight() == weight
}

func (v *survey) advanceSteps(r *warrenv1.Rollout, steps uint32) {
	r.Step = min(r.GetStep()+steps, uint32(len(v.policy.Canary)))
	if int(r.GetStep()) == len(v.policy.Canary) {
		r.Weight = 0 // from now on all tasks receive connections equally
	}
	r.StepSince = timestamppb.New(v.now)
	v.markAdvanced(r)
}

// markAdvanced records that a rollout has advanced, and sets its state to running.
func (v *survey) markAdvanced(r *warrenv1.Rollout) {
	if r.GetState() != running {
		v.setState(r, running, nil)
	}
	r.AdvancedAt = timestamppb.New(v.now)
}
