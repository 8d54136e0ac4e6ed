package logforward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// firstPause and longestPause are the limits of the time between two tries to reach a receiver.
	firstPause   = 200 * time.Millisecond
	longestPause = 10 * time.Second
	// fewTries is the number of tries after which the receiver is not merely restarting. They take about
	// three seconds.
	fewTries = 5
	// settleTime is the time after which output that was written to a connection counts as received, if
	// the protocol has no confirmations and the receiver's machine has it. A receiver that ends within
	// this time gets the output again.
	settleTime = time.Second
)

// sender sends messages through one connection with a receiver.
type sender interface {
	// send returns when the receiver has confirmed the messages. If it has a stream, send returns when
	// the messages are written.
	send(ctx context.Context, messages []message) error
	// stream returns the connection if the protocol has no confirmations, else nil.
	stream() *stream
	close()
}

// errNoSecrets is the error of open if the node has rebooted since the task was started.
var errNoSecrets = errors.New("the machine was rebooted, so the secrets for the log driver are missing until the task starts again")

// open connects with the receiver.
func (f *feed) open(ctx context.Context) (sender, error) {
	r := f.current()
	if r.Options == nil && len(r.Spec) > 0 {
		return nil, errNoSecrets
	}
	switch r.Driver {
	case warrenv1.LogDriver_LOG_DRIVER_SYSLOG:
		return openSyslog(ctx, r)
	case warrenv1.LogDriver_LOG_DRIVER_GELF:
		return openGELF(ctx, r)
	case warrenv1.LogDriver_LOG_DRIVER_FLUENTD:
		return openFluentd(ctx, r, &f.confirms, f.log())
	case warrenv1.LogDriver_LOG_DRIVER_JOURNALD:
		return openJournald(r)
	case warrenv1.LogDriver_LOG_DRIVER_LOKI:
		return openLoki(r)
	case warrenv1.LogDriver_LOG_DRIVER_SPLUNK:
		return openSplunk(r)
	case warrenv1.LogDriver_LOG_DRIVER_OTLP:
		return openOTLP(r)
	}
	return nil, fmt.Errorf("this version of the agent does not know the log driver %d", r.Driver)
}

// feed sends the output of one task.
type feed struct {
	*Forwarder
	task     string
	cancel   context.CancelFunc // stops run
	ended    chan struct{}      // closed after run
	parts    map[bool]*part     // the lines whose end was not read yet, by message.stderr
	confirms bool               // a receiver of fluentd has confirmed a chunk
	due      time.Time          // when the sent lines would have been sent at exactly the task's rate

	mu sync.Mutex
	// record.Position is settled: the receiver has everything before it, also if the connection ends.
	record record
	// reached is the position up to which the output was sent.
	reached logs.Position
	settles *mark // the next settled position, or nil
	count   Figures
	problems
}

// mark is a position that settles after settleTime.
type mark struct {
	position logs.Position
	written  int64 // bytes that were written to the connection
	stream   *stream
}

func (f *feed) figures() Figures {
	f.mu.Lock()
	defer f.mu.Unlock()
	count := f.count
	if f.waiting != "" {
		count.Waiting = 1
	}
	return count
}

func (f *feed) current() record {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.record
}

// run sends the output until it is complete. It returns false if ctx ends first.
func (f *feed) run(ctx context.Context) (done bool) {
	defer f.stop()
	for tries := 0; ; {
		before := f.reached // only this goroutine changes it
		err := f.transfer(ctx)
		if ctx.Err() != nil {
			return false
		}
		if errors.Is(err, logs.ErrNoOutput) {
			f.mu.Lock()
			f.count.Deleted++
			f.mu.Unlock()
			f.log().Warn("the node has deleted the output of a task before its receiver had all of it")
			return true
		}
		if err == nil {
			return true
		}
		if f.reached != before {
			tries = 0
		}
		tries++
		pause := min(firstPause<<min(tries-1, 10), longestPause)
		if later, ok := errors.AsType[laterError](err); ok {
			pause = max(pause, later.after)
		}
		if tries >= fewTries || pause >= stallTime || errors.Is(err, context.DeadlineExceeded) {
			f.wait(err)
		}
		if !times.Wait(ctx, pause) {
			return false
		}
	}
}

func (f *feed) log() *slog.Logger {
	return f.Logger.With("task", f.task, "name", f.record.Source.Name, "driver", logdriver.Name(f.record.Driver))
}

// transfer sends output through one connection. It returns nil when the output is complete.
func (f *feed) transfer(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var to sender
	defer func() {
		if err != nil {
			clear(f.parts) // some of them may be sent again
		}
		if to == nil {
			return
		}
		if s := to.stream(); s != nil {
			failed := err
			if err == nil || errors.Is(err, context.Canceled) { // the agent stops
				failed = s.finish()
				err = cmp.Or(err, failed)
			}
			if failed != nil {
				f.unsettle()
			}
		}
		to.close()
	}()
	err = f.Output.Forward(ctx, f.task, f.reached, func(lines []*warrenv1.LogLine, position logs.Position, deleted int) error {
		f.mu.Lock()
		f.losing = f.losing || deleted > 0
		f.mu.Unlock()
		if to == nil {
			opened, err := f.open(ctx)
			if err != nil {
				return err
			}
			to = opened
		}
		to.stream().onClose(cancel)
		if err := f.deliver(ctx, to, f.messages(lines, deleted)); err != nil {
			return err
		}
		to.stream().onClose(cancel) // the sender may have found out that the receiver confirms nothing
		f.reach(position, len(lines), deleted, to.stream())
		return nil
	})
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// reach records that everything before a position was sent. `s` is nil if the receiver has confirmed it.
func (f *feed) reach(position logs.Position, lines, deleted int, s *stream) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reached = position
	f.count.Lines += uint64(lines)
	f.count.Deleted += uint64(deleted)
	if deleted > 0 { // also after a wait: its report ends now
		f.occurs(&f.loss, lossTime, errors.New("some lines are missing at the receiver of the logs: "+
			"the node deleted them before it could send them; keep more with the options max-size and max-file"))
	}
	if s == nil {
		f.resume()
	}
	if f.settles == nil {
		f.settleLater(s)
	}
}

// settleLater lets the reached position settle. The caller holds f.mu.
func (f *feed) settleLater(s *stream) {
	m := &mark{position: f.reached, stream: s}
	if s != nil {
		m.written = s.written()
	}
	f.settles = m
	time.AfterFunc(settleTime, func() { f.settle(m) })
}

// settle stores a position, so that the next agent continues from there.
func (f *feed) settle(m *mark) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.settles != m {
		return
	}
	if m.stream != nil && m.stream.received() < m.written {
		time.AfterFunc(settleTime, func() { f.settle(m) })
		return
	}
	if m.stream != nil {
		f.resume() // not earlier, because a receiver may close each connection after the first line
	}
	f.store(m.position)
	f.settles = nil
	if f.reached != m.position {
		f.settleLater(m.stream)
	}
}

// store stores a settled position. The caller holds f.mu.
func (f *feed) store(position logs.Position) {
	f.record.Position = position
	if err := f.save(f.task, f.record); err != nil {
		f.log().Warn("after its next start, the agent sends some output again", "error", err)
	}
}

// unsettle goes back to the last settled position, because the receiver may have lost what was written
// after it.
func (f *feed) unsettle() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.settles, f.reached = nil, f.record.Position
}

// stop stores the reached position.
func (f *feed) stop() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.settles = nil; f.reached != f.record.Position {
		f.store(f.reached)
	}
}
