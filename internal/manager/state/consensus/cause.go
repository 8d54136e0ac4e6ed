package consensus

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// maxLeaderships limits how many leaderships a node remembers while elections follow each other.
const maxLeaderships = 16

// leadership is a term in which this node has known a leader, which may be the node itself.
type leadership struct {
	leader raft.ServerID
	term   uint64
	since  time.Time
	ended  bool
	// cause is why the leadership has ended, as far as this node knows.
	cause statev1.ElectionCause
	// campaigned is set if this node has called startElection before it knew the next leader.
	campaigned bool
}

// recordLeader records a change of the leader. It must run before raft continues: a vote that this
// node grants a moment later counts as a contact, and would hide that the leader was silent.
func (w *watcher) recordLeader(n *Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, leader := n.raft.LeaderWithID()
	now := leadership{leader: leader, term: n.raft.CurrentTerm(), since: time.Now()}
	if len(w.leaderships) > 0 {
		last := &w.leaderships[len(w.leaderships)-1]
		if last.leader == now.leader && last.term == now.term { // the leader answers again
			*last = leadership{leader: leader, term: last.term, since: last.since}
			return
		}
		if !last.ended {
			last.ended = true
			// Half of the timeout is enough, because another member may notice the silence first.
			silent := last.leader != n.id && time.Since(n.raft.LastContact()) > n.options.electionTimeout()/2
			if silent && last.cause == statev1.ElectionCause_ELECTION_CAUSE_UNSPECIFIED {
				last.cause = statev1.ElectionCause_ELECTION_CAUSE_LEADER_SILENT
			}
			if time.Since(last.since) > electionAtMost { // earlier leaders explain no further election
				w.leaderships = []leadership{*last}
			}
		}
	}
	if leader != "" {
		w.leaderships = append(w.leaderships[max(0, len(w.leaderships)+1-maxLeaderships):], now)
	}
}

// leaderEnded records that the process of a leader has ended.
func (w *watcher) leaderEnded(id raft.ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if last := len(w.leaderships) - 1; last >= 0 && w.leaderships[last].leader == id {
		w.leaderships[last].cause = statev1.ElectionCause_ELECTION_CAUSE_LEADER_ENDED
	}
}

// campaigned records that this node has started an election itself. Raft cannot distinguish such an
// election from a transfer of the leadership.
func (w *watcher) campaigned() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, l := range slices.Backward(w.leaderships) {
		if l.ended {
			w.leaderships[i].campaigned = true
			return
		}
	}
}

// Election describes the election that has made this node the leader: its term, its cause, and the
// id of the previous leader, which is empty if this node knew none.
//
// The parameter `recorded` is the term of the last election that the state contains. Winners of
// later terms have lost the leadership before they could record their election. Election skips
// them, so that the loss of the leader before them is still reported.
func (n *Node) Election(recorded uint64) (term uint64, cause statev1.ElectionCause, previous string) {
	term = n.raft.CurrentTerm()
	n.watcher.mu.Lock()
	earlier := slices.Clone(n.watcher.leaderships)
	n.watcher.mu.Unlock()
	earlier = slices.DeleteFunc(earlier, func(l leadership) bool { return l.term < recorded || l.term >= term })
	if len(earlier) == 0 {
		return term, statev1.ElectionCause_ELECTION_CAUSE_UNSPECIFIED, ""
	}
	if last := earlier[len(earlier)-1]; n.transport.transferred.Load() == term && !last.campaigned {
		return term, statev1.ElectionCause_ELECTION_CAUSE_TRANSFER, string(last.leader)
	}
	return term, earlier[0].cause, string(earlier[0].leader)
}
