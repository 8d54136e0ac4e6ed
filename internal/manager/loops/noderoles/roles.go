package noderoles

import (
	"cmp"
	"iter"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/state"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name:    "roles",
	Decides: "which nodes are managers",
	Inputs:  []statev1.Table{statev1.Table_TABLE_NODE, statev1.Table_TABLE_MEMBER},
	Outputs: []runner.Output{{Table: statev1.Table_TABLE_NODE, Update: []string{"manager"}}},
}

// New returns the control loop.
func New() runner.Loop {
	return &runner.Keyed{
		Declaration: declaration,
		All:         all,
		Affected: func(s state.Snapshot, c state.Change) iter.Seq[string] {
			switch o := cmp.Or(c.After, c.Before).(type) {
			case *warrenv1.Node:
				return func(yield func(string) bool) { yield(o.GetMeta().GetId()) }
			case *statev1.Member:
				return all(s)
			}
			return func(func(string) bool) {}
		},
		DecideOne: func(s state.Snapshot, id string, now time.Time) (*state.Transaction, time.Time) {
			return decide(s, id, now), time.Time{}
		},
	}
}

func all(s state.Snapshot) iter.Seq[string] {
	return func(yield func(string) bool) {
		for n := range s.Nodes() {
			if !yield(n.GetMeta().GetId()) {
				return
			}
		}
	}
}

func decide(s state.Snapshot, id string, now time.Time) *state.Transaction {
	t := state.New(now)
	if n := s.Node(id); n != nil {
		if manager := placement.RunsManager(s, n); manager != n.GetManager() {
			state.Update(t, n, func(n *warrenv1.Node) { n.Manager = manager })
		}
	}
	return t
}
