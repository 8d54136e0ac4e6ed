package forward

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"
)

// Leader is the leader of the cluster, as far as this manager knows. If no leader is known, ID is
// empty and Here is false.
type Leader struct {
	ID string
	// Addr is the host:port where the other managers reach the leader.
	Addr string
	// Here reports whether this manager answers calls itself: it is the leader, or does not belong
	// to a cluster yet.
	Here bool
	// Since is when the leadership began. If there is no leader, it is when the last leader was
	// lost.
	Since time.Time
	// WriteFailure is set if there is no leader and this manager cannot write its log.
	WriteFailure error
}

// Known reports whether there is a manager that can answer calls: this manager, or a leader whose
// address is known.
func (l Leader) Known() bool { return l.Here || l.ID != "" && l.Addr != "" }

// Peer is another manager of the cluster.
type Peer struct{ ID, Name, Addr string }

// Cluster returns the leader and the other managers. Its methods return immediately.
type Cluster interface {
	// Leader returns the leader, and a channel that is closed when the leader changes.
	Leader() (Leader, <-chan struct{})
	// Peers returns the other managers of the cluster, as far as this manager knows them.
	Peers() []Peer
	// Refusal returns why the cluster does not accept this manager, or nil.
	Refusal() error
}

// errDeposed ends streams to a manager that has lost the leadership.
var errDeposed = connect.NewError(connect.CodeUnavailable, "the manager that was the leader has lost the leadership: try again")

// errNoLeader means that there has been no leader for longer than an election takes.
var errNoLeader = errors.New("the cluster has no leader")

// leadership is the period in which one manager is the leader. The leadership of another manager
// continues even if this manager knows no leader for a moment. This manager's own leadership ends
// as soon as this manager loses it, because a manager always knows whether it is the leader itself.
type leadership struct {
	leader     Leader
	over       context.Context // ends with errDeposed
	end        context.CancelCauseFunc
	connection *connection // nil if this manager is the leader
}

// leadership returns the leader, its leadership, and a channel that is closed when the leader
// changes. The leadership is nil if there is no leader. If the last leadership has ended, its
// streams are closed.
func (f *Forwarder) leadership() (Leader, *leadership, <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	leader, changed := f.cluster.Leader()
	now := f.current
	if now != nil && (!leader.Known() && now.leader.Here || leader.Known() && !sameManager(now.leader, leader)) {
		now.end(errDeposed)
		if now.connection != nil {
			now.connection.retire()
		}
		f.current, now = nil, nil
	}
	if !leader.Known() || f.closed.Err() != nil {
		return leader, nil, changed
	}
	if now == nil {
		now = &leadership{}
		now.over, now.end = context.WithCancelCause(f.closed)
		f.current = now
	}
	now.leader = leader
	if mine := f.credentials.Get(); !leader.Here && (now.connection == nil || !now.connection.usable(leader, mine)) {
		if now.connection != nil {
			now.connection.retire() // the old connection stays open while streams use it
		}
		now.connection = newConnection(leader, f.credentials, mine, f.pingTimeout)
	}
	// Return a copy, because the next call may replace the connection.
	return leader, &leadership{leader, now.over, now.end, now.connection}, changed
}

func sameManager(a, b Leader) bool { return a.ID == b.ID && a.Here == b.Here }

// awaitLeader returns the current leadership. It waits for an election, but not longer than the
// deadline. It fails with errNoLeader or the error of ctx.
func (f *Forwarder) awaitLeader(ctx context.Context, deadline time.Time) (*leadership, error) {
	for {
		leader, now, changed := f.leadership()
		if now != nil {
			return now, nil
		}
		if f.closed.Err() != nil {
			return nil, errClosing
		}
		// The time limit starts when the leader is lost. A call that arrives long after the loss
		// does not wait.
		if end := leader.Since.Add(f.electionWait); !leader.Since.IsZero() && end.Before(deadline) {
			deadline = end
		}
		if err := wait(ctx, changed, time.Until(deadline)); err != nil {
			return nil, err
		}
		if time.Now().Before(deadline) {
			continue
		}
		if _, now, _ := f.leadership(); now != nil {
			return now, nil
		}
		return nil, errNoLeader
	}
}

// wait returns nil when the channel `changed` is closed or the time limit has passed, and otherwise
// the error of ctx.
func wait(ctx context.Context, changed <-chan struct{}, atMost time.Duration) error {
	if atMost <= 0 {
		return ctx.Err()
	}
	timer := time.NewTimer(atMost)
	defer timer.Stop()
	select {
	case <-changed:
		return nil
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
