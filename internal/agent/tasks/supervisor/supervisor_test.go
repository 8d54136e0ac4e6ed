package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/agent/store"
	"github.com/cuemby/warren/internal/agent/tasks/prober"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// node is a node whose supervisor can be killed and restarted.
type node struct {
	t interface {
		Helper()
		Fatalf(string, ...any)
	}
	dir     string
	run     string // folder for files that survive a restart of the agent, but not a reboot
	runtime *fakeRuntime
	network *fakeNetwork // nil for a node without an overlay
	output  *fakeOutput
	mirrors fakeMirrors
	tight   atomic.Bool   // the disk is low on space
	starts  int           // MaxParallelStarts of the next supervisor
	first   time.Duration // ManagerTimeout of the next supervisor
	secrets Secrets       // of the next supervisor; may be nil

	prober     *prober.Prober
	store      *store.Store
	supervisor *Supervisor
	leave      context.CancelFunc
	told       map[string]*warrenv1.TaskStatus // reported by the current supervisor
	reported   map[string]*warrenv1.TaskStatus // as stored by a manager, which ignores outdated reports
}

func makeNode(t *testing.T) *node {
	t.Helper()
	n := &node{t: t, dir: t.TempDir(), run: t.TempDir(), runtime: newFakeRuntime(), output: newFakeOutput(), starts: 8,
		reported: map[string]*warrenv1.TaskStatus{}}
	n.network = newFakeNetwork(n.runtime)
	n.start()
	return n
}

func newNode(t *testing.T) *node {
	t.Helper()
	n := makeNode(t)
	t.Cleanup(func() {
		n.stop()
		if violations := n.violations(); len(violations) > 0 {
			t.Errorf("got violations of invariants: %q", violations)
		}
	})
	return n
}

// violations returns the violations of invariants so far.
func (n *node) violations() []string {
	n.runtime.mu.Lock()
	defer n.runtime.mu.Unlock()
	if n.network == nil {
		return n.runtime.violations
	}
	n.network.mu.Lock()
	defer n.network.mu.Unlock()
	return slices.Concat(n.runtime.violations, n.network.violations)
}

func (n *node) start() {
	n.t.Helper()
	logger := slog.New(slog.DiscardHandler)
	var err error
	if n.store, err = store.Open(n.dir, logger); err != nil {
		n.t.Fatalf("%v", err)
	}
	if err := n.store.KeepUnwritten(n.run); err != nil {
		n.t.Fatalf("%v", err)
	}
	if n.prober, err = prober.New(prober.Options{Probe: n.runtime.probe}); err != nil {
		n.t.Fatalf("%v", err)
	}
	n.told = map[string]*warrenv1.TaskStatus{}
	var ctx context.Context
	ctx, n.leave = context.WithCancel(context.Background())
	o := Options{
		Runtime: n.runtime, Prober: n.prober, Output: n.output, Volumes: fakeVolumes{n.runtime}, Journal: n.store, Secrets: n.secrets,
		Mirrors: &n.mirrors, LowOnSpace: n.tight.Load,
		NodeID: func() string { return "node" }, Hostname: "host", MaxParallelStarts: n.starts, ManagerTimeout: n.first, Logger: logger,
	}
	if n.network != nil {
		o.Network = n.network
	}
	n.supervisor, err = Start(ctx, o)
	if err != nil {
		n.t.Fatalf("%v", err)
	}
	n.settle()
}

// stop stops the supervisor cleanly.
func (n *node) stop() {
	n.leave()
	n.supervisor.Wait()
	if err := errors.Join(n.store.Close(), n.prober.Close()); err != nil {
		n.t.Fatalf("%v", err)
	}
}

// kill ends the supervisor like kill -9: only its files stay, as they are.
func (n *node) kill() {
	n.t.Helper()
	synctest.Wait()
	files, err := filepath.Glob(filepath.Join(n.run, "*"))
	if err != nil {
		n.t.Fatalf("%v", err)
	}
	contents := map[string][]byte{}
	for _, path := range append(files, filepath.Join(n.dir, "agent.db")) {
		if contents[path], err = os.ReadFile(path); err != nil {
			n.t.Fatalf("%v", err)
		}
	}
	n.stop()
	for path, content := range contents {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			n.t.Fatalf("%v", err)
		}
	}
}

// reboot ends the supervisor and all containers like a crash of the machine: only what is on disk
// stays.
func (n *node) reboot() {
	n.t.Helper()
	n.kill()
	if err := errors.Join(os.RemoveAll(n.run), os.Mkdir(n.run, 0o700)); err != nil {
		n.t.Fatalf("%v", err)
	}
	n.runtime.reboot()
	if n.network != nil {
		n.network.reboot()
	}
}

// settle waits until all goroutines are blocked, and then reads the status reports like a manager.
func (n *node) settle() {
	n.t.Helper()
	synctest.Wait()
	for _, report := range n.supervisor.Outbox().Take(10000) {
		id, after := report.GetTaskId(), report.GetStatus()
		if before := n.told[id]; lifecycle.Compare(after, before) < 0 {
			n.t.Fatalf("the status of task %s decreased from %v to %v", id, before, after)
		}
		n.told[id] = after
		before := n.reported[id]
		if lifecycle.Ended(before.GetState()) && !proto.Equal(before, after) && !after.GetDeleted() {
			n.t.Fatalf("the status of ended task %s changed from %v to %v", id, before, after)
		}
		if after.GetServing() && after.GetState() != running {
			n.t.Fatalf("task %s serves but does not run: %v", id, after)
		}
		if lifecycle.Compare(after, before) >= 0 {
			n.reported[id] = after
		}
	}
}

// pass waits for d of virtual time.
func (n *node) pass(d time.Duration) {
	n.t.Helper()
	// Tests use the runtime's fields while all goroutines wait. For the race detector, only this lock
	// orders such a use before the work that a timer starts.
	n.runtime.mu.Lock()
	passed := time.After(d)
	n.runtime.mu.Unlock()
	<-passed
	n.settle()
}

func (n *node) assign(assignments ...*warrenv1.Assignment) {
	n.t.Helper()
	n.supervisor.Apply(&warrenv1.Assignments{Tasks: assignments})
	n.settle()
}

func (n *node) assignAll(assignments ...*warrenv1.Assignment) {
	n.t.Helper()
	n.supervisor.Apply(&warrenv1.Assignments{Full: true, Tasks: assignments})
	n.settle()
}

func (n *node) remove(ids ...string) {
	n.t.Helper()
	n.supervisor.Apply(&warrenv1.Assignments{Removed: ids})
	n.settle()
}

func (n *node) expect(id string, attempt uint32, state warrenv1.TaskState) *warrenv1.TaskStatus {
	n.t.Helper()
	status := n.reported[id]
	if status.GetAttempt() != attempt || status.GetState() != state {
		n.t.Fatalf("task %s is %v, want attempt %d %s", id, status, attempt, state)
	}
	return status
}

func (n *node) expectContainers(want ...string) {
	n.t.Helper()
	if got := n.runtime.all(); !slices.Equal(got, want) {
		n.t.Fatalf("got containers %q, want %q", got, want)
	}
}

func assignment(id string, change ...func(*warrenv1.Assignment)) *warrenv1.Assignment {
	a := &warrenv1.Assignment{
		Task: &warrenv1.Task{
			Meta: &warrenv1.Meta{Id: id}, ServiceId: "s", ServiceName: "web", Slot: 1,
			Desired: warrenv1.DesiredState_DESIRED_STATE_RUNNING,
			Status:  &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_ASSIGNED},
		},
		Spec: &warrenv1.TaskSpec{
			Container: &warrenv1.ContainerSpec{Image: "img"}, Restart: &warrenv1.RestartPolicy{},
			Network: warrenv1.NetworkMode_NETWORK_MODE_HOST,
		},
	}
	for _, f := range change {
		f(a)
	}
	return a
}

func desired(d warrenv1.DesiredState) func(*warrenv1.Assignment) {
	return func(a *warrenv1.Assignment) { a.Task.Desired = d }
}

func policy(p *warrenv1.RestartPolicy) func(*warrenv1.Assignment) {
	return func(a *warrenv1.Assignment) { a.Spec.Restart = p }
}

const (
	preparing = warrenv1.TaskState_TASK_STATE_PREPARING
	starting  = warrenv1.TaskState_TASK_STATE_STARTING
	running   = warrenv1.TaskState_TASK_STATE_RUNNING
	stopping  = warrenv1.TaskState_TASK_STATE_STOPPING
	complete  = warrenv1.TaskState_TASK_STATE_COMPLETE
	failedEnd = warrenv1.TaskState_TASK_STATE_FAILED
	shutdown  = warrenv1.TaskState_TASK_STATE_SHUTDOWN
	rejected  = warrenv1.TaskState_TASK_STATE_REJECTED
	lost      = warrenv1.TaskState_TASK_STATE_LOST

	wantShutdown = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN
)

func TestTaskStatusDuringStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.stepTime = time.Millisecond
		n.assign(assignment("a"))
		n.expect("a", 1, preparing)
		n.pass(time.Millisecond)
		n.expect("a", 1, preparing) // the short state between creation and start is not reported
		n.pass(time.Millisecond)
		status := n.expect("a", 1, running)
		if status.GetPid() == 0 || status.GetContainerId() != "a-1" || status.GetImageDigest() != "sha256:img" ||
			status.GetStartedAt() == nil || status.GetMessage() != "" {
			t.Errorf("got incomplete status %v", status)
		}
		n.expectContainers("a-1")
	})
}

func TestCrashedContainerIsRemovedAfterReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.stepTime = time.Millisecond
		n.assign(assignment("a"))
		n.pass(2 * time.Millisecond)
		n.runtime.end("a-1", 3, false)
		n.settle()
		n.expectContainers("a-1")
		n.pass(time.Millisecond)
		n.expectContainers("a-1", "a-2")
		n.pass(time.Millisecond)
		n.expect("a", 2, running)
		n.expectContainers("a-2")
	})
}

func TestCrashedContainerIsRemovedIfReplacementFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"))
		n.runtime.setTrouble("create", workload.Transient(errors.New("not now")))
		n.runtime.end("a-1", 3, false)
		n.settle()
		n.expectContainers()
		n.runtime.setTrouble("create", nil)
		n.pass(time.Minute)
		n.expect("a", 2, running)
	})
}

func TestTasksWaitForManagerAfterReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("kept"), assignment("replaced"))
		n.pass(2 * time.Second)
		n.first = 2 * time.Second
		n.reboot()
		n.start()
		n.pass(time.Second)
		n.expectContainers() // there are no assignments yet
		n.supervisor.Apply(&warrenv1.Assignments{Full: true, Tasks: []*warrenv1.Assignment{assignment("kept")}})
		n.settle()
		n.expect("kept", 2, running)
		n.expectContainers("kept-2")

		n.reboot()
		n.start()
		n.pass(2 * time.Second) // no manager sends assignments
		n.expect("kept", 3, running)
	})
}

func TestAttemptIsRecordedBeforeContainerRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"))
		n.pass(2 * time.Second)
		for range 2 {
			n.reboot()
			n.start()
		}
		n.expect("a", 3, running)
		n.reboot()
		n.runtime.setTrouble("create", workload.Transient(errors.New("not now")))
		n.start()
		n.expect("a", 4, preparing)
		n.expectContainers()
		n.kill()
		n.runtime.setTrouble("create", nil)
		n.start()
		n.expect("a", 4, running)
	})
}

func TestRestartDelayOfCrashingTaskGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.output.kept["a"] = "boom"
		n.assign(assignment("a"))
		n.runtime.end("a-1", 3, false)
		n.settle()
		status := n.expect("a", 2, running)
		if status.GetError() != "exit code 3" || status.GetExit().GetCode() != 3 || status.GetExit().GetLastOutput() != "boom" {
			t.Errorf("got status %v, want the exit of the crash", status)
		}
		if since := n.output.since["a"]; !since[len(since)-1].Equal(time.Now()) { // the start of the attempt: no time has passed
			t.Errorf("got last output since %v, want the start of the attempt", since)
		}
		n.expectContainers("a-2")
		for attempt, delay := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second} {
			n.runtime.end(fmt.Sprintf("a-%d", attempt+2), 3, false)
			n.settle()
			n.expect("a", uint32(attempt+3), starting)
			n.pass(delay - time.Millisecond)
			n.expect("a", uint32(attempt+3), starting)
			n.pass(time.Millisecond)
			n.expect("a", uint32(attempt+3), running)
		}
		n.pass(5 * time.Minute)
		n.runtime.end("a-5", 3, false)
		n.settle()
		n.expect("a", 6, running)
	})
}

func TestTaskFailsAtRestartLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", policy(&warrenv1.RestartPolicy{MaxAttempts: proto.Uint32(1)})))
		n.runtime.end("a-1", 1, false)
		n.settle()
		n.expect("a", 2, running)
		n.runtime.end("a-2", 1, false)
		n.settle()
		n.expect("a", 2, failedEnd)
		n.expectContainers()
	})
}

func TestTaskIsKilledAfterStopGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.stubborn = true
		n.assign(assignment("a", func(a *warrenv1.Assignment) {
			a.Spec.Container.StopGracePeriod = durationpb.New(3 * time.Second)
		}))
		n.assign(assignment("a", desired(wantShutdown), func(a *warrenv1.Assignment) {
			a.Spec.Container.StopGracePeriod = durationpb.New(3 * time.Second)
		}))
		n.expect("a", 1, stopping)
		n.pass(3*time.Second - time.Millisecond)
		n.expect("a", 1, stopping)
		n.pass(time.Millisecond)
		n.expect("a", 1, shutdown)
		if want := []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}; !slices.Equal(n.runtime.signals, want) {
			t.Errorf("got signals %v, want %v", n.runtime.signals, want)
		}
		n.expectContainers()
	})
}

func TestTaskStoppedBeforeStartCreatesNoContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", desired(wantShutdown)))
		n.expect("a", 0, shutdown)
		n.expectContainers()
	})
}

func TestRemovedTaskLeavesNoData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"))
		n.output.kept["a"] = "text"
		n.remove("a")
		n.expectContainers()
		if kept, _ := n.output.List(); len(kept) > 0 {
			t.Errorf("got output of %q, want none", kept)
		}
		if tasks, err := n.store.Tasks(); err != nil || len(tasks) > 0 {
			t.Errorf("got tasks %v on disk, error %v; want none", tasks, err)
		}
		n.supervisor.mu.Lock()
		defer n.supervisor.mu.Unlock()
		if len(n.supervisor.tasks)+len(n.supervisor.watches)+len(n.supervisor.outbox.latest) > 0 {
			t.Error("the supervisor still has the task")
		}
	})
}

// The managers delete the record of a removed task when its node has reported that nothing of the
// task is left.
func TestTaskDeletionIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"), assignment("ended", policy(&warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE})))
		n.runtime.end("ended-1", 1, false)
		n.settle()
		n.output.kept["a"], n.output.kept["ended"] = "text", "text"
		n.runtime.setTrouble("remove", errors.New("device or resource busy"))
		remove := desired(warrenv1.DesiredState_DESIRED_STATE_REMOVE)
		n.assign(assignment("a", remove), assignment("ended", remove))
		if n.expect("a", 1, shutdown).GetDeleted() {
			t.Error("the deletion of a task was reported while its container existed")
		}
		n.kill()
		n.runtime.setTrouble("remove", nil)
		n.start()
		n.assignAll(assignment("a", remove), assignment("ended", remove))
		n.pass(time.Minute)
		n.expectContainers()
		if kept, _ := n.output.List(); len(kept) > 0 {
			t.Errorf("got output of %q, want none", kept)
		}
		for id, state := range map[string]warrenv1.TaskState{"a": shutdown, "ended": failedEnd} {
			if !n.expect(id, 1, state).GetDeleted() {
				t.Errorf("the deletion of task %s was not reported", id)
			}
		}
	})
}

func TestMissingImageRejectsTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.missing["img"] = errors.New("pull image img: not found")
		n.assign(assignment("a"))
		if status := n.expect("a", 1, rejected); status.GetError() != "pull image img: not found" {
			t.Errorf("got error %q", status.GetError())
		}
	})
}

func TestTaskStatusContainsReasonCode(t *testing.T) {
	const (
		notFound   = warrenv1.ReasonCode_REASON_CODE_IMAGE_NOT_FOUND
		retried    = warrenv1.ReasonCode_REASON_CODE_START_FAILED
		exited     = warrenv1.ReasonCode_REASON_CODE_PROGRAM_EXITED
		memory     = warrenv1.ReasonCode_REASON_CODE_OUT_OF_MEMORY
		nothing    = warrenv1.ReasonCode_REASON_CODE_UNSPECIFIED
		longEnough = time.Minute
	)
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		is := func(status *warrenv1.TaskStatus, want warrenv1.ReasonCode) {
			t.Helper()
			if got := status.GetReason().GetCode(); got != want {
				t.Errorf("got reason %v, want %v: %v", got, want, status)
			}
		}
		n.runtime.missing["img"] = fmt.Errorf("pull image img: %w", &reason.Error{Reason: &warrenv1.Reason{Code: notFound}})
		n.assign(assignment("a"))
		status := n.expect("a", 1, rejected)
		is(status, notFound)
		if got := status.GetIncidents()[0].GetReason().GetCode(); got != notFound {
			t.Errorf("got incident reason %v", got)
		}
		delete(n.runtime.missing, "img")

		n.runtime.setTrouble("create", workload.Transient(errors.New("connection reset")))
		n.assign(assignment("b", policy(&warrenv1.RestartPolicy{Delay: durationpb.New(time.Second)})))
		is(n.expect("b", 1, preparing), retried)
		n.runtime.setTrouble("create", nil)
		n.pass(longEnough)
		is(n.expect("b", 1, running), nothing)

		n.runtime.end("b-1", 143, false)
		n.settle()
		status = n.expect("b", 2, starting)
		is(status, exited)
		if got := status.GetReason().GetExit(); got.GetCode() != 143 || got.GetSignal() != "SIGTERM" {
			t.Errorf("got exit reason %v", got)
		}
		n.pass(longEnough)
		is(n.expect("b", 2, running), nothing)
		n.runtime.end("b-2", 137, true)
		n.settle()
		is(n.expect("b", 3, starting), memory)
	})
}

func TestTaskStartIsRetriedAfterTransientError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.setTrouble("create", workload.Transient(errors.New("connection reset")))
		n.assign(assignment("a"))
		if status := n.expect("a", 1, preparing); status.GetMessage() != "trying again: connection reset" {
			t.Errorf("got message %q", status.GetMessage())
		}
		n.runtime.setTrouble("create", nil)
		n.pass(retryDelay(1))
		n.expect("a", 1, running)
	})
}

func TestTaskStatusShowsThatContainerdIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.setTrouble("list", errors.New("down"))
		n.kill()
		n.start()
		n.assign(assignment("a"))
		n.pass(slowStart)
		if got := n.expect("a", 1, preparing).GetMessage(); got != waitingForRuntime {
			t.Errorf("got message %q", got)
		}
		n.runtime.setTrouble("list", nil)
		n.pass(time.Minute)
		if got := n.expect("a", 1, running).GetMessage(); got != "" {
			t.Errorf("got message %q, want none", got)
		}
	})
}

func TestTaskStartIsRetriedWhenContainerdReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.setTrouble("create", workload.Transient(errors.New("connection refused")))
		n.assign(assignment("a"))
		n.pass(time.Minute)
		n.runtime.setTrouble("create", nil)
		n.runtime.tell(workload.Resync{})
		n.settle()
		n.expect("a", 1, running)
	})
}

func TestOutOfMemoryErrorContainsMemoryLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", policy(&warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}),
			func(a *warrenv1.Assignment) { a.Spec.Limits = &warrenv1.Resources{MemoryBytes: 64 << 20} }))
		n.runtime.end("a-1", 137, true)
		n.settle()
		status := n.expect("a", 1, failedEnd)
		if want := "out of memory: used more than its limit of 64 MiB"; status.GetError() != want || !status.GetExit().GetOomKilled() {
			t.Errorf("error %q, want %q; exit %v", status.GetError(), want, status.GetExit())
		}
	})
}

func TestAgentRestartKeepsContainers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"))
		n.kill()
		n.start()
		n.expect("a", 1, running)
		n.expectContainers("a-1")
		n.runtime.end("a-1", 1, false)
		n.settle()
		n.expect("a", 2, running)
	})
}

func TestProgramExitDuringAgentDowntimeIsHandled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"), assignment("b", policy(&warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE})))
		n.kill()
		n.runtime.end("a-1", 7, false)
		n.runtime.end("b-1", 0, false)
		n.start()
		if status := n.expect("a", 2, running); status.GetExit().GetCode() != 7 {
			t.Errorf("got exit %v, want code 7", status.GetExit())
		}
		n.expect("b", 1, complete)
		n.expectContainers("a-2")
	})
}

func TestTasksStartAfterRebootWithoutManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"))
		n.reboot()
		n.start()
		n.expect("a", 2, running)
		n.expectContainers("a-2")
	})
}

func TestServiceWithoutRestartsStaysEndedAfterReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		once := policy(&warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE})
		n.assign(assignment("service", once), assignment("job", once, func(a *warrenv1.Assignment) { a.Job = true }))
		n.pass(2 * time.Second)
		n.reboot()
		n.start()
		if got := n.expect("service", 1, failedEnd).GetReason().GetCode(); got != warrenv1.ReasonCode_REASON_CODE_END_UNSEEN {
			t.Errorf("got reason %v", got)
		}
		n.expect("job", 2, running) // the reboot has interrupted it
		n.expectContainers("job-2")
	})
}

// Users who follow the output of a task wait until it is complete, also if the agent restarts
// meanwhile.
func TestOutputIsCompleteAfterLastAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		once := policy(&warrenv1.RestartPolicy{MaxAttempts: proto.Uint32(1)})
		n.assign(assignment("a", once), assignment("b"))
		n.runtime.end("a-1", 1, false)
		n.pass(time.Minute)
		n.expect("a", 2, running)
		if n.output.ended["a"] {
			t.Error("the output is complete before the last attempt")
		}
		n.runtime.end("a-2", 1, false)
		n.settle()
		n.expect("a", 2, failedEnd)
		if !n.output.ended["a"] {
			t.Error("the output of an ended task is not complete")
		}
		clear(n.output.ended)
		n.kill()
		n.start()
		if !n.output.ended["a"] || n.output.ended["b"] {
			t.Errorf("after a restart, the output of these tasks is complete: %v", n.output.ended)
		}
	})
}

func TestEndedTaskNeverRunsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		a := assignment("a", policy(&warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}))
		n.assign(a)
		n.runtime.end("a-1", 1, false)
		n.settle()
		n.kill()
		n.start()
		n.assignAll(a)
		n.pass(time.Hour)
		n.expect("a", 1, failedEnd)
		n.expectContainers()
	})
}

func TestAgentRestartKeepsRestartDelayOfTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", policy(&warrenv1.RestartPolicy{Delay: durationpb.New(30 * time.Second)})))
		n.runtime.end("a-1", 1, false)
		n.settle()
		n.pass(10 * time.Second)
		n.kill()
		n.start()
		n.pass(19 * time.Second)
		n.expect("a", 2, starting)
		n.pass(time.Second)
		n.expect("a", 2, running)
	})
}

func TestTaskVolumesAreRemovedWithTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"), assignment("b"))
		n.runtime.end("a-1", 1, false)
		n.pass(time.Minute)
		n.expect("a", 2, running)
		n.runtime.volumes["gone"] = true // left by an agent that was killed
		n.kill()
		n.runtime.reboot()
		n.start()
		n.pass(time.Minute)
		n.expect("a", 3, running)
		if got := n.runtime.emptied; len(got) > 0 {
			t.Errorf("the volumes of %q were removed", got)
		}
		n.assignAll(assignment("a"), assignment("b"))
		n.remove("a")
		n.pass(time.Minute)
		if got := n.runtime.emptied; !slices.Equal(got, []string{"gone", "a"}) {
			t.Errorf("the volumes of %q were removed, want those of gone and a", got)
		}
	})
}

// withVolume returns the assignment of a task that mounts a named volume.
func withVolume(task string) *warrenv1.Assignment {
	a := assignment(task)
	a.Spec.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
	a.Volumes = map[string]*warrenv1.Volume{"data": {Meta: &warrenv1.Meta{Id: "v1"}}}
	return a
}

func TestTaskUsesNamedVolumesUntilItsContainersAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(withVolume("a"))
		n.expect("a", 1, running)
		if got := n.runtime.containers["a-1"].VolumeDirs["/data"]; got != "/volumes/v1" {
			t.Errorf("the container was created with the folder %q", got)
		}
		n.kill()
		n.runtime.used = map[string]bool{} // the record of used volumes is only in the memory of the agent
		n.start()
		n.pass(time.Minute)
		if !n.runtime.used["a"] {
			t.Error("after a restart of the agent, the volume of the running task counts as unused")
		}
		n.remove("a")
		n.pass(time.Minute)
		if n.runtime.used["a"] {
			t.Error("the volume of the removed task counts as used")
		}
	})
}

// While the node was disconnected, the managers marked its task as lost and created a new task.
// When the node reconnects, the old program still runs. The new task writes to the same files, so
// it must wait until the old program has ended.
func TestTaskWaitsForLostTaskWithSameFiles(t *testing.T) {
	onServer := func(task string) *warrenv1.Assignment {
		a := withVolume(task)
		a.Volumes["data"].Spec = &warrenv1.VolumeSpec{Options: map[string]string{"type": "nfs", "device": ":/data", "o": "addr=nas"}}
		return a
	}
	inFolder := func(task string) *warrenv1.Assignment { // the same folder, as a volume and as a bind mount
		a := withVolume(task)
		a.Volumes["data"].Spec = &warrenv1.VolumeSpec{Options: map[string]string{"type": "none", "device": "/srv/data", "o": "bind"}}
		if task == "b" {
			a.Spec.Container.Mounts = append(a.Spec.Container.Mounts, &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/srv/data/", Target: "/data"})
		}
		return a
	}
	isLost := func(t *warrenv1.Task) {
		t.Desired, t.Status = wantShutdown, &warrenv1.TaskStatus{State: lost, Attempt: 1}
	}
	isRemoved := func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_REMOVE }
	for name, c := range map[string]struct {
		assignment func(string) *warrenv1.Assignment
		end        func(*warrenv1.Task) // nil if the managers have deleted the old task
	}{
		"lost": {withVolume, isLost}, "deleted": {withVolume, nil}, "removed with its service": {withVolume, isRemoved},
		"on a file server": {onServer, isLost}, "in a folder of the node": {inFolder, isLost},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.runtime.stubborn = true // the program ends with SIGKILL, after its grace period
				n.assign(c.assignment("a"))
				n.expect("a", 1, running)
				if c.end == nil {
					n.assignAll(c.assignment("b"))
				} else {
					old := c.assignment("a")
					c.end(old.Task)
					n.assignAll(old, c.assignment("b"))
				}
				released := make(chan error, 1)
				go func() { released <- n.supervisor.AwaitLostUsers(t.Context(), "v1") }()
				n.pass(time.Second)
				if len(released) > 0 {
					t.Error("the volume counts as released while the lost task runs")
				}
				if got := n.runtime.running(); !slices.Equal(got, []string{"a-1"}) {
					t.Errorf("got running containers %q, want only a-1", got)
				}
				n.expect("b", 1, preparing)
				n.pass(time.Minute)
				if err := <-released; err != nil {
					t.Error(err)
				}
				n.expect("b", 1, running)
				if got := n.runtime.running(); !slices.Equal(got, []string{"b-1"}) {
					t.Errorf("got running containers %q, want only b-1", got)
				}
			})
		})
	}
}

// As in the test above, the old program still runs when the node reconnects. It uses the device
// that the managers have given to the new task.
func TestTaskWaitsForDeviceOfLostTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reserving := func(a *warrenv1.Assignment) {
			a.Spec.Reservations = &warrenv1.Resources{Devices: map[string]int64{"example.com/gpu": 1}}
		}
		n := newNode(t)
		n.runtime.stubborn = true // the program ends with SIGKILL, after its grace period
		n.assign(assignment("a", reserving))
		n.expect("a", 1, running)
		n.runtime.setTrouble("create", errors.New("other tasks use the device"))
		n.assignAll(assignment("b", reserving))
		n.pass(time.Second)
		n.expect("b", 1, preparing)
		n.runtime.setTrouble("create", nil)
		n.pass(time.Minute)
		n.expect("b", 1, running)
		n.runtime.setTrouble("create", errors.New("no such device"))
		n.assign(assignment("c", reserving))
		n.expect("c", 1, rejected)
	})
}

// Read-only mounts, and parts of the node's system such as sockets, do not delay a new task.
func TestTaskDoesNotWaitForLostTaskThatOnlyReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reading := func(a *warrenv1.Assignment) {
			a.Spec.Container.Mounts = []*warrenv1.Mount{
				{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/srv/www", Target: "/www", ReadOnly: true},
				{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/var/run/docker.sock", Target: "/var/run/docker.sock"},
			}
		}
		n := newNode(t)
		n.runtime.stubborn = true
		n.assign(assignment("a", reading))
		n.expect("a", 1, running)
		n.assignAll(assignment("b", reading))
		n.pass(time.Second)
		n.expect("b", 1, running)
	})
}

// Another node runs the replacement with the same files of a file server, so the lost program gets
// no time to write.
func TestLostTaskIsKilledIfReplacementUsesItsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.stubborn = true // the program ignores its stop signal
		n.assign(withVolume("a"))
		n.expect("a", 1, running)
		old := withVolume("a")
		old.Kill, old.Task.Desired, old.Task.Status = true, wantShutdown, &warrenv1.TaskStatus{State: lost, Attempt: 1}
		n.assignAll(old)
		synctest.Wait()
		if got := n.runtime.running(); len(got) > 0 {
			t.Errorf("%q still run", got)
		}
	})
}

func TestSlowVolumeDelaysNoOtherTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.opening = make(chan struct{})
		for _, task := range []string{"a", "b", "c", "d", "e", "f", "g", "h", "i"} { // more than can start at the same time
			n.assign(withVolume(task))
		}
		n.assign(assignment("z"))
		n.pass(time.Minute)
		n.expect("z", 1, running)
		n.expect("a", 1, preparing)
		close(n.runtime.opening)
		n.pass(time.Minute)
		n.expect("a", 1, running)
	})
}

func TestContainersOfUnassignedTasksAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"), assignment("b"))
		n.output.kept["b"] = "text"
		n.leave()
		n.supervisor.Wait()
		n.store.Close()
		if err := os.Remove(filepath.Join(n.dir, "agent.db")); err != nil {
			t.Fatal(err)
		}
		n.start()
		n.pass(time.Hour)
		n.expectContainers("a-1", "b-1")
		n.supervisor.Apply(&warrenv1.Assignments{Full: true, More: true, Tasks: []*warrenv1.Assignment{assignment("a")}})
		n.settle()
		n.expect("a", 1, running)
		n.expectContainers("a-1", "b-1")
		n.supervisor.Apply(&warrenv1.Assignments{})
		n.settle()
		n.expectContainers("a-1")
		if kept, _ := n.output.List(); len(kept) > 0 {
			t.Errorf("got output of %q, want none", kept)
		}
	})
}

func TestTasksWithoutAssignmentAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assignAll(assignment("a"), assignment("b"))
		n.assignAll(assignment("b"))
		n.expectContainers("b-1")
	})
}

func TestLostTaskIsStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"))
		n.assign(assignment("a", func(a *warrenv1.Assignment) {
			a.Task.Status = &warrenv1.TaskStatus{State: lost, Attempt: 1}
		}))
		n.expectContainers()
		n.kill()
		n.start()
		n.pass(time.Hour)
		n.expectContainers()
	})
}

// The managers mark a task as lost while the agent does not run, or while containerd has not listed
// the containers yet.
func TestLostTaskGetsGracePeriodAfterAgentRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.stubborn = true // the program ignores its stop signal
		grace := func(a *warrenv1.Assignment) {
			a.Spec.Container.StopGracePeriod = durationpb.New(3 * time.Second)
		}
		n.assign(assignment("a", grace))
		n.expect("a", 1, running)
		n.kill()
		n.runtime.listTime = time.Second
		n.start()
		n.assignAll(assignment("a", grace, func(a *warrenv1.Assignment) {
			a.Task.Status = &warrenv1.TaskStatus{State: lost, Attempt: 1}
		}))
		n.pass(2 * time.Second)
		if got := n.runtime.signalled(); !slices.Equal(got, []syscall.Signal{syscall.SIGTERM}) {
			t.Errorf("got signals %v, want SIGTERM", got)
		}
		n.expectContainers("a-1")
		n.kill() // during the grace period
		n.start()
		n.pass(2 * time.Second)
		n.expectContainers("a-1")
		n.pass(time.Minute)
		n.expectContainers()
	})
}

func TestContainerListingFindsMissedProgramExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"), assignment("b"), assignment("c"))
		n.runtime.mu.Lock()
		listeners := n.runtime.listeners
		n.runtime.listeners = map[int]func(workload.Event){}
		n.runtime.mu.Unlock()
		n.runtime.end("a-1", 9, false)
		n.runtime.mu.Lock()
		delete(n.runtime.containers, "b-1")
		n.runtime.listeners = listeners
		n.runtime.mu.Unlock()
		n.runtime.tell(workload.Resync{})
		n.settle()
		if status := n.expect("a", 2, running); status.GetExit().GetCode() != 9 {
			t.Errorf("got exit %v, want code 9", status.GetExit())
		}
		n.expect("b", 2, running)
		n.expect("c", 1, running)
	})
}

func TestLimitOfParallelContainerStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.stepTime = 10 * time.Millisecond
		var all []*warrenv1.Assignment
		for i := range 50 {
			all = append(all, assignment(fmt.Sprintf("t%02d", i)))
		}
		n.assign(all...)
		n.pass(time.Second)
		if len(n.runtime.running()) != 50 {
			t.Fatalf("got %d running tasks, want 50", len(n.runtime.running()))
		}
		if n.runtime.mostStarting != 8 {
			t.Errorf("got %d starts at once, want 8", n.runtime.mostStarting)
		}
	})
}

func TestFailingContainerRemovalDoesNotDelayRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.setTrouble("remove", errors.New("device busy"))
		n.assign(assignment("a"))
		n.runtime.end("a-1", 1, false)
		n.settle()
		n.expect("a", 2, running)
		n.expectContainers("a-1", "a-2")
		n.runtime.setTrouble("remove", nil)
		n.pass(time.Minute)
		n.expectContainers("a-2")
	})
}

func TestFailedSignalsAreSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.noSignalsUntil = time.Now().Add(5 * time.Minute)
		n.assign(assignment("a"))
		n.assign(assignment("a", desired(wantShutdown)))
		n.pass(4 * time.Minute)
		n.expect("a", 1, stopping)
		n.pass(3 * time.Minute)
		n.expect("a", 1, shutdown)
		if got, want := n.runtime.signalled(), []syscall.Signal{syscall.SIGTERM}; !slices.Equal(got, want) {
			t.Errorf("got signals %v, want %v", got, want)
		}
	})
}
