package session

import (
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestConnectionIsKeptWhenLeaderOfLargeClusterChanges(t *testing.T) {
	const large, small = 25 * time.Second, time.Second
	for _, c := range []struct {
		name     string
		interval time.Duration
		code     connect.Code
		renewed  bool
		kept     bool
	}{
		{"large cluster", large, connect.CodeUnavailable, false, true},
		{"small cluster", small, connect.CodeUnavailable, false, false},
		{"another error", large, connect.CodeDeadlineExceeded, false, false},
		{"new certificate", large, connect.CodeUnavailable, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			a := newFakeAgent(t)
			m := a.manager(t, &fakeManager{interval: c.interval, farewell: connect.NewError(c.code, "ended")})
			attend(t, a, m.addr)
			first := next(t, m.sessions, "session")
			if c.renewed {
				a.holder.Set(a.ca.member(t, warrenv1.Role_ROLE_AGENT))
			}
			first.hangUp()
			if second := next(t, m.sessions, "second session"); (second.from == first.from) != c.kept {
				t.Errorf("the sessions came from %s and %s, want the same connection: %v", first.from, second.from, c.kept)
			}
		})
	}
}

func TestPatienceGrowsWithHeartbeatInterval(t *testing.T) {
	for interval, want := range map[time.Duration]time.Duration{0: welcomeTimeout, time.Second: welcomeTimeout, 25 * time.Second: 25 * time.Second} {
		c := &client{}
		c.lastInterval.Store(int64(interval))
		if got := c.patience(); got != want {
			t.Errorf("with the interval %v: got %v, want %v", interval, got, want)
		}
	}
}
