package session

import (
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sys/unix"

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

func TestPatienceGrowsWithCluster(t *testing.T) {
	for _, c := range []struct {
		interval time.Duration
		peers    int
		want     time.Duration
	}{
		{0, 0, welcomeTimeout},
		{0, 5000, 25 * time.Second},
		{time.Second, 5000, welcomeTimeout},
		{25 * time.Second, 0, 25 * time.Second},
	} {
		agent := &client{Options: Options{Network: &fakeNetwork{peers: c.peers}}}
		agent.lastInterval.Store(int64(c.interval))
		if got := agent.patience(); got != c.want {
			t.Errorf("with the interval %v and %d peers: got %v, want %v", c.interval, c.peers, got, c.want)
		}
	}
}

func TestIdleConnectionFailsIfMachineOfManagerIsSilent(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it attaches a filter to a socket")
	}
	t.Parallel()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := &client{Options: newFakeAgent(t).options()}
	conn, err := c.connectionTo(l.Addr().String()).dial(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	manager, err := l.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	socket, err := manager.File()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	if err := unix.SetsockoptSockFprog(int(socket.Fd()), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll); err != nil {
		t.Fatal(err)
	}
	if err := conn.SetReadDeadline(time.Now().Add(pingAfter)); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, unix.ETIMEDOUT) {
		t.Errorf("got the error %v, want the kernel's timeout", err)
	}
}
