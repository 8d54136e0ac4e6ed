package exec

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/cuemby/warren/internal/agent/runtime"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Stream is the agent's side of a stream that a manager has requested for a user.
type Stream interface {
	// Send may be called by several goroutines at the same time.
	Send(m *warrenv1.RelayRequest) error
	// Receive fails with the error of ctx when the manager has ended the stream.
	Receive(ctx context.Context) (*warrenv1.RelayResponse, error)
}

// Server serves the streams that managers request for users.
type Server struct {
	Runtime *runtime.Runtime
	// Tasks returns the current state of all tasks of the node.
	Tasks func() []supervisor.TaskInfo
	// Claim returns the connection for the task's user if the task waits for its user. Otherwise it
	// returns nil.
	Claim func(task string) *supervisor.User
	// Dial opens a connection inside the network namespace at a path, or on the node if the path is
	// empty. The parameter `network` is tcp or udp.
	Dial func(ctx context.Context, network, namespace string, to netip.AddrPort) (net.Conn, error)
}

// running returns a task of the node, or an error if the task's program does not run.
func (s *Server) running(id string) (supervisor.TaskInfo, error) {
	t, err := s.task(id)
	if err == nil && t.Status.GetPid() == 0 {
		return supervisor.TaskInfo{}, fmt.Errorf("the program of task %s does not run now", t.Name)
	}
	return t, err
}

func (s *Server) task(id string) (supervisor.TaskInfo, error) {
	for _, t := range s.Tasks() {
		if t.ID == id {
			return t, nil
		}
	}
	return supervisor.TaskInfo{}, fmt.Errorf("the node has no task %s", id)
}
