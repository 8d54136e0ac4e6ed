package looptest_test

import (
	"slices"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	tasks    = statev1.Table_TABLE_TASK
	nodes    = statev1.Table_TABLE_NODE
	services = statev1.Table_TABLE_SERVICE
)

// decided returns a state and a transaction. The transaction checks, updates, creates and deletes
// objects of this state.
func decided(t testing.TB) (state.Snapshot, *state.Transaction) {
	s := statetest.New(t, statetest.Node("n1"), statetest.Task("t1", "web", 1, "n1"), statetest.Replicated("web", 1)).Snapshot()
	transaction := state.New(statetest.Epoch)
	transaction.Check(s.Node("n1"))
	state.Update(transaction, s.Task("t1"), func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_REMOVE })
	state.Update(transaction, s.Service("web"), func(s *warrenv1.Service) {
		s.Spec.Task.Container.Image, s.Spec.Labels = "other", map[string]string{"a": "b"}
	})
	transaction.Create(statetest.Task("t2", "web", 1, ""))
	transaction.Delete(s.Node("n1"))
	return s, transaction
}

func TestFindUndeclaredWritesOfTransaction(t *testing.T) {
	s, transaction := decided(t)
	for _, c := range []struct {
		name    string
		outputs []runner.Output
		want    []string
	}{
		{"nothing is declared", nil, []string{"create task", "delete node", "service.spec", "task.desired"}},
		{"everything is declared", []runner.Output{
			{Table: tasks, Create: true, Update: []string{"desired"}}, {Table: nodes, Delete: true}, {Table: services, Update: []string{"spec"}},
		}, nil},
		{"other operations and fields are declared", []runner.Output{
			{Table: tasks, Delete: true, Update: []string{"status"}}, {Table: nodes, Create: true}, {Table: services, Update: []string{"spec.task"}},
		}, []string{"create task", "delete node", "service.spec.labels", "task.desired"}},
	} {
		if got := looptest.Undeclared(s, transaction, c.outputs...); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestStrictLoopReportsUndeclaredWrites(t *testing.T) {
	s, transaction := decided(t)
	var reported []error
	l := looptest.Strict(always{transaction}, func(err error) { reported = append(reported, err) })
	if d := l.Decide(s, statetest.Epoch); len(d.Proposals) != 1 || len(reported) != 1 {
		t.Errorf("%d proposals, reported %v", len(d.Proposals), reported)
	}
}

// always is a loop that declares no outputs and proposes the same transaction in every decision.
type always struct{ transaction *state.Transaction }

func (always) Declare() runner.Declaration            { return runner.Declaration{Name: "always"} }
func (always) Reset(state.Snapshot)                   {}
func (always) Observe(state.Snapshot, []state.Change) {}
func (always) Refused(runner.Proposal)                {}
func (a always) Decide(state.Snapshot, time.Time) runner.Decision {
	return runner.Decision{Proposals: []runner.Proposal{{Transaction: a.transaction}}}
}
