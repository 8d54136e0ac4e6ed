package mirrordaemon

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/mirror/reconcile"
)

const (
	maxBackoff = 30 * time.Second
	// addressWait limits the back-off while the node lacks its address on the overlay, as after
	// each boot. The volume is degraded or unavailable meanwhile.
	addressWait = time.Second
	// forgiveTime is the time without a failure after which a back-off is reset.
	forgiveTime = 5 * time.Minute
)

// backoff is a delay that doubles with each failure.
type backoff struct {
	delay time.Duration
	until time.Time
}

func (b *backoff) fail(first time.Duration) {
	if time.Since(b.until) > forgiveTime {
		b.delay = 0
	}
	b.delay = min(max(first, 2*b.delay), maxBackoff)
	b.until = time.Now().Add(b.delay)
}

// retries decides when an action may be tried.
type retries struct {
	// backoffs contains the actions that have failed. A new record clears it.
	backoffs map[reconcile.Action]backoff
	// connectPause delays Connect after a refused connection, and upPause delays Up after a disk
	// error. A new record does not reset them: each such failure makes the managers write a new
	// record, so the delays would never apply.
	connectPause, upPause backoff
	failure               *failure // the last one, or nil

	// dialing means that DRBD was told to connect, and has neither succeeded nor given up.
	dialing  bool
	refusals int

	// waitingSince is when the goroutine began to poll. See lookSoon.
	waitingSince time.Time
}

// failure is an action that has failed.
type failure struct {
	action reconcile.Action
	err    error
}

// cause returns the error for users. f may be nil.
func (f *failure) cause() error {
	if f == nil {
		return nil
	}
	// Users see this text, and an option such as --discard-my-data would only alarm them.
	action, _, _ := strings.Cut(string(f.action), " --")
	return fmt.Errorf("%s: %w", action, f.err)
}

// due reports whether an action may be tried now. If not, it schedules the next observation for the
// end of the back-off.
func (v *volume) due(action reconcile.Action) bool {
	var pause backoff
	switch action {
	case reconcile.Connect, reconcile.ConnectDiscarding:
		pause = v.connectPause
	case reconcile.Up:
		pause = v.upPause
	}
	for _, until := range []time.Time{v.backoffs[action].until, pause.until} {
		if time.Now().Before(until) {
			v.lookAt(until)
			return false
		}
	}
	return true
}

// finished notes the result of an action.
func (v *volume) finished(action reconcile.Action, err error) {
	if err == nil {
		delete(v.backoffs, action)
		if v.failure != nil && v.failure.action == action {
			v.failure = nil
		}
		return
	}
	if v.backoffs == nil {
		v.backoffs = map[reconcile.Action]backoff{}
	}
	b := v.backoffs[action]
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		b.delay = min(b.delay, addressWait/2)
	}
	b.fail(100 * time.Millisecond)
	v.backoffs[action] = b
	if errors.Is(err, context.Canceled) {
		return
	}
	if f := v.failure; f == nil || f.action != action || f.err.Error() != err.Error() {
		v.log.Warn("an action has failed, and is repeated until it succeeds", "action", string(action), "error", err)
	}
	v.failure = &failure{action, err}
}

// lookSoon schedules the next observation, at growing intervals, to poll for the exit of processes
// or kernel threads. The kernel sends no event for the exit of a thread, or for an empty control
// group on cgroup v1.
func (v *volume) lookSoon() {
	if v.waitingSince.IsZero() {
		v.waitingSince = time.Now()
	}
	v.lookAt(time.Now().Add(min(20*time.Millisecond+time.Since(v.waitingSince)/4, time.Second)))
}
