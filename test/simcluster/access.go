package simcluster

import (
	"os"

	"github.com/cuemby/warren/internal/agent/tasks/exec"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// access returns the server through which users reach the files and ports of this node's tasks. No
// program of a task runs, so all tasks have the files and ports of this process.
func (n *Node) access() *exec.Server {
	return &exec.Server{Dial: n.prober.Dial, Claim: n.supervisor.Claim, Tasks: func() []supervisor.TaskInfo {
		tasks := n.supervisor.Tasks()
		for i := range tasks {
			if tasks[i].Status.GetPid() != 0 {
				tasks[i].Status = &warrenv1.TaskStatus{Pid: uint32(os.Getpid())} //nolint:gosec // positive
			}
		}
		return tasks
	}}
}
