package cron

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// runs returns the first n times after `after`, as a clock in the time zone shows them, with the
// offset from UTC.
func runs(t *testing.T, expression, timezone, after string, n int) []string {
	t.Helper()
	zone, err := time.LoadLocation(timezone)
	if err != nil {
		t.Fatal(err)
	}
	at, err := time.Parse(time.RFC3339, after)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := Parse(expression, timezone)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for range n {
		at = parsed.Next(at, at)
		all = append(all, at.In(zone).Format("01-02 15:04 -07"))
	}
	return all
}

func TestCronNextTimes(t *testing.T) {
	const start = "2026-01-30T22:00:00Z" // a Friday
	for expression, want := range map[string]string{
		"0 3 * * *":           "01-31 03:00, 02-01 03:00, 02-02 03:00",
		"*/20 * * * *":        "01-30 22:20, 01-30 22:40, 01-30 23:00",
		"5/25 22 * * *":       "01-30 22:05, 01-30 22:30, 01-30 22:55",
		"59 23 31 * *":        "01-31 23:59, 03-31 23:59, 05-31 23:59",
		"0 0 * * Fri-Sun":     "01-31 00:00, 02-01 00:00, 02-06 00:00",
		"0 0 * * 7":           "02-01 00:00, 02-08 00:00, 02-15 00:00",
		"0 0 * JUN-aug/2 *":   "06-01 00:00, 06-02 00:00, 06-03 00:00",
		"0 9-17/4,20 * * mon": "02-02 09:00, 02-02 13:00, 02-02 17:00",
		"0 0 13 * 5":          "02-06 00:00, 02-13 00:00, 02-20 00:00", // each Friday and each 13th
		"0 0 13 * *":          "02-13 00:00, 03-13 00:00, 04-13 00:00",
		"0 0 */10 * 0":        "02-01 00:00, 03-01 00:00, 05-31 00:00", // both must match
		"@hourly":             "01-30 23:00, 01-31 00:00, 01-31 01:00",
		"@daily":              "01-31 00:00, 02-01 00:00, 02-02 00:00",
		"@weekly":             "02-01 00:00, 02-08 00:00, 02-15 00:00",
		"@monthly":            "02-01 00:00, 03-01 00:00, 04-01 00:00",
		"@Yearly":             "01-01 00:00, 01-01 00:00, 01-01 00:00",
		"@every 90m":          "01-30 23:30, 01-31 01:00, 01-31 02:30",
		"  0  3 \t * * * ":    "01-31 03:00, 02-01 03:00, 02-02 03:00",
		"0 0 29 2 *":          "02-29 00:00, 02-29 00:00, 02-29 00:00",
		"0,30 8 1 1,7 ?":      "07-01 08:00, 07-01 08:30, 01-01 08:00",
		"15 10 * * 1,3":       "02-02 10:15, 02-04 10:15, 02-09 10:15",
		"0 0 28-31 * *":       "01-31 00:00, 02-28 00:00, 03-28 00:00",
		"30 4 1,15 * 5":       "02-01 04:30, 02-06 04:30, 02-13 04:30", // the example in crontab(5)
		"0 22 * * 1-5":        "02-02 22:00, 02-03 22:00, 02-04 22:00",
		"23 0-23/2 * * *":     "01-30 22:23, 01-31 00:23, 01-31 02:23",
		"0 0 1 */3 *":         "04-01 00:00, 07-01 00:00, 10-01 00:00",
		"0 0 * 2 sat":         "02-07 00:00, 02-14 00:00, 02-21 00:00",
		"@every 24h":          "01-31 22:00, 02-01 22:00, 02-02 22:00",
		"@every 1d":           "01-31 22:00, 02-01 22:00, 02-02 22:00",
		"1-3 22 30 1 *":       "01-30 22:01, 01-30 22:02, 01-30 22:03",
		"0 12 31 1-6/2 *":     "01-31 12:00, 03-31 12:00, 05-31 12:00",
		"0 6 * * tue,THU":     "02-03 06:00, 02-05 06:00, 02-10 06:00",
		"0 0 1-7 * */7":       "02-01 00:00, 03-01 00:00, 04-05 00:00", // the first Sunday of each month
		"*/15 23 * * 5":       "01-30 23:00, 01-30 23:15, 01-30 23:30",
		"59 23 30 1 fri":      "01-30 23:59, 01-01 23:59, 01-08 23:59",
		"0 0 31 12 *":         "12-31 00:00, 12-31 00:00, 12-31 00:00",
	} {
		got := runs(t, expression, "", start, 3)
		for i := range got {
			got[i] = strings.TrimSuffix(got[i], " +00")
		}
		if text := strings.Join(got, ", "); text != want {
			t.Errorf("%q: got %s, want %s", expression, text, want)
		}
	}
}

// The expected times are those of Debian's cron (cron(8)). In Berlin, the clock skips the times
// from 02:00 to 02:59 on 29 March 2026, and shows these times twice on 25 October. On Lord Howe
// Island, the clock changes by only 30 minutes.
func TestCronTimesWhenDaylightSavingChanges(t *testing.T) {
	for _, c := range []struct{ expression, timezone, after, want string }{
		{"30 2 * * *", "Europe/Berlin", "2026-03-28T00:00:00Z", "03-28 02:30 +01, 03-29 03:00 +02, 03-30 02:30 +02"},
		{"0,30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", "03-29 03:00 +02, 03-30 02:00 +02, 03-30 02:30 +02"},
		{"30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", "10-25 02:30 +02, 10-26 02:30 +01, 10-27 02:30 +01"},
		{"30 2 * * *", "Europe/Berlin", "2026-10-25T01:10:00Z", "10-26 02:30 +01, 10-27 02:30 +01, 10-28 02:30 +01"},
		{"0 3 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", "10-25 03:00 +01, 10-26 03:00 +01, 10-27 03:00 +01"},
		{"*/30 * * * *", "Europe/Berlin", "2026-03-29T00:20:00Z", "03-29 01:30 +01, 03-29 03:00 +02, 03-29 03:30 +02"},
		{"*/30 * * * *", "Europe/Berlin", "2026-10-25T00:20:00Z", "10-25 02:30 +02, 10-25 02:00 +01, 10-25 02:30 +01"},
		{"@hourly", "Europe/Berlin", "2026-10-24T23:30:00Z", "10-25 02:00 +02, 10-25 02:00 +01, 10-25 03:00 +01"},
		{"@daily", "America/Santiago", "2026-09-05T12:00:00Z", "09-06 01:00 -03, 09-07 00:00 -03, 09-08 00:00 -03"},
		{"15 2 * * *", "Australia/Lord_Howe", "2026-10-03T00:00:00Z", "10-04 02:30 +11, 10-05 02:15 +11, 10-06 02:15 +11"},
		{"0 3 * * *", "Asia/Kolkata", "2026-03-28T00:00:00Z", "03-29 03:00 +05, 03-30 03:00 +05, 03-31 03:00 +05"},
		{"@every 1h", "Europe/Berlin", "2026-03-29T00:30:00Z", "03-29 03:30 +02, 03-29 04:30 +02, 03-29 05:30 +02"},
	} {
		if got := strings.Join(runs(t, c.expression, c.timezone, c.after, 3), ", "); got != c.want {
			t.Errorf("%s in %s after %s: got %s, want %s", c.expression, c.timezone, c.after, got, c.want)
		}
	}
}

func TestCronErrorsContainFieldAndExample(t *testing.T) {
	for _, c := range []struct{ expression, timezone, want string }{
		{"61 * * * *", "", `the minute "61" contains "61", which is not from 0 to 59: write for example 30, 0-29 or */5`},
		{"0 24 * * *", "", `the hour "24" contains "24", which is not from 0 to 23: write for example 3`},
		{"0 0 0 * *", "", `the day of the month "0"`},
		{"0 0 * 13 *", "", `the month "13"`},
		{"0 0 * * monday", "", `the day of the week "monday" contains "monday"`},
		{"0 17-9 * * *", "", `the hour "17-9" has the range 17-9, which ends before it starts`},
		{"*/0 * * * *", "", `has the step "0", which is not a number from 1 to 59`},
		{"1, * * * *", "", `the minute "1," contains ""`},
		{"0 3 * *", "", `has 4 fields instead of five`},
		{"0 0 3 * * *", "", `has 6 fields instead of five: minute, hour, day of the month, month and day of the week, such as 0 3 * * * for 3:00 every day; there is no field for seconds`},
		{"", "", `has 0 fields`},
		{"0 0 30 2 *", "", `never happens`},
		{"@reboot", "", `"@reboot" is not known: write @hourly`},
		{"@every", "", `@every needs one duration`},
		{"@every day", "", `"day" is not a duration: write for example @every 90m`},
		{"@every 1s", "", `the shortest interval is 10s`},
		{"@every 90.5s", "", `must be whole seconds`},
		{"@daily", "Europe/Bonn", `there is no time zone "Europe/Bonn": write a name such as Europe/Berlin`},
		{"@daily", "Local", `the time zone must have a name`},
		{"@daily", "../etc/passwd", `there is no time zone`},
	} {
		if _, err := Parse(c.expression, c.timezone); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q %q: got %v, want %s", c.expression, c.timezone, err, c.want)
		}
	}
}

// The times of @every keep their intervals when runs were missed, or when a clock was set back.
func TestCronIntervalsStartAtLastScheduledTime(t *testing.T) {
	every, err := Parse("@every 10m", "")
	if err != nil {
		t.Fatal(err)
	}
	last := time.Date(2026, 1, 1, 0, 3, 0, 0, time.UTC)
	for after, want := range map[time.Duration]time.Duration{
		0: 10 * time.Minute, 9 * time.Minute: 10 * time.Minute, 10 * time.Minute: 20 * time.Minute, 65 * time.Minute: 70 * time.Minute,
		-time.Minute: 0, -10 * time.Minute: 0, -61 * time.Minute: -time.Hour,
	} {
		if got := every.Next(last, last.Add(after)).Sub(last); got != want {
			t.Errorf("%v after the last time, the next one is after %v, want %v", after, got, want)
		}
	}
}

// zones contains time zones with all kinds of clock changes.
var zones = []string{"", "Europe/Berlin", "America/New_York", "America/Santiago", "Australia/Lord_Howe", "Africa/Casablanca", "Pacific/Apia", "Asia/Kathmandu", "Asia/Gaza"}

// Next returns the same times as a search that looks at every minute.
func TestCronNextTimeMatchesCheckOfEveryMinute(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		part := func(name string, choices ...string) string { return rapid.SampledFrom(choices).Draw(t, name) }
		expression := fmt.Sprintf("%s %s %s %s %s", part("minute", "*", "*/20", "0", "0,30", "59", "15-45/15"), part("hour", "*", "*/2", "0", "1-3", "2", "0,23"),
			part("day", "*", "*/2", "1", "25-31"), part("month", "*", "3,10", "*/2"), part("weekday", "*", "0", "sat,sun", "1-5"))
		timezone := rapid.SampledFrom(zones).Draw(t, "zone")
		parsed, err := Parse(expression, timezone)
		if err != nil {
			t.Fatal(err)
		}
		// Start shortly before a change of the clock, if the time zone has one in that year.
		after := time.Date(rapid.IntRange(2000, 2030).Draw(t, "year"), 1, 1, 0, 0, 0, 0, time.UTC).In(parsed.zone)
		for range rapid.IntRange(0, 2).Draw(t, "changes") {
			if _, end := after.ZoneBounds(); !end.IsZero() {
				after = end
			}
		}
		after = after.Add(-time.Duration(rapid.IntRange(0, 4*3600).Draw(t, "seconds before")) * time.Second)
		next := parsed.Next(time.Time{}, after)
		limit := after.Add(4 * 24 * time.Hour)
		want := search(parsed, after, limit)
		if next.After(limit) {
			next = time.Time{}
		}
		if !next.Equal(want) {
			t.Fatalf("%s in %s after %v: got %v, want %v", expression, timezone, after, next.In(parsed.zone), want.In(parsed.zone))
		}
	})
}

// search returns the first time after `after` at which cron would start a job. It looks at every
// minute, as cron does: a minute is due if the clock shows an allowed time, or has just skipped one.
func search(t *Times, after, limit time.Time) time.Time {
	allowed := func(clock time.Time) bool {
		return t.months&(1<<clock.Month()) != 0 && t.onDay(clock) && t.hours&(1<<clock.Hour()) != 0 && t.minutes&(1<<clock.Minute()) != 0
	}
	clockAt := func(at time.Time) time.Time {
		local := at.In(t.zone)
		return time.Date(local.Year(), local.Month(), local.Day(), local.Hour(), local.Minute(), 0, 0, time.UTC)
	}
	// shown is the latest time that the clock has shown so far. The search starts long before
	// `after`, so that it knows this time.
	shown := time.Time{}
	for at := after.Truncate(time.Minute).Add(-30 * time.Hour); !at.After(limit); at = at.Add(time.Minute) {
		clock := clockAt(at)
		due := t.repeats && allowed(clock)
		if !t.repeats && !shown.IsZero() {
			for c := shown.Add(time.Minute); !c.After(clock); c = c.Add(time.Minute) {
				due = due || allowed(c)
			}
		}
		if clock.After(shown) {
			shown = clock
		}
		if due && at.After(after) {
			return at
		}
	}
	return time.Time{}
}

func FuzzCronParse(f *testing.F) {
	for _, seed := range []string{"0 3 * * *", "*/5 1-3,7 1 jan sun-sat/2", "@every 1h", "@daily", "? ? ? ? ?", "0 0 31 2 *", "-1 /5 1- , *"} {
		f.Add(seed, "Europe/Berlin")
	}
	start := time.Date(2026, 3, 29, 0, 59, 30, 0, time.UTC)
	f.Fuzz(func(t *testing.T, expression, timezone string) {
		if !slices.Contains(zones, timezone) {
			timezone = ""
		}
		parsed, err := Parse(expression, timezone)
		if err != nil {
			return
		}
		for at, i := start, 0; i < 3; i++ {
			next := parsed.Next(at, at)
			if !next.After(at) {
				t.Fatalf("%q: after %v comes %v", expression, at, next)
			}
			at = next
		}
	})
}
