package session

import (
	"testing"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// fakeRequests has the counts of one service that were sent before, and of another whose counts change.
type fakeRequests chan struct{}

func (f fakeRequests) RequestsChanged() <-chan struct{} { return f }

func (fakeRequests) TakeRequests(all bool) []*warrenv1.RequestCounts {
	if all {
		return []*warrenv1.RequestCounts{{ServiceId: "before"}}
	}
	return []*warrenv1.RequestCounts{{ServiceId: "changed"}}
}

func TestRequestCountsAreSentOnlyToManagersThatAcceptThem(t *testing.T) {
	for _, compares := range []bool{true, false} {
		a, changed := newFakeAgent(t), make(fakeRequests, 1)
		a.requests = changed
		changed <- struct{}{}
		m := a.manager(t, &fakeManager{interval: time.Hour, watches: true, compares: compares})
		attend(t, a, m.addr)
		s := next(t, m.sessions, "session")
		next(t, s.heard, "first report about watched nodes")
		if compares {
			for _, want := range []string{"before", "changed"} {
				if r := next(t, s.heard, "counts"); r.GetRequests().GetServiceId() != want {
					t.Errorf("got %v, want the counts of %s", r, want)
				}
			}
		}
		a.network.silence("n2")
		if r := next(t, s.heard, "report"); r.GetWatchedNodes() == nil {
			t.Errorf("the manager accepts counts: %t; got %v", compares, r)
		}
	}
}
