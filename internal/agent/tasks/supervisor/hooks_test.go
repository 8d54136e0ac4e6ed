package supervisor

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RunHook simulates the command `DURATION [fail]`. Like the shim, it remembers when a command has started.
func (r *fakeRuntime) RunHook(ctx context.Context, h workload.Hook) (workload.Execution, error) {
	command := h.Command.GetCommand()
	takes, _ := time.ParseDuration(command[0])
	r.mu.Lock()
	c := r.containers[h.Container]
	if c.hooks == nil {
		c.hooks = map[string]time.Time{}
	}
	if c.hooks[h.Name].IsZero() {
		c.hooks[h.Name] = time.Now()
		r.hooks = append(r.hooks, h.Container+" "+h.Name)
	}
	end := c.hooks[h.Name].Add(takes)
	r.mu.Unlock()
	late := !h.Deadline.IsZero() && h.Deadline.Before(end)
	if late {
		end = h.Deadline
	}
	if !pause(ctx, time.Until(end), nil) {
		return workload.Execution{}, ctx.Err()
	}
	if len(command) > 1 {
		return workload.Execution{Code: 3, Output: "no cache\n"}, nil
	}
	return workload.Execution{TimedOut: late}, nil
}

func postStart(command ...string) func(*warrenv1.Assignment) {
	return func(a *warrenv1.Assignment) {
		a.Spec.PostStart = append(a.Spec.PostStart, &warrenv1.Hook{Command: command})
	}
}

func preStop(command ...string) func(*warrenv1.Assignment) {
	return func(a *warrenv1.Assignment) {
		a.Spec.PreStop = append(a.Spec.PreStop, &warrenv1.Hook{Command: command})
	}
}

// twoSteps adds a step that runs once, and one that runs in each task.
func twoSteps(p *warrenv1.StepProgress) func(*warrenv1.Assignment) {
	return func(a *warrenv1.Assignment) { a.Spec.PreStart, a.Steps = []*warrenv1.Step{{}, {PerReplica: true}}, p }
}

func (n *node) expectHooks(want ...string) {
	n.t.Helper()
	n.runtime.mu.Lock()
	defer n.runtime.mu.Unlock()
	if !slices.Equal(n.runtime.hooks, want) {
		n.t.Fatalf("the hooks %q have run, want %q", n.runtime.hooks, want)
	}
}

func (n *node) finish(container string, code uint32) {
	n.runtime.end(container, code, false)
	n.settle()
}

func TestTaskServesAfterPostStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid, postStart("1m"), postStart("1m")))
		n.pass(90 * time.Second)
		n.kill()
		n.start()
		if s := n.expect("a", 1, running); s.GetServing() || n.network.serves("a") || s.GetMessage() != "running post_start hook 2" {
			t.Fatalf("during post_start, the task is %v", s)
		}
		n.pass(time.Minute)
		n.kill()
		n.start()
		if s := n.expect("a", 1, running); !s.GetServing() || !n.network.serves("a") || s.GetMessage() != "" {
			t.Fatalf("after post_start, the task is %v", s)
		}
		n.finish("a-1", 1)
		n.expectHooks("a-1 post_start-1", "a-1 post_start-2", "a-2 post_start-1")
	})
}

func TestFailedPostStartFailsTheAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		never := policy(&warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE})
		n.runtime.stubborn = true
		n.assign(assignment("a", never, postStart("1s", "fail"), postStart("0s")), assignment("b", never, postStart("1s", "fail")))
		n.pass(2 * time.Second)
		n.finish("a-1", 0) // a program that handles its stop signal
		if s := n.expect("a", 1, failedEnd); s.GetError() != "post_start hook 1 failed with exit code 3" || s.GetExit().GetLastOutput() != "no cache" {
			t.Errorf("got %v", s)
		}
		n.kill()
		n.finish("b-1", 0)
		n.start()
		if s := n.expect("b", 1, failedEnd); s.GetReason().GetHook().GetCode() != 3 {
			t.Errorf("after a restart of the agent, got %v", s)
		}
		if slices.Contains(n.runtime.hooks, "a-1 post_start-2") {
			t.Error("the hook after the failed one has run")
		}
	})
}

func TestPreStopRunsOnlyBeforeDeliberateStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", preStop("2s"), preStop("1h")))
		n.finish("a-1", 1)
		n.assign(assignment("a", preStop("2s"), preStop("1h"), desired(wantShutdown)))
		n.pass(9 * time.Second)
		if s := n.expect("a", 2, stopping); s.GetMessage() != "running pre_stop hook 2" || len(n.runtime.signalled()) > 0 {
			t.Fatalf("got %v and the signals %v", s, n.runtime.signalled())
		}
		n.pass(2 * time.Second)
		incidents := n.expect("a", 2, shutdown).GetIncidents()
		if got := incidents[len(incidents)-1].GetMessage(); got != "pre_stop hook 2 failed: it did not end within 10s" {
			t.Errorf("got the incident %q", got)
		}

		n.assign(assignment("b", preStop("1h")))
		n.assign(assignment("b", preStop("1h"), desired(wantShutdown), func(a *warrenv1.Assignment) { a.Kill = true }))
		n.expect("b", 1, shutdown)
		n.expectHooks("a-2 pre_stop-1", "a-2 pre_stop-2")
	})
}

func TestStepsRunInOrderAndOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		first := twoSteps(&warrenv1.StepProgress{Runner: "a"})
		n.assign(assignment("a", overlaid, first), assignment("b", first))
		n.expectContainers("a-s1")
		if got := n.expect("b", 1, preparing).GetMessage(); got != "waiting for pre_start step 1, which another task runs" {
			t.Errorf("got the message %q", got)
		}
		n.kill()
		n.start()
		n.finish("a-s1", 0)
		n.expectContainers("a-s2")
		n.kill()
		n.finish("a-s2", 0)
		n.start()
		n.expectContainers("a-1")

		n.assign(assignment("b", twoSteps(&warrenv1.StepProgress{Done: 2})))
		n.finish("b-s2", 0)
		n.finish("a-1", 1)
		n.expectContainers("a-2", "b-1")
		if want := []string{"a", "a", "a", "b", "b", "a"}; !slices.Equal(n.runtime.startOrder, want) {
			t.Errorf("containers of %v were started, want %v", n.runtime.startOrder, want)
		}
	})
}

func TestInterruptedStepRunsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		first := twoSteps(&warrenv1.StepProgress{Runner: "a"})
		n.assign(assignment("a", first))
		n.reboot()
		n.start()
		if got := n.runtime.running(); !slices.Equal(got, []string{"a-s1"}) {
			t.Fatalf("after a reboot, %v run", got)
		}
		n.runtime.stubborn = true
		n.assign(assignment("a", first, desired(wantShutdown)))
		n.finish("a-s1", 0)
		if s := n.expect("a", 1, shutdown); s.GetStepsDone() != 0 {
			t.Errorf("a step that was stopped counts as done: %v", s)
		}
		n.expectContainers()
	})
}

func TestFailedStepFailsWaitingTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		first := twoSteps(&warrenv1.StepProgress{Runner: "a"})
		n.assign(assignment("a", held, first), assignment("b", first))
		if n.expect("a", 1, preparing).GetPrepared() {
			t.Error("a held task is prepared before its steps have succeeded")
		}
		n.finish("a-s1", 3)
		why := n.expect("a", 1, failedEnd).GetReason()
		n.assign(assignment("b", twoSteps(&warrenv1.StepProgress{FailedAt: timestamppb.Now(), Failure: why})))
		if got := n.expect("b", 1, failedEnd).GetError(); got != "pre_start step 1 failed in another task with exit code 3" {
			t.Errorf("got the error %q", got)
		}
		n.expectContainers()
	})
}

func TestStepThatWritesWaitsForOldTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		writes := func(a *warrenv1.Assignment) {
			a.Spec.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/srv", Target: "/data", Step: 2}}
		}
		first := twoSteps(&warrenv1.StepProgress{Runner: "a"})
		n.assign(assignment("a", held, writes, first))
		n.finish("a-s1", 0)
		n.expectPrepared("a")
		n.assign(assignment("a", writes, first))
		n.finish("a-s2", 0)
		if mounts := n.runtime.containers["a-1"].Spec.GetContainer().GetMounts(); len(mounts) > 0 {
			t.Errorf("the program has the mounts %v of a step", mounts)
		}
	})
}
