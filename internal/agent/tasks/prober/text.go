package prober

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/cuemby/warren/internal/texts"
)

// outputLimit limits how many bytes of a probe's output are stored.
const outputLimit = 1 << 10

// clip makes text safe to store and show: short, valid UTF-8, and without control characters.
func clip(text string) string { return texts.Shorten(clean(text), outputLimit) }

func clean(text string) string { return strings.TrimSpace(texts.Clean(text, false)) }

// tail returns the end of a text, at most limit bytes.
func tail(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return "…" + texts.Tail(text, limit-len("…"))
}

// describeError describes what went wrong on a connection, without the addresses that Go's errors
// repeat.
func describeError(err error, timeout time.Duration) string {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
		return "no answer within " + timeout.String()
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "the connection was closed before the answer was complete"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	return err.Error()
}
