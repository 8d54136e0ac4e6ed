package planning_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/replicas"
	"github.com/cuemby/warren/internal/manager/loops/rollout"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/loops/scheduler"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// tester contains the methods that testing.TB and rapid.T share.
type tester interface {
	Helper()
	Fatalf(format string, args ...any)
}

// testCluster is a cluster without faults. It has the control loops that create tasks, and agents
// that apply their assignments immediately.
type testCluster struct {
	t     tester
	store *state.Store
	log   *statetest.Proposer
	now   time.Time
	loops map[string]*observedLoop
	wakes []time.Time
}

type observedLoop struct {
	runner.Loop
	feed *state.Feed
}

func newTestCluster(tb testing.TB, t tester, objects ...state.Object) *testCluster {
	store := statetest.New(tb, objects...)
	r := &testCluster{t: t, store: store, log: statetest.NewProposer(store), now: statetest.Epoch, loops: map[string]*observedLoop{}}
	for _, l := range []runner.Loop{
		replicas.New(statetest.Counter("r")), rollout.New(statetest.Counter("u"), time.Time{}), scheduler.New(statetest.Counter("v")),
	} {
		at, feed := store.Watch()
		l.Reset(at)
		r.loops[l.Declare().Name] = &observedLoop{l, feed}
	}
	return r
}

// run runs a loop until it has nothing to decide. It reports whether the loop changed anything.
func (r *testCluster) run(name string) (did bool) {
	r.t.Helper()
	l := r.loops[name]
	for {
		batch := l.feed.Take()
		l.Observe(batch.Snapshot, batch.Changes)
		d := l.Decide(batch.Snapshot, r.now)
		if len(d.Proposals) == 0 {
			if !d.Wake.IsZero() {
				r.wakes = append(r.wakes, d.Wake)
			}
			return did
		}
		did = true
		for _, p := range d.Proposals {
			r.commit(p.Transaction)
		}
		if name == "rollout" {
			return true // this loop's next decision depends on the changes that the other loops make
		}
	}
}

func (r *testCluster) commit(transactions ...*state.Transaction) {
	r.t.Helper()
	results, err := r.log.Propose(context.Background(), transactions...)
	if err != nil || results != nil {
		r.t.Fatalf("commit: %v, %v", results, err)
	}
}

// write edits all tasks for which the function `which` returns true. It reports whether there were
// any.
func (r *testCluster) write(which func(*warrenv1.Task) bool, edit func(*warrenv1.Task)) (did bool) {
	r.t.Helper()
	transaction := state.New(r.now)
	for t := range r.store.Snapshot().Tasks() {
		if which(t) {
			did = true
			state.Update(transaction, t, edit)
		}
	}
	if did {
		r.commit(transaction)
	}
	return did
}

func (r *testCluster) startTasks() bool {
	return r.write(func(t *warrenv1.Task) bool {
		return lifecycle.Wanted(t) && t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_ASSIGNED
	}, func(t *warrenv1.Task) {
		t.Status.State, t.Status.Attempt, t.Status.Serving = warrenv1.TaskState_TASK_STATE_RUNNING, 1, true
		t.Status.ImageDigest = fmt.Sprintf("sha256:%064d", t.GetRevision())
		t.Status.Since, t.Status.StartedAt = timestamppb.New(r.now), timestamppb.New(r.now)
	})
}

func (r *testCluster) endTasks() bool {
	return r.write(func(t *warrenv1.Task) bool {
		return t.GetDesired() > warrenv1.DesiredState_DESIRED_STATE_RUNNING && !lifecycle.Ended(t.GetStatus().GetState())
	}, func(t *warrenv1.Task) {
		t.Status.State, t.Status.Serving, t.Status.Since = warrenv1.TaskState_TASK_STATE_SHUTDOWN, false, timestamppb.New(r.now)
	})
}

// settle runs the cluster until nothing changes any more. It advances the virtual time as needed.
func (r *testCluster) settle() {
	r.t.Helper()
	for range 1000 {
		r.wakes = nil
		did := false
		for _, step := range []func() bool{
			func() bool { return r.run("replicas") }, func() bool { return r.run("scheduler") }, r.endTasks,
			func() bool { return r.run("scheduler") }, r.startTasks, func() bool { return r.run("rollout") }, r.endTasks,
		} {
			did = step() || did
		}
		if did {
			continue
		}
		r.wakes = slices.DeleteFunc(r.wakes, func(at time.Time) bool { return !at.After(r.now) })
		if len(r.wakes) == 0 || slices.MinFunc(r.wakes, time.Time.Compare).Sub(statetest.Epoch) > 5*time.Hour {
			return
		}
		r.now = slices.MinFunc(r.wakes, time.Time.Compare)
	}
	r.t.Fatalf("the cluster does not settle")
}

// liveTasks returns the live tasks of a service: by slot number, or by node for a global service.
func (r *testCluster) liveTasks(service string) map[string][]*warrenv1.Task {
	all := map[string][]*warrenv1.Task{}
	for t := range r.store.Snapshot().TasksByService(service) {
		if lifecycle.Wanted(t) {
			all[slotName(t.GetSlot(), t.GetNodeId())] = append(all[slotName(t.GetSlot(), t.GetNodeId())], t)
		}
	}
	return all
}
