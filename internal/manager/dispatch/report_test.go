package dispatch

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/lifecycle"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func deleted(s *warrenv1.TaskStatus) *warrenv1.TaskStatus {
	s.Deleted = true
	return s
}

func TestTaskReportReplacesOnlyOlderStatus(t *testing.T) {
	at := func(attempt uint32, s warrenv1.TaskState, second int64) *warrenv1.TaskStatus {
		return &warrenv1.TaskStatus{Attempt: attempt, State: s, Since: &timestamppb.Timestamp{Seconds: second}}
	}
	for _, c := range []struct {
		name            string
		known, observed *warrenv1.TaskStatus
		want            bool
	}{
		{"the next state", at(1, starting, 5), at(1, running, 6), true},
		{"the next attempt", at(1, running, 5), at(2, starting, 6), true},
		{"an earlier state", at(1, running, 5), at(1, starting, 6), false},
		{"an earlier attempt", at(2, starting, 5), at(1, running, 6), false},
		{"the same, later", at(1, running, 5), at(1, running, 6), true},
		{"the same, at the same time", at(1, running, 5), at(1, running, 5), true},
		{"the same, earlier", at(1, running, 5), at(1, running, 4), false},
		{"an end", at(3, running, 5), at(3, failed, 6), true},
		{"an end of an earlier attempt", at(3, running, 5), at(2, failed, 6), true},
		{"after the end", at(1, failed, 5), at(2, running, 6), false},
		{"another end", at(1, lost, 5), at(1, shutdown, 6), false},
		{"the deletion after the end", at(1, failed, 5), deleted(at(1, failed, 5)), true},
		{"the deletion of a lost task", at(1, lost, 5), deleted(at(1, lost, 5)), true},
		{"the deletion again", deleted(at(1, failed, 5)), deleted(at(1, failed, 5)), false},
	} {
		if got := mayFollow(c.known, c.observed); got != c.want {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}

func TestTaskReportsNeverDecreaseAttemptOrState(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		store := statetest.New(t, statetest.Task("t1", "web", 1, "n1", statetest.In(placed)))
		proposer := statetest.NewProposer(store)
		proposer.OnCommit(func(before, after state.Snapshot) {
			b, a := before.Task("t1").GetStatus(), after.Task("t1").GetStatus()
			if lifecycle.Compare(a, b) < 0 || lifecycle.Ended(b.GetState()) && !proto.Equal(deleted(proto.CloneOf(b)), a) {
				rt.Fatalf("status changed from %v to %v", b, a)
			}
		})
		var book reportQueue
		for range rapid.IntRange(1, 40).Draw(rt, "reports") {
			report := taskReport("t1", rapid.Uint32Range(0, 3).Draw(rt, "attempt"),
				warrenv1.TaskState(rapid.IntRange(0, 12).Draw(rt, "state")), time.Unix(rapid.Int64Range(0, 5).Draw(rt, "since"), 0), "")
			report.Status.Deleted = lifecycle.Ended(report.GetStatus().GetState()) && rapid.Bool().Draw(rt, "deleted")
			if reportable(report.GetStatus()) {
				book.add("t1", report.GetStatus())
			}
			if status := book.pending["t1"]; status != nil && rapid.Bool().Draw(rt, "write") {
				if transaction := decideStatus(store.Snapshot(), "n1", "t1", status, time.Now()); transaction != nil {
					statetest.Commit(t, proposer, transaction)
				}
				clear(book.pending)
			}
		}
	})
}

func TestAgentReportsOnlyTasksOfItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, append(web(),
			statetest.Task("mine", "web", 1, "n1"), statetest.Task("other", "web", 2, "n2"),
			statetest.Task("early", "web", 3, "n1", statetest.In(pending)))...)
		a := r.dial("n1")
		a.report(taskReport("mine", 1, running, time.Now(), "ours"), taskReport("other", 1, failed, time.Now(), "not ours"),
			taskReport("early", 1, running, time.Now(), "not yet"), taskReport("nobody", 1, running, time.Now(), ""))
		a.report(taskReport("mine", 9, lost, time.Now(), "not an agent's to say"))
		a.report(taskReport("mine", 9, pending, time.Now(), "nor this"))
		s := r.store.Snapshot()
		if got := s.Task("mine").GetStatus(); got.GetMessage() != "ours" || got.GetState() != running {
			t.Errorf("own task: got %v, want the reported status", got)
		}
		if got := s.Task("other").GetStatus().GetState(); got != running {
			t.Errorf("another node's task: got %v, want running", got)
		}
		if got := s.Task("early").GetStatus().GetState(); got != pending {
			t.Errorf("unassigned task: got %v, want pending", got)
		}
	})
}

func TestTaskReportChangesOnlyTaskStatus(t *testing.T) {
	s := statetest.New(t, statetest.Task("t1", "web", 1, "n1")).Snapshot()
	transaction := decideStatus(s, "n1", "t1", taskReport("t1", 1, failed, time.Now(), "").GetStatus(), time.Now())
	looptest.CheckOutputs(t, s, transaction, runner.Output{Table: statev1.Table_TABLE_TASK, Update: []string{"status"}})
	if again := decideStatus(s, "n1", "t1", s.Task("t1").GetStatus(), time.Now()); again != nil {
		t.Error("a report without changes is written")
	}
}

func TestLongTextsInTaskReportsAreShortened(t *testing.T) {
	long := strings.Repeat("é", maxText)
	s := clipTexts(&warrenv1.TaskStatus{Message: "a" + long, Exit: &warrenv1.TaskExit{LastOutput: long + "z"}})
	if got := s.GetMessage(); len(got) != maxText-1 || !strings.HasPrefix(got, "aé") {
		t.Errorf("got a message of %d bytes", len(got))
	}
	if got := s.GetExit().GetLastOutput(); len(got) != maxText-1 || !strings.HasSuffix(got, "éz") {
		t.Errorf("got an output of %d bytes", len(got))
	}
	if s := clipTexts(&warrenv1.TaskStatus{Message: "short", Reason: &warrenv1.Reason{Text: long}}); s.GetReason() != nil {
		t.Errorf("got a reason of %d bytes, want none", len(s.GetReason().GetText()))
	}
}

// gate is a proposer that counts proposals. While the field `shut` contains a channel, each
// proposal waits until this channel is closed.
type gate struct {
	state.Proposer
	shut  atomic.Pointer[chan struct{}]
	calls atomic.Int64
}

func (g *gate) Propose(ctx context.Context, transactions ...*state.Transaction) ([]error, error) {
	g.calls.Add(1)
	if shut := g.shut.Load(); shut != nil {
		<-*shut
	}
	return g.Proposer.Propose(ctx, transactions...)
}

func TestTaskReportsDuringWriteAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{}
		r := newFixtureWith(t, func(p state.Proposer) state.Proposer { g.Proposer = p; return g },
			append(web(), statetest.Task("t1", "web", 1, "n1", statetest.In(placed)), statetest.Task("t2", "web", 2, "n1", statetest.In(placed)))...)
		a := r.dial("n1")
		g.calls.Store(0)
		opened := make(chan struct{})
		g.shut.Store(&opened)
		a.report(taskReport("t1", 1, preparing, time.Now(), ""))
		a.report(taskReport("t1", 1, starting, time.Now(), ""))
		a.report(taskReport("t1", 1, running, time.Now(), ""), taskReport("t2", 1, preparing, time.Now(), ""))
		a.hangUp() // reports from before the end of a session are still written
		close(opened)
		synctest.Wait()
		s := r.store.Snapshot()
		if s.Task("t1").GetStatus().GetState() != running || s.Task("t2").GetStatus().GetState() != preparing {
			t.Errorf("got statuses %v and %v, want running and preparing", s.Task("t1").GetStatus(), s.Task("t2").GetStatus())
		}
		// There are three proposals: one for the first report, one for all later reports together,
		// and one for the node.
		if got := g.calls.Load(); got != 3 {
			t.Errorf("got %d proposals, want 3", got)
		}
	})
}

// conflictingProposer calls the function `interfere` before each proposal, so that another write
// can change the same objects.
type conflictingProposer struct {
	*statetest.Proposer
	interfere func()
}

func (m *conflictingProposer) Propose(ctx context.Context, transactions ...*state.Transaction) ([]error, error) {
	if m.interfere != nil {
		m.interfere()
	}
	return m.Proposer.Propose(ctx, transactions...)
}

func TestTaskReportRetriedAfterConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &conflictingProposer{}
		r := newFixtureWith(t, func(p state.Proposer) state.Proposer { m.Proposer = p.(*statetest.Proposer); return m },
			append(web(), statetest.Task("t1", "web", 1, "n1", statetest.In(starting)))...)
		a := r.dial("n1")
		left := 3
		m.interfere = func() {
			if left--; left >= 0 {
				r.edit("t1", func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN })
			}
		}
		a.report(taskReport("t1", 1, running, time.Now(), ""))
		got := r.store.Snapshot().Task("t1")
		if got.GetStatus().GetState() != running || got.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN {
			t.Errorf("got task %v, want running with desired state shutdown", got)
		}
	})
}

func TestAgentSessionEndsAfterRepeatedWriteConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &conflictingProposer{}
		r := newFixtureWith(t, func(p state.Proposer) state.Proposer { m.Proposer = p.(*statetest.Proposer); return m },
			append(web(), statetest.Task("t1", "web", 1, "n1", statetest.In(starting)))...)
		a := r.dial("n1")
		m.interfere = func() { r.edit("t1", func(t *warrenv1.Task) { t.Status.Message += "x" }) }
		a.report(taskReport("t1", 1, running, time.Now(), ""))
		<-a.done
		if connect.CodeOf(a.err) != connect.CodeUnavailable {
			t.Errorf("session ended with %v, want code unavailable", a.err)
		}
	})
}

type failingProposer struct{ err error }

func (b failingProposer) Propose(context.Context, ...*state.Transaction) ([]error, error) {
	return nil, b.err
}

func TestFailedWriteEndsAgentSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		why := errors.New("no longer the leader")
		r := newFixtureWith(t, func(state.Proposer) state.Proposer { return failingProposer{why} })
		a := r.dial("n1")
		<-a.done
		if connect.CodeOf(a.err) != connect.CodeUnavailable {
			t.Errorf("session ended with %v, want code unavailable", a.err)
		}
		if err := r.stop(); !errors.Is(err, why) {
			t.Errorf("Run returned %v, want the proposer's error", err)
		}
	})
}

func TestTaskAddressOutsideNodeSubnetRefused(t *testing.T) {
	node := overlayNode("n1", "10.208.1.0/24", "192.0.2.1")
	for address, kept := range map[string]bool{"10.208.1.7": true, "10.208.2.7": false, "10.224.0.1": false, "nonsense": false, "": true} {
		observed := &warrenv1.TaskStatus{Address: address, Serving: true}
		got := refuseForeignAddress(node, observed)
		if (got == observed) != kept || !kept && (got.GetAddress() != "" || got.GetServing()) {
			t.Errorf("%q: got %v", address, got)
		}
	}
}
