package supervisor

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/agent/store"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// overlaid changes the network of a task to the overlay.
func overlaid(a *warrenv1.Assignment) { a.Spec.Network = warrenv1.NetworkMode_NETWORK_MODE_OVERLAY }

// draining sets the drain period of a task.
func draining(d time.Duration) func(*warrenv1.Assignment) {
	return func(a *warrenv1.Assignment) { a.Spec.Container.DrainPeriod = durationpb.New(d) }
}

// declare declares a port for a task's service.
func (n *node) declare(task string) {
	n.network.change(func() { n.network.declaring[task] = true })
}

// listen makes a container's program listen on its port.
func (n *node) listen(container string) {
	n.network.change(func() { n.network.listens[container] = true })
	n.settle()
}

func (n *node) expectServing(id string, serving bool, message string) {
	n.t.Helper()
	status := n.reported[id]
	if status.GetServing() != serving || status.GetMessage() != message || n.network.serves(id) != serving {
		n.t.Fatalf("task %s: %v; served %v; want serving %v and the message %q", id, status, n.network.serves(id), serving, message)
	}
}

func (n *node) expectCalls(want ...string) {
	n.t.Helper()
	if got := n.network.take(); !slices.Equal(got, want) {
		n.t.Fatalf("got calls %q, want %q", got, want)
	}
}

func (n *node) expectAttached(want ...string) {
	n.t.Helper()
	if got, _ := n.network.Attached(n.supervisor.ctx); !slices.Equal(got, want) {
		n.t.Fatalf("got attached tasks %q, want %q", got, want)
	}
}

func TestTaskWithoutPortsServesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid))
		n.expect("a", 1, running)
		n.expectServing("a", true, "")
		if address := n.reported["a"].GetAddress(); address != "10.0.0.2" {
			t.Errorf("got address %q", address)
		}
		if c := n.runtime.containers["a-1"]; c.Attachment.Namespace != "/run/a" || string(c.Attachment.ResolvConf) != "nameserver 10.0.0.1\n" {
			t.Errorf("got place %v", c.Attachment)
		}
		n.expectCalls("withdraw a", "attach a", "serve a")
	})
}

func TestTaskWithoutOverlayServesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		none := func(a *warrenv1.Assignment) { a.Spec.Network = warrenv1.NetworkMode_NETWORK_MODE_NONE }
		n.network.setUp(false)
		n.assign(assignment("a", draining(time.Hour)), assignment("b", none))
		for _, id := range []string{"a", "b"} {
			if status := n.expect(id, 1, running); !status.GetServing() || status.GetAddress() != "" {
				t.Errorf("%s: %v", id, status)
			}
		}
		n.runtime.end("a-1", 1, false)
		n.kill()
		n.start()
		n.expect("a", 2, running)
		n.assign(assignment("a", desired(wantShutdown), draining(time.Hour)))
		n.expect("a", 2, shutdown)
		n.remove("a")
		n.kill()
		n.start()
		n.expectCalls()
	})
}

func TestServingFieldMissingInOldTaskStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a"))
		status := n.expect("a", 1, running)
		n.stop()
		old := proto.CloneOf(status)
		old.Serving = false
		journal, err := store.Open(n.dir, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		if err := journal.Advance("a", store.Progress{Status: old}).Wait(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := journal.Close(); err != nil {
			t.Fatal(err)
		}
		n.start()
		if !n.expect("a", 1, running).GetServing() {
			t.Error("a running task on the host's network does not serve")
		}
	})
}

func TestTaskIsRejectedWithoutFreeAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.network.size = 1
		n.assign(assignment("a", overlaid))
		n.assign(assignment("b", overlaid))
		if status := n.expect("b", 1, rejected); status.GetError() != "network: no address left in 10.0.0.0/24" {
			t.Errorf("got error %q", status.GetError())
		}
		n.expectContainers("a-1")
		n.expectAttached("a")
	})
}

func TestNodeWithoutOverlayRejectsOverlayTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.stop()
		n.network = nil
		n.start()
		n.assign(assignment("a", overlaid), assignment("b"))
		if status := n.expect("a", 1, rejected); !strings.Contains(status.GetError(), "no overlay") {
			t.Errorf("got error %q", status.GetError())
		}
		n.expect("b", 1, running)
		n.remove("a", "b")
		n.expectContainers()
	})
}

func TestTaskWaitingForOverlayDoesNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.stop()
		n.starts = 1
		n.start()
		n.network.setUp(false)
		n.assign(assignment("a", overlaid), assignment("b", overlaid), assignment("c", overlaid))
		n.assign(assignment("d"))
		n.expect("d", 1, running)
		n.pass(time.Minute)
		if got := n.expect("a", 1, preparing).GetMessage(); got != "waiting for the overlay" {
			t.Errorf("got message %q", got)
		}
		n.assign(assignment("c", overlaid, desired(wantShutdown)))
		n.expect("c", 1, shutdown)
		n.network.setUp(true)
		n.settle()
		for _, id := range []string{"a", "b"} {
			n.expect(id, 1, running)
			n.expectServing(id, true, "")
		}
		n.expectAttached("a", "b")
	})
}

func TestFailedOverlayAttachmentIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.network.setTrouble("attach", workload.Transient(errors.New("no WireGuard device")))
		n.assign(assignment("a", overlaid))
		if got := n.expect("a", 1, preparing).GetMessage(); got != "trying again: no WireGuard device" {
			t.Errorf("got message %q", got)
		}
		n.network.setTrouble("attach", nil)
		n.pass(retryDelay(1))
		n.expect("a", 1, running)
	})
}

func TestTaskServesWhenListening(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.declare("a")
		n.assign(assignment("a", overlaid))
		n.expect("a", 1, running)
		n.expectServing("a", false, "")
		n.pass(2 * time.Second)
		n.expectServing("a", false, "runs, but does not listen on 8080/tcp yet")
		if ports := n.expect("a", 1, running).GetReason().GetListening().GetPorts(); !slices.Equal(ports, []string{"8080/tcp"}) {
			t.Errorf("got missing ports %q", ports)
		}
		n.listen("a-1")
		n.expectServing("a", true, "")
		if why := n.expect("a", 1, running).GetReason(); why != nil {
			t.Errorf("got reason %v for a serving task, want none", why)
		}
	})
}

func TestTaskServesWithOneClosedPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.declare("a")
		https := []*warrenv1.TaskPort{{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Port: 443}}
		expectClosed := func(want int) {
			t.Helper()
			n.expectServing("a", true, "")
			if got := n.reported["a"].GetClosedPorts(); len(got) != want {
				t.Fatalf("got closed ports %v, want %d", got, want)
			}
		}
		n.assign(assignment("a", overlaid))
		n.network.change(func() { n.network.closed["a"] = https })
		n.listen("a-1")
		expectClosed(1)
		n.pass(time.Minute) // everything is on disk
		n.kill()
		n.start()
		expectClosed(1)
		n.network.change(func() { n.network.closed["a"] = nil })
		n.settle()
		expectClosed(0)
		n.network.change(func() { n.network.closed["a"] = https })
		n.settle()
		expectClosed(1)
		n.runtime.end("a-1", 1, false)
		n.settle()
		if status := n.expect("a", 2, running); status.GetServing() || len(status.GetClosedPorts()) > 0 {
			t.Errorf("got %v after a restart, want no closed ports", status)
		}
	})
}

func TestStopSignalWaitsUntilProgramAcceptsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid), assignment("hangs", overlaid))
		n.network.change(func() { n.network.unaccepted["a"], n.network.unaccepted["hangs"] = true, true })
		n.assign(assignment("a", overlaid, desired(wantShutdown)), assignment("hangs", overlaid, desired(wantShutdown)))
		n.pass(defaultDrain + acceptTime/2)
		if got := n.runtime.signalled(); len(got) > 0 {
			t.Fatalf("got signals %v before the program has accepted its connections", got)
		}
		n.network.change(func() { n.network.unaccepted["a"] = false })
		n.settle()
		n.expect("a", 1, shutdown)
		n.expect("hangs", 1, stopping)
		n.pass(acceptTime / 2)
		n.expect("hangs", 1, shutdown)
	})
}

func TestCrashedTaskKeepsAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.declare("a")
		n.assign(assignment("other", overlaid), assignment("a", overlaid, policy(&warrenv1.RestartPolicy{Delay: durationpb.New(time.Second)})))
		n.listen("a-1")
		address := n.reported["a"].GetAddress()
		n.remove("other")
		n.pass(defaultDrain) // wait for the drain period
		n.network.take()
		n.runtime.end("a-1", 1, false)
		n.settle()
		n.expect("a", 2, starting)
		n.expectServing("a", false, "restarts in 1s")
		n.pass(time.Second)
		n.expectServing("a", false, "")
		n.listen("a-2")
		n.expectServing("a", true, "")
		if got := n.expect("a", 2, running).GetAddress(); got != address {
			t.Errorf("got address %s after a restart, want %s", got, address)
		}
		n.expectCalls("withdraw a", "attach a", "serve a")
	})
}

func TestCrashIsReportedBeforeContainerRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid))
		n.runtime.setTrouble("remove", errors.New("device busy"))
		n.runtime.end("a-1", 1, false)
		n.settle()
		n.expect("a", 2, running)
		n.expectServing("a", true, "")
		n.runtime.end("a-2", 1, false)
		n.settle()
		n.expect("a", 2, running)
		n.expectServing("a", false, "")
		n.runtime.setTrouble("remove", nil)
		n.pass(time.Minute)
		n.expect("a", 3, running)
		n.expectServing("a", true, "")
	})
}

func TestConnectionsAreDrainedBeforeStopSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.stubborn = true
		n.assign(assignment("a", overlaid, draining(20*time.Second)))
		n.assign(assignment("a", overlaid, draining(20*time.Second), desired(wantShutdown)))
		const message = "draining: continues for 20s so that open connections can finish"
		n.expect("a", 1, stopping)
		n.expectServing("a", false, message)
		n.pass(15 * time.Second)
		n.kill() // the next agent continues the drain period
		n.start()
		n.pass(5*time.Second - time.Millisecond)
		n.expect("a", 1, stopping)
		if got := n.runtime.signalled(); len(got) > 0 {
			t.Fatalf("got signals %v before the end of the drain period", got)
		}
		n.pass(time.Millisecond)
		n.expect("a", 1, stopping)
		n.expectServing("a", false, "")
		if got, want := n.runtime.signalled(), []syscall.Signal{syscall.SIGTERM}; !slices.Equal(got, want) {
			t.Fatalf("got signals %v, want %v", got, want)
		}
		n.pass(specs.DefaultStopGrace)
		n.expect("a", 1, shutdown)
		n.expectAttached()
	})
}

func TestDrainPeriodEndsWithProgram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid, draining(time.Hour)))
		n.assign(assignment("a", overlaid, draining(time.Hour), desired(wantShutdown)))
		n.runtime.end("a-1", 0, false)
		n.settle()
		n.expect("a", 1, shutdown)
	})
}

func TestJobResultDuringDrainPeriod(t *testing.T) {
	const none, onFailure = warrenv1.RestartCondition_RESTART_CONDITION_NONE, warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE
	synctest.Test(t, func(t *testing.T) {
		for name, test := range map[string]struct {
			condition warrenv1.RestartCondition
			code      uint32
			signaled  bool // the drain period is over
			restarted bool // the agent has restarted
			want      warrenv1.TaskState
		}{
			"success":                    {condition: onFailure, want: complete},
			"failure":                    {condition: none, code: 3, want: failedEnd},
			"failure with retries":       {condition: onFailure, code: 3, want: shutdown},
			"stop signal":                {condition: onFailure, signaled: true, want: shutdown},
			"perhaps after the signal":   {condition: onFailure, restarted: true, want: shutdown},
			"failure by the stop signal": {condition: none, code: 3, signaled: true, want: shutdown},
		} {
			t.Log(name)
			n := newNode(t)
			n.runtime.stubborn = true // the program ends after the signal, in its own time
			job := func(a *warrenv1.Assignment) { a.Job, a.Spec.Restart.Condition = true, test.condition }
			n.assign(assignment("a", overlaid, draining(time.Minute), job))
			n.assign(assignment("a", overlaid, draining(time.Minute), job, desired(wantShutdown)))
			if test.signaled {
				n.pass(time.Minute)
			}
			if test.restarted {
				n.kill()
				n.start()
			}
			n.runtime.end("a-1", test.code, false)
			n.settle()
			n.expect("a", 1, test.want)
		}
	})
}

func TestLostTaskIsNotDrained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid, draining(time.Hour)))
		n.assign(assignment("a", overlaid, draining(time.Hour), func(a *warrenv1.Assignment) {
			a.Task.Status = &warrenv1.TaskStatus{State: lost, Attempt: 1}
		}))
		n.expectContainers()
		n.expectAttached()
	})
}

func TestTaskStoppedBeforeListeningNeverServes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.declare("a")
		n.assign(assignment("a", overlaid, draining(time.Minute)))
		n.assign(assignment("a", overlaid, draining(time.Minute), desired(wantShutdown)))
		n.listen("a-1")
		n.expect("a", 1, stopping)
		if n.network.serves("a") {
			t.Error("the task receives connections, want none")
		}
	})
}

func TestTaskStoppedDuringStartNeverServes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.stepTime = 10 * time.Millisecond
		n.assign(assignment("a", overlaid))
		n.pass(15 * time.Millisecond) // just before the program starts
		n.assign(assignment("a", overlaid, desired(wantShutdown)))
		n.pass(time.Minute)
		n.expect("a", 1, shutdown)
		n.expectCalls("withdraw a", "attach a", "withdraw a", "detach a")
	})
}

func TestAgentRestartKeepsTaskServing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.declare("a")
		n.declare("b")
		n.assign(assignment("a", overlaid))
		n.assign(assignment("b", overlaid))
		n.listen("a-1")
		n.pass(time.Minute) // everything is on disk
		n.kill()
		n.network.take()
		n.network.setUp(false)
		n.start()
		n.expect("a", 1, running)
		n.expectServing("a", true, "") // while the overlay is still down
		n.network.setUp(true)
		n.settle()
		n.expectServing("a", true, "")
		n.expectServing("b", false, "")
		if calls := n.network.take(); slices.Contains(calls, "withdraw a") || !slices.Contains(calls, "attach b") {
			t.Errorf("got calls %q", calls)
		}
		n.listen("b-1")
		n.expectServing("b", true, "")
	})
}

func TestNewTaskServesAfterAgentWasKilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.declare("a")
		n.assign(assignment("a", overlaid))
		n.listen("a-1")
		n.expectServing("a", true, "")
		address := n.reported["a"].GetAddress()
		n.kill()
		n.network.setUp(false) // nothing can be checked yet
		n.start()
		n.expectServing("a", true, "")
		if got := n.expect("a", 1, running).GetAddress(); got != address {
			t.Errorf("got address %q after a restart, want %s", got, address)
		}
	})
}

func TestTaskWithLostAddressReceivesNoConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid))
		n.pass(time.Minute)
		n.kill()
		n.network.setTrouble("attach", errors.New("no address left"))
		n.start()
		n.expect("a", 1, running)
		n.expectServing("a", false, "runs, but is not back on the overlay; trying again: no address left")
		n.network.setTrouble("attach", nil)
		n.pass(retryDelay(1))
		n.expectServing("a", true, "")
	})
}

func TestProgramExitIsNoticedDuringOverlayReattachment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid, policy(&warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE})))
		n.pass(time.Minute)
		n.kill()
		n.network.setUp(false)
		n.start()
		n.runtime.end("a-1", 1, false)
		n.settle()
		n.expect("a", 1, failedEnd)
		n.expectAttached()
		if n.network.serves("a") {
			t.Error("the task receives connections, want none")
		}
	})
}

func TestTaskWithLostContainerStartsNextAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid))
		n.pass(time.Minute)
		n.kill()
		delete(n.runtime.containers, "a-1")
		n.network.setUp(false)
		n.start()
		n.expect("a", 2, preparing)
		n.expectServing("a", false, "waiting for the overlay")
	})
}

func TestRebootKeepsTaskAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("other", overlaid))
		n.assign(assignment("a", overlaid))
		address := n.reported["a"].GetAddress()
		n.remove("other")
		n.pass(time.Minute)
		n.reboot()
		n.start()
		if got := n.expect("a", 2, running).GetAddress(); got != address {
			t.Errorf("got address %s after a reboot, want %s", got, address)
		}
		n.expectServing("a", true, "")
	})
}

func TestEndedTaskIsDetachedFromOverlay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.runtime.setTrouble("remove", errors.New("device busy"))
		n.assign(assignment("a", overlaid, policy(&warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE})))
		n.runtime.end("a-1", 1, false)
		n.settle()
		n.expect("a", 1, failedEnd)
		n.expectAttached("a")
		n.network.setTrouble("detach", errors.New("not now"))
		n.runtime.setTrouble("remove", nil)
		n.pass(time.Minute)
		n.expectContainers()
		n.expectAttached("a")
		n.kill()
		n.start() // the task is recorded as ended, and is detached again
		n.network.setTrouble("detach", nil)
		n.pass(time.Minute)
		n.expectAttached()
		n.expect("a", 1, failedEnd)
	})
}

func TestRemovedTaskIsDetachedAfterAgentRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid))
		n.network.setTrouble("detach", errors.New("not now"))
		n.remove("a")
		n.kill()
		n.start()
		n.network.setTrouble("detach", nil)
		n.assignAll()
		n.pass(time.Minute)
		n.expectAttached()
		if tasks, err := n.store.Tasks(); err != nil || len(tasks) > 0 {
			t.Errorf("got tasks %v on disk, error %v; want none", tasks, err)
		}
	})
}

func TestUnassignedTasksAreDetachedFromOverlay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", overlaid))
		for _, id := range []string{"left", "over"} {
			if _, err := n.network.Attach(t.Context(), assignment(id, overlaid), nil); err != nil {
				t.Fatal(err)
			}
		}
		n.kill()
		n.start()
		n.pass(time.Hour)
		n.expectAttached("a", "left", "over")
		n.network.setTrouble("attached", errors.New("not now"))
		n.assignAll(assignment("a", overlaid))
		n.expectAttached("a", "left", "over")
		n.network.setTrouble("attached", nil)
		n.pass(time.Minute)
		n.expectAttached("a")
		n.expectServing("a", true, "")
	})
}

func TestTaskReportsExposedPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		image := assignment("a").GetSpec().GetContainer().GetImage()
		n.assign(assignment("a", overlaid))
		n.pass(time.Minute)
		if port := n.expect("a", 1, running).GetExposedPort(); port != 0 {
			t.Errorf("got port %d of an image that exposes none", port)
		}
		n.kill()
		n.runtime.exposed = map[string]uint32{image: 3000} // as if the earlier agent had not reported it
		n.start()
		n.settle()
		if port := n.expect("a", 1, running).GetExposedPort(); port != 3000 {
			t.Errorf("after a restart of the agent: got port %d", port)
		}
		n.assign(assignment("b", overlaid))
		n.pass(time.Minute)
		if port := n.expect("b", 1, running).GetExposedPort(); port != 3000 {
			t.Errorf("new task: got port %d", port)
		}
	})
}
