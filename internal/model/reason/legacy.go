package reason

import (
	"cmp"
	"fmt"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The agents and managers of the first release (commit 9caa48d) wrote texts without reasons. During
// an upgrade, they run together with newer programs, and their texts remain in the state. This file
// recognizes the phrases in these texts. The texts about tasks that wait for a node are an exception:
// the scheduler of a newer leader replaces them.

// Of returns the reason why a task is not as desired, or nil if there is none. Normally the task's
// status contains this reason. If a released version wrote the status, Of derives the reason from
// the status's text.
func Of(s *warrenv1.TaskStatus) *warrenv1.Reason {
	if s.GetMessage() == "" && s.GetError() == "" {
		return nil
	}
	if r := s.GetReason(); r != nil && !outdated(s) {
		return r
	}
	switch state := s.GetState(); state {
	case warrenv1.TaskState_TASK_STATE_UNSPECIFIED, warrenv1.TaskState_TASK_STATE_PENDING:
		// The scheduler adds the reason as soon as a newer manager is the leader.
		return &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NOT_PLACEABLE, Text: s.GetMessage()}
	case warrenv1.TaskState_TASK_STATE_PREPARING, warrenv1.TaskState_TASK_STATE_STARTING:
		if text, retries := strings.CutPrefix(s.GetMessage(), retrying); retries {
			return startOf(text)
		}
		return exitOf(s)
	case warrenv1.TaskState_TASK_STATE_RUNNING:
		return runningOf(s)
	case warrenv1.TaskState_TASK_STATE_REJECTED:
		return startOf(s.GetError())
	case warrenv1.TaskState_TASK_STATE_LOST:
		return &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NODE_DOWN, Text: s.GetError()}
	}
	return exitOf(s)
}

// retrying is the start of the message of a task that could not be started and is retried.
const retrying = "trying again: "

// outdated reports whether the text in a status is newer than the reason in the same status. This
// happens during an upgrade, while a released manager is the leader: when it assigns a task to a
// node or marks a task as lost, it writes a new text but keeps the old reason, because it does not
// know the field `reason`.
func outdated(s *warrenv1.TaskStatus) bool {
	code := s.GetReason().GetCode()
	unplaced := code == warrenv1.ReasonCode_REASON_CODE_NO_NODE_FITS || code == warrenv1.ReasonCode_REASON_CODE_NOT_PLACEABLE ||
		code == warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_SERVICE || code == warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_RESTORE
	if code == warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_PROVIDER || s.GetReason().GetMirror() != nil {
		return false // both the managers and agents write these, and only when all managers know them
	}
	lost := code == warrenv1.ReasonCode_REASON_CODE_NODE_DOWN || code == warrenv1.ReasonCode_REASON_CODE_NODE_REMOVED ||
		code == warrenv1.ReasonCode_REASON_CODE_RUNTIME_DOWN
	return unplaced != (s.GetState() <= warrenv1.TaskState_TASK_STATE_PENDING) || s.GetState() == warrenv1.TaskState_TASK_STATE_LOST && !lost
}

// WithoutContainer removes the name of the container from the text of an agent that could not start
// a task, because this name changes with each attempt.
func WithoutContainer(text string) string {
	for _, step := range []string{"create container ", "start container "} {
		if _, rest, found := strings.Cut(text, ": "); found && strings.HasPrefix(text, step) {
			return rest
		}
	}
	return text
}

// startOf converts the text of an agent that could not start a task to a reason.
func startOf(text string) *warrenv1.Reason {
	text = WithoutContainer(text)
	r := &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_START_FAILED, Text: text}
	switch {
	case strings.HasPrefix(text, "pull image "):
		r.Code = warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE
		for _, known := range []struct {
			phrase string
			code   warrenv1.ReasonCode
		}{
			{"unauthorized", warrenv1.ReasonCode_REASON_CODE_IMAGE_UNAUTHORIZED},
			{"has no variant for", warrenv1.ReasonCode_REASON_CODE_IMAGE_NO_PLATFORM}, // containerd's "not found" follows
			{"not found", warrenv1.ReasonCode_REASON_CODE_IMAGE_NOT_FOUND},
			{"not an image's name", warrenv1.ReasonCode_REASON_CODE_IMAGE_NOT_FOUND},
		} {
			if strings.Contains(text, known.phrase) {
				r.Code = known.code
				break
			}
		}
	case strings.HasPrefix(text, "mount ") && strings.Contains(text, "does not exist on this node"):
		r.Code = warrenv1.ReasonCode_REASON_CODE_MOUNT_SOURCE_MISSING
	case strings.HasPrefix(text, "exec: "):
		r.Code = FromRuntime(text).GetCode()
	}
	return r
}

// runningOf returns why a running task receives no connections. It derives the reason from the text
// that an agent or a manager has written to the task's status.
func runningOf(s *warrenv1.TaskStatus) *warrenv1.Reason {
	text, health := s.GetMessage(), s.GetHealth()
	r := &warrenv1.Reason{Text: text}
	switch {
	case text == "":
		return nil // the error is from an earlier attempt
	case strings.Contains(text, "does not listen on "):
		r.Code = warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING
	case strings.Contains(text, " is down since "):
		r.Code = warrenv1.ReasonCode_REASON_CODE_NODE_DOWN
	case strings.HasPrefix(text, "runs, but is not back on the overlay"):
		_, trouble, _ := strings.Cut(text, retrying)
		r.Code, r.Text = warrenv1.ReasonCode_REASON_CODE_NOT_ATTACHED, trouble
	case health.GetState() == warrenv1.HealthState_HEALTH_STATE_UNHEALTHY:
		r.Code = warrenv1.ReasonCode_REASON_CODE_UNHEALTHY
	case health.GetState() == warrenv1.HealthState_HEALTH_STATE_STARTING:
		r.Code = warrenv1.ReasonCode_REASON_CODE_NOT_HEALTHY_YET
	}
	return r
}

// exitOf returns how a task's program last ended, or nil if it has not ended yet.
func exitOf(s *warrenv1.TaskStatus) *warrenv1.Reason {
	if s.GetError() == "" || s.GetExit() == nil {
		return nil
	}
	r := &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_PROGRAM_EXITED, Text: s.GetError()}
	switch {
	case s.GetExit().GetOomKilled():
		r.Code = warrenv1.ReasonCode_REASON_CODE_OUT_OF_MEMORY
	case strings.HasPrefix(s.GetError(), unhealthy):
		r.Code = warrenv1.ReasonCode_REASON_CODE_UNHEALTHY
	case strings.HasPrefix(s.GetError(), "the program ended unseen"):
		r.Code = warrenv1.ReasonCode_REASON_CODE_END_UNSEEN
	}
	return r
}

// unhealthy is the start of an agent's text about a program that failed its health checks.
const unhealthy = "unhealthy: "

// OfIncident returns the reason for an incident of a task. The reason's text is the message of the
// incident, without the words that only repeat the kind of the incident.
func OfIncident(i *warrenv1.Incident) *warrenv1.Reason {
	if i.GetKind() != warrenv1.IncidentKind_INCIDENT_KIND_UNHEALTHY {
		return &warrenv1.Reason{Code: i.GetReason().GetCode(), Text: WithoutContainer(i.GetMessage())}
	}
	text := strings.TrimPrefix(i.GetMessage(), unhealthy)
	program := i.GetReason().GetHealth().GetMissingProgram()
	if i.GetReason() == nil {
		program = MissingProgram(text)
	}
	return unhealthyFor(text, program)
}

// OfHealth returns the reason why a task is unhealthy or not healthy yet. The text of the reason is
// the output of the last failed probe.
func OfHealth(h *warrenv1.TaskHealth) *warrenv1.Reason {
	return unhealthyFor(h.GetOutput(), cmp.Or(h.GetMissingProgram(), MissingProgram(h.GetOutput())))
}

func unhealthyFor(text, program string) *warrenv1.Reason {
	return &warrenv1.Reason{
		Code: warrenv1.ReasonCode_REASON_CODE_UNHEALTHY, Text: text,
		Details: &warrenv1.Reason_Health{Health: &warrenv1.HealthReason{MissingProgram: program}},
	}
}

// OfRollout returns the reason why a rollout is in its state, or why it rolls back. It returns nil
// if the rollout's message contains no reason.
func OfRollout(r *warrenv1.Rollout) *warrenv1.Reason {
	text := strings.TrimPrefix(r.GetMessage(), RollingBack(r.GetFrom(), ""))
	if text == "" {
		return nil
	}
	if r.GetReason() != nil {
		return r.GetReason()
	}
	known := &warrenv1.Reason{Text: text}
	switch {
	case strings.HasPrefix(text, "paused"):
		known.Code = warrenv1.ReasonCode_REASON_CODE_ROLLOUT_PAUSED
		known.Details = &warrenv1.Reason_Rollout{Rollout: &warrenv1.RolloutReason{By: strings.TrimPrefix(strings.TrimPrefix(text, "paused"), " by ")}}
	case strings.Contains(text, "slots failed"):
		known.Code = warrenv1.ReasonCode_REASON_CODE_ROLLOUT_TASKS_FAILED
	case strings.HasPrefix(text, "no task was found good"):
		known.Code = warrenv1.ReasonCode_REASON_CODE_ROLLOUT_DEADLINE
	case strings.Contains(text, ": promote it to "):
		known.Code = warrenv1.ReasonCode_REASON_CODE_ROLLOUT_WAITS
	case strings.HasPrefix(text, "given up for revision "):
		known.Code = warrenv1.ReasonCode_REASON_CODE_ROLLOUT_SUPERSEDED
	}
	return known
}

// RollingBack returns the message of a rollout that is being rolled back. The parameter `from` is
// the number of the failed revision, and `why` is a text about the cause. The start of the message
// must not change, because released versions of warrenctl recognize it.
func RollingBack(from uint64, why string) string {
	return fmt.Sprintf("going back from revision %d: %s", from, why)
}
