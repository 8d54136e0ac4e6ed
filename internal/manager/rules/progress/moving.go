package progress

import (
	"cmp"
	"fmt"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mover finds the tasks of a service that must leave their nodes. The service converges only when
// these tasks have been replaced. mover checks each node only once.
type mover struct {
	snapshot state.Snapshot
	rules    *placement.Rules // nil for an invalid placement, which moves no tasks
	global   bool             // each slot belongs to a node, so tasks do not move
	nodes    map[string]string
}

func newMover(s state.Snapshot, service *warrenv1.Service) *mover {
	m := &mover{snapshot: s, global: specs.IsGlobal(service.GetSpec()), nodes: map[string]string{}}
	if rules, err := placement.Compile(service.GetSpec().GetPlacement()); err == nil {
		m.rules = rules
	}
	return m
}

// MoveReason returns the reason why a live task of a service must move to another node, or an empty
// string if the task may stay.
func MoveReason(s state.Snapshot, service *warrenv1.Service, t *warrenv1.Task) string {
	return newMover(s, service).moveReason(t)
}

// moveReason returns the reason why a live task must move to another node, or an empty string if
// the task may stay.
func (m *mover) moveReason(t *warrenv1.Task) string {
	switch {
	case m.global:
		return ""
	case t.GetDisplaced():
		return "is being moved to balance its service"
	case t.GetNodeId() == "":
		return ""
	}
	why, known := m.nodes[t.GetNodeId()]
	if !known {
		why = m.ofNode(t.GetNodeId())
		m.nodes[t.GetNodeId()] = why
	}
	return why
}

func (m *mover) ofNode(id string) string {
	n := m.snapshot.Node(id)
	name := cmp.Or(n.GetFacts().GetHostname(), id)
	switch {
	case n == nil:
		return "" // the node was removed, so its tasks are lost and cannot move
	case n.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
		return fmt.Sprintf("must leave node %s, which is drained", name)
	case m.rules != nil && !m.rules.Admits(n):
		return fmt.Sprintf("must leave node %s, which the placement does not admit", name)
	}
	return ""
}
