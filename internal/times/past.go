package times

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// clockSkew is how far the managers' clocks may be ahead of the user's.
const clockSkew = 5 * time.Minute

// Layout formats a time so that ParsePast reads it back.
const Layout = "2006-01-02 15:04:05 -07:00"

// ErrNoTime is the error of ParsePast for a text in an unknown format.
var ErrNoTime = errors.New("write a past time such as '10m ago', 03:00, 'yesterday 14:00' or '2026-11-23 14:00'")

// ParsePast parses a past time in the zone of `now`. It returns the first and the last moment of the day,
// minute or second that the text names. If the clocks were set back, a time without a date reaches from its
// first occurrence to its second.
func ParsePast(text string, now time.Time) (first, last time.Time, err error) {
	text = strings.ToLower(strings.Join(strings.Fields(text), " "))
	if ago, err := ParseDuration(shortUnits.Replace(strings.TrimSuffix(text, " ago"))); err == nil || text == "now" {
		return now.Add(-ago), now.Add(-ago), nil
	}
	day := func(ago int) string {
		return time.Date(now.Year(), now.Month(), now.Day()-ago, 0, 0, 0, 0, time.UTC).Format(time.DateOnly)
	}
	text = strings.NewReplacer("today", day(0), "yesterday", day(1), "utc", "Z", "z", "Z", "t", " ").Replace(text)
	if _, err := time.Parse(time.DateOnly, text); err == nil && text <= day(0) {
		if ends, unit := moments(text+" 23:59", now.Location()); ends != nil {
			end := ends[len(ends)-1]
			return time.Date(end.Year(), end.Month(), end.Day(), 0, 0, 0, 0, now.Location()), end.Add(unit - 1), nil
		}
	}
	for ago := range 3 { // a time without a date; the clocks may have skipped it yesterday
		starts, unit := moments(day(ago)+" "+text, now.Location())
		for _, start := range slices.Backward(starts) {
			if !start.After(now) {
				return starts[0], start.Add(unit - 1), nil
			}
		}
	}
	switch starts, unit := moments(text, now.Location()); {
	case unit == 0:
		return now, now, ErrNoTime
	case len(starts) == 0:
		return now, now, errors.New("the clocks skipped this time when daylight saving time began: name an earlier or later one")
	case len(starts) > 1:
		return now, now, fmt.Errorf("this time occurred twice, because the clocks were set back: add %s for the first, "+
			"or %s for the second", starts[0].Format("-07:00"), starts[1].Format("-07:00"))
	case starts[0].After(now.Add(clockSkew)):
		return now, now, fmt.Errorf("this time is in the future: it is now %s", now.Format(Layout))
	default:
		return starts[0], starts[0].Add(unit - 1), nil
	}
}

var shortUnits = strings.NewReplacer(" seconds", "s", " second", "s", " minutes", "m", " minute", "m", " min", "m",
	" hours", "h", " hour", "h", " days", "d", " day", "d", " weeks", "w", " week", "w")

// moments returns the moments, in order, at which the clocks of a zone show a date and time, and the
// text's smallest unit. The unit is 0 if the text is invalid.
func moments(text string, zone *time.Location) (all []time.Time, unit time.Duration) {
	layout, unit := "2006-01-02 15:04", time.Minute
	for range 2 {
		for _, offset := range []string{"Z07:00", " Z07:00", "Z0700", " Z0700"} {
			if t, err := time.Parse(layout+offset, text); err == nil {
				return []time.Time{t}, unit
			}
		}
		if shown, err := time.Parse(layout, text); err == nil {
			for _, days := range []int{-1, 1} { // the offsets before and after a change of the clocks
				_, offset := shown.AddDate(0, 0, days).In(zone).Zone()
				t := shown.Add(-time.Duration(offset) * time.Second).In(zone)
				if _, actual := t.Zone(); actual == offset {
					all = append(all, t)
				}
			}
			return slices.CompactFunc(all, time.Time.Equal), unit
		}
		layout, unit = time.DateTime, time.Second
		if strings.ContainsAny(text, ".,") {
			unit = time.Nanosecond
		}
	}
	return nil, 0
}
