package membership

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/times"
)

// If the leadership returns to a witness within keptTime, or a transfer fails, the witness waits before
// its next transfer: first for firstTransferWait, then twice as long each time. So a manager that cannot
// keep the leadership does not cause one election after the other.
const (
	keptTime          = time.Minute
	firstTransferWait = 2 * time.Second
	lastTransferWait  = 10 * time.Minute
)

// recordTime limits how long a witness waits for the record of its election. Without this record, the
// events would not say why the previous leader was replaced.
const recordTime = 200 * time.Millisecond

// witness contains whether this manager is a witness, and its last transfer of the leadership.
type witness struct {
	mu      sync.Mutex
	on      bool
	changed chan struct{} // closed when `on` changes

	pace pace // only PassLeadership uses it
}

// pace limits how often a witness tries to transfer the leadership.
type pace struct {
	last time.Time
	wait time.Duration
}

// next returns the earliest time of the next attempt.
func (p *pace) next() time.Time { return p.last.Add(p.wait) }

// record records an attempt.
func (p *pace) record(now time.Time) {
	if now.Sub(p.next()) > keptTime {
		p.wait = 0
	}
	p.last, p.wait = now, min(max(2*p.wait, firstTransferWait), lastTransferWait)
}

// SetWitness sets whether this manager is a witness.
func (m *Membership) SetWitness(on bool) {
	w := &m.witness
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.on != on {
		close(w.changed)
		w.on, w.changed = on, make(chan struct{})
	}
}

// Witness reports whether this manager is a witness. The channel is closed when this changes.
func (m *Membership) Witness() (bool, <-chan struct{}) {
	m.witness.mu.Lock()
	defer m.witness.mu.Unlock()
	return m.witness.on, m.witness.changed
}

// PassLeadership transfers the leadership of a witness as soon as another manager can take it. It runs
// on the leader, until ctx ends.
func (m *Membership) PassLeadership(ctx context.Context) error {
	node, err := m.o.Node.Get()
	if err != nil {
		return err
	}
	recordedBy := time.Now().Add(recordTime)
	for {
		var replicated <-chan struct{}
		on, changed := m.Witness()
		if on {
			replicated = node.Replicated()
			term, _, _ := node.Election(0)
			recorded := m.o.Store.Snapshot().Member(m.o.Self()).GetElection().GetTerm() == term || time.Now().After(recordedBy)
			if recorded {
				if !times.Wait(ctx, time.Until(m.witness.pace.next())) {
					return ctx.Err()
				}
				m.passOnce(ctx, node)
			}
		}
		select {
		case <-replicated:
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// passOnce offers the leadership to the voters that answer, have caught up, have room on their disks and
// are not witnesses.
func (m *Membership) passOnce(ctx context.Context, node *consensus.Node) {
	s, reachable, servers := m.o.Store.Snapshot(), node.Reachable(), node.Servers()
	var unfit []string
	for _, server := range servers {
		member := s.Member(server.ID)
		if !server.Voter || !reachable[server.ID] || !node.CaughtUp(server.ID) || member.GetWitness() || isFull(member.GetDisk()) {
			unfit = append(unfit, server.ID) // this includes the leader itself
		}
	}
	if len(unfit) == len(servers) {
		return
	}
	m.witness.pace.record(time.Now())
	switch err := node.TransferLeadership(ctx, unfit...); {
	case err == nil, ctx.Err() != nil, errors.Is(err, consensus.ErrNotLeader):
	case errors.Is(err, consensus.ErrAlone): // all of them have had their offer in this term
		node.Reelect()
	default:
		m.o.Logger.Warn("this witness failed to transfer the leadership; trying again", "error", err, "wait", m.witness.pace.wait)
	}
}
