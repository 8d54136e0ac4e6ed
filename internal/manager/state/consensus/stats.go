package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

// Stats are statistics of a node.
type Stats struct {
	Leading bool
	// Voters is the number of managers that vote, Members the number of all managers.
	Voters, Members int
	Term            uint64
	// LastIndex is the index of the newest entry in this node's log, CommitIndex the index of the
	// newest committed entry, and AppliedIndex the index of the newest entry that is applied to the
	// state.
	LastIndex, CommitIndex, AppliedIndex uint64
	// Waiting is the number of queued proposals.
	Waiting int
	// Silence is the time since the last message from the leader. It is 0 on the leader, and before
	// the first message.
	Silence time.Duration
}

// Stats returns the current statistics.
func (n *Node) Stats() Stats {
	s := Stats{
		Leading: n.Leading(), Voters: len(n.voters()), Members: len(n.servers()), Term: n.raft.CurrentTerm(),
		LastIndex: n.raft.LastIndex(), CommitIndex: n.raft.CommitIndex(), AppliedIndex: n.AppliedIndex(), Waiting: len(n.commits.queue),
	}
	if last := n.raft.LastContact(); !last.IsZero() && n.raft.State() != raft.Leader {
		s.Silence = time.Since(last)
	}
	return s
}
