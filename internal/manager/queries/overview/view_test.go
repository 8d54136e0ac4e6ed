package overview

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var running = statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING)

func down(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }

func TestLostNodeChangesTasksAndDependentServices(t *testing.T) {
	db := statetest.Replicated("db", 1)
	web := statetest.Replicated("web", 1, func(s *warrenv1.Service) {
		s.Spec.DependsOn, s.DependenciesMet = []*warrenv1.Dependency{{Service: "db"}}, true
	})
	store := statetest.New(t, statetest.Node("n1"), statetest.Node("n2"), db, web, statetest.Revision(db), statetest.Revision(web),
		statetest.Task("t1", "db", 1, "n1", running), statetest.Task("t2", "web", 1, "n2", running))
	before := newView(store.Snapshot(), nil, time.Now(), nil)
	if got := changes(before.summaries, newView(store.Snapshot(), nil, time.Now(), before).summaries); got != nil {
		t.Errorf("without a change, the page receives %v", got)
	}

	statetest.Put(t, store, statetest.Node("n1", down))
	got := changes(before.summaries, newView(store.Snapshot(), nil, time.Now(), before).summaries)[0]
	if tasks := got.GetTasks(); len(tasks) != 1 || tasks[0].GetId() != "t1" || !tasks[0].GetNodeDown() {
		t.Errorf("tasks: %v, want only t1, with node_down", tasks)
	}
	states := map[string]warrenv1.ConditionState{}
	for _, s := range got.GetServices() {
		states[s.GetName()] = s.GetCondition().GetState()
	}
	if states["db"] != condition.Down || states["web"] != condition.Degraded {
		t.Errorf("services: %v, want db down and web degraded", states)
	}
}

// counter counts the views, because each of them asks for the managers.
type counter struct{ atomic.Int32 }

func (c *counter) Managers() ([]*warrenv1.Manager, error) {
	c.Add(1)
	return nil, nil
}

// Pages that wait for the same change share one view.
func TestPagesShareViews(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var computed counter
		h := &Handler{Store: statetest.New(t), Membership: &computed}
		for range 2 {
			time.Sleep(time.Millisecond)
			for range 10 {
				go h.current(t.Context())
			}
			synctest.Wait()
		}
		if computed.Load() != 1 {
			t.Errorf("%d views were computed before the end of the pause, want 1", computed.Load())
		}
		time.Sleep(time.Minute)
		if computed.Load() != 2 {
			t.Errorf("%d views were computed, want 2", computed.Load())
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		h.current(ctx)
		time.Sleep(time.Millisecond)
		if _, err := h.current(ctx); err == nil {
			t.Error("a closed page waits for the end of the pause")
		}
	})
}

func TestViewExpiresWithFirstCondition(t *testing.T) {
	now := time.Now()
	until := func(id string, d time.Duration) *warrenv1.Manager {
		return &warrenv1.Manager{Id: id, Voter: true, Condition: &warrenv1.Condition{ValidUntil: timestamppb.New(now.Add(d))}}
	}
	s := statetest.New(t).Snapshot()
	v := newView(s, []*warrenv1.Manager{until("a", time.Hour), until("b", time.Minute)}, now, nil)
	if want := now.Add(time.Minute); !v.expires.Equal(want) {
		t.Errorf("the view expires at %v, want %v", v.expires, want)
	}
	if v := newView(s, nil, now, v); !v.expires.IsZero() {
		t.Errorf("a view without conditions expires at %v", v.expires)
	}
}

// BenchmarkView measures a view of 500 nodes, 500 services and 10,000 tasks, after the first view.
func BenchmarkView(b *testing.B) {
	var objects []state.Object
	for i := range 500 {
		service := statetest.Replicated(fmt.Sprint("s", i), 20)
		objects = append(objects, statetest.Node(fmt.Sprint("n", i)), service, statetest.Revision(service))
		for slot := range 20 {
			id, node := fmt.Sprint("t", i, "-", slot), fmt.Sprint("n", (i+slot)%500)
			objects = append(objects, statetest.Task(id, service.GetSpec().GetName(), uint32(slot+1), node, running))
		}
	}
	s := statetest.New(b, objects...).Snapshot()
	last := newView(s, nil, time.Now(), nil)
	for b.Loop() {
		newView(s, nil, time.Now(), last)
	}
}
