package overview_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// page is what a dashboard knows: a summary for each id.
type page map[string]proto.Message

func (p page) receive(m *warrenv1.WatchOverviewResponse) {
	if m.GetReset_() {
		clear(p)
	}
	for _, n := range m.GetNodes() {
		p[n.GetId()] = n
	}
	for _, s := range m.GetServices() {
		p[s.GetId()] = s
	}
	for _, t := range m.GetTasks() {
		p[t.GetId()] = t
	}
	for _, manager := range m.GetManagers() {
		p[manager.GetId()] = manager
	}
	for _, id := range m.GetRemoved() {
		delete(p, id)
	}
}

func TestOverviewJobState(t *testing.T) {
	const running, complete, failed = warrenv1.JobState_JOB_STATE_RUNNING, warrenv1.JobState_JOB_STATE_COMPLETE, warrenv1.JobState_JOB_STATE_FAILED
	run := func(revision uint64, is warrenv1.JobState) func(*warrenv1.Service) {
		return func(s *warrenv1.Service) { s.Revision, s.Job = 2, &warrenv1.JobRun{Revision: revision, State: is} }
	}
	r := ServeTLS(t, statetest.Replicated("web", 1), statetest.Job("new", 1), statetest.Job("done", 1, run(2, complete)),
		statetest.Job("broken", 1, run(2, failed)), statetest.Job("again", 1, run(1, failed)))
	overview := warrenv1connect.NewOverviewServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	stream, err := rpctest.Read(overview.WatchOverview(t.Context(), &warrenv1.WatchOverviewRequest{}))
	if err != nil || !stream.Receive() {
		t.Fatal(err, stream.Err())
	}
	defer func() { _ = stream.Close() }()
	got := map[string]warrenv1.JobState{}
	for _, s := range stream.Msg().GetServices() {
		got[s.GetName()] = s.GetJob()
	}
	if want := map[string]warrenv1.JobState{"web": 0, "new": running, "done": complete, "broken": failed, "again": running}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A page that follows the changes shows the same as a page that is opened after them.
func TestOverviewFollowsChanges(t *testing.T) {
	r := ServeTLS(t, statetest.Node(FirstNode), statetest.Replicated("web", 3))
	overview := warrenv1connect.NewOverviewServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	following, err := rpctest.Read(overview.WatchOverview(t.Context(), &warrenv1.WatchOverviewRequest{}))
	if err != nil || !following.Receive() {
		t.Fatal(err, following.Err())
	}
	defer func() { _ = following.Close() }()
	if m := following.Msg(); !m.GetReset_() || m.GetRole() != warrenv1.Role_ROLE_ADMIN || len(m.GetNodes()) != 1 || len(m.GetServices()) != 1 {
		t.Errorf("first message: %v", m)
	}
	live := page{}
	live.receive(following.Msg())

	random := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // the same changes in each run
	for range 30 {
		id := fmt.Sprintf("task%012d", random.IntN(6))
		var change state.Object
		switch random.IntN(5) {
		case 0:
			change = statetest.Node(SecondNode, func(n *warrenv1.Node) {
				n.Status.State = warrenv1.NodeState(1 + random.IntN(4))
			})
		case 1:
			change = statetest.Replicated("web", random.Uint32N(5))
		case 2:
			change = statetest.Task(id, "web", 1, FirstNode, statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING))
		case 3:
			change = statetest.Task(id, "web", 1, FirstNode, statetest.In(warrenv1.TaskState_TASK_STATE_FAILED))
		case 4:
			if task := r.Store.Snapshot().Task(id); task != nil {
				statetest.Remove(t, r.Store, state.KeyOf(task))
			}
			continue
		}
		statetest.Put(t, r.Store, change)
	}
	// This change is the last one, so the page has received everything when it arrives.
	statetest.Put(t, r.Store, statetest.Replicated("last", 1))
	last := statetest.Replicated("last", 1).GetMeta().GetId()
	for live[last] == nil {
		if !following.Receive() {
			t.Fatal(following.Err())
		}
		live.receive(following.Msg())
	}

	fresh := page{}
	opened, err := rpctest.Read(overview.WatchOverview(t.Context(), &warrenv1.WatchOverviewRequest{}))
	if err != nil || !opened.Receive() {
		t.Fatal(err, opened.Err())
	}
	defer func() { _ = opened.Close() }()
	fresh.receive(opened.Msg())
	if len(live) != len(fresh) {
		t.Errorf("the page shows %d objects, and a new one %d", len(live), len(fresh))
	}
	for id, want := range fresh {
		if !proto.Equal(live[id], want) {
			t.Errorf("%s: the page shows %v, and a new one %v", id, live[id], want)
		}
	}
}

// A condition that depends on the time changes on the page, although the state does not change.
func TestOverviewFollowsTime(t *testing.T) {
	web := statetest.Replicated("web", 1)
	restarting := statetest.Task("task000000000001", "web", 1, FirstNode, statetest.In(warrenv1.TaskState_TASK_STATE_STARTING))
	r := ServeTLS(t, statetest.Node(FirstNode), web, statetest.Revision(web))
	overview := warrenv1connect.NewOverviewServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	stream, err := rpctest.Read(overview.WatchOverview(t.Context(), &warrenv1.WatchOverviewRequest{}))
	if err != nil || !stream.Receive() {
		t.Fatal(err, stream.Err())
	}
	defer func() { _ = stream.Close() }()
	// A restart counts as down after 10 s.
	restarting.Status.Attempt, restarting.Status.Since = 2, timestamppb.New(time.Now().Add(-9*time.Second))
	statetest.Put(t, r.Store, restarting)
	for stream.Receive() {
		for _, s := range stream.Msg().GetServices() {
			if s.GetCondition().GetState() == warrenv1.ConditionState_CONDITION_STATE_DOWN {
				return
			}
		}
	}
	t.Fatal(stream.Err())
}
