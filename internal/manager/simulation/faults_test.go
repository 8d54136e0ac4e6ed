package simulation

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// blockOverlay makes the agents report that no packet reaches or leaves a node.
func (w *world) blockOverlay(blocked string) {
	agents := slices.SortedFunc(slices.Values(w.agents), func(a, b *agent) int { return strings.Compare(a.id, b.id) })
	for i, a := range agents {
		m := &warrenv1.WatchedNodes{}
		for next := 1; next <= 3; next++ {
			id := agents[(i+next)%len(agents)].id
			silent := id == blocked || a.id == blocked
			if m.Nodes = append(m.Nodes, &warrenv1.WatchedNode{NodeId: id, Silent: silent}); silent {
				m.Unanswered = append(m.Unanswered, &warrenv1.UnansweredNode{NodeId: id})
			}
		}
		a.mu.Lock()
		a.watched = m
		a.rouse()
		a.mu.Unlock()
	}
}

func TestBlockedOverlayCostsOneWriteAndMovesNoTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, large(*maxWatching))
		defer w.start()()
		add := func(name string) {
			w.add(statetest.Replicated(name, uint32(*maxWatching), func(s *warrenv1.Service) { s.Spec.Task.Container.Image = goodImage + ":0" }))
			w.expect("the service to run", w.whole)
		}
		w.expect("all nodes to be ready", w.whole) // so that each gets a task
		add("old")
		w.blockOverlay("")
		time.Sleep(time.Minute)

		victim, before := w.agents[1].id, w.store.Snapshot().Index()
		old := slices.Collect(w.store.Snapshot().TasksByNode(victim))
		w.blockOverlay(victim)
		time.Sleep(time.Minute)
		s := w.store.Snapshot()
		if f := specs.Fault(s.Node(victim), specs.OverlayFault); !f.GetConfirmed() || s.Index() != before+1 {
			t.Fatalf("got the fault %v after %d writes", f, s.Index()-before)
		}
		add("new")
		if tasks := slices.Collect(w.store.Snapshot().TasksByNode(victim)); len(old) == 0 || !slices.Equal(tasks, old) {
			t.Errorf("the node has the tasks %v, want only its old ones %v", tasks, old)
		}
		w.blockOverlay("")
		time.Sleep(2 * time.Second)
		if faults := w.store.Snapshot().Node(victim).GetStatus().GetFaults(); len(faults) > 0 {
			t.Errorf("got %v after the repair", faults)
		}
	})
}
