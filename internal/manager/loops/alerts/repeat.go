package alerts

import (
	"regexp"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// An open alert of a service is repeated if its problem has had another remedy for some time, because
// the old remedy can do harm: a restore would replace a database that only lacks its network. The time
// doubles with each repetition, so that causes that alternate send few messages.
const (
	firstRepeatWait = 15 * time.Second
	lastRepeatWait  = 15 * time.Minute
)

// remedyChange is what the loop has seen of the remedy of one open alert.
type remedyChange struct {
	remedy string // without times; empty while the receivers have the current remedy
	since  time.Time
	wait   time.Duration
}

// hasNewRemedy reports whether an open alert must be repeated, because its problem p has another remedy.
// A moment without a remedy, as between two attempts of a task, does not restart the wait.
func (f *findings) hasNewRemedy(p *problem, alert *warrenv1.Alert) bool {
	// Alerts without an incident come from earlier versions, whose remedies have other words.
	if !p.repeatable || p.GetRemedy() == "" || alert.GetIncident() == "" {
		return false
	}
	c := f.remedies[alert.GetKey()]
	if c == nil {
		c = &remedyChange{wait: firstRepeatWait}
		f.remedies[alert.GetKey()] = c
	}
	remedy := withoutTimes(p.GetRemedy())
	if remedy == withoutTimes(alert.GetRemedy()) {
		if remedy == c.remedy { // the repetition was stored
			c.wait = min(2*c.wait, lastRepeatWait)
		}
		c.remedy = ""
		return false
	}
	if remedy != c.remedy {
		c.remedy, c.since = remedy, f.now
	}
	return f.reached(c.since.Add(c.wait))
}

var timeOfDay = regexp.MustCompile(`(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d`)

// withoutTimes removes the times from a remedy: they get a date at midnight.
func withoutTimes(remedy string) string { return timeOfDay.ReplaceAllString(remedy, "") }

// storedRemedy returns the remedy that the state keeps to notice a change.
func (p *problem) storedRemedy() string {
	if !p.repeatable {
		return ""
	}
	return p.GetRemedy()
}
