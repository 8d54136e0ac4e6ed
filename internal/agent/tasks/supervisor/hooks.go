package supervisor

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// hookError describes a step of pre_start, or a command of post_start or pre_stop, that has failed.
type hookError struct {
	why *warrenv1.Reason
	// output has the last lines of its output.
	output string
}

func newHookError(list string, number uint32, ran workload.Execution) *hookError {
	lines := strings.Split(strings.TrimRight(texts.Tail(ran.Output, lastBytes), "\r\n"), "\n")
	return &hookError{
		why: &warrenv1.Reason{
			Code: warrenv1.ReasonCode_REASON_CODE_HOOK_FAILED, Text: reason.Clip(texts.Clean(ran.Problem, false)),
			Details: &warrenv1.Reason_Hook{Hook: &warrenv1.HookReason{List: list, Number: number, Code: ran.Code}},
		},
		output: strings.Join(lines[max(0, len(lines)-lastLines):], "\n"),
	}
}

// Error implements error.
func (f *hookError) Error() string { return reason.Text(f.why) }

// runHooks runs commands in a container, one after the other, until one of them fails. It calls `starting`
// with a status text before each command. If the deadline is not zero, it limits all commands together.
func (t *task) runHooks(ctx context.Context, c *container, list string, hooks []*warrenv1.Hook, deadline time.Time, starting func(string)) *hookError {
	a, _ := t.current()
	for i, command := range hooks {
		number := uint32(i + 1)
		starting("running " + reason.HookName(list, number))
		var ran workload.Execution
		err := t.retry(ctx, "run a hook in container "+c.id, func() (err error) {
			ran, err = t.Runtime.RunHook(ctx, workload.Hook{
				Container: c.id, TaskID: t.id, Name: fmt.Sprintf("%s-%d", list, number), Command: command,
				Spec: a.GetSpec(), Deadline: deadline,
			})
			return err
		})
		if err != nil {
			ran.Problem = err.Error()
		}
		if ran.Code != 0 || ran.Problem != "" || ran.TimedOut {
			failure := newHookError(list, number, ran)
			if ran.TimedOut {
				failure.why.GetHook().Timeout = durationpb.New(preStopLimit(a.GetSpec()))
			}
			return failure
		}
	}
	return nil
}

// postStart runs the commands of post_start in the background, and then lets the task serve. After a
// restart of the agent, the runtime returns the results of the commands that have run already.
func (t *task) postStart(c *container, a *warrenv1.Assignment) {
	if !c.hooking {
		return
	}
	t.probing.Go(func() {
		// The commands' children may write output until the container is stopped.
		failure := t.runHooks(c.serving, c, reason.PostStart, a.GetSpec().GetPostStart(), time.Time{}, func(text string) {
			t.updateServing(c, func() { c.hookMessage = text })
		})
		switch {
		case c.serving.Err() != nil:
		case failure != nil:
			c.hookFailed <- failure
		default:
			t.updateServing(c, func() { c.hooking, c.hookMessage = false, "" })
		}
	})
}

// exitTime is how long the exit of a program may take to arrive after the end of its container has
// killed a hook.
const exitTime = time.Second

// endedWith returns the program's exit if a hook has only failed because the program has ended.
func (t *task) endedWith(c *container, failure *hookError) (exit ending, ended bool) {
	if failure.why.GetText() == "" && failure.why.GetHook().GetCode() != 128+uint32(syscall.SIGKILL) {
		return ending{}, false
	}
	timer := time.NewTimer(exitTime)
	defer timer.Stop()
	select {
	case exit := <-c.ended:
		return exit, true
	case <-timer.C:
	case <-t.ctx.Done():
	}
	return ending{}, false
}

// stopAfterHook stops a program whose post_start has failed. It returns false if the agent stops first.
func (t *task) stopAfterHook(c *container, failure *hookError) (ending, bool) {
	t.withdraw(c)
	if exit, ended := t.endedWith(c, failure); ended {
		return exit, true
	}
	// The next agent finds the reason here if the program ends while no agent runs.
	t.advance(func(s *warrenv1.TaskStatus) {
		s.Message, s.Reason = failure.Error()+": being stopped", failure.why
	})
	a, _ := t.current()
	exit, ok := t.end(c, stopGrace(a.GetSpec()))
	exit.hook = failure
	return exit, ok
}

// recordedFailure returns the failure of post_start because of which an earlier agent process has stopped
// the program, or nil.
func recordedFailure(s *warrenv1.TaskStatus, c *container) *hookError {
	if !runs(s, c) || s.GetReason().GetHook() == nil {
		return nil
	}
	return &hookError{why: s.GetReason()}
}

// preStopLimit returns how long the commands of pre_stop may take together.
func preStopLimit(spec *warrenv1.TaskSpec) time.Duration {
	return max(stopGrace(spec), specs.DefaultStopGrace)
}

// preStop runs the commands of pre_stop. A failure is an incident, but does not prevent the stop. It
// reports whether the program has ended meanwhile.
func (t *task) preStop(c *container) (exit ending, ended bool) {
	a, _ := t.current()
	if len(a.GetSpec().GetPreStop()) == 0 || a.GetKill() {
		return ending{}, false
	}
	c.signaled = true // a command may tell the program to end
	limit := preStopLimit(a.GetSpec())
	// The second limit applies if the runtime does not answer.
	ctx, cancel := context.WithTimeout(t.ctx, limit+containerTime)
	defer cancel()
	report := func(text string) {
		t.advance(func(s *warrenv1.TaskStatus) {
			if s.GetState() == warrenv1.TaskState_TASK_STATE_STOPPING {
				s.Message = text
			}
		})
	}
	failure := t.runHooks(ctx, c, reason.PreStop, a.GetSpec().GetPreStop(), time.Now().Add(limit), report)
	report("")
	if failure == nil || t.ctx.Err() != nil {
		return ending{}, false
	}
	if exit, ended := t.endedWith(c, failure); ended {
		return exit, true
	}
	t.log().Warn("a hook has failed; stopping the program all the same", "attempt", c.attempt, "error", failure)
	t.advance(func(s *warrenv1.TaskStatus) {
		message := exitMessage(ending{hook: failure}, nil, failure.output)
		addIncident(s, warrenv1.IncidentKind_INCIDENT_KIND_PRE_STOP_FAILED, c.started, time.Now(), message, failure.why)
	})
	return ending{}, false
}
