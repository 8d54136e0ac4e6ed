package scheduler

// order contains the nodes that accept new tasks, in the order in which the scheduler tries them:
// the least used nodes first, and equally used nodes by id. It is a tournament tree: a binary tree
// in which every inner element holds the better of its two children's nodes. A change updates only
// the path from a leaf to the root, and a walk costs only as much as the elements that it visits.
type order struct {
	nodes   []*node  // by id
	keys    []uint64 // each node's key, at the node's index; lower keys come first
	winners []int32  // indexes in nodes; the root is at 1, the leaves start at size
	size    int      // a power of two, at least len(nodes)
}

// closed is the key of a node that accepts no new tasks.
const closed = ^uint64(0)

// noNode marks a subtree without nodes.
const noNode = int32(-1)

// newOrder creates an order of the given nodes, which must be sorted by id.
func newOrder(nodes []*node) *order {
	o := &order{nodes: nodes, keys: make([]uint64, len(nodes)), size: 1}
	for o.size < len(nodes) {
		o.size *= 2
	}
	o.winners = make([]int32, 2*o.size)
	for i := range o.winners {
		o.winners[i] = noNode
	}
	for i, n := range nodes {
		o.keys[i] = n.key()
		o.winners[o.size+i] = int32(i)
	}
	for i := o.size - 1; i > 0; i-- {
		o.winners[i] = o.winner(o.winners[2*i], o.winners[2*i+1])
	}
	return o
}

func (o *order) winner(a, b int32) int32 {
	if b == noNode || a != noNode && o.keys[a] <= o.keys[b] {
		return a // also if the keys are equal: a has the lower id
	}
	return b
}

// set changes the key of the node with the given index.
func (o *order) set(index int, key uint64) {
	if o.keys[index] == key {
		return
	}
	o.keys[index] = key
	for i := (o.size + index) / 2; i > 0; i /= 2 {
		o.winners[i] = o.winner(o.winners[2*i], o.winners[2*i+1])
	}
}

// walk visits the nodes that accept new tasks, in order.
type walk struct {
	order *order
	ahead heap[int32] // subtrees with the nodes not visited yet, ordered by their winners
}

// startWalk starts a walk over the nodes. Until the walk ends, the only keys that may change are
// those of nodes that the walk has already returned.
func (o *order) startWalk() *walk {
	w := &walk{order: o, ahead: heap[int32]{less: func(a, b int32) bool {
		wa, wb := o.winners[a], o.winners[b]
		return o.keys[wa] < o.keys[wb] || o.keys[wa] == o.keys[wb] && wa < wb
	}}}
	if o.winners[1] != noNode {
		w.ahead.push(1)
	}
	return w
}

// next returns the next node, or nil after the last.
func (w *walk) next() *node {
	if w.ahead.len() == 0 {
		return nil
	}
	o, at := w.order, w.ahead.pop()
	for int(at) < o.size { // down to the winner's leaf; the losers on the way are visited later
		winner, loser := 2*at, 2*at+1
		if o.winners[winner] != o.winners[at] {
			winner, loser = loser, winner
		}
		if o.winners[loser] != noNode {
			w.ahead.push(loser)
		}
		at = winner
	}
	if n := o.winners[at]; o.keys[n] != closed {
		return o.nodes[n]
	}
	w.ahead.items = nil // only closed nodes are left
	return nil
}

// heap is a binary heap with the least element on top.
type heap[T any] struct {
	less  func(a, b T) bool
	items []T
}

func (h *heap[T]) len() int { return len(h.items) }

func (h *heap[T]) top() T { return h.items[0] }

func (h *heap[T]) push(x T) {
	h.items = append(h.items, x)
	for i := len(h.items) - 1; i > 0; {
		parent := (i - 1) / 2
		if !h.less(h.items[i], h.items[parent]) {
			return
		}
		h.items[i], h.items[parent] = h.items[parent], h.items[i]
		i = parent
	}
}

func (h *heap[T]) pop() T {
	top, last := h.items[0], len(h.items)-1
	h.items[0] = h.items[last]
	h.items = h.items[:last]
	h.fix()
	return top
}

// fix restores the order of the heap after its top element has changed.
func (h *heap[T]) fix() { h.siftDown(0) }

// heapify restores the order of the heap after any changes of its elements.
func (h *heap[T]) heapify() {
	for i := len(h.items)/2 - 1; i >= 0; i-- {
		h.siftDown(i)
	}
}

func (h *heap[T]) siftDown(i int) {
	for {
		least := i
		for child := 2*i + 1; child <= 2*i+2 && child < len(h.items); child++ {
			if h.less(h.items[child], h.items[least]) {
				least = child
			}
		}
		if least == i {
			return
		}
		h.items[i], h.items[least] = h.items[least], h.items[i]
		i = least
	}
}
