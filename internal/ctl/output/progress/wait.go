package progress

import (
	"fmt"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// waitCode returns the reason why the rollout replaces no task now: it waits for another service, for
// tasks that are unavailable, or for a node with a fault. The result is 0 if the rollout does not wait.
func (t *Tracker) waitCode() warrenv1.ReasonCode {
	r, overrides := t.rollout(), t.latest.GetService().GetOrders().GetOverrides()
	switch code := r.GetReason().GetCode(); {
	case r.GetState() != warrenv1.RolloutState_ROLLOUT_STATE_RUNNING:
	case code == warrenv1.ReasonCode_REASON_CODE_ROLLOUT_AWAITS_SERVICE && !overrides.GetDependencies(),
		code == warrenv1.ReasonCode_REASON_CODE_ROLLOUT_UNAVAILABLE && !overrides.GetUnavailable(),
		code == warrenv1.ReasonCode_REASON_CODE_ROLLOUT_NODE_FAULT && !overrides.GetUnavailable():
		return code
	}
	return 0
}

// awaitsEarlierRun reports whether the rollout of a migration waits for a task of its own earlier revision.
func (t *Tracker) awaitsEarlierRun() bool {
	return t.waitCode() == warrenv1.ReasonCode_REASON_CODE_ROLLOUT_AWAITS_SERVICE &&
		t.rollout().GetReason().GetRollout().GetDependency().GetService() == t.target.Name
}

// onlyLostTasksLeft reports whether all running tasks are updated and serve, and the others have no node.
func (t *Tracker) onlyLostTasksLeft() bool {
	p, why := t.latest.GetProgress(), t.latest.GetProgress().GetReasonDetails()
	lost := why.GetNode().GetWaits() || why.GetCode() == warrenv1.ReasonCode_REASON_CODE_NO_NODE_FITS
	return t.target.Revision != 0 && lost && p.GetRunning() == p.GetUpdated() && p.GetServing() == p.GetRunning()
}

// override returns how users end the wait of the rollout. It is empty if the rollout does not wait.
func (t *Tracker) override() string {
	var text, flag string
	switch t.waitCode() {
	case warrenv1.ReasonCode_REASON_CODE_ROLLOUT_AWAITS_SERVICE:
		if t.awaitsEarlierRun() {
			return fmt.Sprintf("to stop it in the middle: `warrenctl service update %s --no-deps`", t.target.Name)
		}
		text, flag = "to update without waiting", "--no-deps"
	case warrenv1.ReasonCode_REASON_CODE_ROLLOUT_UNAVAILABLE:
		text, flag = "to stop a task anyway", "--ignore-unavailable"
	case warrenv1.ReasonCode_REASON_CODE_ROLLOUT_NODE_FAULT:
		text = "`warrenctl why " + t.target.Name + "` shows how to repair the node; to stop the task anyway"
		flag = "--ignore-unavailable"
	default:
		return ""
	}
	if t.target.Deployed { // the role deployer cannot update single services
		return fmt.Sprintf("%s: deploy again with %s", text, flag)
	}
	return fmt.Sprintf("%s: `warrenctl service update %s %s`", text, t.target.Name, flag)
}

// runsToEnd reports whether the target is a service whose programs must end, such as a migration.
func (t *Tracker) runsToEnd() bool { return t.latest.GetProgress().GetRunsToEnd() && !t.target.Removal }

// endCounts returns how far the programs of a service are that runs to its end.
func (t *Tracker) endCounts() string {
	p := t.latest.GetProgress()
	complete := p.GetDesired()
	if !p.GetConverged() {
		complete = 0
		for _, s := range p.GetSlots() {
			if s.GetCurrent() && s.GetState() == warrenv1.TaskState_TASK_STATE_COMPLETE {
				complete++
			}
		}
	}
	said := fmt.Sprintf("%d/%d complete", complete, p.GetDesired())
	if n := p.GetRunning(); n > 0 {
		said += fmt.Sprintf(", %d running", n)
	}
	return said
}

// afterFailure returns the end of the error about a rollout that has failed because of a migration or
// another dependency: what runs now, and how to try again. It is empty for other failures.
func (t *Tracker) afterFailure(r *warrenv1.Rollout) string {
	why := r.GetReason().GetRollout()
	switch {
	case r.GetReason().GetCode() == warrenv1.ReasonCode_REASON_CODE_ROLLOUT_DEPENDENCY_FAILED:
	case t.runsToEnd():
		return "; " + t.runAgain()
	default:
		return ""
	}
	other := why.GetDependency().GetService()
	again := fmt.Sprintf("see `warrenctl why %s`, then repeat the update", other)
	if t.target.Deployed {
		again = fmt.Sprintf("correct %s and deploy again", other)
	}
	if why.GetDeadline() != nil {
		again += "; if it needs more time, raise update-progress-deadline"
	}
	old := "the old version still runs"
	if t.latest.GetProgress().GetRunning() == 0 {
		old = "it keeps the old version"
	}
	return fmt.Sprintf("; %s; %s; with --no-deps, the update does not wait", old, again)
}

// runAgain returns how users start the programs of a service again that runs to its end.
func (t *Tracker) runAgain() string {
	s := t.latest.GetService()
	switch {
	case t.target.Deployed:
		return "the next deploy runs it again, also with the same files"
	case s.GetReverted():
		return "repeat the update to run it again"
	case specs.IsJob(s.GetSpec()):
		return "start the job again with `warrenctl job rerun " + t.target.Name + "`"
	}
	return "run it again with `warrenctl service update --force " + t.target.Name + "`"
}
