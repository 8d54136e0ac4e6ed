// Package logfilter selects lines of output by a pattern and by their level. Agents use it while they
// read, and warrenctl uses it again for the output of older agents.
package logfilter

import (
	"bytes"
	"fmt"
	"regexp"

	"github.com/cuemby/warren/internal/inputlimit"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Filter selects lines. The nil Filter selects all.
type Filter struct {
	pattern *regexp.Regexp // nil for any text
	level   warrenv1.LogLevel
}

// New returns the filter of a selection, or nil if the selection has none. It returns an error if the
// pattern is wrong.
func New(s *warrenv1.LogSelection) (*Filter, error) {
	if s.GetGrep() == "" && s.GetLevel() <= warrenv1.LogLevel_LOG_LEVEL_DEBUG {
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
	return f == nil || (f.pattern == nil || f.pattern.Match(line)) && Level(line) >= f.level
}

// head is the part of a line in which programs write the level, in bytes.
const head = 300

var (
	// number matches the level in the JSON lines of pino and bunyan: 50 is an error
	// (https://github.com/pinojs/pino/blob/main/docs/api.md#loggerlevels-object).
	number = regexp.MustCompile(`"level":\s*([1-6])0\b`)
	// letter matches the beginning of lines that klog and glog write, such as "E1222 ": the level, the
	// month and the day.
	letter = regexp.MustCompile(`^([IWEF])[01]\d[0-3]\d `)
	words  = []struct {
		level warrenv1.LogLevel
		word  *regexp.Regexp
	}{
		{warrenv1.LogLevel_LOG_LEVEL_ERROR, regexp.MustCompile(`(?i)\b(error|err|fatal|panic|crit|critical|emerg|emergency|alert)\b`)},
		{warrenv1.LogLevel_LOG_LEVEL_WARNING, regexp.MustCompile(`(?i)\b(warn|warning)\b`)},
		{warrenv1.LogLevel_LOG_LEVEL_DEBUG, regexp.MustCompile(`(?i)\b(debug|trace)\b`)},
	}
)

// Level returns the level that a program has given a line. Most programs write it as a word near the
// beginning. A line without such a word has the level info.
func Level(line []byte) warrenv1.LogLevel {
	line = line[:min(len(line), head)]
	if found := letter.FindSubmatch(line); found != nil {
		switch found[1][0] {
		case 'W':
			return warrenv1.LogLevel_LOG_LEVEL_WARNING
		case 'I':
			return warrenv1.LogLevel_LOG_LEVEL_INFO
		}
		return warrenv1.LogLevel_LOG_LEVEL_ERROR
	}
	if bytes.HasPrefix(line, []byte("{")) {
		if found := number.FindSubmatch(line); found != nil {
			const debug, info, warning = '2', '3', '4'
			switch n := found[1][0]; {
			case n <= debug:
				return warrenv1.LogLevel_LOG_LEVEL_DEBUG
			case n == info:
				return warrenv1.LogLevel_LOG_LEVEL_INFO
			case n == warning:
				return warrenv1.LogLevel_LOG_LEVEL_WARNING
			}
			return warrenv1.LogLevel_LOG_LEVEL_ERROR
		}
	}
	for _, w := range words {
		if w.word.Match(line) {
			return w.level
		}
	}
	return warrenv1.LogLevel_LOG_LEVEL_INFO
}
