package requestcheck

import (
	"math"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxCount limits each number that a node reports, so that no sum overflows.
const maxCount = 1 << 40

// tally is a sum of warrenv1.RequestTally.
type tally struct {
	requests, failed, young, excused int64
	clients                          map[uint32]int64
}

// add adds what a node has reported. It reduces numbers that contradict each other.
func (t *tally) add(m *warrenv1.RequestTally) {
	requests := min(m.GetRequests(), maxCount)
	failed := min(m.GetFailed(), requests)
	t.requests += int64(requests)
	t.failed += int64(failed)
	t.young += int64(min(m.GetYoung(), requests))
	t.excused += int64(min(m.GetExcused(), failed))
	if t.clients == nil && len(m.GetClients()) > 0 {
		t.clients = map[uint32]int64{}
	}
	for client, n := range m.GetClients() {
		t.clients[client] += int64(min(n, failed))
	}
}

// period contains the requests of a time in which the revisions had fixed shares of them.
type period struct{ new, old tally }

// discount says which part of one client's failures does not count.
type discount struct {
	client uint32
	part   float64
}

// counted returns the failures that count.
func (t *tally) counted(d discount) int64 {
	return max(0, t.failed-t.excused-int64(math.Round(d.part*float64(t.clients[d.client]))))
}

// loudestClient finds the client with the most failures of the new revision, and returns the discount
// after which it has at most twice as many as the second client. It also returns the number of clients with
// failures.
func loudestClient(periods []period) (d discount, clients int) {
	failed := map[uint32]int64{}
	for _, p := range periods {
		for client, n := range p.new.clients {
			failed[client] += n
		}
	}
	var first, second int64
	for client, n := range failed {
		if n > first {
			d.client, first, second = client, n, first
		} else {
			second = max(second, n)
		}
	}
	if first > 0 {
		d.part = max(0, 1-2*float64(second)/float64(first))
	}
	return d, len(failed)
}
