package restic

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/cuemby/warren/internal/texts"
)

const (
	maxLine    = 64 << 10 // the rest of a line is dropped
	maxMessage = 500
)

// ErrIncomplete is restic's exit code 3. After a backup, the snapshot exists, but lacks some files.
var ErrIncomplete = errors.New("restic has left out some files")

// Summary is the result of a backup.
type Summary struct {
	Snapshot   string `json:"snapshot_id"`
	SizeBytes  int64  `json:"total_bytes_processed"`
	AddedBytes int64  `json:"data_added_packed"`
}

// Output reads what restic prints with --json, as doc/075_scripting.rst in its source describes it. The
// functions are optional, and are called one at a time.
type Output struct {
	OnProgress  func(doneBytes, totalBytes int64)
	OnFileError func(path, message string)

	mu        sync.Mutex
	summary   Summary
	code      int
	fatal     string
	fileError string // the first one
	text      string // the last line that is not JSON
}

// Writer returns a new writer for stdout or stderr.
func (o *Output) Writer() io.Writer { return &lineWriter{emit: o.read} }

func (o *Output) read(line []byte) {
	var m struct {
		Summary
		Type          string `json:"message_type"`
		Total         int64  `json:"total_bytes"`
		Saved         int64  `json:"bytes_done"`
		Restored      int64  `json:"bytes_restored"`
		Code          int
		Message, Item string
		Error         struct{ Message string }
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if json.Unmarshal(line, &m) != nil {
		o.text = cmp.Or(printable(string(line)), o.text)
		// An error about a very long path is truncated at maxLine, and is then invalid JSON. It
		// must still count as an error, because a file is missing.
		if !bytes.HasPrefix(line, []byte(`{"message_type":"error"`)) {
			return
		}
		m.Type, m.Error.Message = "error", o.text
	}
	switch m.Type {
	case "status":
		if o.OnProgress != nil {
			o.OnProgress(m.Saved+m.Restored, m.Total)
		}
	case "summary":
		o.summary = m.Summary
	case "error":
		o.fileError = cmp.Or(o.fileError, printable(m.Error.Message))
		if o.OnFileError != nil {
			o.OnFileError(m.Item, m.Error.Message)
		}
	case "exit_error":
		// Unexpected errors continue with a stack trace.
		o.code, o.fatal = m.Code, printable(strings.TrimPrefix(texts.FirstLine(m.Message), "Fatal: "))
	}
}

func printable(text string) string {
	return texts.Shorten(texts.Clean(strings.ToValidUTF8(strings.TrimSpace(text), "?"), false), maxMessage)
}

// Summary returns the result of a backup that has ended.
func (o *Output) Summary() Summary {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.summary
}

// Err takes the result of the process, and returns it with restic's own explanation.
func (o *Output) Err(exit error) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	detail := cmp.Or(o.fileError, o.text)
	if detail != "" {
		detail = " (" + detail + ")"
	}
	switch {
	case o.code == 3:
		return fmt.Errorf("%w%s", ErrIncomplete, detail)
	case o.code != 0:
		return fmt.Errorf("restic: %s%s", o.fatal, detail)
	case exit != nil:
		return fmt.Errorf("restic: %w%s", exit, detail)
	}
	return nil
}

type lineWriter struct {
	line []byte
	emit func(line []byte)
}

// Write implements io.Writer.
func (w *lineWriter) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		w.line = append(w.line, part[:min(len(part), maxLine-len(w.line))]...)
		if part[len(part)-1] == '\n' {
			w.emit(w.line)
			w.line = w.line[:0]
		}
	}
	return len(p), nil
}
