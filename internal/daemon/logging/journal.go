package logging

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	slogjournal "github.com/systemd/slog-journal"
)

// entry is the slog handler that writes to systemd's journal. journalctl normally shows only the
// message of an entry. Therefore the attributes are added to the end of the message, as in a text
// log. They are also written as separate fields, so that they can be searched.
type entry struct {
	fields slog.Handler
	line   *line
	text   slog.Handler // writes to line
}

// line is the buffer to which a text handler writes one log entry at a time.
type line struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func newJournal(level slog.Leveler) (slog.Handler, error) {
	fields, err := slogjournal.NewHandler(&slogjournal.Options{
		Level: level,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			return slog.Attr{Key: field(a.Key), Value: plain(a.Value)}
		},
		ReplaceGroup: field,
	})
	if err != nil {
		return nil, fmt.Errorf("log to systemd's journal: %w", err)
	}
	l := &line{}
	return &entry{fields: fields, line: l, text: slog.NewTextHandler(&l.buf, &slog.HandlerOptions{Level: level, ReplaceAttr: attributesAlone})}, nil
}

// attributesAlone removes the time, the level and the message from the text, because the journal
// has its own fields for them.
func attributesAlone(groups []string, a slog.Attr) slog.Attr {
	if len(groups) == 0 && (a.Key == slog.TimeKey || a.Key == slog.LevelKey || a.Key == slog.MessageKey) {
		return slog.Attr{}
	}
	return a
}

// field converts a key to the name of a journal field. Such a name consists of capital letters,
// digits and underscores, and starts with a letter. The prefix prevents conflicts with the
// journal's own fields, such as MESSAGE and UNIT.
func field(key string) string {
	return "WARREN_" + strings.Map(func(r rune) rune {
		switch {
		case 'a' <= r && r <= 'z':
			return r - 'a' + 'A'
		case 'A' <= r && r <= 'Z', '0' <= r && r <= '9':
			return r
		default:
			return '_'
		}
	}, key)
}

// plain converts times and durations to readable text. The journal's handler would write them as
// numbers of microseconds.
func plain(v slog.Value) slog.Value {
	switch v.Kind() {
	case slog.KindTime:
		return slog.StringValue(v.Time().Format("2006-01-02T15:04:05.000Z07:00"))
	case slog.KindDuration:
		return slog.StringValue(v.Duration().String())
	default:
		return v
	}
}

func (e *entry) Enabled(ctx context.Context, level slog.Level) bool {
	return e.fields.Enabled(ctx, level)
}

func (e *entry) Handle(ctx context.Context, r slog.Record) error {
	attributes, err := e.line.of(ctx, e.text, r)
	if err != nil {
		return err
	}
	if attributes != "" {
		r.Message += " " + attributes
	}
	return e.fields.Handle(ctx, r)
}

func (e *entry) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &entry{fields: e.fields.WithAttrs(attrs), line: e.line, text: e.text.WithAttrs(attrs)}
}

func (e *entry) WithGroup(name string) slog.Handler {
	return &entry{fields: e.fields.WithGroup(name), line: e.line, text: e.text.WithGroup(name)}
}

// This method returns the text that the handler h creates from a log record. The handler must write
// to the buffer l.
func (l *line) of(ctx context.Context, h slog.Handler, r slog.Record) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.buf.Reset()
	err := h.Handle(ctx, r)
	return strings.TrimSuffix(l.buf.String(), "\n"), err
}
