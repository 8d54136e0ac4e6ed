package exec

import (
	"context"
	"net"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// A node has no IPv6 if its kernel was started with the parameter ipv6.disable=1.
func TestPortForwardOnNodeWithoutIPv6(t *testing.T) {
	user, task := net.Pipe()
	defer user.Close()
	defer task.Close()
	s := &Server{Dial: func(_ context.Context, _, _ string, to netip.AddrPort) (net.Conn, error) {
		switch {
		case to.Addr().Is6():
			return nil, unix.EAFNOSUPPORT
		case to.Addr().IsLoopback():
			return nil, unix.ECONNREFUSED
		}
		return user, nil
	}}
	p := &program{task: supervisor.TaskInfo{Name: "web.1", Status: &warrenv1.TaskStatus{Address: "10.128.0.2"}}}
	if conn, err := s.connect(t.Context(), p, false, 80); err != nil || conn != user {
		t.Errorf("got %v, %v, want the connection to the task's own address", conn, err)
	}
}
