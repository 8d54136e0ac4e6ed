package simulation

import (
	"errors"
	"flag"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// noticeAfter is the maximum time in which nodes notice that another one is silent.
const noticeAfter = 900 * time.Millisecond

// watchEachOther makes each agent report that it watches the next three nodes, and that only the
// given node is silent.
func (w *world) watchEachOther(silent string) {
	agents := slices.SortedFunc(slices.Values(w.agents), func(a, b *agent) int { return strings.Compare(a.id, b.id) })
	for i, a := range agents {
		m := &warrenv1.WatchedNodes{}
		for next := 1; next <= min(3, len(agents)-1); next++ {
			id := agents[(i+next)%len(agents)].id
			m.Nodes = append(m.Nodes, &warrenv1.WatchedNode{NodeId: id, Silent: id == silent})
		}
		a.mu.Lock()
		a.watched = m
		a.rouse()
		a.mu.Unlock()
	}
}

var maxWatching = flag.Int("watching", 30, "the size of the largest cluster whose nodes watch each other")

func TestTasksOfFailedNodeRunElsewhereWithinTwoSeconds(t *testing.T) {
	for _, nodes := range []int{3, *manyNodes, *maxWatching} {
		t.Run(strconv.Itoa(nodes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, large(nodes))
				transaction := state.New(time.Now())
				state.Update(transaction, w.store.Snapshot().Cluster(), func(c *warrenv1.Cluster) { c.Spec.HeartbeatInterval, c.Spec.NodeGrace = nil, nil })
				w.propose(transaction)
				defer w.start()()
				w.add(statetest.Replicated("web", uint32(2*nodes), func(s *warrenv1.Service) { s.Spec.Task.Container.Image = goodImage + ":0" }))
				w.expect("the service to run", w.whole)
				w.watchEachOther("")
				time.Sleep(10 * time.Second)

				victim, began := w.agents[1], time.Now()
				victim.silence(time.Hour)
				time.Sleep(noticeAfter)
				w.watchEachOther(victim.id)
				w.expect("the tasks to run elsewhere", func() error {
					synctest.Wait()
					s := w.store.Snapshot()
					for t := range s.TasksByNode(victim.id) {
						if t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_RUNNING {
							return errors.New("a task still counts as running on the failed node")
						}
					}
					return converged(s)
				})
				took, down := time.Since(began), w.store.Snapshot().Node(victim.id).GetStatus().GetSince().AsTime().Sub(began)
				t.Logf("the node was down after %v", down)
				if took > 2*time.Second {
					t.Errorf("took %v, and the node was down after %v", took, down)
				}
				victim.silence(0)
			})
		})
	}
}
