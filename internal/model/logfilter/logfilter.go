// Package logfilter selects log lines by a pattern and by their level (level.go). Agents use it while
// they read, and warrenctl uses it again for the logs of older agents.
package logfilter

import (
	"bytes"
	"fmt"
	"regexp"
	"sync"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// LongestLine is the number of bytes up to which readers join the parts of a long line. They filter
// and print a longer line in parts of this size.
const LongestLine = 1 << 20

// Filter selects lines. The nil Filter selects all.
type Filter struct {
	pattern *regexp.Regexp // nil for any text
	level   warrenv1.LogLevel
}

// New returns the filter of a selection, or nil if the selection has none. It returns an error if the
// pattern is wrong.
func New(s *warrenv1.LogSelection) (*Filter, error) {
	if s.GetGrep() == "" && s.GetLevel() <= debug {
		return nil, nil
	}
	f := &Filter{level: s.GetLevel()}
	if s.GetGrep() != "" {
		pattern, err := inputlimit.Regexp(s.GetGrep())
		if err != nil {
			return nil, fmt.Errorf("the pattern %q is wrong: %w", s.GetGrep(), err)
		}
		f.pattern = pattern
	}
	return f, nil
}

// Match reports whether the filter selects a line.
func (f *Filter) Match(line []byte) bool {
	if f == nil {
		return true
	}
	if bytes.IndexByte(line, escape) >= 0 || bytes.IndexByte(line, '\r') >= 0 {
		buffer := buffers.Get().(*[]byte)
		defer buffers.Put(buffer)
		*buffer = appendVisible((*buffer)[:0], line)
		line = *buffer
	}
	return (f.pattern == nil || f.pattern.Match(line)) && (f.level <= debug || levelOf(line) >= f.level)
}

const escape = 0x1b

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// appendVisible appends a line as warrenctl shows it on a terminal: without escape sequences and
// carriage returns. It removes colours itself, because texts.Clean is too slow for each line of a
// coloured log.
func appendVisible(to, line []byte) []byte {
	line = bytes.Trim(line, "\r")
	if bytes.IndexByte(line, '\r') >= 0 {
		return append(to, texts.Clean(string(line), false)...)
	}
	for rest, start := line, len(to); ; {
		at := bytes.IndexByte(rest, escape)
		if at < 0 {
			return append(to, rest...)
		}
		end := at + len("\x1b[")
		for end < len(rest) && rest[end] >= '0' && rest[end] <= '?' { // parameters (ECMA-48, 5.4)
			end++
		}
		if end >= len(rest) || rest[at+1] != '[' || rest[end] < '@' || rest[end] > '~' {
			return append(to[:start], texts.Clean(string(line), false)...)
		}
		to, rest = append(to, rest[:at]...), rest[end+1:]
	}
}
