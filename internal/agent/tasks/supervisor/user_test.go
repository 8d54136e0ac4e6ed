package supervisor

import (
	"context"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func forUser(a *warrenv1.Assignment) { a.Spec.Attached = true }

// attach attaches a user to a task that waits for its user.
func (n *node) attach(t *testing.T, id string) *User {
	t.Helper()
	u := n.supervisor.Claim(id)
	if u == nil {
		t.Fatalf("task %s does not wait for a user: %v", id, n.reported[id])
	}
	if err := u.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.settle()
	return u
}

func TestAttachedTaskStartsWhenUserAttaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.starts = 1
		n.kill()
		n.start()
		n.assign(assignment("a", forUser))
		n.pass(time.Minute)
		if status := n.expect("a", 1, starting); status.GetMessage() != waitingForUser || status.GetContainerId() != "a-1" {
			t.Errorf("got status %v", status)
		}
		n.assign(assignment("b")) // does not wait for the other task's user
		n.expect("b", 1, running)

		u := n.attach(t, "a")
		n.expect("a", 1, running)
		if n.supervisor.Claim("a") != nil {
			t.Error("a second user can claim the task")
		}
		n.runtime.end("a-1", 0, false)
		n.settle()
		n.expect("a", 1, complete)
		n.expectContainers("a-1", "b-1") // until the user has read the last output
		u.Leave(true)
		n.settle()
		n.expectContainers("b-1")
	})
}

func TestAttachedTaskFailsWithoutUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", forUser))
		n.pass(userTimeout)
		if status := n.expect("a", 1, failedEnd); !strings.Contains(status.GetError(), "no user attached within 2m") {
			t.Errorf("got status %v", status)
		}
		n.expectContainers()
		if n.supervisor.Claim("a") != nil {
			t.Error("a user can still claim the task")
		}
	})
}

func TestAttachedTaskStopsWhenConnectionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		// An attached task is not restarted, whatever its restart policy is: nobody would see the
		// output.
		n.assign(assignment("a", forUser, policy(nil), func(a *warrenv1.Assignment) { a.Spec.Container.Tty = true }), assignment("b", forUser))
		n.attach(t, "a").Leave(false)
		n.settle()
		status := n.expect("a", 1, failedEnd)
		if status.GetError() != "the connection of the task's user ended, so the program was stopped" || status.GetExit().GetCode() != 128+uint32(syscall.SIGHUP) {
			t.Errorf("got status %v", status)
		}

		n.supervisor.Claim("b").Leave(false) // before the start
		n.settle()
		if status := n.expect("b", 1, failedEnd); status.GetError() != errUserLeft.Error() {
			t.Errorf("got status %v", status)
		}
		n.expectContainers()
	})
}

func TestAttachedTaskStopsAfterAgentRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", forUser), assignment("b", forUser))
		n.attach(t, "a")
		n.kill()
		n.start()
		n.settle()
		n.expect("a", 1, failedEnd)
		n.expect("b", 2, starting) // still waits for its user
		n.expectContainers("b-2")
		n.attach(t, "b").Leave(false)
		n.settle()
	})
}

func TestStopAttachedTaskWhileUserAttaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(assignment("a", forUser))
		u := n.supervisor.Claim("a")
		n.assign(assignment("a", forUser, desired(wantShutdown)))
		if err := u.Start(context.Background()); err == nil {
			t.Error("the program was started")
		}
		u.Leave(false)
		n.settle()
		n.expect("a", 1, shutdown)
		n.expectContainers()
	})
}
