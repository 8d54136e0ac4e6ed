package consensus

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// watcher detects changes of the leader and of the membership. On the leader it also detects which
// members become reachable or unreachable.
type watcher struct {
	logger   *slog.Logger
	check    chan struct{} // requests a check for changes
	restored chan struct{} // requests a check after raft has installed a snapshot
	snapshot chan struct{} // requests a snapshot
	closing  chan struct{}
	done     sync.WaitGroup

	mu          sync.Mutex
	seen        view
	lastLeader  raft.ServerID // also set while there is no leader
	ledSince    time.Time     // see LedSince
	lostAt      time.Time     // when the last leader was lost
	leaderships []leadership  // the most recent ones, oldest first
	changed     chan struct{} // closed when one of the other two fields changes
	unreachable map[raft.ServerID]bool
}

// view contains the members and the leader that the watcher has seen.
type view struct {
	servers []raft.Server
	leader  raft.ServerID
}

func (v view) equal(other view) bool {
	return v.leader == other.leader && slices.Equal(v.servers, other.servers)
}

func newWatcher(o Options) *watcher {
	return &watcher{
		logger: o.Logger, check: make(chan struct{}, 1), restored: make(chan struct{}, 1), snapshot: make(chan struct{}, 1), closing: make(chan struct{}),
		changed: make(chan struct{}), unreachable: map[raft.ServerID]bool{},
	}
}

func (w *watcher) start(n *Node) {
	// The filter function handles each observation directly and passes none to the channel, because
	// raft drops observations when a channel is full.
	n.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if _, is := o.Data.(raft.LeaderObservation); is {
			w.recordLeader(n)
		}
		w.handleObservation(o.Data)
		// While there is a leader, a copy of a manager's machine could ask, too.
		from, is := n.options.Transport.(interface{ Heard(from []byte) })
		if _, leader := n.raft.LeaderWithID(); is && leader == "" {
			switch request := o.Data.(type) {
			case raft.RequestVoteRequest:
				from.Heard(request.Addr)
			case raft.RequestPreVoteRequest:
				from.Heard(request.Addr)
			}
		}
		return false
	}))
	w.recordLeader(n) // raft has been running without the observer
	w.done.Go(func() {
		for {
			w.update(n)
			n.adjustTimeouts()
			select {
			case <-w.check:
			case <-w.restored:
				// Raft restores the FSM from a snapshot first, and then replaces the list of
				// members. Until both steps are complete, it answers no request. So when it answers
				// this request, the list is up to date.
				_ = n.raft.VerifyLeader().Error()
			case <-w.closing:
				return
			}
		}
	})
	w.done.Go(func() { n.watchLeader(w.closing) })
	w.done.Go(func() { n.retryElections(w.closing) })
	w.done.Go(func() { n.watchDisk(w.closing) })
	w.done.Go(func() {
		for {
			select {
			case <-w.snapshot:
				if err := n.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
					w.logger.Error("failed to take a snapshot of the state", "error", err)
				}
			case <-w.closing:
				return
			}
		}
	})
}

// stop stops the watcher. Raft must still be running.
func (w *watcher) stop() {
	close(w.closing)
	w.done.Wait()
}

// requestCheck makes the watcher check for changes.
func (w *watcher) requestCheck() { signal(w.check) }

// requestCheckAfterRestore makes the watcher check for changes when raft has installed a snapshot.
func (w *watcher) requestCheckAfterRestore() { signal(w.restored) }

// requestSnapshot makes raft take a snapshot, so that it can delete older log entries.
func (w *watcher) requestSnapshot() { signal(w.snapshot) }

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default: // a request is already pending
	}
}

// logFailure is called with an error when writes to the log start to fail, and with nil when they
// succeed again.
func (w *watcher) logFailure(err error) {
	if err != nil {
		w.logger.Error("failed to write to the raft log", "error", err)
	} else {
		w.logger.Info("writes to the raft log succeed again")
	}
	w.requestCheck()
}

func (w *watcher) handleObservation(what any) {
	switch what := what.(type) {
	case raft.LeaderObservation, raft.PeerObservation:
		w.requestCheck()
	case raft.RaftState:
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.unreachable) > 0 {
			clear(w.unreachable)
			w.notify()
		}
	case raft.FailedHeartbeatObservation:
		w.mu.Lock()
		defer w.mu.Unlock()
		if !w.unreachable[what.PeerID] {
			w.unreachable[what.PeerID] = true
			w.notify()
			w.logger.Warn("manager is unreachable", "manager", string(what.PeerID))
		}
	case raft.ResumedHeartbeatObservation:
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.unreachable[what.PeerID] {
			delete(w.unreachable, what.PeerID)
			w.notify()
			w.logger.Info("manager is reachable again", "manager", string(what.PeerID))
		}
	}
}

func (w *watcher) update(n *Node) {
	now := view{servers: n.servers()}
	_, now.leader = n.raft.LeaderWithID()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seen.equal(now) {
		return
	}
	switch {
	case now.leader == "" && w.seen.leader != "":
		w.lostAt = time.Now()
	case now.leader != "" && w.seen.leader == "" && (w.ledSince.IsZero() || time.Since(w.lostAt) > electionAtMost):
		w.ledSince = time.Now()
	}
	w.seen = now
	if now.leader != "" {
		w.lastLeader = now.leader
	}
	w.notify()
}

// electionAtMost is how long an ordinary change of the leader may take.
const electionAtMost = 30 * time.Second

// LedSince returns the time since which the cluster has had a leader, apart from elections, or the zero time
// if it has none. A restart of this node counts as the loss of the leader.
func (n *Node) LedSince() time.Time {
	w := n.watcher
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seen.leader == "" && time.Since(w.lostAt) > electionAtMost {
		return time.Time{}
	}
	return w.ledSince
}

// notify closes the channel of Changed. The caller holds w.mu.
func (w *watcher) notify() {
	close(w.changed)
	w.changed = make(chan struct{})
}

// Changed returns a channel that is closed when the leader, the membership, or the result of
// Reachable or DiskProblem changes. Call Changed before you read them.
func (n *Node) Changed() <-chan struct{} {
	n.watcher.mu.Lock()
	defer n.watcher.mu.Unlock()
	return n.watcher.changed
}

// Reachable reports for each member whether it answers this node's heartbeats. It returns nil if
// this node is not the leader.
func (n *Node) Reachable() map[string]bool {
	if !n.Leading() {
		return nil
	}
	n.watcher.mu.Lock()
	away := maps.Clone(n.watcher.unreachable)
	n.watcher.mu.Unlock()
	reachable := map[string]bool{}
	for _, s := range n.servers() {
		reachable[string(s.ID)] = !away[s.ID]
	}
	return reachable
}

// ReachedAt returns the host:port at which this node has last reached another member. It returns "" if the
// transport does not know it.
func (n *Node) ReachedAt(id string) string {
	if at, is := n.options.Transport.(interface{ ReachedAt(id string) string }); is {
		return at.ReachedAt(id)
	}
	return ""
}
