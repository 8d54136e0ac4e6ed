package condition

import (
	"fmt"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// waitCause returns why a rollout that is in progress replaces no task now, and whether this is so.
func (s Judge) waitCause(service *warrenv1.Service) (c cause, waits bool) {
	r, name := service.GetRollout(), service.GetSpec().GetName()
	if r.GetState() != warrenv1.RolloutState_ROLLOUT_STATE_RUNNING {
		return c, false
	}
	why := r.GetReason().GetRollout()
	c = cause{rank: rolloutHeld, message: fmt.Sprintf("the rollout to revision %d %s", r.GetTo(), reason.Text(r.GetReason()))}
	switch r.GetReason().GetCode() {
	case warrenv1.ReasonCode_REASON_CODE_ROLLOUT_AWAITS_SERVICE:
		c.remedy = fmt.Sprintf("see how far it is: `warrenctl why %s`; or update without waiting: `warrenctl service update %s --no-deps`",
			why.GetDependency().GetService(), name)
		if why.GetDependency().GetService() == name {
			c.remedy = fmt.Sprintf("wait for its end; or stop it in the middle: `warrenctl service update %s --no-deps`", name)
		}
	case warrenv1.ReasonCode_REASON_CODE_ROLLOUT_UNAVAILABLE:
		c.remedy = fmt.Sprintf("it continues by itself when %s serves again; if the application can spare another task: "+
			"`warrenctl service update %s --ignore-unavailable`; or roll back: `warrenctl service abort %[2]s`", why.GetTask(), name)
	default:
		return c, false
	}
	return c, true
}

// failureRemedy returns what a user can do after a rollout has failed because of a migration, another
// dependency, or web requests. It returns an empty string after other failures.
func (s Judge) failureRemedy(service *warrenv1.Service, runsToEnd bool) string {
	r, name := service.GetRollout(), service.GetSpec().GetName()
	again, anyway := "repeat the update", "repeat it with"
	if service.GetSpec().GetLabels()[specs.StackLabel] != "" {
		again = "deploy the stack again"
	}
	paused := r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_PAUSED
	switch why := r.GetReason().GetRollout(); r.GetReason().GetCode() {
	case warrenv1.ReasonCode_REASON_CODE_ROLLOUT_DEPENDENCY_FAILED:
		if anyway += " --no-deps"; paused {
			again, anyway = "resume: `warrenctl service resume "+name+"`", "add --no-deps"
		}
		text := fmt.Sprintf("see what is wrong: `warrenctl why %s`; correct it and %s; to update without waiting, %s", why.GetDependency().GetService(), again, anyway)
		if why.GetDeadline() != nil {
			text += "; if it needs more time, raise --update-progress-deadline"
		}
		return text
	case warrenv1.ReasonCode_REASON_CODE_ROLLOUT_REQUESTS_FAILED:
		if paused {
			again = "update again, or roll back: `warrenctl service abort " + name + "`"
		}
		off := "--update-request-check off"
		if service.GetSpec().GetLabels()[specs.StackLabel] != "" {
			off = "x-warren: {update-request-check: off}"
		}
		return fmt.Sprintf("find the errors: `warrenctl service logs %s`; correct them and %s; if they are expected, add %s", name, again, off)
	}
	if runsToEnd {
		return "correct what failed; to run it again, " + runAgain(service)
	}
	return ""
}

// runAgain returns how a user starts a migration again that has failed.
func runAgain(service *warrenv1.Service) string {
	switch {
	case service.GetSpec().GetLabels()[specs.StackLabel] != "":
		return "deploy the stack again"
	case service.GetReverted(): // --force would run the earlier revision
		return "repeat the update"
	}
	return "use `warrenctl service update " + service.GetSpec().GetName() + " --force`"
}

// heldCause returns the cause for a task that starts only when the task that it replaces has stopped.
func (s Judge) heldCause(t *warrenv1.Task) cause {
	c := s.newCause(t)
	c.rank, c.key, c.message = inProgress, "held", "is being prepared before the old task stops"+reasonSuffix(t.GetStatus().GetMessage())
	if t.GetStatus().GetPrepared() {
		c.key, c.message = "prepared", "is prepared, and starts when the old task has stopped"
	}
	return c
}

// drainWait returns the cause for a task that stays on a drained node, because other tasks of its service
// are unavailable, and whether this is so.
func (s Judge) drainWait(t *warrenv1.Task) (c cause, waits bool) {
	service := s.Service(t.GetServiceId())
	missing := slot.DrainWaitsFor(s.Snapshot, service, t)
	if len(missing) == 0 {
		return c, false
	}
	c = s.newCause(t)
	c.rank, c.key = rolloutHeld, service.GetMeta().GetId()
	c.message = "is not stopped while " + s.TaskName(missing[0]) + " is unavailable"
	c.remedy = fmt.Sprintf("see `warrenctl why %s`; or stop it anyway: `warrenctl node stop-tasks %s`", t.GetServiceName(), s.NodeName(t.GetNodeId()))
	return c, true
}
