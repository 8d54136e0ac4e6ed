package cron

import "time"

// horizon is the number of years that Next searches. The next February 29 on a certain day of the
// week can be 40 years away.
const horizon = 41

// Times are the times that an expression describes. The zero value has no times.
type Times struct {
	zone  *time.Location
	every time.Duration // the interval of @every; the fields below are unused then

	minutes, hours, days, months, weekdays uint64 // the allowed values, as bits
	// bothDays is set if a day must match both the day of the month and the day of the week.
	// Otherwise one of them is enough.
	bothDays bool
	// repeats is set for expressions such as */5 * * * *. Their times follow the clock of the time
	// zone even when it is changed, so that the intervals stay the same.
	repeats bool
}

// Next returns the first time after `after`, or the zero time if there is none. The times of @every
// are counted from the time `last`, or from `after` if `last` is zero.
//
// When the clock of the time zone is changed, Next behaves like Debian's cron (cron(8)). If the
// clock skips a time of the expression, Next returns the moment of the skip instead. If the clock
// shows a time twice, Next returns only the first moment. Expressions whose minute or hour starts
// with an asterisk are different: for them, Next returns exactly the moments at which the clock
// shows one of their times.
func (t *Times) Next(last, after time.Time) time.Time {
	switch {
	case t.every > 0 && last.IsZero():
		return after.Add(t.every)
	case t.every > 0:
		next := last.Add(after.Sub(last).Truncate(t.every))
		for ; !next.After(after); next = next.Add(t.every) {
		}
		for ; next.Add(-t.every).After(after); next = next.Add(-t.every) {
		}
		return next
	case t.repeats:
		return t.nextRepeated(after)
	}
	for clock := reading(after.In(t.zone)); ; clock = clock.Add(time.Minute) {
		if clock = t.match(clock); clock.IsZero() {
			return time.Time{}
		}
		if due := t.instant(clock); due.After(after) {
			return due.UTC()
		}
	}
}

// nextRepeated is Next for expressions that follow the clock. It searches each period between two
// changes of the clock separately.
func (t *Times) nextRepeated(after time.Time) time.Time {
	from := after.Truncate(time.Minute).Add(time.Minute)
	for range 4 * horizon { // the clock is changed at most four times a year
		local := from.In(t.zone)
		_, offset := local.Zone()
		_, end := local.ZoneBounds()
		clock := t.match(reading(local))
		if clock.IsZero() {
			return time.Time{}
		}
		due := clock.Add(-time.Duration(offset) * time.Second)
		if end.IsZero() || due.Before(end) {
			return due
		}
		from = end
	}
	return time.Time{}
}

// reading returns the date and time that a clock shows at a given moment. The result contains this
// date and time as if they were in UTC, rounded up to the next minute.
func reading(local time.Time) time.Time {
	clock := time.Date(local.Year(), local.Month(), local.Day(), local.Hour(), local.Minute(), 0, 0, time.UTC)
	if local.Second() > 0 || local.Nanosecond() > 0 {
		clock = clock.Add(time.Minute)
	}
	return clock
}

// instant returns the moment at which the clock of the time zone first shows a reading. If the
// clock skips this reading, it returns the moment of the skip.
func (t *Times) instant(clock time.Time) time.Time {
	// The search starts 26 hours before the reading. At that moment, no time zone shows this
	// reading yet, because time zones differ from UTC by at most 14 hours.
	for from := clock.Add(-26 * time.Hour); ; {
		local := from.In(t.zone)
		_, offset := local.Zone()
		start, end := local.ZoneBounds()
		due := clock.Add(-time.Duration(offset) * time.Second)
		switch {
		case !start.IsZero() && due.Before(start):
			return start
		case end.IsZero() || due.Before(end):
			return due
		}
		from = end
	}
}

// match returns the first reading of a clock that the fields allow, starting with `clock` itself.
// It returns the zero time if there is none.
func (t *Times) match(clock time.Time) time.Time {
	year, month, day := clock.Date()
	hour, minute := clock.Hour(), clock.Minute()
	for last := year + horizon; year <= last; {
		if m, ok := following(t.months, int(month)); !ok {
			year, month, day, hour, minute = year+1, time.January, 1, 0, 0
			continue
		} else if m != int(month) {
			month, day, hour, minute = time.Month(m), 1, 0, 0
		}
		date := time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
		if date.Month() != month { // after the last day of the month
			year, month, day, hour, minute = date.Year(), date.Month(), 1, 0, 0
			continue
		}
		if t.onDay(date) {
			if h, ok := following(t.hours, hour); ok {
				if h != hour {
					hour, minute = h, 0
				}
				if m, ok := following(t.minutes, minute); ok {
					return time.Date(year, month, day, hour, m, 0, 0, time.UTC)
				}
				if hour, minute = hour+1, 0; hour < 24 {
					continue
				}
			}
		}
		day, hour, minute = day+1, 0, 0
	}
	return time.Time{}
}

func (t *Times) onDay(date time.Time) bool {
	ofMonth, ofWeek := t.days&(1<<date.Day()) != 0, t.weekdays&(1<<date.Weekday()) != 0
	if t.bothDays {
		return ofMonth && ofWeek
	}
	return ofMonth || ofWeek
}

// Includes reports whether the minute of a moment is one of the times. It returns false for @every,
// whose times depend on the last one.
func (t *Times) Includes(moment time.Time) bool {
	minute := moment.Truncate(time.Minute)
	return t.every == 0 && t.Next(time.Time{}, minute.Add(-time.Nanosecond)).Equal(minute)
}
