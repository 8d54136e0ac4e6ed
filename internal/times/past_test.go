package times

import (
	"strings"
	"testing"
	"time"
)

func zone(t testing.TB, name string) *time.Location {
	t.Helper()
	zone, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

// In Berlin, the clocks skipped 02:00 to 03:00 on 2026-03-29, and repeated this hour on 2026-10-25.
func TestParsePast(t *testing.T) {
	const autumn, spring = "2026-10-25T11:00:00Z", "2026-03-29T10:00:00Z"
	for _, c := range [][3]string{
		{autumn, "10m ago", "10-25 10:50:00"},
		{autumn, " 2 Hours  ago", "10-25 09:00:00"},
		{autumn, "1d", "10-24 11:00:00"},
		{autumn, "03:00", "10-25 02:00:59"},
		{autumn, "3:00:05", "10-25 02:00:05"},
		{autumn, "03:00 UTC", "10-25 03:00:59"},
		{autumn, "14:00", "10-24 12:00:59"},
		{autumn, "Yesterday 14:00", "10-24 12:00:59"},
		{autumn, "yesterday", "10-24 21:59:59"},
		{autumn, "2026-10-25", "10-25 22:59:59"},
		{autumn, "2026-10-20T10:00:00Z", "10-20 10:00:00"},
		{autumn, "2026-10-20T10:00:00.5-03:00", "10-20 13:00:00"},
		{autumn, "02:30", "10-25 01:30:59"},
		{"2026-10-25T01:10:00Z", "02:30", "10-25 00:30:59"},
		{autumn, "today 02:30", "add +02:00 for the first, or +01:00 for the second"},
		{autumn, "today 02:30 +02:00", "10-25 00:30:59"},
		{spring, "02:30", "03-28 01:30:59"},
		{spring, "2026-03-29 02:30", "skipped"},
		{autumn, "today 14:00", "future"},
		{autumn, "2027-01-01", "write a past time"},
		{autumn, "01/02/2026", "write a past time"},
		{autumn, "10", "write a past time"},
		{autumn, "", "write a past time"},
	} {
		now, _ := time.Parse(time.RFC3339, c[0])
		_, at, err := ParsePast(c[1], now.In(zone(t, "Europe/Berlin")))
		got := at.UTC().Format(time.DateTime)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c[2]) {
			t.Errorf("%q at %s: got %s, want %s", c[1], c[0], got, c[2])
		}
	}
}

func TestListedTimeChoosesItsBackup(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, name := range []string{"Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"} {
		now = now.In(zone(t, name))
		for made := now.AddDate(-1, 0, 0); made.Before(now); made = made.Add(59*time.Minute + 1234*time.Millisecond) {
			_, at, err := ParsePast(made.Format(Layout), now)
			if err != nil || at.Before(made) || at.Sub(made) >= time.Second {
				t.Fatalf("%v: got %v, %v", made, at, err)
			}
		}
	}
}

func FuzzParsePast(f *testing.F) {
	for _, text := range []string{"10m ago", "03:00", "yesterday 14:00", "2026-10-20T10:00:00.5Z", "today"} {
		f.Add(text)
	}
	now := time.Date(2026, 10, 25, 12, 0, 0, 0, zone(f, "Europe/Berlin"))
	f.Fuzz(func(t *testing.T, text string) {
		if _, at, err := ParsePast(text, now); err == nil && at.Sub(now) > 12*time.Hour {
			t.Errorf("%q is %v, which is later than today", text, at)
		}
	})
}

func TestRepeatedTimeCoversBothOccurrences(t *testing.T) {
	now := time.Date(2026, 10, 25, 9, 0, 0, 0, zone(t, "Europe/Berlin"))
	for text, want := range map[string]time.Duration{"02:30": 61 * time.Minute, "04:00": time.Minute, "yesterday": 24 * time.Hour} {
		if first, last, err := ParsePast(text, now); err != nil || last.Sub(first) != want-1 {
			t.Errorf("%s is from %v to %v (%v), want a length of %v", text, first, last, err, want)
		}
	}
}
