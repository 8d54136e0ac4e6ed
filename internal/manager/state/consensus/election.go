package consensus

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

// watchLeader starts an election soon after the leader has stopped sending messages. It returns
// when the channel `closing` is closed.
//
// Raft's own check is slower, because it runs only every one to two timeouts. A candidate needs the
// votes of a majority, and each member votes only after its own check has found that the leader is
// lost. With raft's check alone, a failover could therefore take three timeouts.
func (n *Node) watchLeader(closing <-chan struct{}) {
	limit := n.timings.HeartbeatTimeout
	// All members run watchLeader. With three managers, the first one that notices the loss gets no
	// votes, because the other one has not noticed the loss yet. The second one is elected, unless
	// its log is shorter: see retryElections. The random part of the limit makes it unlikely that
	// both start an election at the same time.
	randomLimit := func() time.Duration { return limit + rand.N(n.options.scale(electionTurn)) }
	for wait := randomLimit(); ; {
		changed := n.Changed()
		var due <-chan time.Time
		if _, leader := n.raft.LeaderWithID(); leader != "" && leader != n.id && !n.log.failing.Load() {
			left := time.Until(n.raft.LastContact().Add(wait))
			if left <= 0 {
				if err := n.checkLeaderNow(); err != nil {
					n.options.Logger.Error("failed to make raft check the leader", "error", err)
				}
				wait, left = randomLimit(), limit
			}
			due = time.After(left)
		}
		select {
		case <-due:
		case <-changed:
		case <-closing:
			return
		}
	}
}

// checkLeaderNow makes raft check immediately whether the leader has stopped sending messages. Raft
// makes this check whenever its timeout is reduced, so checkLeaderNow reduces the timeout and then
// restores it.
func (n *Node) checkLeaderNow() error {
	n.timing.Lock()
	defer n.timing.Unlock()
	timings := n.raft.ReloadableConfig()
	for _, change := range []time.Duration{-time.Millisecond, time.Millisecond} {
		timings.HeartbeatTimeout += change
		if err := n.raft.ReloadConfig(timings); err != nil {
			return fmt.Errorf("adjust raft's timeouts: %w", err)
		}
	}
	return nil
}

// electionTurn is the time between the elections that two members start in ReplaceLeader. An election
// usually takes less than 70 ms. If it fails, because the first candidate has ended too or its log
// lacks the newest entries, the second candidate is still earlier than the election timeout.
const electionTurn = 150 * time.Millisecond

// ReplaceLeader starts an election immediately if the leader is the member with the given id. The
// caller must be certain that the leader's process has ended, because the other members vote even if
// they still receive messages from the leader. ReplaceLeader returns when this node has started an
// election or knows a new leader.
//
// All members may call ReplaceLeader at the same time. If all of them started an election, each would
// vote for itself, and all elections would fail. So they take turns, in the order of their ids,
// and witnesses last. A member whose log does not contain the first entry of the last leader comes
// after the others, because it would get no votes. If another election has already started, it has one
// turn to succeed.
func (n *Node) ReplaceLeader(id string) {
	if !n.replacing.CompareAndSwap(false, true) {
		return
	}
	defer n.replacing.Store(false)
	called := time.Now()
	n.watcher.leaderEnded(raft.ServerID(id))
	voters := slices.DeleteFunc(n.voters(), func(s raft.Server) bool { return string(s.ID) == id })
	slices.SortFunc(voters, func(a, b raft.Server) int { return cmp.Compare(a.ID, b.ID) })
	turn := slices.IndexFunc(n.witnessesLast(voters), func(s raft.Server) bool { return s.ID == n.id })
	if turn < 0 || n.log.failing.Load() {
		return
	}
	if _, leader := n.raft.LeaderWithID(); leader == "" {
		turn++
	}
	if last, err := strconv.ParseUint(n.raft.Stats()["last_log_term"], 10, 64); err == nil && last < n.raft.CurrentTerm() {
		turn += len(voters)
	}
	began, due := time.Now(), time.After(time.Duration(turn)*n.options.scale(electionTurn))
	for waiting := true; waiting; {
		changed := n.Changed()
		select {
		case <-due:
			waiting = false
			// This node has voted for a candidate, or the leader lives: it gets another turn.
			if contact := n.raft.LastContact(); contact.After(began) {
				waiting, began, due = true, time.Now(), time.After(n.options.scale(electionTurn))
			}
		case <-changed:
		case <-n.watcher.closing:
			return
		}
		if _, leader := n.raft.LeaderWithID(); leader != "" && (string(leader) != id || n.raft.LastContact().After(called)) {
			return
		}
	}
	n.startElection()
}

// startElection makes this node a candidate in a new term, without a pre-vote.
//
// Raft has no function that starts an election. But a member starts one when it receives the
// message with which a leader transfers its leadership, so the node sends this message to itself.
//
// A candidate would continue its current election instead. So it first sends itself a request for a
// vote in the next term. It becomes a follower, and refuses the vote, because the request names an
// empty log.
func (n *Node) startElection() {
	var err error
	addr := n.transport.LocalAddr()
	if n.raft.State() == raft.Candidate {
		request := &raft.RequestVoteRequest{RPCHeader: n.header(), Term: n.raft.CurrentTerm() + 1}
		err = n.transport.RequestVote(n.id, addr, request, &raft.RequestVoteResponse{})
	}
	if err == nil {
		err = n.transport.TimeoutNow(n.id, addr, &raft.TimeoutNowRequest{RPCHeader: n.header()}, &raft.TimeoutNowResponse{})
		n.watcher.campaigned()
	}
	if err != nil {
		n.options.Logger.Warn("failed to start an election at once; waiting for the election timeout", "error", err)
	}
}

// header returns the header of a message that this node sends without raft.
func (n *Node) header() raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(n.id), Addr: n.transport.EncodePeer(n.id, n.transport.LocalAddr()),
	}
}

// failingLogFactor extends the election timeouts of a member that cannot write its log. Such a
// member still has all committed entries, so it could win elections. But it would lose the
// leadership with its first write.
const failingLogFactor = 3

// adjustTimeouts extends the timeouts of a member that cannot write its log, so that other members
// are elected first. It resets the timeouts when the member can write again. The only voter keeps
// its timeouts, because no other member can be elected.
func (n *Node) adjustTimeouts() {
	n.timing.Lock()
	defer n.timing.Unlock()
	wanted := n.timings
	if voters := n.voters(); n.log.failing.Load() && (len(voters) != 1 || voters[0].ID != n.id) {
		wanted.HeartbeatTimeout *= failingLogFactor
		wanted.ElectionTimeout *= failingLogFactor
	}
	if n.raft.ReloadableConfig() == wanted {
		return
	}
	if err := n.raft.ReloadConfig(wanted); err != nil {
		n.options.Logger.Error("failed to adjust raft's timeouts", "error", err)
	}
}
