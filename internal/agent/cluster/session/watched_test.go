package session

import (
	"testing"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// silence makes the network report that a watched node is silent.
func (n *fakeNetwork) silence(node string) {
	n.mu.Lock()
	n.nodes = []*warrenv1.WatchedNode{{NodeId: node, Silent: true}}
	n.mu.Unlock()
	n.watched <- struct{}{}
}

func TestWatchedNodesAreReported(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour, watches: true})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	if r := next(t, s.heard, "report"); r.GetWatchedNodes() == nil || len(r.GetWatchedNodes().GetNodes()) != 0 {
		t.Errorf("got %v first, want an empty list of watched nodes", r)
	}
	a.network.silence("n2")
	if r := next(t, s.heard, "report").GetWatchedNodes().GetNodes(); len(r) != 1 || !r[0].GetSilent() {
		t.Errorf("got %v, want the silent node", r)
	}
}

func TestAgentSendsHeartbeatWhenAsked(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	if err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Heartbeat{Heartbeat: &warrenv1.Heartbeat{Answer: true}}}); err != nil {
		t.Fatal(err)
	}
	next(t, s.beats, "heartbeat")
}

func TestAgentLeavesManagerThatFailsWithWatchedNode(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour, watches: true, mute: true})
	attend(t, a, m.addr)
	next(t, m.sessions, "session")
	a.network.silence("n2")
	next(t, m.sessions, "another session")
}

func TestDialIsShortAfterWatchedNodeFallsSilent(t *testing.T) {
	c := &client{Options: newFakeAgent(t).options()}
	for ago, want := range map[time.Duration]time.Duration{0: silentTimeout, dialTimeout: dialTimeout} {
		c.machineLost.Store(new(time.Now().Add(-ago)))
		if got := c.sessionConnection("192.0.2.1:7420").dialer.Timeout; got != want {
			t.Errorf("%v after the silence: got the timeout %v, want %v", ago, got, want)
		}
	}
}
