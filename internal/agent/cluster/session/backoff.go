package session

import (
	"math/rand/v2"
	"time"
)

const (
	minSession   = 2 * time.Second        // a shorter session counts as a failed attempt
	firstWait    = 100 * time.Millisecond // doubles with every round of failures
	maxEarlyWait = time.Second            // during earlyPhase
	earlyPhase   = 30 * time.Second       // managers that restart may take this long
	maxLateWait  = 5 * time.Second
	refusedWait  = 10 * time.Second // after a manager refused the session
	rejectedWait = time.Minute      // after a manager rejected this node's certificate
)

// backoff computes how long to wait between two rounds of attempts.
type backoff struct {
	since   time.Time // when the last session ended
	rounds  int
	minWait time.Duration // the shortest wait that the managers of this round require
	tried   bool
}

func newBackoff(now time.Time) *backoff { return &backoff{since: now} }

// failed records a failed attempt of this round. The parameter `refusal` is the time during which
// the manager will certainly refuse this node again, or 0 if the manager did not refuse the node.
func (b *backoff) failed(refusal time.Duration) {
	if !b.tried || refusal < b.minWait {
		b.minWait = refusal
	}
	b.tried = true
}

// next ends the round and returns how long to wait before the next one. Half of the wait is random,
// so that the agents do not all connect at the same time to a manager that has restarted.
func (b *backoff) next(now time.Time) time.Duration {
	wait := b.minWait
	if wait == 0 {
		most := maxEarlyWait
		if now.Sub(b.since) > earlyPhase {
			most = maxLateWait
		}
		wait = min(firstWait<<min(b.rounds, 10), most)
		b.rounds++
	}
	b.minWait, b.tried = 0, false
	return wait/2 + rand.N(wait/2)
}
