package scheduler

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// setNode updates the view with a change of a node. `before` is nil for a new node, and `after` is
// nil for a removed one.
func (v *view) setNode(before, after *warrenv1.Node) {
	n := v.node(cmp.Or(after, before).GetMeta().GetId())
	n.object, n.open = after, after != nil && placement.Open(after)
	n.capacity, n.overlayVerdict = amountOf(after.GetFacts().GetResources()), checkOverlay(after)
	if v.faulty.remove(n); n.open && len(after.GetStatus().GetFaults()) > 0 {
		v.faulty.add(n)
	}
	labelled := false // whether the labels have changed
	if before == nil || after == nil {
		v.order, v.topologies = nil, nil
	} else if labelled = !maps.Equal(before.GetSpec().GetLabels(), after.GetSpec().GetLabels()) ||
		!maps.Equal(before.GetFacts().GetEngineLabels(), after.GetFacts().GetEngineLabels()); labelled {
		v.topologies = nil
	}
	if labelled || before.GetManager() != after.GetManager() || before.GetStatus().GetState() != after.GetStatus().GetState() {
		for _, vol := range v.volumes {
			v.findHomesAgain(vol)
		}
	}
	v.reorder(n)
	v.markBetter(n)
	v.releaseNode(n)
}

// node returns the node with the given id. It adds the node if the view does not have it.
func (v *view) node(id string) *node {
	n := v.nodes[id]
	if n == nil {
		n = &node{id: id, waiting: map[string]*warrenv1.Task{}}
		v.nodes[id] = n
	}
	return n
}

// releaseNode removes a node that the state no longer has and that has no tasks.
func (v *view) releaseNode(n *node) {
	if n.object == nil && n.tasks == 0 && len(n.waiting) == 0 {
		delete(v.nodes, n.id)
		v.better.remove(n)
		v.boundNodes.remove(n)
		v.keptFree.remove(n)
	}
}

// reorder updates the order and the topologies after n has changed.
func (v *view) reorder(n *node) {
	v.changes++
	v.updateSpareOn(n)
	v.updateOrder(n)
}

func (v *view) updateOrder(n *node) {
	if v.order == nil || n.object == nil {
		return
	}
	key := n.key()
	v.order.set(n.index, key)
	for _, t := range v.topologies {
		t.leaves[n.index].order.set(t.positions[n.index], key)
	}
}

// markBetter records that n may accept tasks that it refused before.
func (v *view) markBetter(n *node) {
	v.better.add(n)
	if len(n.waiting) > 0 {
		v.boundNodes.add(n)
	}
}

// inOrder returns the order of all nodes. If nodes were added or removed, it first builds the order
// again.
func (v *view) inOrder() *order {
	if v.order == nil {
		nodes := make([]*node, 0, len(v.nodes))
		for _, n := range v.nodes {
			if n.object != nil {
				nodes = append(nodes, n)
			}
		}
		slices.SortFunc(nodes, byID)
		for i, n := range nodes {
			n.index = i
		}
		v.order = newOrder(nodes)
	}
	return v.order
}

func byID(a, b *node) int { return strings.Compare(a.id, b.id) }

// sorted returns the nodes of a set, ordered by id.
func sorted(nodes set[*node]) []*node { return slices.SortedFunc(maps.Keys(nodes), byID) }

// key returns n's key in the order: nodes with the fewest tasks come first, then those with the
// smallest share of their resources in use.
func (n *node) key() uint64 {
	if !n.open {
		return closed
	}
	return uint64(min(n.tasks, 1<<30))<<32 | uint64(n.load())
}

// load returns the share of n's processors or of its memory that is reserved, whichever is larger,
// in units of 2^-20.
func (n *node) load() uint32 {
	return max(share(n.reserved.cpus, n.capacity.cpus), share(n.reserved.memory, n.capacity.memory))
}

func share(part, whole int64) uint32 {
	switch {
	case part <= 0:
		return 0
	case part >= whole:
		return 1 << 20
	}
	return uint32(float64(part) / float64(whole) * (1 << 20))
}

// occupy adds t, a task of g, to the tasks and reservations of n.
func (v *view) occupy(g *group, n *node, t *warrenv1.Task) {
	n.reserve(g, 1)
	g.service.countTask(t, n)
	if len(g.mounts) > 0 {
		v.useVolumes(g, n, t, 1)
	}
	v.countJob(g, 1)
	v.reorder(n)
}

// vacate reverses occupy.
func (v *view) vacate(g *group, n *node, t *warrenv1.Task) {
	n.reserve(g, -1)
	g.service.uncountTask(t, n)
	if len(g.mounts) > 0 {
		v.useVolumes(g, n, t, -1)
	}
	v.countJob(g, -1)
	v.reorder(n)
	v.markBetter(n)
	v.releaseNode(n)
}

// reserve adds what one task of g needs to the reservations of n if `by` is 1, and subtracts it if `by`
// is -1.
func (n *node) reserve(g *group, by int) {
	n.reserved.cpus += int64(by) * g.need.cpus
	n.reserved.memory += int64(by) * g.need.memory
	for _, p := range g.ports {
		if by > 0 {
			n.occupyPort(p)
		} else {
			n.vacatePort(p)
		}
	}
	n.reserveDevices(g.devices, by)
	n.tasks += by
	if g.present[n] += by; g.present[n] == 0 {
		delete(g.present, n)
	}
}

func countDown[K comparable](counts map[K]int, k K) {
	if counts[k]--; counts[k] == 0 {
		delete(counts, k)
	}
}
