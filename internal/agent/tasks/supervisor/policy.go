package supervisor

import (
	"cmp"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Defaults of restart policies.
const (
	firstDelay      = time.Second // before the second restart; the first has no delay
	defaultMaxDelay = time.Minute
	defaultWindow   = 5 * time.Minute
	longestWindow   = 24 * time.Hour // that users can set
)

// restartDecision is the decision after a task's program has ended by itself.
type restartDecision struct {
	// The task's next state is "starting" if the program is restarted, otherwise "complete" or
	// "failed".
	state warrenv1.TaskState
	// restarts is the number of restarts within the window, including this one.
	restarts uint32
	// delay is how long to wait before the restart.
	delay time.Duration
	// message is the status message.
	message string
}

// decideRestart decides what happens after an exit. The parameter `restarts` is the number of
// restarts so far, and `ran` is how long the program has run.
func decideRestart(policy *warrenv1.RestartPolicy, restarts uint32, exit ending, ran time.Duration) restartDecision {
	window := cmp.Or(policy.GetWindow().AsDuration(), defaultWindow)
	if ran >= window {
		restarts = 0
	}
	ended := restartDecision{state: warrenv1.TaskState_TASK_STATE_FAILED, restarts: restarts}
	if !failed(exit) {
		ended.state = warrenv1.TaskState_TASK_STATE_COMPLETE
	}
	switch policy.GetCondition() {
	case warrenv1.RestartCondition_RESTART_CONDITION_NONE:
		return ended
	case warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE:
		if !failed(exit) {
			return ended
		}
	}
	if policy.GetMaxAttempts() <= restarts && policy != nil && policy.MaxAttempts != nil {
		// The policy requires a restart, but allows no more restarts. So the task has failed, even
		// with exit code 0, and the managers replace it.
		ended.state = warrenv1.TaskState_TASK_STATE_FAILED
		switch {
		case restarts == 0:
		case window > longestWindow: // a job: see specs.JobTask
			ended.message = fmt.Sprintf("restarted %d times, as often as its restart policy allows", restarts)
		default:
			ended.message = fmt.Sprintf("restarted %d times within %s, as often as its restart policy allows", restarts, times.FormatDuration(window))
		}
		return ended
	}
	again := restartDecision{
		state:    warrenv1.TaskState_TASK_STATE_STARTING,
		restarts: restarts + 1,
		delay:    restartDelay(policy, restarts),
	}
	if again.delay > 0 {
		again.message = "restarts in " + times.FormatDuration(again.delay)
	}
	return again
}

// restartPolicy returns the policy that applies when the program of a task ends. An attached task
// runs only once, because its user has left.
func restartPolicy(spec *warrenv1.TaskSpec) *warrenv1.RestartPolicy {
	if spec.GetAttached() {
		return &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
	}
	return spec.GetRestart()
}

// isJob reports whether a task belongs to a job. Managers of earlier releases do not set Assignment.job,
// but give most jobs a window that is longer than users can set: see specs.JobTask.
func isJob(a *warrenv1.Assignment) bool {
	return a.GetJob() || a.GetSpec().GetRestart().GetWindow().AsDuration() > longestWindow
}

// restartDelay returns the delay before a restart after the given number of earlier restarts.
func restartDelay(policy *warrenv1.RestartPolicy, restarts uint32) time.Duration {
	delay, doublings := policy.GetDelay().AsDuration(), restarts
	if delay <= 0 {
		if restarts == 0 {
			return 0
		}
		delay, doublings = firstDelay, restarts-1
	}
	// If the first delay is longer than the maximum, it is used for all restarts, because the user
	// has set it.
	most := max(delay, cmp.Or(policy.GetMaxDelay().AsDuration(), defaultMaxDelay))
	for range doublings {
		if delay >= most {
			break
		}
		delay *= 2
	}
	return min(delay, most)
}

// failed reports whether an exit is a failure.
func failed(exit ending) bool {
	return exit.Code != 0 || exit.OOMKilled || exit.unseen || exit.unhealthy != "" || exit.abandoned || exit.hook != nil
}

// exitError returns the error text of an exit, or an empty string if the program succeeded.
func exitError(exit ending, limits *warrenv1.Resources) string {
	switch {
	case exit.unhealthy != "" || !failed(exit):
		return exit.unhealthy
	case exit.abandoned:
		return "the connection of the task's user ended, so the program was stopped"
	}
	return reason.Text(exitReason(exit, limits))
}

// exitReason returns the reason for an exit.
func exitReason(exit ending, limits *warrenv1.Resources) *warrenv1.Reason {
	if exit.hook != nil {
		return exit.hook.why
	}
	how := &warrenv1.ExitReason{Code: exit.Code}
	why := &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_PROGRAM_EXITED, Details: &warrenv1.Reason_Exit{Exit: how}}
	switch {
	case exit.unseen:
		why.Code = warrenv1.ReasonCode_REASON_CODE_END_UNSEEN
	case exit.OOMKilled:
		why.Code, how.MemoryLimit = warrenv1.ReasonCode_REASON_CODE_OUT_OF_MEMORY, limits.GetMemoryBytes()
	case exit.Code > 128:
		how.Signal = unix.SignalName(unix.Signal(exit.Code - 128))
	}
	return why
}

// stopGrace returns the time between the stop signal and SIGKILL.
func stopGrace(spec *warrenv1.TaskSpec) time.Duration {
	if grace := spec.GetContainer().GetStopGracePeriod(); grace != nil {
		return grace.AsDuration()
	}
	return specs.DefaultStopGrace
}

// defaultDrain is the drain period of a task that has received connections and whose service sets
// no drain period. Without this period, the program would close its socket as soon as the last node
// has stopped sending new connections. But some connections are still on their way then, and they
// would be refused. On two processors, 1 of 1,829 connections was reset without this period. With
// 100 ms, 2 of 140,508 connections were reset on a busy machine. Both were measured without
// waitAccepted.
const defaultDrain = 100 * time.Millisecond

// drainPeriod returns how long a program continues to run before its stop signal, so that open
// connections can finish.
func drainPeriod(spec *warrenv1.TaskSpec, served bool) time.Duration {
	if period := spec.GetContainer().GetDrainPeriod(); period != nil {
		return period.AsDuration()
	}
	if served {
		return defaultDrain
	}
	return 0
}

// remainingDrain returns how much of the drain period is left for an attempt that is being stopped.
// Time that passed under an earlier agent process counts. A task that the manager has marked as
// lost gets no time, because its replacement may already run.
func remainingDrain(drain time.Duration, status *warrenv1.TaskStatus, attempt uint32, now time.Time) time.Duration {
	switch {
	case lifecycle.Ended(status.GetState()):
		return 0
	case status.GetState() == warrenv1.TaskState_TASK_STATE_STOPPING && status.GetAttempt() == attempt:
		return max(0, min(drain, drain-now.Sub(status.GetSince().AsTime())))
	}
	return drain
}

// retryDelay returns the wait after the given number of failed tries.
func retryDelay(tries int) time.Duration {
	const first, most = 200 * time.Millisecond, 10 * time.Second
	return min(first<<min(tries-1, 10), most)
}
