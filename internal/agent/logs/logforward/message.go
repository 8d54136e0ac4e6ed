package logforward

import (
	"bytes"
	"fmt"
	"strconv"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// message is one line of output, or a part of a long line.
type message struct {
	at     time.Time
	stderr bool
	notice bool // the text is from the agent, not from the task
	text   []byte
	more   bool  // the line continues in the next message of its stream
	part   *part // nil for a whole line
}

// part describes a part of a line that is longer than a message.
type part struct {
	id      string // the same for all parts of a line
	ordinal int    // from 1 on
}

// notice returns a message of the agent for those who read a task's logs at the receiver.
func notice(at time.Time, format string, args ...any) message {
	return message{at: at, stderr: true, notice: true, text: fmt.Appendf(nil, "[warren: "+format+"]", args...)}
}

func (m message) stream() string {
	if m.stderr {
		return "stderr"
	}
	return "stdout"
}

// blank reports whether a message contains no visible text. Most receivers refuse such messages.
func (m message) blank() bool {
	return !bytes.ContainsFunc(m.text, func(r rune) bool { return r > ' ' && !unicode.IsSpace(r) })
}

// longestText returns how many bytes of a line fit into one message of the driver. It returns 0 if the
// driver sends the stored parts of 16 KiB, and marks them with the fields that Docker uses.
func (r record) longestText() int {
	switch r.Driver {
	case warrenv1.LogDriver_LOG_DRIVER_FLUENTD, warrenv1.LogDriver_LOG_DRIVER_JOURNALD:
		return 0
	case warrenv1.LogDriver_LOG_DRIVER_SYSLOG:
		// By default, rsyslog cuts messages after 8,096 bytes, including the header.
		size := r.Spec.Size("syslog-max-line-size", 7<<10)
		if to, _ := r.Spec.Address("syslog-address", ""); to.Scheme == "udp" || to.Scheme == "unixgram" || to.Host == "" {
			return min(size, 60<<10) // a datagram has at most 64 KiB
		}
		return size
	case warrenv1.LogDriver_LOG_DRIVER_GELF:
		if to, _ := r.Spec.Address("gelf-address", ""); to.Scheme == "udp" {
			return 24 << 10 // fits into gelfMaxChunks even if JSON needs six bytes for each byte
		}
	}
	return 250_000 // by default, Loki refuses lines of more than 256 KB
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
		messages = append(messages, notice(at, "output %s is missing here: the node deleted it before this receiver could be reached", missing))
	}
	limit := f.current().longestText()
	for _, m := range convert(lines, limit > 0) {
		for limit > 0 && len(m.text) > limit {
			end := limit
			for end > limit-utf8.UTFMax && !utf8.RuneStart(m.text[end]) {
				end--
			}
			first := m
			first.text, first.more, m.text = m.text[:end], true, m.text[end:]
			messages = append(messages, f.numbered(first, true))
		}
		messages = append(messages, f.numbered(m, limit > 0))
	}
	return messages
}

// convert returns a message for each stored entry, or with `join`, for each line.
func convert(lines []*warrenv1.LogLine, join bool) []message {
	messages := make([]message, 0, len(lines))
	last := map[bool]int{} // the index of the last message, by message.stderr
	now := time.Now()
	for _, line := range lines {
		stderr := line.GetStream() == warrenv1.OutputStream_OUTPUT_STREAM_STDERR
		if i, ok := last[stderr]; join && ok && messages[i].more {
			messages[i].text, messages[i].more = append(messages[i].text, line.GetLine()...), line.GetPartial()
			continue
		}
		last[stderr] = len(messages)
		// If the clock was set back, the times of stored lines continue from the old time. Receivers refuse
		// lines from the future.
		at := times.Earlier(line.GetTime().AsTime(), now)
		messages = append(messages, message{at: at, stderr: stderr, text: line.GetLine(), more: line.GetPartial()})
	}
	return messages
}

// numbered sets m.part if the message is a part of a line. With `inText`, the text also begins with a
// mark, such as "[line dk3v8x1m2c7q, part 2, end] ".
func (f *feed) numbered(m message, inText bool) message {
	before := f.parts[m.stderr]
	if before == nil && !m.more {
		return m
	}
	m.part = &part{id: strconv.FormatInt(m.at.UnixNano(), 36), ordinal: 1}
	if before != nil {
		m.part.id, m.part.ordinal = before.id, before.ordinal+1
	}
	f.parts[m.stderr] = m.part
	end := ""
	if !m.more {
		delete(f.parts, m.stderr)
		end = ", end"
	}
	if inText {
		m.text = fmt.Appendf(nil, "[line %s, part %d%s] %s", m.part.id, m.part.ordinal, end, m.text)
	}
	return m
}
