package dispatch

import (
	"slices"
	"sync/atomic"
)

// peerChange is an entry in the list of changed peers. All sessions share this list, and each
// session remembers the last entry that it has read. The garbage collector frees an entry after all
// sessions have passed it.
//
// A separate set for each session would need 12 million insertions when 5,000 nodes join.
type peerChange struct {
	node string
	next atomic.Pointer[peerChange]
}

// append adds an entry after c, which must be the last one, and returns the new entry.
func (c *peerChange) append(node string) *peerChange {
	next := &peerChange{node: node}
	c.next.Store(next)
	return next
}

// later returns the nodes of the entries after c, without `self` and without duplicates. It also returns
// the last entry.
func (c *peerChange) later(self string) (nodes []string, last *peerChange) {
	last = c
	for next := c.next.Load(); next != nil; next = next.next.Load() {
		if last = next; next.node != self {
			nodes = append(nodes, next.node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes), last
}
