package progress

import (
	"strings"
	"time"
	"unicode"
)

// Without a terminal, a change of state is printed at once. Other progress is printed after countGap.
// This time doubles up to countGapMax while the state stays the same.
const (
	countGap    = 10 * time.Second
	countGapMax = 30 * time.Second
)

// states contains the states that have been printed. Texts that differ only in their numbers describe
// the same state, such as the megabytes of a pull, or the same problem in another slot.
type states map[string]bool

// add adds the states that the texts describe, and reports whether one of them is new. It ignores empty
// texts.
func (s states) add(texts ...string) (isNew bool) {
	for _, text := range texts {
		state := strings.Map(func(r rune) rune {
			if unicode.IsDigit(r) {
				return -1
			}
			return r
		}, text)
		if text != "" && !s[state] {
			s[state], isNew = true, true
		}
	}
	return isNew
}

// Pace selects the lines of a command's progress that are printed without a terminal. The zero value is
// ready for use.
type Pace struct {
	printed states
	last    string
	at      time.Time
}

// Due reports whether a line is printed now: it describes a new state, or other progress after countGap.
func (p *Pace) Due(line string, now time.Time) bool {
	if p.printed == nil {
		p.printed = states{}
	}
	due := p.printed.add(line) || line != "" && line != p.last && now.Sub(p.at) >= countGap
	if due {
		p.last, p.at = line, now
	}
	return due
}
