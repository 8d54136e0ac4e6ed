package liveness

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func in(s warrenv1.NodeState, since time.Time) func(*warrenv1.Node) {
	return func(n *warrenv1.Node) { n.Status.State, n.Status.Since = s, timestamppb.New(since) }
}

func unreachable(n *warrenv1.Node) { n.Status.Unreachable = true }
func answering(n *warrenv1.Node)   { n.Status.Answering = true }

const (
	unknown      = warrenv1.NodeState_NODE_STATE_UNKNOWN
	disconnected = warrenv1.NodeState_NODE_STATE_DISCONNECTED
	down         = warrenv1.NodeState_NODE_STATE_DOWN
)

func TestSilentNodeIsDownAfterGracePeriod(t *testing.T) {
	start := statetest.Epoch
	running := statetest.Task("a", "web", 1, "n1")
	ended := statetest.Task("b", "web", 2, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_FAILED))
	patient := statetest.Cluster(func(c *warrenv1.Cluster) {
		c.Spec.NodeGrace, c.Spec.RestartGrace = durationpb.New(time.Minute), durationpb.New(time.Hour)
	})
	for _, c := range []struct {
		name    string
		objects []state.Object
		after   time.Duration // time since the beginning
		leading time.Duration
		want    []string
		wake    time.Duration
	}{
		{"ready node", []state.Object{statetest.Node("n1"), running}, time.Hour, 0, nil, 0},
		{"silent node within its grace", []state.Object{statetest.Node("n1", in(unknown, start)), running}, time.Second, 0, nil, DefaultNodeGrace},
		{"silent node after its grace", []state.Object{statetest.Node("n1", in(unknown, start)), running, ended}, DefaultNodeGrace, 0,
			[]string{"down n1", "lost a"}, 0},
		{"unreachable node within its grace", []state.Object{statetest.Node("n1", in(unknown, start), unreachable), running}, time.Second / 2, 0, nil, unreachableGrace},
		{"unreachable node after its grace", []state.Object{statetest.Node("n1", in(unknown, start), unreachable), running}, unreachableGrace, 0,
			[]string{"down n1", "lost a"}, 0},
		{"answering node within its grace", []state.Object{statetest.Node("n1", in(unknown, start), answering), running}, DefaultNodeGrace, 0, nil, answeringGrace},
		{"answering node after its grace", []state.Object{statetest.Node("n1", in(unknown, start), answering), running}, answeringGrace, 0,
			[]string{"down n1", "lost a"}, 0},
		{"unreachable node and a new leader", []state.Object{statetest.Node("n1", in(unknown, start), unreachable)},
			time.Hour, time.Hour, nil, time.Hour + connectTime},
		{"grace of the cluster for an unreachable node", []state.Object{patient, statetest.Node("n1", in(unknown, start), unreachable)}, time.Second, 0, nil, time.Minute},
		{"disconnected node within its grace", []state.Object{statetest.Node("n1", in(disconnected, start)), running}, time.Second, 0, nil, DefaultRestartGrace},
		{"disconnected node after its grace", []state.Object{statetest.Node("n1", in(disconnected, start)), running}, DefaultRestartGrace, 0, []string{"down n1", "lost a"}, 0},
		{"grace of the cluster for a silent node", []state.Object{patient, statetest.Node("n1", in(unknown, start))}, time.Second, 0, nil, time.Minute},
		{"grace of the cluster for a disconnected node", []state.Object{patient, statetest.Node("n1", in(disconnected, start))}, time.Second, 0, nil, time.Hour},
		{"new leader and a silent node", []state.Object{statetest.Node("n1", in(unknown, start))}, time.Hour, time.Hour, nil, time.Hour + DefaultNodeGrace},
		{"new leader and a disconnected node", []state.Object{statetest.Node("n1", in(disconnected, start))}, time.Hour, time.Hour, nil, time.Hour + DefaultRestartGrace},
		{"task assigned to a node that was down", []state.Object{statetest.Node("n1", in(down, start)), running, ended}, time.Second, 0, []string{"lost a"}, 0},
		{"down node without tasks", []state.Object{statetest.Node("n1", in(down, start)), ended}, time.Second, 0, nil, 0},
		{"removed node", []state.Object{running, ended}, time.Second, 0, []string{"lost a"}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := statetest.New(t, c.objects...).Snapshot()
			transaction, wake := decide(s, "n1", start.Add(c.after), start.Add(c.leading))
			if want := c.wake; want != 0 && !wake.Equal(start.Add(want)) || want == 0 && !wake.IsZero() {
				t.Errorf("wakes at %v, want %v", wake, want)
			}
			if transaction == nil {
				if len(c.want) > 0 {
					t.Errorf("decided nothing, want %q", c.want)
				}
				return
			}
			if got := statetest.Describe(s, transaction); !slices.Equal(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if len(c.want) == 0 && transaction.Len() > 0 {
				t.Error("a transaction that only checks")
			}
			again, _ := decide(s, "n1", start.Add(c.after), start.Add(c.leading))
			if !proto.Equal(transaction.Message(), again.Message()) {
				t.Error("decided differently on the same state")
			}
			looptest.CheckOutputs(t, s, transaction, declaration.Outputs...)
		})
	}
}

// A new leader waits for a whole grace period, even if the node has been silent for longer. If the
// node becomes silent while this manager is the leader, the grace period starts at that time.
func TestDefaultGraceGrowsWithLargeCluster(t *testing.T) {
	chosen := &warrenv1.ClusterSpec{NodeGrace: durationpb.New(5 * time.Second)}
	silent := in(unknown, statetest.Epoch)
	for _, c := range []struct {
		name  string
		node  *warrenv1.Node
		spec  *warrenv1.ClusterSpec
		nodes int
		want  time.Duration
	}{
		{"small cluster", statetest.Node("n1", silent), nil, 200, DefaultNodeGrace},
		{"large cluster", statetest.Node("n1", silent), nil, 4000, 70 * time.Second},
		{"answering node", statetest.Node("n1", silent, answering), nil, 4000, 70 * time.Second},
		{"unreachable node", statetest.Node("n1", silent, unreachable), nil, 4000, unreachableGrace},
		{"chosen grace", statetest.Node("n1", silent), chosen, 4000, 5 * time.Second},
	} {
		if got, _ := graceOf(c.node, c.spec, c.nodes); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestNewLeaderWaitsWholeGracePeriod(t *testing.T) {
	for _, c := range []struct {
		state warrenv1.NodeState
		grace time.Duration
	}{{unknown, DefaultNodeGrace}, {disconnected, DefaultRestartGrace}} {
		for name, since := range map[string]time.Duration{"long before": -time.Hour, "just before": -time.Second, "during": 10 * time.Second} {
			t.Run(fmt.Sprint(c.state, " ", name), func(t *testing.T) {
				leading := statetest.Epoch
				s := statetest.New(t, statetest.Node("n1", in(c.state, leading.Add(since))), statetest.Task("a", "web", 1, "n1")).Snapshot()
				l := New(leading)
				l.Reset(s)
				end := leading.Add(max(since, 0) + c.grace)
				if d := l.Decide(s, leading.Add(max(since, 0))); len(d.Proposals) > 0 || !d.Wake.Equal(end) {
					t.Errorf("decided %d proposals, and to look again at %v; want %v", len(d.Proposals), d.Wake, end)
				}
				if d := l.Decide(s, end.Add(-time.Nanosecond)); len(d.Proposals) > 0 {
					t.Error("down before the grace was over")
				}
				if d := l.Decide(s, end); len(d.Proposals) != 1 {
					t.Errorf("%d proposals when the grace was over", len(d.Proposals))
				}
			})
		}
	}
}

func TestFutureTimeInNodeStatusIsCorrected(t *testing.T) {
	for _, is := range []warrenv1.NodeState{unknown, disconnected} {
		s := begin(t, statetest.Node("n1", in(is, statetest.Epoch.Add(time.Hour))), statetest.Task("a", "web", 1, "n1"))
		grace, _ := graceOf(s.store.Snapshot().Node("n1"), nil, 1)
		if wake := s.after(0); !wake.Equal(statetest.Epoch.Add(grace)) {
			t.Errorf("%v: wakes at %v, want %v", is, wake, statetest.Epoch.Add(grace))
		}
		if got := s.store.Snapshot().Node("n1").GetStatus().GetState(); got != is {
			t.Errorf("%v: the node is %v at once", is, got)
		}
		s.after(grace)
		if got := s.store.Snapshot().Node("n1").GetStatus().GetState(); got != down {
			t.Errorf("%v: the node is %v when its grace is over", is, got)
		}
	}
}

func TestTaskIsLostWhenItsNodeIsDown(t *testing.T) {
	store := statetest.New(t, statetest.Node("n1", in(unknown, statetest.Epoch)),
		statetest.Task("a", "web", 1, "n1"),
		statetest.Task("b", "web", 2, "n1", statetest.Desired(warrenv1.DesiredState_DESIRED_STATE_REMOVE)))
	transaction, _ := decide(store.Snapshot(), "n1", statetest.Epoch.Add(time.Minute), statetest.Epoch)
	statetest.Commit(t, statetest.NewProposer(store), transaction)
	a, b := store.Snapshot().Task("a"), store.Snapshot().Task("b")
	if got, want := a.GetStatus().GetError(), "node n1 is down since 2000-01-01 00:01:00 UTC"; got != want {
		t.Errorf("error %q, want %q", got, want)
	}
	if a.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN || b.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_REMOVE {
		t.Errorf("wanted %v and %v", a.GetDesired(), b.GetDesired())
	}
	if got, want := store.Snapshot().Node("n1").GetStatus().GetMessage(), "it was marked as down after 1m0s of silence"; got != want {
		t.Errorf("the node says %q, want %q", got, want)
	}
}

func TestTaskNotMarkedAsLostAfterNodeReconnects(t *testing.T) {
	for _, s := range []warrenv1.NodeState{unknown, down} {
		store := statetest.New(t, statetest.Node("n1", in(s, statetest.Epoch)), statetest.Task("a", "web", 1, "n1"))
		transaction, _ := decide(store.Snapshot(), "n1", statetest.Epoch.Add(time.Minute), statetest.Epoch)
		statetest.Put(t, store, statetest.Node("n1"))
		if results, err := statetest.NewProposer(store).Propose(t.Context(), transaction); err != nil || results == nil {
			t.Errorf("giving up a node that was %v and is back got %v, %v", s, results, err)
		}
	}
}

func TestManyLostTasksWrittenInSeveralTransactions(t *testing.T) {
	store := statetest.New(t, statetest.Node("n1", in(unknown, statetest.Epoch)))
	for i := range 2500 {
		statetest.Put(t, store, statetest.Task(fmt.Sprintf("t%d", i), "web", uint32(i+1), "n1"))
	}
	proposer, rounds := statetest.NewProposer(store), 0
	for {
		transaction, _ := decide(store.Snapshot(), "n1", statetest.Epoch.Add(time.Minute), statetest.Epoch)
		if transaction.Len() == 0 {
			break
		}
		if transaction.Len() > state.MaxOperations+1 {
			t.Fatalf("a transaction of %d operations", transaction.Len())
		}
		statetest.Commit(t, proposer, transaction)
		rounds++
	}
	for task := range store.Snapshot().Tasks() {
		if task.GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_LOST {
			t.Fatalf("a task is %v", task.GetStatus().GetState())
		}
	}
	if rounds != 3 {
		t.Errorf("took %d transactions", rounds)
	}
}

func TestLivenessLoopIgnoresTaskChangesOnReadyNodes(t *testing.T) {
	s := statetest.New(t, statetest.Node("n1"), statetest.Node("n2", in(down, statetest.Epoch)),
		statetest.Task("a", "web", 1, "n1"), statetest.Task("b", "web", 2, "n4")).Snapshot()
	for node, want := range map[string]bool{"n1": false, "n2": true, "n3": true, "": false} {
		got := slices.Collect(waitingNodes{}.affected(s, state.Change{After: statetest.Task("t", "web", 1, node)}))
		if (len(got) > 0) != want {
			t.Errorf("a change of a task on %q: looks at %v", node, got)
		}
	}
	if got, want := slices.Collect(all(s)), []string{"n1", "n2", "n4"}; !slices.Equal(got, want) {
		t.Errorf("begins with %v, want %v", got, want)
	}
}

func TestRecordOfCopiedNodeRemovedAfterOneDay(t *testing.T) {
	start := statetest.Epoch
	s := statetest.New(t, statetest.Node("n1", func(n *warrenv1.Node) {
		n.Status.Copy = &warrenv1.NodeCopy{Addr: "192.0.2.9", At: timestamppb.New(start)}
	})).Snapshot()
	if transaction, wake := decide(s, "n1", start.Add(time.Hour), start); transaction.Len() > 0 || !wake.Equal(start.Add(copyLifetime)) {
		t.Errorf("after an hour: %v, wakes at %v", transaction, wake)
	}
	transaction, wake := decide(s, "n1", start.Add(copyLifetime), start)
	if updated := transaction.Message().GetOperations()[0].GetUpdate().GetNode(); updated == nil || updated.GetStatus().GetCopy() != nil || !wake.IsZero() {
		t.Errorf("at the end: %v, wakes at %v", transaction.Message(), wake)
	}
}
