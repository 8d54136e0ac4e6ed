package logs

import (
	"bytes"
	"slices"

	"github.com/cuemby/warren/internal/model/logfilter"
)

// tailCount counts the lines that a filter selects, while a log is read from its end.
type tailCount struct {
	filter   *logfilter.Filter
	lines    [streams]tailLine // the earliest known line of each stream
	last     *tailLine         // the line of the entry that was added last, or nil
	selected int
}

// tailLine is a line whose first parts may not have been read yet.
type tailLine struct {
	parts    [][]byte // the last part first
	size     int
	decided  bool // the filter has seen all these parts
	selected bool
	number   int   // the file with the end of the line
	next     int64 // the offset after the line in this file
}

// continues reports whether an entry is an earlier part of the last line.
func (c *tailCount) continues(e entry) bool { return e.partial && c.last == &c.lines[e.stream] }

// add adds the entry that precedes all added entries.
func (c *tailCount) add(e entry, number int, next int64) {
	line := &c.lines[e.stream]
	switch {
	case !e.partial:
		*line = tailLine{parts: line.parts[:0], number: number, next: next}
	case len(line.parts) == 0 || line.selected && c.filter == nil: // the line has no end yet, or needs no decision
		return
	case line.size >= logfilter.LongestLine:
		c.last = line
		if c.decide(); line.selected {
			return
		}
		line.parts, line.size = line.parts[:0], 0
	}
	line.parts, line.size, line.decided = append(line.parts, e.text), line.size+len(e.text), false
	c.last = line
}

// decide applies the filter to the last line, and returns the number of selected lines. It decides
// again if a line of the other stream stands between the parts of a line.
func (c *tailCount) decide() int {
	line := c.last
	if line == nil || line.decided {
		return c.selected
	}
	text := line.parts[0]
	if len(line.parts) > 1 && c.filter != nil {
		parts := slices.Clone(line.parts)
		slices.Reverse(parts)
		text = bytes.Join(parts, nil)
	}
	if line.selected {
		c.selected--
	}
	if line.decided, line.selected = true, c.filter.Match(text); line.selected {
		c.selected++
	}
	return c.selected
}
