package cron

import (
	"errors"
	"fmt"
	"math/bits"
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/times"
)

// shortest is the minimum interval of @every. With a shorter interval, the cluster would have too
// many jobs, because each run creates a job that is kept for a while.
const shortest = 10 * time.Second

// nicknames are the names for common expressions, as in crontab(5).
var nicknames = map[string]string{
	"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
	"@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
}

// field describes one of the five fields of an expression.
type field struct {
	name        string
	first, last int
	names       []string // the names of the values, from the first one
	example     string
}

var fields = [5]field{
	{name: "minute", first: 0, last: 59, example: "30, 0-29 or */5"},
	{name: "hour", first: 0, last: 23, example: "3, 9-17 or */2"},
	{name: "day of the month", first: 1, last: 31, example: "1, 1-7 or */2"},
	{name: "month", first: 1, last: 12, example: "1, jan or 6-8", names: []string{"jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"}},
	{name: "day of the week", first: 0, last: 7, example: "1, mon-fri or sat,sun", names: []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}},
}

// Parse returns the times that an expression describes: five fields as in crontab(5), @hourly,
// @daily, @weekly, @monthly, @yearly, or @every with a duration. The time zone has a name such as
// Europe/Berlin; an empty name means UTC. The error says which part is wrong, with an example.
func Parse(expression, timezone string) (*Times, error) {
	zone, err := location(timezone)
	if err != nil {
		return nil, err
	}
	t := &Times{zone: zone}
	text := strings.Fields(expression)
	if len(text) > 0 && strings.HasPrefix(text[0], "@") {
		if strings.EqualFold(text[0], "@every") {
			t.every, err = interval(text[1:])
			return t, err
		}
		known := nicknames[strings.ToLower(text[0])]
		if known == "" || len(text) > 1 {
			return nil, fmt.Errorf("%q is not known: write @hourly, @daily, @weekly, @monthly, @yearly, @every 90m, or five fields such as 0 3 * * *", expression)
		}
		text = strings.Fields(known)
	}
	if len(text) != len(fields) {
		hint := ""
		if len(text) == len(fields)+1 {
			hint = "; there is no field for seconds"
		} else if len(text) == 1 {
			hint = "; for an interval, write '@every 15m'"
		}
		return nil, fmt.Errorf("%q has %d fields instead of five: minute, hour, day of the month, month and day of the week, such as 0 3 * * * for 3:00 every day%s", expression, len(text), hint)
	}
	var sets [5]uint64
	for i, f := range fields {
		if sets[i], err = f.parse(text[i]); err != nil {
			return nil, fmt.Errorf("the %s %q %w: write for example %s", f.name, text[i], err, f.example)
		}
	}
	t.minutes, t.hours, t.days, t.months, t.weekdays = sets[0], sets[1], sets[2], sets[3], sets[4]
	if t.weekdays&(1<<7) != 0 { // 7 is Sunday, too
		t.weekdays |= 1
	}
	// As in cron, a field counts as unrestricted if it starts with an asterisk, even if a step
	// follows (Debian's cron, entry.c).
	star := func(i int) bool { return text[i][0] == '*' || text[i][0] == '?' }
	t.bothDays = star(2) || star(4)
	t.repeats = star(0) || star(1)
	if t.Next(time.Time{}, time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return nil, fmt.Errorf("%q never happens: no month in it has that day; write for example 0 3 28 2 *", expression)
	}
	return t, nil
}

// location returns a time zone. Unlike time.LoadLocation, it refuses the name Local, because this
// name would mean another time zone on each machine.
func location(name string) (*time.Location, error) {
	if strings.EqualFold(name, "local") {
		return nil, errors.New("the time zone must have a name, such as Europe/Berlin, because the managers' own time zones can differ")
	}
	zone, err := time.LoadLocation(name)
	if err == nil {
		return zone, nil
	}
	if _, missing := time.LoadLocation("Europe/Berlin"); missing != nil {
		return nil, fmt.Errorf("the manager's machine has no time zones, so %q is not known: install the package tzdata on all managers, or use UTC", name)
	}
	return nil, fmt.Errorf("there is no time zone %q: write a name such as Europe/Berlin or America/New_York; `timedatectl list-timezones` lists them", name)
}

func interval(text []string) (time.Duration, error) {
	if len(text) != 1 {
		return 0, errors.New("@every needs one duration, such as @every 90m")
	}
	d, err := times.ParseDuration(text[0])
	switch {
	case err != nil:
		return 0, fmt.Errorf("%q is not a duration: write for example @every 90m, @every 1h30m or @every 2d", text[0])
	case d < shortest:
		return 0, fmt.Errorf("@every %s is too often: the shortest interval is %v", text[0], shortest)
	case d%time.Second != 0:
		return 0, fmt.Errorf("@every %s must be whole seconds, such as @every 90s", text[0])
	}
	return d, nil
}

// parse returns the set of values that a field allows, as bits.
func (f field) parse(text string) (set uint64, err error) {
	for part := range strings.SplitSeq(text, ",") {
		some, err := f.parsePart(part)
		if err != nil {
			return 0, err
		}
		set |= some
	}
	return set, nil
}

// parsePart parses one element of a list: a value, a range or an asterisk, with or without a step.
func (f field) parsePart(text string) (set uint64, err error) {
	text, stepText, stepped := strings.Cut(text, "/")
	step := 1
	if stepped {
		if step, err = strconv.Atoi(stepText); err != nil || step < 1 || step > f.last {
			return 0, fmt.Errorf("has the step %q, which is not a number from 1 to %d", stepText, f.last)
		}
	}
	lowText, highText, ranged := strings.Cut(text, "-")
	low, high := f.first, f.last
	switch text {
	case "*", "?":
		if f.last == 7 {
			high = 6 // Sunday must not count twice
		}
	default:
		if low, err = f.value(lowText); err != nil {
			return 0, err
		}
		switch {
		case ranged:
			if high, err = f.value(highText); err != nil {
				return 0, err
			}
			if high == 0 && f.last == 7 && low > 0 {
				high = 7 // a range such as fri-sun
			}
		case !stepped: // with a step, such as 5/15, a value means the range from there
			high = low
		}
	}
	if low > high {
		return 0, fmt.Errorf("has the range %s, which ends before it starts", text)
	}
	for v := low; v <= high; v += step {
		set |= 1 << v
	}
	return set, nil
}

func (f field) value(text string) (int, error) {
	for i, name := range f.names {
		if strings.EqualFold(text, name) {
			return f.first + i, nil
		}
	}
	v, err := strconv.ParseUint(text, 10, 8)
	if err != nil || int(v) < f.first || int(v) > f.last {
		return 0, fmt.Errorf("contains %q, which is not from %d to %d", text, f.first, f.last)
	}
	return int(v), nil
}

// following returns the smallest element of a set that is at least v, or false if there is none.
func following(set uint64, v int) (int, bool) {
	rest := set >> v << v
	return bits.TrailingZeros64(rest), rest != 0
}
