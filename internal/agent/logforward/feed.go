package logforward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/logdriver"
	"github.com/cuemby/warren/internal/texts"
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
	// longestError limits the error in a task's status, in bytes.
	longestError = 300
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

// open connects with the receiver of a record.
func open(ctx context.Context, r record) (sender, error) {
	if r.Options == nil && len(r.Spec) > 0 {
		return nil, errNoSecrets
	}
	switch r.Driver {
	case warrenv1.LogDriver_LOG_DRIVER_SYSLOG:
		return openSyslog(ctx, r)
	case warrenv1.LogDriver_LOG_DRIVER_GELF:
		return openGELF(ctx, r)
	case warrenv1.LogDriver_LOG_DRIVER_FLUENTD:
		return openFluentd(ctx, r)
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

// refusedError is the error of send if the receiver will never accept the messages.
type refusedError struct{ error }

// Unwrap returns the reason.
func (e refusedError) Unwrap() error { return e.error }

// feed sends the output of one task.
type feed struct {
	*Forwarder
	task   string
	cancel context.CancelFunc // stops run
	ended  chan struct{}      // closed after run
	parts  map[bool]*part     // the lines whose end was not read yet, by message.stderr
	// accepted is set if the receiver has accepted a message. refusedSince is when it has first refused one.
	accepted     bool
	refusedSince time.Time

	mu sync.Mutex
	// record.Position is settled: the receiver has everything before it, also if the connection ends.
	record record
	// reached is the position up to which the output was sent.
	reached logs.Position
	settles *mark // the next settled position, or nil
	count   Figures
	problem string // why the output cannot be sent, or empty
	// losing is set if the node has deleted output that the receiver did not have, since the receiver is
	// away. lossReported is set if `problem` says so.
	losing, lossReported bool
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
	if f.problem != "" {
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
		if tries++; tries >= fewTries {
			f.wait(err)
		}
		if !times.Wait(ctx, min(firstPause<<min(tries-1, 10), longestPause)) {
			return false
		}
	}
}

// wait records that the output cannot be sent. It reports only the first error, and when output is lost,
// because all managers store each report.
func (f *feed) wait(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.problem != "" && f.losing == f.lossReported {
		return
	}
	problem := "cannot send the output to its receiver: " + texts.Head(err.Error(), longestError)
	if f.losing {
		problem += "; the oldest output is lost, because the task's log files are full"
	}
	f.log().Warn("the output of a task waits on this node", slog.Any("error", err), answerOf(err), slog.Any("losing", f.losing))
	f.lossReported = f.losing
	f.setProblem(problem)
}

// setProblem reports why the output cannot be sent, or that it can be sent again. The caller holds f.mu.
func (f *feed) setProblem(problem string) {
	f.problem = problem
	if report := f.report.Load(); report != nil {
		(*report)(f.task, problem)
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
		f.losing = f.losing || deleted > 0
		if to == nil {
			var err error
			if to, err = open(ctx, f.current()); err != nil {
				to = nil
				return err
			}
			if s := to.stream(); s != nil {
				s.onClose(cancel)
			}
		}
		messages := f.messages(lines, deleted)
		if err := f.send(ctx, to, messages); err != nil {
			return err
		}
		f.reach(position, len(lines), deleted, to.stream())
		return nil
	})
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// messages converts lines of the stored output. If files were deleted before, the first message says
// so.
func (f *feed) messages(lines []*warrenv1.LogLine, deleted int) []message {
	messages := make([]message, 0, len(lines)+1)
	if deleted > 0 {
		at := lines[0].GetTime().AsTime()
		missing := "before " + at.Format(time.RFC3339)
		if before := f.reached.Time; !before.IsZero() { // only this goroutine changes it
			missing = "from " + before.Format(time.RFC3339) + " to " + at.Format(time.RFC3339)
		}
		messages = append(messages, message{at: at, stderr: true, text: fmt.Appendf(nil,
			"[warren: output %s is missing here: the node deleted it before this receiver could be reached]", missing)})
	}
	for _, line := range lines {
		// If the clock was set back, the times of stored lines continue from the old time. Receivers refuse
		// lines from the future.
		m := message{at: times.Earlier(line.GetTime().AsTime(), time.Now()), stderr: line.GetStream() == warrenv1.OutputStream_OUTPUT_STREAM_STDERR, text: line.GetLine()}
		if before := f.parts[m.stderr]; before != nil || line.GetPartial() {
			m.part = &part{id: f.task + "-" + strconv.FormatInt(m.at.UnixNano(), 36), ordinal: 1, last: !line.GetPartial()}
			if before != nil {
				m.part.id, m.part.ordinal = before.id, before.ordinal+1
			}
			if f.parts == nil {
				f.parts = map[bool]*part{}
			}
			f.parts[m.stderr] = m.part
			if m.part.last {
				delete(f.parts, m.stderr)
			}
		}
		messages = append(messages, m)
	}
	return messages
}

// refusalTime is how long a receiver may refuse everything until lines are left out. In this time a user can
// correct a wrong URL, such as http:// for a port with TLS, to which servers answer 400.
const refusalTime = 10 * time.Minute

// send sends messages. If the receiver refuses them, send finds the message that it does not accept, and
// leaves it out. But if the receiver has never accepted any message, its settings are probably wrong, and the
// output waits.
func (f *feed) send(ctx context.Context, to sender, messages []message) error {
	err := to.send(ctx, messages)
	refusal, refused := errors.AsType[refusedError](err)
	if !refused {
		f.accepted = f.accepted || err == nil
		return err
	}
	if f.refusedSince.IsZero() {
		f.refusedSince = time.Now()
	}
	if len(messages) == 1 && !f.accepted && time.Since(f.refusedSince) < refusalTime {
		return refusal.error
	}
	if half := len(messages) / 2; half > 0 {
		if err := f.send(ctx, to, messages[:half]); err != nil {
			return err
		}
		return f.send(ctx, to, messages[half:])
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.count.Refused++; f.count.Refused == 1 {
		f.log().Warn("a receiver does not accept a line of output; this and further such lines are left out",
			slog.Any("error", err), answerOf(err))
	}
	return nil
}

// reach records that everything before a position was sent. `s` is nil if the receiver has confirmed it.
func (f *feed) reach(position logs.Position, lines, deleted int, s *stream) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reached = position
	f.count.Lines += uint64(lines)
	f.count.Deleted += uint64(deleted)
	if f.losing = false; f.problem != "" {
		f.log().Info("the receiver of a task's output can be reached again")
		f.setProblem("")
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
