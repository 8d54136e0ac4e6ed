package overlay

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestHandshakeShowsThatPeerOnlyIgnoresPings(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		name                string
		waited, handshake   time.Duration // 0: none
		want, wantNoSession bool
	}{
		{"answers", 0, time.Minute, false, false},
		{"blocked a moment ago", 8 * time.Second, time.Minute, true, false},
		{"blocked for long", 10 * time.Minute, 11 * time.Minute, true, true},
		{"always blocked", 30 * time.Second, 0, true, true},
		{"ignores pings", time.Hour, 2 * time.Minute, false, false},
		{"ignores pings, and is blocked now", time.Hour, 4 * time.Minute, true, true},
	} {
		peer, waited := &warrenv1.OverlayPeer{NodeId: "n2"}, map[string]time.Duration{}
		if c.handshake > 0 {
			peer.LastHandshake = timestamppb.New(now.Add(-c.handshake))
		}
		if c.waited > 0 {
			waited["n2"] = c.waited
		}
		got := unansweredNodes(waited, []*warrenv1.OverlayPeer{peer}, now)
		if (len(got) == 1) != c.want || c.want && got[0].GetNoSession() != c.wantNoSession {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}
