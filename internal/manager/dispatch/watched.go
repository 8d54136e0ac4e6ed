package dispatch

import (
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Each node watches three other nodes, and reports when one of them no longer answers on the overlay.
// The leader compares these reports. If a node is silent for all nodes that watch it, the leader asks
// the node's agent for a heartbeat. If none arrives either, the node is unreachable. The liveness loop
// then does not wait for the whole grace period. It waits longer if a node has no session, but still
// answers another node.
//
// The reports stay in memory. The state changes only when a node is unreachable.

const (
	// minWatchers is the number of nodes that must confirm that a node is silent. If there was only
	// one, its own connection could be the problem.
	minWatchers = 2
	// silentTime is how long a node has not answered when a watcher reports it as silent.
	silentTime = 700 * time.Millisecond
	// answerTimeout is how long the leader waits for the heartbeat of a silent node.
	answerTimeout = 500 * time.Millisecond
	// maxLate is how late the timer for this may fire. If it is later, the leader was paused, and may
	// not have read the heartbeat.
	maxLate = 200 * time.Millisecond
	// silentShare limits how many nodes can be unreachable at the same time: one, or one in silentShare
	// nodes. If more nodes are silent, the network has probably failed, and may soon work again.
	silentShare = 20
	// togetherTime is the longest time between the ends of sessions that break for the same cause. It is
	// shorter than the silence after which a session ends.
	togetherTime = 2 * time.Second
)

// receiveWatched stores an agent's report about the nodes that it watches.
func (l *leadership) receiveWatched(s *session, m *warrenv1.WatchedNodes) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.unanswered = make(map[string]bool, len(m.GetUnanswered()))
	for _, n := range m.GetUnanswered() {
		s.unanswered[n.GetNodeId()] = n.GetNoSession()
	}
	l.markFaults()
	before, some := s.watched, false
	s.watched = make(map[string]bool, len(m.GetNodes()))
	for _, n := range m.GetNodes() {
		s.watched[n.GetNodeId()] = n.GetSilent()
		some = some || n.GetSilent() && !before[n.GetNodeId()]
		if !n.GetSilent() {
			delete(l.answered, n.GetNodeId())
		}
	}
	if !some || l.closed || l.sessions[s.node] != s {
		return
	}
	now := l.store.Snapshot()
	for node, silent := range s.watched {
		if silent && l.sessions[node] == nil && now.Node(node).GetStatus().GetAnswering() && !l.answersOthers(node) {
			l.nodeWriter.queue(node, nodeUnknown(time.Now(), "it does not answer any more"))
		}
	}
	for _, node := range l.silentNodes() {
		l.askSilent(node)
	}
}

// answersOthers reports whether a node still answers a node that watches it. The caller holds the
// leadership's lock.
func (l *leadership) answersOthers(node string) bool {
	for _, s := range l.sessions {
		if silent, watches := s.watched[node]; watches && !silent {
			return true
		}
	}
	return false
}

// keepAnswers records which connected nodes have answered a watcher whose session has just broken. If a
// manager stops, all sessions that it has forwarded break, and the last of them have no watcher left.
// The caller holds the leadership's lock.
func (l *leadership) keepAnswers(watcher *session) {
	if time.Since(watcher.monitor.lastMessage()) >= togetherTime {
		return // the watcher may have failed together with the nodes that it watched
	}
	for node, silent := range watcher.watched {
		if !silent && l.sessions[node] != nil {
			l.vouched[node] = time.Now()
		}
	}
}

// silentNodes returns the nodes that are silent for all nodes that watch them. The caller holds the
// leadership's lock.
func (l *leadership) silentNodes() []string {
	reports := make(map[string]map[string]bool, len(l.sessions))
	for node, s := range l.sessions {
		reports[node] = s.watched
	}
	s := l.store.Snapshot()
	if s.Cluster().GetSpec().GetNodeGrace() != nil {
		return nil // users have chosen how long a node may be silent
	}
	return confirmedSilent(reports, func(node string) bool {
		_, alive := l.answered[node]
		return !alive && mayBeUnreachable(s.Node(node))
	})
}

// confirmedSilent returns the nodes that are silent for all nodes that watch them. The reports contain
// which nodes each connected node watches, and whether they are silent. Only the nodes for which the
// function `matters` returns true count.
func confirmedSilent(reports map[string]map[string]bool, matters func(node string) bool) []string {
	silent := map[string]int{} // the number of nodes that report a node as silent
	for _, watched := range reports {
		for node, is := range watched {
			if is && matters(node) {
				silent[node]++
			}
		}
	}
	answering := map[string]bool{}
	for watcher, watched := range reports {
		for node, is := range watched {
			// The last report of a silent node may be outdated.
			if !is && silent[watcher] == 0 {
				answering[node] = true
			}
		}
	}
	var confirmed []string
	for node, watchers := range silent {
		if watchers >= minWatchers && !answering[node] {
			confirmed = append(confirmed, node)
		}
	}
	if len(confirmed) > max(1, len(reports)/silentShare) {
		return nil
	}
	return confirmed
}

// mayBeUnreachable reports whether it matters that a node is silent: it is not down yet, and its agent
// was not stopped normally.
func mayBeUnreachable(n *warrenv1.Node) bool {
	switch n.GetStatus().GetState() {
	case warrenv1.NodeState_NODE_STATE_READY:
		return true
	case warrenv1.NodeState_NODE_STATE_UNKNOWN:
		return !n.GetStatus().GetUnreachable()
	}
	return false
}

// askSilent asks the agent of a silent node for a heartbeat, and checks later whether it has arrived.
// The caller holds the leadership's lock.
func (l *leadership) askSilent(node string) {
	if _, asked := l.asked[node]; asked {
		return
	}
	s := l.sessions[node]
	if s != nil {
		if s.watched == nil {
			return // an older agent does not answer
		}
		s.askHeartbeat()
	}
	l.asked[node] = struct{}{}
	at := time.Now()
	time.AfterFunc(answerTimeout, func() { l.checkAnswer(node, s, at) })
}

// askHeartbeat asks the agent to send a heartbeat at once.
func (s *session) askHeartbeat() {
	s.mu.Lock()
	s.ask = true
	s.mu.Unlock()
	s.wakeSender()
}

// checkAnswer marks a node as unreachable if it is still silent, and has sent nothing since it was
// asked. The session `asked` is the one that the node had at that time, or nil.
func (l *leadership) checkAnswer(node string, asked *session, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.asked, node)
	current := l.sessions[node]
	if l.closed {
		return
	}
	if current != nil && (current != asked || current.monitor.lastMessage().After(at)) {
		l.answered[node] = struct{}{}
		return
	}
	if !slices.Contains(l.silentNodes(), node) {
		return
	}
	if time.Since(at) > answerTimeout+maxLate {
		l.askSilent(node)
		return
	}
	l.markUnreachable(node, current)
}

// markUnreachable ends the session of an unreachable node, which may be nil, and queues its new
// status. The caller holds the leadership's lock.
func (l *leadership) markUnreachable(node string, s *session) {
	const why = "neither its agent nor its overlay answers"
	// The silence can have begun before the election, as when the last leader's machine has failed.
	e := nodeUnknown(times.Earlier(l.began, time.Now().Add(-silentTime-answerTimeout)), why)
	e.unreachable = true
	if s != nil {
		e.since = s.monitor.lastMessage()
		l.removeSession(s, connect.NewError(connect.CodeDeadlineExceeded, "the node did not answer"), e)
		return
	}
	if connected := l.expected[node]; connected != nil {
		close(connected)
		delete(l.expected, node)
		l.withdrawals.releaseNode(node)
	}
	l.nodeWriter.queue(node, e)
}
