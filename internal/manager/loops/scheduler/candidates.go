package scheduler

import (
	"maps"
	"slices"
	"time"
)

// candidates finds the nodes that fit the tasks of a group, the best node first. Nodes that the
// group avoids because of faults or recent failures come last.
type candidates struct {
	view  *view
	group *group
	now   time.Time
	// home is the node of the task that is replaced, or nil. If two branches have equally many
	// tasks, the branch that contains home comes first. Otherwise, a replacement could move to
	// another branch without a benefit, for example to another zone although the service is already
	// spread evenly over the zones.
	home *node
	root *branch
	// Only replacementCandidates sets these two fields. The map `leaves` contains the innermost
	// branches. Their heaps may contain outdated entries, because the number of tasks on a node can
	// also decrease.
	topology *topology
	leaves   map[*domain]*branch
	avoided  []*node // offered after all other nodes
}

// branch contains the nodes that share the values of a service's first few spread preferences, for
// example all nodes in one zone. The heap of a branch contains its parts: the inner branches, such
// as racks, or the nodes if there is no further preference. The part with the fewest tasks is at
// the top of the heap.
type branch struct {
	domain   *domain
	outer    *branch
	home     bool
	tasks    int // the service's tasks on all nodes of the branch
	branches heap[*branch]
	// Only branches that contain nodes, and no other branches, use the following fields. First, the
	// iterator `walk` returns the nodes without tasks of the service, and visits only as many nodes as
	// needed. Then the heap `entries` contains the nodes that have tasks of the service.
	walk    *walk
	walked  *node // the last node taken, if it came from the walk
	entries heap[nodeEntry]
}

// nodeEntry is a node in a heap, with the number of the service's tasks on the node, and the node's
// key in the order of all nodes.
type nodeEntry struct {
	node  *node
	tasks int
	key   uint64
}

func (s nodeEntry) less(other nodeEntry) bool {
	switch {
	case s.tasks != other.tasks:
		return s.tasks < other.tasks
	case s.key != other.key:
		return s.key < other.key
	}
	return s.node.index < other.node.index
}

// entry returns the heap entry for the node n, with the current numbers of tasks.
func (c *candidates) entry(n *node) nodeEntry {
	return nodeEntry{n, c.group.service.perNode[n], c.view.order.keys[n.index]}
}

// allCandidates searches all nodes for those that fit g's tasks. The parameter `home` is the node
// of the task that is replaced, or nil.
func (v *view) allCandidates(g *group, home *node, now time.Time) *candidates {
	c := &candidates{view: v, group: g, now: now, home: home, root: &branch{}}
	if g.unplaceable() != "" {
		return c
	}
	for id := range g.service.failures {
		if n := v.nodes[id]; n != nil && n.open && !v.faulty.has(n) && g.avoids(n, now) {
			c.avoided = append(c.avoided, n)
		}
	}
	for n := range v.faulty {
		if g.avoids(n, now) {
			c.avoided = append(c.avoided, n)
		}
	}
	c.root = c.build(true, nil)
	return c
}

// candidatesAmong is like allCandidates, but searches only the given nodes.
func (v *view) candidatesAmong(g *group, some []*node, home *node, now time.Time) *candidates {
	c := &candidates{view: v, group: g, now: now, home: home}
	var sound []*node
	for _, n := range some {
		switch {
		case g.check(n) != fits:
		case g.avoids(n, now):
			c.avoided = append(c.avoided, n)
		default:
			sound = append(sound, n)
		}
	}
	c.root = c.build(false, sound)
	return c
}

// build creates the tree of branches. If the parameter `all` is true, the tree contains all nodes
// that the group does not avoid. Otherwise it contains only the nodes in the list `some`.
func (c *candidates) build(all bool, some []*node) *branch {
	s := c.group.service
	topology := c.view.topology(s.rules.Spread())
	leaves := map[*domain]*branch{}
	root := c.newBranch(topology.root, nil, leaves)
	if c.home != nil && c.home.object != nil {
		for b := leaves[topology.leaves[c.home.index]]; b != nil; b = b.outer {
			b.home = true
		}
	}
	for n, tasks := range s.perNode {
		if n.object == nil {
			continue
		}
		leaf := leaves[topology.leaves[n.index]]
		for b := leaf; b != nil; b = b.outer {
			b.tasks += tasks
		}
		if all && n.open && !c.group.avoids(n, c.now) {
			leaf.entries.items = append(leaf.entries.items, nodeEntry{n, tasks, c.view.order.keys[n.index]})
		}
	}
	for _, n := range some {
		leaf := leaves[topology.leaves[n.index]]
		leaf.entries.items = append(leaf.entries.items, c.entry(n))
	}
	for r, leaf := range leaves {
		if all {
			leaf.walk = r.order.startWalk()
		} else {
			leaf.entries.heapify()
		}
	}
	root.heapify()
	return root
}

// newBranch creates the branch of a domain, with all inner branches. It adds the innermost branches
// to the map `leaves`.
func (c *candidates) newBranch(r *domain, outer *branch, leaves map[*domain]*branch) *branch {
	b := &branch{domain: r, outer: outer}
	if r.order != nil {
		b.entries.less = nodeEntry.less
		leaves[r] = b
		return b
	}
	b.branches.less = func(x, y *branch) bool {
		switch {
		case x.tasks != y.tasks:
			return x.tasks < y.tasks
		case x.home != y.home:
			return x.home
		}
		return x.domain.value < y.domain.value
	}
	for _, inner := range r.domains {
		b.branches.items = append(b.branches.items, c.newBranch(inner, b, leaves))
	}
	return b
}

func (b *branch) heapify() {
	for _, inner := range b.branches.items {
		inner.heapify()
	}
	b.branches.heapify()
}

// take returns the best node, or nil if no more nodes fit.
func (c *candidates) take() *node {
	n := c.from(c.root)
	for n == nil && len(c.avoided) > 0 {
		c.root = c.build(false, c.takeLeastAvoided())
		n = c.from(c.root)
	}
	return n
}

// takeLeastAvoided removes the nodes with the smallest penalty from c.avoided, and returns them.
func (c *candidates) takeLeastAvoided() []*node {
	byPenalty := map[penalty][]*node{}
	for _, n := range c.avoided {
		p := c.group.penalty(n, c.now)
		byPenalty[p] = append(byPenalty[p], n)
	}
	least := slices.Min(slices.Collect(maps.Keys(byPenalty)))
	c.avoided = slices.DeleteFunc(c.avoided, func(n *node) bool { return c.group.penalty(n, c.now) == least })
	return byPenalty[least]
}

// from returns the best node of the branch b. The node, and the branches that contain it, remain at
// the top of their heaps.
func (c *candidates) from(b *branch) *node {
	for b.branches.len() > 0 {
		if n := c.from(b.branches.top()); n != nil {
			return n
		}
		b.branches.pop()
	}
	if b.walk != nil {
		s := c.group.service
		for n := b.walk.next(); n != nil; n = b.walk.next() {
			if s.perNode[n] == 0 && !c.group.avoids(n, c.now) && c.group.check(n) == fits {
				b.walked = n
				return n
			}
		}
		b.walk, b.walked = nil, nil
		b.entries.heapify()
	}
	for b.entries.len() > 0 {
		top := b.entries.top()
		if c.leaves != nil {
			if now := c.entry(top.node); top.less(now) {
				b.entries.items[0] = now
				b.entries.fix()
				continue
			} else if now.less(top) {
				b.entries.pop() // the node has a better entry
				continue
			}
		}
		if c.group.check(top.node) == fits {
			return top.node
		}
		b.entries.pop()
	}
	return nil
}

// placed updates the numbers of tasks after the scheduler has placed a task on the node that the
// method `take` returned last.
func (c *candidates) placed() {
	c.count(c.root)
}

// count adds one to the number of tasks of the node at the top of b, and of the branches around it.
func (c *candidates) count(b *branch) {
	switch {
	case b.branches.len() > 0:
		inner := b.branches.top()
		inner.tasks++
		c.count(inner)
		b.branches.fix()
	case b.walked != nil:
		b.entries.items = append(b.entries.items, nodeEntry{b.walked, 1, c.view.order.keys[b.walked.index]})
	default:
		top := &b.entries.items[0]
		top.tasks++
		top.key = c.view.order.keys[top.node.index]
		b.entries.fix()
	}
}

// replacementCandidates is like candidatesAmong, but for tasks that replace other tasks. Call
// takeReplacement, not take, to get the next node.
func (v *view) replacementCandidates(g *group, some []*node, now time.Time) *candidates {
	c := v.candidatesAmong(g, some, nil, now)
	c.topology, c.leaves = v.topology(g.service.rules.Spread()), map[*domain]*branch{}
	c.indexLeaves(c.root)
	return c
}

// indexLeaves adds b's innermost branches to the map c.leaves.
func (c *candidates) indexLeaves(b *branch) {
	if b.domain.order != nil {
		c.leaves[b.domain] = b
	}
	for _, inner := range b.branches.items {
		c.indexLeaves(inner)
	}
}

// takeReplacement returns the best node for a task that replaces the other tasks in its slot, or
// nil if no node fits. The caller makes three calls for each task. First, excludeSlot removes the
// slot from the counts and returns the node on which the slot was counted. Second, takeReplacement
// receives this node as `home`. Third, recordReplacement receives `home`, and the node on which the
// slot is counted from then on.
//
// If a node's number of tasks decreases, the node gets a second, better entry in its heap. The old
// entry remains in the heap until it reaches the top. If the number increases, the entry is
// corrected when it reaches the top. So it is never necessary to search a heap for an entry.
func (c *candidates) takeReplacement(home *node) *node {
	c.adjust(home, -1, true)
	return c.take()
}

// recordReplacement records that a slot is no longer counted on the node `home`, but on the node
// `now`.
func (c *candidates) recordReplacement(home, now *node) {
	c.adjust(home, 0, false)
	c.adjust(now, 1, false)
}

// adjust adds the number `by` to the task count of each branch that contains n. The parameter
// `home` says whether these branches contain the home node from now on.
func (c *candidates) adjust(n *node, by int, home bool) {
	if n == nil || n.object == nil {
		return
	}
	leaf := c.leaves[c.topology.leaves[n.index]]
	if by < 0 && n.open {
		leaf.entries.push(c.entry(n))
	}
	for b := leaf; b != nil; b = b.outer {
		b.tasks, b.home = b.tasks+by, home
		if b.outer != nil {
			b.outer.branches.heapify()
		}
	}
}
