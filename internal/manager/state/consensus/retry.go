package consensus

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

// retryElections starts elections while this node knows no leader and could win. It returns when the
// channel `closing` is closed.
//
// Raft itself waits one to two election timeouts before its first election after a start, and again
// after each election that has failed. It has no separate setting for this wait.
func (n *Node) retryElections(closing <-chan struct{}) {
	for lost := time.Now(); ; {
		changed := n.Changed()
		if !n.mayCampaign() {
			select {
			case <-changed:
			case <-closing:
				return
			}
			lost = time.Now()
			continue
		}
		term, contact := n.settledTerm(), n.raft.LastContact()
		// The random pause lets a running election end, and keeps members from starting theirs at
		// the same time. It grows while there is no leader, because votes on slow disks take long.
		pause := max(n.options.scale(electionTurn), min(time.Since(lost)/4, n.timings.ElectionTimeout/2))
		paused := time.After(pause + rand.N(pause))
		wins := n.wouldWin(term, closing)
		select {
		case <-paused:
		case <-closing:
			return
		}
		// Another member may have started an election during the pause. With a slow disk, its request
		// for votes has not arrived yet, but it refuses the second pre-vote or answers it late.
		wins = wins && n.mayCampaign() && n.wouldWin(term, closing)
		undisturbed := n.settledTerm() == term && n.raft.LastContact().Equal(contact) && !n.replacing.Load()
		if wins && undisturbed && n.mayCampaign() {
			n.startElection()
		}
	}
}

// mayCampaign reports whether this node knows no leader, can write its log, and is one of several
// voters. A sole voter wins its first election: see electSoleVoter.
func (n *Node) mayCampaign() bool {
	if _, leader := n.raft.LeaderWithID(); leader != "" || n.log.failing.Load() {
		return false
	}
	voters := n.voters()
	return len(voters) > 1 && slices.ContainsFunc(voters, func(s raft.Server) bool { return s.ID == n.id })
}

// settledTerm returns the current term, after raft has finished storing a new term or a vote.
func (n *Node) settledTerm() uint64 {
	_ = n.raft.VerifyLeader().Error() // the goroutine that stores votes also answers this request
	return n.raft.CurrentTerm()
}

// wouldWin asks the other voters for pre-votes, and reports whether a majority would elect this
// node. Members refuse if they still have a leader, or have begun a later term than the given one. A
// pre-vote changes nothing, so a node that is only cut off cannot depose the leader.
func (n *Node) wouldWin(term uint64, closing <-chan struct{}) bool {
	request := &raft.RequestPreVoteRequest{RPCHeader: n.header(), Term: term}
	request.LastLogIndex, request.LastLogTerm = n.lastEntry()
	voters := n.voters()
	votes := make(chan bool, len(voters))
	for _, s := range voters {
		n.watcher.done.Go(func() {
			var answer raft.RequestPreVoteResponse
			votes <- s.ID == n.id || n.transport.RequestPreVote(s.ID, s.Address, request, &answer) == nil && answer.Granted
		})
	}
	// A voter that has lost its power never answers. If the result depends on it, ask again soon,
	// because the voters that have refused may have lost their leader by then.
	limit := time.After(n.options.scale(electionTurn))
	for missing := len(voters)/2 + 1; missing > 0; {
		select {
		case granted := <-votes:
			if granted {
				missing--
			}
		case <-limit:
			return false
		case <-closing:
			return false
		}
	}
	return true
}

// lastEntry returns the index and the term of the newest entry in the log or the snapshot.
func (n *Node) lastEntry() (index, term uint64) {
	stats := n.raft.Stats()
	number := func(key string) uint64 {
		value, _ := strconv.ParseUint(stats[key], 10, 64) // with 0, the node gets no votes
		return value
	}
	if number("last_log_index") < number("last_snapshot_index") {
		return number("last_snapshot_index"), number("last_snapshot_term")
	}
	return number("last_log_index"), number("last_log_term")
}
