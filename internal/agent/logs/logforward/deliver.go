package logforward

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// stallTime is how long a receiver may need for a batch until the task's status says so.
	stallTime = 8 * time.Second
	// journalRate is the default limit of each task that writes to the node's journal, in lines per second.
	// journald has one limit for the agent and all its tasks, and drops what exceeds it, so the agent's unit
	// lifts that limit. This rate is about what journald allows a unit with its defaults and a usual disk
	// (RateLimitBurst= in journald.conf(5)).
	journalRate = 1500
	// burstTime is the time whose lines a task may send at once. It is journald's default interval.
	burstTime = 30 * time.Second
)

// refusedError is the error of send if the receiver does not accept the messages because of their content.
type refusedError struct{ error }

// Unwrap returns the reason.
func (e refusedError) Unwrap() error { return e.error }

// partialError is the error of send if the receiver has dropped some of the messages. They must not be
// sent again.
type partialError struct {
	answerError
	dropped int
}

// Unwrap returns the reason.
func (e partialError) Unwrap() error { return e.answerError }

// laterError is the error of send if the receiver has said when to try again.
type laterError struct {
	error
	after time.Duration
}

// Unwrap returns the reason.
func (e laterError) Unwrap() error { return e.error }

// rate returns the limit of the task in lines per second, or 0.
func (r record) rate() int {
	to, _ := r.Spec.Address("syslog-address", "")
	local := r.Driver == warrenv1.LogDriver_LOG_DRIVER_SYSLOG && (to.Host == "" || to.Host == "/dev/log")
	if local || r.Driver == warrenv1.LogDriver_LOG_DRIVER_JOURNALD {
		return r.Spec.Int("max-lines-per-second", journalRate)
	}
	return r.Spec.Int("max-lines-per-second", 0)
}

// deliver sends a batch of messages, not faster than the task's limit allows.
func (f *feed) deliver(ctx context.Context, to sender, messages []message) error {
	rate := f.current().rate()
	if rate == 0 {
		return f.send(ctx, to, messages, new(bool))
	}
	for chunk := range slices.Chunk(messages, rate) {
		f.due = times.Later(f.due, time.Now().Add(-burstTime)).Add(time.Duration(len(chunk)) * time.Second / time.Duration(rate))
		if pause := time.Until(f.due); pause > 0 {
			f.mu.Lock()
			f.occurs(&f.delay, delayTime, fmt.Errorf(
				"writes more than %d lines per second, so its receiver gets them late: raise the option max-lines-per-second", rate))
			f.mu.Unlock()
			if !times.Wait(ctx, pause) {
				return ctx.Err()
			}
		}
		if err := f.send(ctx, to, chunk, new(bool)); err != nil {
			return err
		}
	}
	return nil
}

// send sends messages. If the receiver refuses them, send finds each message that is refused, and leaves it
// out. Before the first one, it sends a notice and sets `noticed`. If the receiver refuses the notice, too,
// its settings are wrong, and not the messages. Then the output waits.
func (f *feed) send(ctx context.Context, to sender, messages []message, noticed *bool) error {
	err := f.sendOnce(ctx, to, messages)
	if partial, ok := errors.AsType[partialError](err); ok {
		f.leaveOut(min(partial.dropped, len(messages)), err)
		return nil
	}
	if _, refused := errors.AsType[refusedError](err); !refused {
		return err
	}
	if half := len(messages) / 2; half > 0 {
		if err := f.send(ctx, to, messages[:half], noticed); err != nil {
			return err
		}
		return f.send(ctx, to, messages[half:], noticed)
	}
	if !*noticed {
		missing := notice(time.Now(), "lines from %s on are missing here: this receiver did not accept them", messages[0].at.Format(time.RFC3339))
		if err := f.sendOnce(ctx, to, []message{missing}); err != nil {
			return err
		}
		*noticed = true
	}
	f.leaveOut(1, err)
	return nil
}

// sendOnce sends messages, and reports a receiver that needs too long for them.
func (f *feed) sendOnce(ctx context.Context, to sender, messages []message) error {
	reported := make(chan struct{})
	stalled := time.AfterFunc(stallTime, func() {
		defer close(reported)
		problem := fmt.Errorf("the receiver has not confirmed it for %s", stallTime)
		if r := f.current(); r.Driver == warrenv1.LogDriver_LOG_DRIVER_FLUENTD && r.Spec.Bool("fluentd-request-ack", true) {
			problem = fmt.Errorf("%w: if it never sends acknowledgements, set fluentd-request-ack=false", problem)
		}
		f.wait(stallError{problem})
	})
	err := to.send(ctx, messages)
	if !stalled.Stop() {
		<-reported // otherwise the report could follow the end of the problem
	}
	return err
}

// leaveOut records that the receiver has not accepted some lines.
func (f *feed) leaveOut(lines int, why error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count.Refused += uint64(lines)
	f.occurs(&f.loss, lossTime, fmt.Errorf("some lines are missing at the receiver of the logs: %w", why))
}
