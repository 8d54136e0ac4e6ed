package scheduler

import (
	"cmp"
	"slices"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// place chooses nodes for waiting tasks, with at most `limit` writes, and counts the tasks on these
// nodes in the view. It reports whether there are more tasks to place immediately.
func (v *view) place(now time.Time, limit int) (more bool) {
	room := func() bool { return len(v.placed)+len(v.reasons) < limit }
	v.updateHomes()
	v.updateSpare()
	v.placeBound(now, room)
	if len(v.better) > 0 && !v.placeBlocked(now, room) {
		return true
	}
	clear(v.better)
	for i, g := range v.queued {
		if !room() {
			v.queued = slices.Delete(v.queued, 0, i)
			return true
		}
		if g.service.awaitsDependencies() { // this has changed since the group was queued
			g.queued = false
			continue
		}
		if !v.placeGroup(g, nil, now, room) && len(g.pending) > 0 {
			v.queued = slices.Delete(v.queued, 0, i)
			return true
		}
		g.queued = false
		if len(g.pending) > 0 {
			g.blocked, g.explained = true, explanation{unwritten: true}
			v.blocked = append(v.blocked, g)
		}
	}
	v.queued = v.queued[:0]
	return len(v.boundNodes) > 0 || len(v.rehome) > 0 || len(v.changed) > 0
}

// boundTask is a waiting task that may run only on one node, and its group.
type boundTask struct {
	task  *warrenv1.Task
	group *group
}

// placeBound places the waiting tasks that may run only on one node, such as the tasks of global
// services. If a task does not fit on its node, placeBound writes the reason immediately.
func (v *view) placeBound(now time.Time, room func() bool) {
	for _, n := range sorted(v.boundNodes) {
		waiting := make([]boundTask, 0, len(n.waiting))
		for _, t := range n.waiting {
			waiting = append(waiting, boundTask{t, v.services[t.GetServiceId()].groups[t.GetRevision()]})
		}
		slices.SortFunc(waiting, func(a, b boundTask) int { return byAge(a.task, b.task) })
		for _, w := range waiting {
			if !room() {
				return
			}
			if w.group.service.awaitsDependencies() {
				continue
			}
			why, moved := v.whyNotBound(w, n)
			if moved {
				v.rehome[w.task.GetMeta().GetId()] = w.group
			} else if why == nil {
				v.assign(w.group, w.task, n, now)
			} else if e := newExplanation(why); !e.isIn(w.task) {
				v.reasons = append(v.reasons, taskReason{w.task, e})
			}
		}
		v.boundNodes.remove(n)
	}
}

// whyNotBound returns the reason why a bound task does not fit on its node n, or nil if it fits.
// `moved` is true if the task is no longer bound to n. This happens if the task shares a volume
// with another task that this decision has placed before: the volume's data is then on the node of
// that task.
func (v *view) whyNotBound(w boundTask, n *node) (why *warrenv1.Reason, moved bool) {
	if w.task.GetNodeId() == "" {
		if h := v.home(w.group, w.task); h.node == n {
			return v.whyNotHome(w.group, w.task, h), false
		}
		return nil, true
	}
	if why := v.whyBusy(w.group, w.task, n); why != nil {
		return why, false
	}
	if verdict := w.group.checkBound(n); verdict != fits {
		return w.group.whyNot(n, verdict), false
	}
	return nil, false
}

// assign chooses n for t, and records a warning if another node would have been better.
func (v *view) assign(g *group, t *warrenv1.Task, n *node, now time.Time) {
	warning := cmp.Or(v.leftBehind(g, t, n), g.lastResort(n, now))
	v.claim(g, t, n)
	v.placed[len(v.placed)-1].warning = warning
	v.followFolders(g)
}

// placeBlocked tries again to place the tasks of the blocked groups, for which no node had room
// before. It tries only the nodes in v.better, which have changed since then. It reports whether it
// has tried all groups.
func (v *view) placeBlocked(now time.Time, room func() bool) bool {
	var most amount
	for n := range v.better {
		if n.open {
			most.cpus = max(most.cpus, n.capacity.cpus-n.reserved.cpus)
			most.memory = max(most.memory, n.capacity.memory-n.reserved.memory)
		}
	}
	better := sorted(v.better)
	for _, g := range v.blocked {
		if g.need.cpus > most.cpus && g.need.cpus > 0 || g.need.memory > most.memory && g.need.memory > 0 {
			continue
		}
		if !slices.ContainsFunc(better, func(n *node) bool {
			why := g.check(n)
			return why == fits || why == full && g.excludesReplaced()
		}) {
			continue
		}
		if !v.placeGroup(g, better, now, room) {
			return false
		}
	}
	v.blocked = slices.DeleteFunc(v.blocked, func(g *group) bool {
		if len(g.pending) == 0 {
			g.blocked = false
		}
		return !g.blocked
	})
	return true
}

// placeGroup places each waiting task of g on the best of the nodes in the list `some`, or on the
// best of all nodes if the list is nil. It ends when there are no more tasks or no node fits. It
// returns false if the limit did not allow all writes.
//
// The tasks of a group are equal, so one search finds the candidates for all of them. Tasks that
// replace other tasks need a separate search, because their slot is excluded from the counts while
// they are placed. If one search has placed a task, the result of the other search is outdated.
func (v *view) placeGroup(g *group, some []*node, now time.Time, room func() bool) bool {
	find := func(home *node) *candidates {
		if some == nil {
			return v.allCandidates(g, home, now)
		}
		return v.candidatesAmong(g, some, home, now)
	}
	if len(g.mounts) > 0 {
		v.updateHomesOf(g)
		v.placeForSharers(g, some, now, room)
	}
	var best, moving *candidates
	for len(g.pending) > 0 {
		if !room() {
			return false
		}
		t := g.next()
		var n, home *node
		switch target := v.targetOfMove(g, t.GetSlot(), now); {
		case target != nil:
			best, moving, n = nil, nil, target
		case !g.service.isReplacement(t.GetSlot()):
			if moving = nil; best == nil {
				best = find(nil)
			}
			n = best.take()
		case g.unplaceable() != "" || g.nodesDiffer() || moving == nil && len(g.pending)*len(g.service.perNode) <= len(v.nodes):
			best, moving = nil, nil
			home = g.excludeSlot(t.GetSlot())
			n = v.preferHome(g, t.GetSlot(), find(home).take(), now)
			g.includeSlot(t.GetSlot())
		default:
			if best = nil; moving == nil {
				nodes := some
				if nodes == nil {
					nodes = v.inOrder().nodes
				}
				moving = v.replacementCandidates(g, nodes, now)
			}
			home = g.excludeSlot(t.GetSlot())
			n = v.preferHome(g, t.GetSlot(), moving.takeReplacement(home), now)
			g.includeSlot(t.GetSlot())
		}
		if n == nil {
			return v.placeBesideReplaced(g, now, room)
		}
		g.queue = g.queue[1:]
		v.assign(g, t, n, now)
		if best != nil {
			best.placed()
		}
		if moving != nil {
			moving.recordReplacement(home, g.service.slots.nodeOf(t.GetSlot()))
		}
	}
	return true
}

// nodesDiffer reports whether each replacement in g needs its own search for a node. This is
// necessary if the replacements may fit on different nodes, or if some nodes have faults or failed
// tasks, because nodes then differ in more than their number of tasks.
func (g *group) nodesDiffer() bool {
	return g.excludesReplaced() || len(g.service.failures) > 0 || len(g.service.view.faulty) > 0
}

// placeBesideReplaced handles waiting tasks for which no other node has room. It places each task
// on the node of the task that it replaces, if the new task fits there. Such a node may have no
// room for any other task.
func (v *view) placeBesideReplaced(g *group, now time.Time, room func() bool) bool {
	if !g.excludesReplaced() {
		return true
	}
	for _, id := range slices.Clone(g.queue) {
		t := g.pending[id]
		if t == nil {
			continue
		}
		if n := g.besideReplaced(t.GetSlot()); n != nil {
			if !room() {
				return false
			}
			v.assign(g, t, n, now)
		}
	}
	return true
}

// next returns the task of g that has waited longest.
func (g *group) next() (t *warrenv1.Task) {
	for {
		if t := g.pending[g.queue[0]]; t != nil {
			return t
		}
		g.queue = g.queue[1:]
	}
}
