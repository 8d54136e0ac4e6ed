package consensus

import (
	"time"

	"github.com/hashicorp/raft"

	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// loss is the leader that this node has lost last, and the cause as far as this node knows it.
type loss struct {
	leader raft.ServerID
	cause  statev1.ElectionCause
	// reported is set when Election has returned this loss.
	reported bool
}

// leaderEnded records that the process of a leader has ended.
func (w *watcher) leaderEnded(id raft.ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lastLeader == id {
		w.loss = loss{leader: id, cause: statev1.ElectionCause_ELECTION_CAUSE_LEADER_ENDED}
	}
}

// recordLoss is called when the leader changes from w.seen.leader to `next`. Either may be empty.
// The caller holds w.mu.
func (w *watcher) recordLoss(n *Node, next raft.ServerID) {
	switch before := w.seen.leader; {
	case next != "" && next != n.id:
		w.loss = loss{}
	case before == "" || before == w.loss.leader: // the loss is already recorded
	case before == n.id && w.loss.leader != "" && !w.loss.reported: // this node led too briefly to report the earlier loss
	case before != n.id && time.Since(n.raft.LastContact()) > n.options.electionTimeout()/2: // another member may notice it first
		w.loss = loss{leader: before, cause: statev1.ElectionCause_ELECTION_CAUSE_LEADER_SILENT}
	default:
		w.loss = loss{leader: before}
	}
}

// Election describes the election that has made this node the leader: its term, its cause, and the
// id of the previous leader, which is empty if this node knew none.
func (n *Node) Election() (term uint64, cause statev1.ElectionCause, previous string) {
	n.watcher.mu.Lock()
	n.watcher.loss.reported = true
	lost := n.watcher.loss
	n.watcher.mu.Unlock()
	term, cause = n.raft.CurrentTerm(), lost.cause
	if n.transport.transferred.Load() == term && n.started.Load() != term {
		cause = statev1.ElectionCause_ELECTION_CAUSE_TRANSFER
	}
	return term, cause, string(lost.leader)
}
