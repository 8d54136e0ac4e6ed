package logforward

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/model/logdriver"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Output is the stored output of the node's tasks. logs.Store implements it.
type Output interface {
	Forward(ctx context.Context, task string, after logs.Position, emit func(lines []*warrenv1.LogLine, to logs.Position, deleted int) error) error
}

// Secrets keeps values that must not be written to the disk, by task. secrets.Files implements it.
type Secrets interface {
	Get(task string) ([]byte, bool)
	Put(task string, value []byte) bool
	Delete(task string) bool
}

// Options configures a Forwarder.
type Options struct {
	// Dir has a file for each task whose output was not sent completely.
	Dir     string
	Output  Output
	Secrets Secrets
	Logger  *slog.Logger
}

// Forwarder sends the output of the node's tasks to the receivers in their templates. It is safe for
// concurrent use.
type Forwarder struct {
	Options
	ctx     context.Context // ends when the agent stops; stored because Add starts feeds
	stop    context.CancelFunc
	running sync.WaitGroup

	mu    sync.Mutex
	feeds map[string]*feed // by task
	ended Figures          // of feeds that have ended

	report atomic.Pointer[func(task, problem string)]
}

// Figures count what the receivers got since the agent has started.
type Figures struct {
	Lines   uint64 // sent
	Deleted uint64 // files that were deleted before a receiver had their lines
	Refused uint64 // lines that a receiver did not accept
	Waiting int    // tasks whose receiver cannot be reached
}

// Start resumes the work of earlier agents. It runs until Close is called.
func Start(ctx context.Context, o Options) (*Forwarder, error) {
	f := &Forwarder{Options: o, feeds: map[string]*feed{}}
	f.ctx, f.stop = context.WithCancel(context.WithoutCancel(ctx))
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("open the records of forwarded output: %w", err)
	}
	entries, err := os.ReadDir(o.Dir)
	if err != nil {
		return nil, fmt.Errorf("open the records of forwarded output: %w", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range entries {
		task, isRecord := strings.CutSuffix(e.Name(), recordSuffix)
		if !isRecord {
			continue
		}
		r := record{}
		text, err := os.ReadFile(f.path(task))
		if err == nil {
			err = json.Unmarshal(text, &r)
		}
		if err != nil {
			// An agent that was killed while it created the record has left an empty file.
			f.Logger.Warn("the output of a task is no longer sent to its receiver", "task", task, "error", err)
			f.forget(task)
			continue
		}
		r.Options = r.Spec
		if len(r.Spec.Placeholders()) > 0 {
			r.Options = nil
			if filled, ok := o.Secrets.Get(task); ok {
				json.Unmarshal(filled, &r.Options) //nolint:errcheck // the output then waits as after a reboot
			}
		}
		f.start(task, r)
	}
	return f, nil
}

// Report calls a function when a receiver does not get all output of a task, with the problem as text, and
// with an empty text when the problem is over. It also calls the function for each task now, because an
// earlier agent may have reported a problem. The function must not block. Call Report once.
func (f *Forwarder) Report(to func(task, problem string)) {
	f.report.Store(&to)
	f.mu.Lock()
	feeds := slices.Collect(maps.Values(f.feeds))
	f.mu.Unlock()
	for _, feed := range feeds {
		feed.mu.Lock()
		to(feed.task, feed.reported)
		feed.mu.Unlock()
	}
}

// Close stops sending. The next agent continues from there.
func (f *Forwarder) Close() error {
	f.stop()
	f.running.Wait()
	return nil
}

// Forget stops sending, and deletes the secrets of the log drivers. It is called when the node has left
// its cluster. Forget returns when all of this is done.
func (f *Forwarder) Forget() {
	f.mu.Lock()
	feeds := slices.Collect(maps.Values(f.feeds))
	f.mu.Unlock()
	for _, feed := range feeds {
		feed.cancel()
	}
	for _, feed := range feeds {
		<-feed.ended
	}
}

// Add starts to send the output of a task, which the container in `info` writes, unless the output is
// already being sent. It does nothing if the log driver sends no output. `filled` has the options with
// the values of secrets, or is nil if the options contain none.
func (f *Forwarder) Add(task string, log *warrenv1.LogOptions, filled map[string]string, info logdriver.Info) error {
	if !logdriver.Forwards(log.GetDriver()) {
		return nil
	}
	if filled == nil {
		filled = log.GetOptions()
	} else {
		text, err := json.Marshal(filled)
		if err != nil {
			return err
		}
		f.Secrets.Put(task, text)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ctx.Err() != nil {
		return nil
	}
	if feed := f.feeds[task]; feed != nil { // the task has restarted, perhaps with newer secrets
		feed.mu.Lock()
		feed.record.Options = filled
		feed.mu.Unlock()
		return nil
	}
	r, err := newRecord(log, filled, info, f.Logger)
	if err != nil {
		return fmt.Errorf("log driver %s: %w", logdriver.Name(log.GetDriver()), err)
	}
	if err := f.save(task, r); err != nil {
		return err
	}
	f.start(task, r)
	return nil
}

// start starts a feed. The caller holds f.mu.
func (f *Forwarder) start(task string, r record) {
	ctx, cancel := context.WithCancel(f.ctx)
	feed := &feed{Forwarder: f, task: task, cancel: cancel, ended: make(chan struct{}), parts: map[bool]*part{}, record: r, reached: r.Position}
	f.feeds[task] = feed
	f.running.Go(func() {
		defer close(feed.ended)
		defer cancel()
		done := feed.run(ctx)
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.feeds, task)
		figures := feed.figures()
		f.ended.Lines += figures.Lines
		f.ended.Deleted += figures.Deleted
		f.ended.Refused += figures.Refused
		if done || f.ctx.Err() == nil { // the output is complete, or Forget was called
			f.forget(task)
		}
	})
}

// Figures returns what was sent since the agent has started.
func (f *Forwarder) Figures() Figures {
	f.mu.Lock()
	defer f.mu.Unlock()
	sum := f.ended
	for _, feed := range f.feeds {
		figures := feed.figures()
		sum.Lines += figures.Lines
		sum.Deleted += figures.Deleted
		sum.Refused += figures.Refused
		sum.Waiting += figures.Waiting
	}
	return sum
}

const recordSuffix = ".json"

func (f *Forwarder) path(task string) string { return filepath.Join(f.Dir, task+recordSuffix) }

// save writes a record, completely or not at all. It does not wait for the disk: after a power failure,
// the receiver gets some lines twice.
func (f *Forwarder) save(task string, r record) error {
	text, err := json.Marshal(r)
	if err == nil {
		err = os.WriteFile(f.path(task)+".new", text, 0o600)
	}
	if err == nil {
		err = os.Rename(f.path(task)+".new", f.path(task))
	}
	if err != nil {
		return fmt.Errorf("record which output was sent: %w", err)
	}
	return nil
}

func (f *Forwarder) forget(task string) {
	f.Secrets.Delete(task)
	if err := os.Remove(f.path(task)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.Logger.Warn("after its next start, the agent sends the output of a task again", "task", task, "error", err)
	}
}
