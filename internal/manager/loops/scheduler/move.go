package scheduler

import "time"

// targetOfMove returns the node that the rebalancing loop has chosen for the next task of a slot, or nil if
// there is none, or if the task no longer fits there. The node with the fewest tasks can be another one,
// which has not been ready for long enough.
func (v *view) targetOfMove(g *group, number uint32, now time.Time) *node {
	for _, p := range g.service.slots.of(number) {
		move := p.task.GetMove()
		if move == nil || move.GetFailedAt() != nil || !p.task.GetDisplaced() || g.unplaceable() != "" {
			continue
		}
		if n := v.nodes[move.GetNodeId()]; n != nil && n.object != nil && g.check(n) == fits && !g.avoids(n, now) {
			return n
		}
	}
	return nil
}

// preferHome returns the node for a task of g that replaces the tasks of a slot: either `best`, or the node
// of the old task. A task with a new image stays on this node, which has the unchanged layers and has
// pulled the others in advance. It moves only if this spreads the service better, or if the node has more
// than twice as many other tasks as `best`. The caller must have excluded the slot.
func (v *view) preferHome(g *group, number uint32, best *node, now time.Time) *node {
	home := g.service.slots.nodeOf(number)
	if best == nil || home == nil || !home.open || home.tasks-1 > 2*best.tasks || g.service.perNode[home] > g.service.perNode[best] {
		return best
	}
	for _, p := range g.service.slots.of(number) {
		if old := g.service.groups[p.task.GetRevision()]; old == nil || old.image == g.image || p.task.GetDisplaced() {
			return best
		}
	}
	leaves := v.topology(g.service.rules.Spread()).leaves
	if leaves[home.index] != leaves[best.index] || g.check(home) != fits || g.avoids(home, now) {
		return best
	}
	return home
}
