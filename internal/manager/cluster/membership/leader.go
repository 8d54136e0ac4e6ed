package membership

import (
	"cmp"

	"github.com/cuemby/warren/internal/manager/cluster/leadership"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/transport/forward"
)

var _ forward.Cluster = (*Membership)(nil)

// Leader implements forward.Cluster.
func (m *Membership) Leader() (forward.Leader, <-chan struct{}) {
	now, changed := m.o.Leadership.State()
	leader := forward.Leader{ID: now.LeaderID, Since: now.Since}
	if now.Role == leadership.Leading {
		leader.ID, leader.Here = m.o.Self(), true
		return leader, changed
	}
	if initialized, err := m.o.Node.Initialized(); err == nil && !initialized {
		leader.Here = true
		return leader, changed
	}
	// A manager that cannot write its log can be elected again and again, but never becomes ready.
	if now.LeaderID == "" || now.LeaderID == m.o.Self() {
		if leader.WriteFailure = m.o.Node.WriteFailure(); leader.WriteFailure != nil {
			if len(m.Peers()) == 0 { // waiting for an election would not help
				leader.Since = m.o.Node.DiskProblem().GetSince().AsTime()
			}
			leader.ID = ""
			return leader, changed
		}
	}
	// This manager was elected and will be ready in a moment. It answers the call itself, because
	// the API waits until the manager is ready.
	if now.LeaderID == m.o.Self() {
		leader.Here = true
		return leader, changed
	}
	if now.LeaderID != "" {
		leader.Addr = m.AddrOf(now.LeaderID, now.LeaderAddr)
	}
	return leader, changed
}

// Refusal implements forward.Cluster.
func (m *Membership) Refusal() error {
	if !m.o.Node.Removed() {
		return nil
	}
	// The caller may be on another machine, so "this machine" would be misleading.
	name := cmp.Or(m.o.Store.Snapshot().Member(m.o.Self()).GetHostname(), "that has answered")
	return refusal.NotPossible("the manager %s was removed from the cluster: run `warrenctl cluster leave --manager --force` on its machine, "+
		"then it can join again", name)
}

// Peers implements forward.Cluster. It returns raft's voters. It does not use the list of managers
// in the state, because this list may be outdated, and is empty after a start.
func (m *Membership) Peers() []forward.Peer {
	node, err := m.o.Node.Get()
	if err != nil {
		return nil
	}
	var peers []forward.Peer
	for _, s := range node.Servers() {
		if s.Voter && s.ID != m.o.Self() {
			member := m.o.Store.Snapshot().Member(s.ID)
			peers = append(peers, forward.Peer{ID: s.ID, Name: cmp.Or(member.GetHostname(), s.ID), Addr: cmp.Or(member.GetAddr(), s.Addr)})
		}
	}
	return peers
}
