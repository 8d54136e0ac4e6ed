package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/liveness"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// startLivenessLoop runs the liveness loop on the fixture's state.
func (r *fixture) startLivenessLoop() {
	ended := make(chan error, 1)
	ctx := r.t.Context()
	go func() { ended <- runner.Run(ctx, r.store, r.proposer, liveness.New(time.Now()), r.d.logger) }()
	r.t.Cleanup(func() { <-ended })
	synctest.Wait()
}

// waitOnNodeLoss sets the policy that a service's tasks wait for their node while it is down.
func waitOnNodeLoss(s *warrenv1.Service) {
	s.Spec.NodeLoss = &warrenv1.NodeLossPolicy{Action: warrenv1.NodeLossAction_NODE_LOSS_ACTION_WAIT}
}

func runningReport(task string, since time.Time, edits ...func(*warrenv1.TaskStatus)) *warrenv1.TaskReport {
	r := taskReport(task, 1, running, since, "")
	r.Status.Address, r.Status.Serving = "10.208.0."+task[1:], true
	for _, edit := range edits {
		edit(r.Status)
	}
	return r
}

// newReturnedNodeFixture returns a fixture in which node n1 was cut off from the network until it
// was marked as down, and has then reconnected. Task t1 of service web ran on this node and is now
// lost. Task t2 of service db also ran there and waits for the node. The agent of n2 has already
// received these changes.
func newReturnedNodeFixture(t *testing.T) (r *fixture, a *agent, began time.Time) {
	web, db := statetest.Replicated("web", 1), statetest.Replicated("db", 1, waitOnNodeLoss)
	r = newFixture(t, overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), overlayNode("n2", "10.208.1.0/24", "192.0.2.2"),
		web, statetest.Revision(web), db, statetest.Revision(db), statetest.Task("t1", "web", 1, "n1"), statetest.Task("t2", "db", 1, "n1"))
	began = time.Now()
	r.startLivenessLoop()
	a, b := r.dial("n1"), r.dial("n2")
	a.report(runningReport("t1", began), runningReport("t2", began))
	var k networkView
	if b.readNetwork(&k); !k.tasks["t1"] || !k.tasks["t2"] {
		t.Fatalf("got tasks %v, want t1 and t2 serving", k.tasks)
	}
	a.hangUp()
	<-a.done
	for range 4 {
		time.Sleep(time.Second)
		b.heartbeat()
	}
	if got := r.node("n1").GetStatus().GetState(); got != warrenv1.NodeState_NODE_STATE_DOWN {
		t.Fatalf("got node state %v, want down", got)
	}
	b.readNetwork(&k)
	if _, there := k.tasks["t1"]; there || k.tasks["t2"] {
		t.Errorf("got endpoints %v on n2, want t2 only, not serving", k.tasks)
	}
	return r, r.dial("n1"), began
}

// A node that was disconnected from the network still runs its old tasks. Some of them were
// replaced in the meantime. When the node returns, it must first stop sending connections to these
// tasks, and only then stop them.
func TestReturnedNodeWithdrawsReplacedTasksBeforeStoppingThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, _ := newReturnedNodeFixture(t)
		a.welcome()
		assigned := a.assignments()
		// Read only the messages that were sent before the assignments.
		endpoints := map[string]*warrenv1.TaskEndpoint{}
		full := false
		for len(a.network) > 0 {
			if e := (<-a.network).GetEndpoints(); e != nil {
				full = full || e.GetFull()
				for _, task := range e.GetTasks() {
					endpoints[task.GetTaskId()] = task
				}
			}
		}
		if !full || !endpoints["t1"].GetWithdrawn() || endpoints["t1"].GetServing() {
			t.Errorf("got endpoint %v of the replaced task, want it withdrawn", endpoints["t1"])
		}
		if endpoints["t2"].GetWithdrawn() {
			t.Errorf("got endpoint %v of the waiting task, want it not withdrawn", endpoints["t2"])
		}
		for _, as := range assigned.GetTasks() {
			task := as.GetTask()
			switch task.GetMeta().GetId() {
			case "t1":
				if task.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN || !lifecycle.Ended(task.GetStatus().GetState()) || task.GetStatus().GetServing() {
					t.Errorf("got assignment %v of the replaced task, want it ended", task)
				}
			case "t2":
				if !lifecycle.Wanted(task) {
					t.Errorf("got assignment %v of the waiting task, want it running", task)
				}
			}
		}
	})
}

func TestWaitingTaskServesAgainAfterNodeReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, began := newReturnedNodeFixture(t)
		if s := r.store.Snapshot().Task("t2").GetStatus(); s.GetServing() || s.GetState() != running || s.GetMessage() == "" {
			t.Errorf("got status %v of the waiting task, want running, not serving, with a message", s)
		}
		// An agent reports all tasks after every reconnection.
		a.report(runningReport("t1", began), runningReport("t2", began))
		if s := r.store.Snapshot().Task("t2").GetStatus(); !s.GetServing() || s.GetState() != running || s.GetMessage() != "" || s.GetAttempt() != 1 {
			t.Errorf("got status %v of the waiting task, want the first attempt serving", s)
		}
		if s := r.store.Snapshot().Task("t1").GetStatus(); s.GetState() != warrenv1.TaskState_TASK_STATE_LOST || s.GetServing() {
			t.Errorf("got status %v of the replaced task, want lost", s)
		}
	})
}

// After a power failure, the agent starts the programs of the same tasks again. The number of each
// task's attempt then increases by one.
func TestRebootedNodeRestartsWaitingTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, _ := newReturnedNodeFixture(t)
		a.report(runningReport("t2", time.Now(), func(s *warrenv1.TaskStatus) {
			s.Attempt, s.State, s.Serving = 2, warrenv1.TaskState_TASK_STATE_STARTING, false
		}))
		if s := r.store.Snapshot().Task("t2").GetStatus(); s.GetAttempt() != 2 || s.GetMessage() != "" {
			t.Errorf("got status %v, want attempt 2 without a message", s)
		}
		a.report(runningReport("t2", time.Now(), func(s *warrenv1.TaskStatus) { s.Attempt = 2 }))
		if s := r.store.Snapshot().Task("t2").GetStatus(); !s.GetServing() || s.GetState() != running {
			t.Errorf("got status %v, want running and serving", s)
		}
	})
}

func TestNodeRemovedWhenAgentLeavesCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, append(web(), statetest.Node("n1"), statetest.Task("t1", "web", 1, "n1"))...)
		r.startLivenessLoop()
		a := r.dial("n1")
		a.welcome()
		a.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Goodbye{Goodbye: &warrenv1.Goodbye{Leaving: true}}})
		<-a.done
		if connect.CodeOf(a.err) != connect.CodeUnauthenticated || r.node("n1") != nil {
			t.Errorf("the session ended with %v, and the node is %v", a.err, r.node("n1"))
		}
		synctest.Wait()
		if s := r.store.Snapshot().Task("t1").GetStatus(); s.GetState() != lost || s.GetReason().GetCode() != warrenv1.ReasonCode_REASON_CODE_NODE_REMOVED {
			t.Errorf("got task status %v, want lost", s)
		}
	})
}

func TestEndpointOfLostTaskDeletedWithTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, _ := newReturnedNodeFixture(t)
		var k networkView
		a.readNetwork(&k)
		if _, there := k.tasks["t1"]; !there {
			t.Fatalf("got endpoints %v, want the lost task", k.tasks)
		}
		gone := state.New(time.Now())
		gone.Delete(r.store.Snapshot().Task("t1"))
		statetest.Commit(t, r.proposer, gone)
		if a.readNetwork(&k); len(k.tasks) != 1 {
			t.Errorf("got endpoints %v, want one", k.tasks)
		}
	})
}

func TestImageDigestSentOnlyForUnstartedTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		web := statetest.Replicated("web", 3)
		old := statetest.Replicated("web", 3, func(s *warrenv1.Service) { s.Revision = 2 })
		preparing := statetest.In(warrenv1.TaskState_TASK_STATE_PREPARING)
		r := newFixture(t, statetest.Node("n1"), web, statetest.Revision(web), statetest.Revision(old),
			statetest.Task("t1", "web", 1, "n1"), statetest.Task("t2", "web", 2, "n1", preparing), statetest.Task("t3", "web", 3, "n1", preparing, statetest.Of(2)))
		a := r.dial("n1")
		a.welcome()
		for _, as := range a.assignments().GetTasks() {
			if as.GetImageDigest() != "" {
				t.Errorf("got digest %q before it is known, want none", as.GetImageDigest())
			}
		}
		known := state.New(time.Now())
		state.Update(known, r.store.Snapshot().Revision("web", 1), func(r *warrenv1.Revision) { r.ImageDigest = "sha256:aa" })
		statetest.Commit(t, r.proposer, known)
		got := a.assignments().GetTasks() // only the task that has not started is sent
		if len(got) != 1 || got[0].GetTask().GetMeta().GetId() != "t2" || got[0].GetImageDigest() != "sha256:aa" {
			t.Errorf("got assignments %v, want t2 with the digest", got)
		}
		a.expectNothing()
		r.edit("t1", func(t *warrenv1.Task) {
			t.Desired, t.Status.Since = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN, timestamppb.Now()
		})
		if got := a.assignments().GetTasks(); len(got) != 1 || got[0].GetImageDigest() != "sha256:aa" {
			t.Errorf("got assignments %v, want t1 with the digest", got)
		}
	})
}
