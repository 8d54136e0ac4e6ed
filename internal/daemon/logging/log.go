package logging

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync/atomic"

	"github.com/coreos/go-systemd/v22/journal"
)

// Format is the format of a log.
type Format string

// Formats of a log.
const (
	// Auto means Journal if the process's standard error is connected to the journal, and otherwise
	// Text.
	Auto Format = "auto"
	// Text writes a line of key=value pairs for each entry.
	Text Format = "text"
	// JSON writes a line with a JSON object for each entry.
	JSON Format = "json"
	// Journal sends entries to systemd's journal, with their level as priority and their attributes
	// as fields: https://systemd.io/JOURNAL_NATIVE_PROTOCOL.
	Journal Format = "journal"
)

// Log is the destination of all loggers of a daemon. Its level and its format can change while the
// daemon runs.
type Log struct {
	to    io.Writer
	level slog.LevelVar
	// form is the handler for the current format. The method Set replaces it.
	form atomic.Pointer[form]
}

// form is a handler that writes log entries in one format. Each call of Log.Set creates a new form,
// so loggers can detect a change by comparing pointers.
type form struct{ slog.Handler }

// New returns a log for entries of this level or higher. It writes the entries to the stream,
// unless the format is Journal. New fails if the journal is needed but not available.
func New(to io.Writer, level slog.Level, format Format) (*Log, error) {
	l := &Log{to: to}
	return l, l.Set(level, format)
}

// Set changes the level and the format of later entries. If the format is not available, it returns
// an error and changes nothing.
func (l *Log) Set(level slog.Level, format Format) error {
	handler, err := l.handler(format)
	if err != nil {
		return err
	}
	l.level.Set(level)
	l.form.Store(&form{handler})
	return nil
}

// Logger returns a logger that writes to this log, and follows its changes of level and format.
func (l *Log) Logger() *slog.Logger {
	return slog.New(&follower{log: l, dress: func(h slog.Handler) slog.Handler { return h }})
}

func (l *Log) handler(format Format) (slog.Handler, error) {
	if format == Auto {
		// Another service may have started the daemon and redirected its output. So check that
		// standard error is really connected to the journal.
		if ours, _ := journal.StderrIsJournalStream(); ours && l.to == os.Stderr {
			if handler, err := newJournal(&l.level); err == nil {
				return handler, nil
			}
		}
		format = Text
	}
	options := &slog.HandlerOptions{Level: &l.level}
	switch format {
	case Text:
		return slog.NewTextHandler(l.to, options), nil
	case JSON:
		return slog.NewJSONHandler(l.to, options), nil
	case Journal:
		return newJournal(&l.level)
	default:
		return nil, fmt.Errorf("log format %q: use %s, %s, %s or %s", format, Auto, Text, JSON, Journal)
	}
}

// follower is the slog handler of one logger. It adds the logger's attributes and groups to each
// entry, and passes the entry to the log's current form.
type follower struct {
	log   *Log
	dress func(slog.Handler) slog.Handler
	// dressed caches the handler that consists of the log's current form and this logger's
	// attributes and groups. It is created again when the log has a new form.
	dressed atomic.Pointer[dressed]
}

type dressed struct {
	of *form
	slog.Handler
}

func (f *follower) Enabled(_ context.Context, level slog.Level) bool {
	return level >= f.log.level.Level()
}

func (f *follower) Handle(ctx context.Context, r slog.Record) error {
	return f.handler().Handle(ctx, r)
}

func (f *follower) handler() slog.Handler {
	now := f.log.form.Load()
	if d := f.dressed.Load(); d != nil && d.of == now {
		return d
	}
	d := &dressed{of: now, Handler: f.dress(now)}
	f.dressed.Store(d)
	return d
}

func (f *follower) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &follower{log: f.log, dress: func(h slog.Handler) slog.Handler { return f.dress(h).WithAttrs(attrs) }}
}

func (f *follower) WithGroup(name string) slog.Handler {
	return &follower{log: f.log, dress: func(h slog.Handler) slog.Handler { return f.dress(h).WithGroup(name) }}
}
