package exec

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
)

// program is the running first program of a task. When the process has ended, the kernel may give
// its process id to another process. But a value of this type never refers to the other process.
type program struct {
	task supervisor.TaskInfo
	proc *os.File // the folder /proc/PID
	root *os.File // the root folder of the container
	exit *os.File // pidfd_open(2)
}

// program returns the program of a task. The caller must close the result.
func (s *Server) program(id string) (*program, error) {
	task, err := s.running(id)
	if err != nil {
		return nil, err
	}
	p := &program{task: task}
	if err := p.open(int(task.Status.GetPid())); err != nil {
		p.close()
		return nil, fmt.Errorf("open the program of task %s: %w: try again", task.Name, err)
	}
	return p, nil
}

// toTop is a path that leads from any folder of a container up to the container's root. It is
// necessary because some programs, such as unbound, change their own root: /proc/PID/root is then a
// folder below the container's root. toTop has more steps than needed, but never leads out of the
// container, because the parent of the container's root is this root itself. The kernel limits a
// path to 4096 bytes.
var toTop = strings.Repeat("../", 1000)

func (p *program) open(pid int) (err error) {
	if p.proc, err = os.Open("/proc/" + strconv.Itoa(pid)); err != nil {
		return err
	}
	exit, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return err
	}
	err = unix.SetNonblock(exit, true) // so that Go waits for it without a thread
	p.exit = os.NewFile(uintptr(exit), "pidfd")
	if err != nil {
		return err
	}
	if p.root, err = os.OpenFile(p.path("root/"+toTop), unix.O_PATH|unix.O_DIRECTORY, 0); err != nil {
		return err
	}
	// Check that the process is in the container's control group. The task's program may have ended
	// since the task was looked up, and another process may have its id now. One check is enough,
	// because the open folder /proc/PID always belongs to the same process.
	groups, err := os.ReadFile(p.path("cgroup"))
	if err == nil && !strings.Contains(string(groups), p.task.Status.GetContainerId()) {
		err = errEnded
	}
	return err
}

func (p *program) close() {
	for _, f := range []*os.File{p.proc, p.root, p.exit} {
		_ = f.Close() // some may be nil
	}
}

// path returns a path that leads to a file in the program's folder in /proc.
func (p *program) path(name string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", p.proc.Fd(), name)
}

// errEnded ends the streams of a program that has ended.
var errEnded = errors.New("the task's program has ended")

// untilEnd returns a context that ends with errEnded when the program ends. The caller must call the
// returned function.
func (p *program) untilEnd(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var waiting sync.WaitGroup
	waiting.Go(func() {
		raw, err := p.exit.SyscallConn()
		if err == nil {
			// The descriptor becomes readable when the process has ended.
			err = raw.Read(func(fd uintptr) bool {
				n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0) //nolint:gosec // a file descriptor
				return n > 0
			})
		}
		if err == nil {
			cancel(errEnded)
		}
	})
	return ctx, func() {
		cancel(nil)
		_ = p.exit.SetReadDeadline(time.Unix(1, 0)) // ends raw.Read
		waiting.Wait()
	}
}
