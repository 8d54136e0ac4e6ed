package supervisor

import (
	"context"
	"syscall"
	"time"

	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// acceptTime limits how long the agent waits for the program to accept its last connections before
// it sends the stop signal. On a busy machine, the program may get processor time only after the
// drain period.
const acceptTime = 2 * time.Second

// stop stops sending new connections to the task, waits for the drain period and until the program
// has accepted its last connections, and then ends the program.
func (t *task) stop(c *container) (ending, bool) {
	_, before := t.current()
	t.withdraw(c)
	assignment, progress := t.current()
	if assignment.GetKill() {
		return t.end(c, 0)
	}
	drain := time.Duration(0)
	if c.overlay {
		drain = remainingDrain(drainPeriod(assignment.GetSpec(), before.Status.GetServing()), progress.Status, c.attempt, time.Now())
	}
	if c.overlay && before.Status.GetServing() && t.halting() {
		drain = max(drain, withdrawTime)
	}
	t.advance(func(s *warrenv1.TaskStatus) {
		s.State, s.Message, s.Reason = warrenv1.TaskState_TASK_STATE_STOPPING, "", nil
		if period := assignment.GetSpec().GetContainer().GetDrainPeriod().AsDuration(); drain > 0 && period > 0 {
			s.Message = "draining: continues for " + times.FormatDuration(period) + " so that open connections can finish"
		}
	})
	if drain > 0 {
		timer := time.NewTimer(drain)
		defer timer.Stop()
		select {
		case exit := <-c.ended:
			return exit, true
		case <-t.ctx.Done():
			return ending{}, false
		case <-timer.C:
			t.advance(func(s *warrenv1.TaskStatus) { s.Message = "" })
		}
	}
	if c.overlay && !lifecycle.Ended(progress.Status.GetState()) {
		t.waitAccepted(c)
	}
	return t.end(c, stopGrace(assignment.GetSpec()))
}

// waitAccepted waits until the program has accepted all its connections. The kernel resets
// connections that are not accepted when the program closes its socket.
func (t *task) waitAccepted(c *container) {
	bounded, cancel := context.WithTimeout(t.ctx, acceptTime)
	defer cancel()
	if err := t.Network.WaitAccepted(bounded, t.id); err != nil && t.ctx.Err() == nil {
		t.log().Warn("stopping a program that may not have accepted all its connections; the kernel resets the other connections", "attempt", c.attempt, "error", err)
	}
}

// end stops the guests of a container, runs pre_stop, and then ends the program. It returns false if the
// agent stops first.
func (t *task) end(c *container, grace time.Duration) (ending, bool) {
	if a, _ := t.current(); !t.dismissGuests(c, a.GetKill()) {
		return ending{}, false
	}
	if len(c.ended) == 0 {
		if exit, ended := t.preStop(c); ended || t.ctx.Err() != nil {
			return exit, ended
		}
	}
	return t.signalAndWait(c, grace)
}

// signalAndWait sends the stop signal, waits for the grace period, and then sends SIGKILL. If SIGKILL
// cannot be sent, as on a node without runc, it begins again. It returns false if the agent stops first.
func (t *task) signalAndWait(c *container, grace time.Duration) (ending, bool) {
	select {
	case exit := <-c.ended: // by itself
		return exit, true
	default:
	}
	for tries := 1; ; tries++ {
		// The first try waits even after an error, because the signal may still have arrived.
		if grace > 0 && (t.signal(c, 0) || tries == 1) {
			if exit, ended := t.awaitEnd(c, time.After(grace)); ended || t.ctx.Err() != nil {
				return exit, ended
			}
			t.log().Info("the program did not stop within its grace period; killing it", "attempt", c.attempt, "grace", grace)
		}
		if t.ctx.Err() == nil && t.signal(c, syscall.SIGKILL) {
			return t.awaitEnd(c, nil)
		}
		if exit, ended := t.awaitEnd(c, time.After(retryDelay(tries))); ended || t.ctx.Err() != nil {
			return exit, ended
		}
	}
}

// awaitEnd waits until the program ends. It returns false if `timeout` fires or the agent stops first.
func (t *task) awaitEnd(c *container, timeout <-chan time.Time) (ending, bool) {
	select {
	case exit := <-c.ended:
		return exit, true
	case <-timeout:
	case <-t.ctx.Done():
	}
	return ending{}, false
}

// signal sends a signal to the program, and reports whether it was sent. With 0, it sends the
// container's stop signal.
func (t *task) signal(c *container, signal syscall.Signal) bool {
	c.signaled = true
	err := t.retry(t.ctx, "stop container "+c.id, func() (err error) {
		send := signal
		if send == 0 {
			if send, err = t.Runtime.StopSignal(t.ctx, c.id); err != nil {
				return err
			}
		}
		return t.Runtime.Signal(t.ctx, c.id, send)
	})
	if err != nil && t.ctx.Err() == nil {
		t.log().Error("cannot send a signal to the program", "attempt", c.attempt, "error", err)
	}
	return err == nil
}
