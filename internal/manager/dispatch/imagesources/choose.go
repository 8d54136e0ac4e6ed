package imagesources

import (
	"cmp"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxClients is how many nodes can receive blobs from a node at the same time. If all nodes that
	// have a blob are busy, the registry is asked.
	maxClients = 3
	// smallBytes is the size up to which many nodes get a blob from the same node, because a chain would
	// only add the delays of all its nodes. Manifests have an unknown size, and are small.
	smallBytes      = 1 << 20
	maxSmallClients = 16
	// maxUnreached is how many nodes a pull tries in vain before it asks only the registry.
	maxUnreached = 3
	// maxAgain is how often a node tries all nodes again that have a blob of a pushed image. The first packets
	// to a node can take longer than the time limit for a connection.
	maxAgain = 10
	// refusedTime is how long nodes ask the registry themselves, without a wait for each other, after
	// it has not given a blob to one of them.
	refusedTime = 30 * time.Second
	// maxBehind is how many bytes a source may have received less than the node that asks for it. The
	// number of a source's bytes is up to a second old.
	maxBehind = 64 << 20
)

// fetch is the transfer of a blob to a node.
type fetch struct {
	pull   *pull
	node   string
	source string // empty: the registry
	offset uint64 // the number of received bytes
	tried  map[string]bool
	// direct is set after a source that is still receiving the blob has sent nothing for too long. The
	// node then gets the blob only from the registry, or from a node that has all of it.
	direct bool
	// again counts how often the node had to try the nodes once more that it could not reach, because no
	// registry has the blob.
	again int
	pace  pace
}

// candidate is a node that could send a blob.
type candidate struct {
	node     string
	slow     bool
	clients  int // other nodes that receive blobs from it
	depth    int // for a small blob: the number of nodes through which it reaches the candidate
	whole    bool
	received uint64
}

// compare returns a negative number if a is better than b.
func (a candidate) compare(b candidate) int {
	return cmp.Or(compareBools(a.slow, b.slow), cmp.Compare(a.depth, b.depth), cmp.Compare(a.clients, b.clients), compareBools(b.whole, a.whole), cmp.Compare(b.received, a.received), cmp.Compare(a.node, b.node))
}

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// choose returns the best node that can send the blob, or false if there is none.
func (s *Sources) choose(now state.Snapshot, b *blob, f *fetch, at time.Time) (best candidate, found bool) {
	if len(f.pull.unreached) >= maxUnreached {
		return candidate{}, false
	}
	consider := func(c candidate) {
		if c.node == f.node || f.tried[c.node] || f.pull.unreached[c.node] || !s.usable(c.node, f.node, at) || address(now, c.node) == "" {
			return
		}
		most := maxClients
		if b.size <= smallBytes {
			most, c.clients, c.depth = maxSmallClients, b.clients(c.node), b.depth(c.node)
		} else {
			for client := range s.clients[c.node] {
				if client != f.node {
					c.clients++
				}
			}
		}
		c.slow = at.Before(s.slow[c.node])
		if c.clients < most && (!found || c.compare(best) < 0) {
			best, found = c, true
		}
	}
	for node := range b.holders {
		consider(candidate{node: node, whole: true, received: b.size})
	}
	for node, other := range b.fetches {
		waits := other.source == "" && other.offset == 0 && at.Sub(b.refused) < refusedTime
		if !f.direct && !b.holders[node] && !waits && other.offset+maxBehind >= f.offset && !b.follows(node, func(from string) bool { return from == f.node || at.Before(s.distrust[from]) }) {
			consider(candidate{node: node, received: other.offset})
		}
	}
	return best, found
}

// chooseAgain returns a node that has a blob that no registry has, also if it is busy or could not be
// reached.
func (s *Sources) chooseAgain(now state.Snapshot, b *blob, f *fetch, at time.Time) (best candidate, found bool) {
	if !b.pushed || f.again >= maxAgain {
		return candidate{}, false
	}
	f.again++
	for node := range b.holders {
		c := candidate{node: node, whole: true, clients: len(s.clients[node]), slow: f.tried[node]}
		if node != f.node && !at.Before(s.distrust[node]) && address(now, node) != "" && (!found || c.compare(best) < 0) {
			best, found = c, true
		}
	}
	return best, found
}

// usable reports whether a node may be offered to another one.
func (s *Sources) usable(node, client string, at time.Time) bool {
	if at.Before(s.distrust[node]) {
		return false
	}
	recent := 0
	for by, when := range s.unreached[node] {
		if at.Sub(when) > avoidTime {
			delete(s.unreached[node], by)
			continue
		}
		if by == client {
			return false
		}
		recent++
	}
	return recent < 2 // two nodes could not reach it, so the others need not try
}

// follows reports whether a node receives the blob from a node that meets the condition, directly or
// through other nodes.
func (b *blob) follows(node string, condition func(from string) bool) bool {
	for range len(b.fetches) {
		f := b.fetches[node]
		if f == nil || f.source == "" {
			return false
		}
		if node = f.source; condition(node) {
			return true
		}
	}
	return false
}

// clients returns how many nodes receive the blob from a node.
func (b *blob) clients(node string) (count int) {
	for _, f := range b.fetches {
		if f.source == node {
			count++
		}
	}
	return count
}

// depth returns through how many nodes the blob reaches a node.
func (b *blob) depth(node string) (depth int) {
	b.follows(node, func(string) bool { depth++; return false })
	return depth
}

// use makes a node the source of a fetch. An empty node stands for the registry. The transfer of a small
// blob does not count as work for the node.
func (s *Sources) use(f *fetch, node string, small bool, at time.Time) {
	s.release(f)
	f.source, f.pace = node, pace{since: at, from: f.offset, changes: f.pace.changes}
	if node == "" || small {
		return
	}
	if s.clients[node] == nil {
		s.clients[node] = map[string]int{}
	}
	s.clients[node][f.node]++
}

// release removes a fetch from the clients of its source.
func (s *Sources) release(f *fetch) {
	if clients := s.clients[f.source]; clients != nil {
		if clients[f.node]--; clients[f.node] <= 0 {
			delete(clients, f.node)
		}
		if len(clients) == 0 {
			delete(s.clients, f.source)
		}
	}
	f.source = ""
}

// noteFailure records what was wrong with the source of a fetch.
func (s *Sources) noteFailure(b *blob, f *fetch, failure warrenv1.BlobFailure, at time.Time) {
	source := f.source
	if source == "" {
		b.refused = at
		return
	}
	f.tried[source] = true
	switch failure {
	case warrenv1.BlobFailure_BLOB_FAILURE_UNREACHABLE:
		f.pull.unreached[source] = true
		if s.unreached[source] == nil {
			s.unreached[source] = map[string]time.Time{}
		}
		s.unreached[source][f.node] = at
	case warrenv1.BlobFailure_BLOB_FAILURE_MISSING:
		delete(b.holders, source)
	case warrenv1.BlobFailure_BLOB_FAILURE_INTERRUPTED:
		f.direct = f.direct || b.fetches[source] != nil
	case warrenv1.BlobFailure_BLOB_FAILURE_WRONG_CONTENT:
		// A node that is still receiving the blob passes on what it gets. It checks the digest itself,
		// and reports its own source.
		if b.fetches[source] == nil {
			delete(b.holders, source)
			s.distrust[source] = at.Add(distrustTime)
			s.Logger.Warn("a node has sent wrong content instead of a part of an image; nodes do not get images from it for an hour: check its disk and its memory",
				"node", source, "hostname", s.Store.Snapshot().Hostname(source), "blob", b.digest, "receiver", f.node)
		}
	}
}
