package supervisor

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/cuemby/warren/internal/agent/store"
	"github.com/cuemby/warren/internal/times"
)

// userTimeout is how long an attached task waits for its user.
const userTimeout = 2 * time.Minute

// waitingForUser is the status message of an attached task whose user has not come yet.
const waitingForUser = "ready; waiting for its user to attach"

// Errors of attached tasks whose program was not started.
var (
	errNoUser   = errors.New("no user attached within " + times.FormatDuration(userTimeout) + ", so the program was not started: `warrenctl run` starts and attaches in one step")
	errUserLeft = errors.New("the connection of the task's user ended before the program started")
)

// User is the connection of the person for whom an attached task runs (TaskSpec.attached). The
// program starts when the connection is ready for the program's output, and is stopped when the
// connection ends.
type User struct {
	ready   chan struct{} // closed by Start
	started chan error    // receives the result of the start
	lost    chan struct{} // closed if the connection has ended before the program
	left    chan struct{} // closed when the connection has ended
}

func newUser() *User {
	return &User{ready: make(chan struct{}), started: make(chan error, 1), lost: make(chan struct{}), left: make(chan struct{})}
}

// lostUser returns the user of a program that an earlier agent process has started. The connection
// has ended with this process.
func lostUser() *User {
	u := newUser()
	u.Leave(false)
	return u
}

// Start allows the program to start. It returns nil when the program runs, or an error that
// explains why the program was not started.
func (u *User) Start(ctx context.Context) error {
	close(u.ready)
	select {
	case err := <-u.started:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Leave must be called when the connection has ended. The container is kept until then, so that its
// last output can be read. The parameter `ended` reports whether the program ended before the
// connection.
func (u *User) Leave(ended bool) {
	if !ended {
		close(u.lost)
	}
	close(u.left)
}

// gone returns a channel that is closed if the program must be stopped because the connection has
// ended. It is nil if the program does not depend on a user.
func (u *User) gone() <-chan struct{} {
	if u == nil {
		return nil
	}
	return u.lost
}

// Claim returns the connection for the user of an attached task, if the task still waits for its
// user. It returns nil for all other tasks, and if an earlier call has returned the connection. The
// caller must call Leave when the connection has ended.
func (s *Supervisor) Claim(task string) *User {
	s.mu.Lock()
	t := s.tasks[task]
	s.mu.Unlock()
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	u := t.awaited
	t.awaited = nil
	return u
}

// waitForUser waits until a user has attached to the created container of an attached task and is
// ready for its output.
func (t *task) waitForUser(c *container) (*User, error) {
	u := newUser()
	t.mu.Lock()
	t.awaited = u
	t.mu.Unlock()
	t.reportProgress(c, waitingForUser)
	timeout := time.NewTimer(userTimeout)
	defer timeout.Stop()
	err := errNoUser
	select {
	case <-u.ready:
		return u, nil
	case <-u.lost:
		err = errUserLeft
	case <-timeout.C:
	case <-t.wanted.Done():
		err = t.wanted.Err()
	}
	t.mu.Lock()
	t.awaited = nil
	t.mu.Unlock()
	u.started <- err // for a user who has just come
	return nil, err
}

// stopAbandoned stops a program because the connection of its user has ended. It returns false if
// the agent stops before the program has ended.
func (t *task) stopAbandoned(c *container) (ending, bool) {
	t.withdraw(c)
	select {
	case exit := <-c.ended: // by itself
		return exit, true
	default:
	}
	assignment, _ := t.current()
	if assignment.GetSpec().GetContainer().GetTty() {
		// Interactive shells ignore SIGTERM. SIGHUP is what programs receive when their terminal is
		// gone.
		t.signal(c, syscall.SIGHUP)
	}
	exit, ok := t.end(c, stopGrace(assignment.GetSpec()))
	exit.abandoned = ok
	return exit, ok
}

// discardAfterUser removes the container of an ended program. If the program had a user, it waits
// until the user has received the last output.
func (t *task) discardAfterUser(c *container, after *store.Commit) {
	if c.user != nil && t.waitForRemovals() {
		t.removed = c.user.left
	}
	t.discard(c.id, after)
}
