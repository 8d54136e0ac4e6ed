package runner

import (
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
)

func TestSteadyLoopIgnoresShortClockError(t *testing.T) {
	start := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	deadline := start.Add(24 * time.Hour)
	expired := false
	k := &Keyed{
		All: func(state.Snapshot) iter.Seq[string] { return slices.Values([]string{"job"}) },
		DecideSteady: func(_ state.Snapshot, _ string, now time.Time, _ time.Duration) (*state.Transaction, time.Time) {
			expired = !deadline.After(now)
			return nil, deadline
		},
	}
	s := state.NewStore().Snapshot()
	const year = 365 * 24 * time.Hour
	for _, c := range []struct {
		name           string
		elapsed, ahead time.Duration
		expired        bool
		wake           time.Duration // from now
	}{
		{"right clock", 0, 0, false, 24 * time.Hour},
		{"a year ahead", time.Hour, year, false, trustAfter},
		{"still ahead", time.Hour + time.Minute, year, false, trustAfter},
		{"right again", time.Hour + 2*time.Minute, 0, false, 22*time.Hour + 58*time.Minute},
		{"ahead again", 2 * time.Hour, year, false, trustAfter},
		{"ahead for almost long enough", 2*time.Hour + trustAfter - time.Second, year, false, trustAfter},
		{"ahead for good", 2*time.Hour + trustAfter, year, true, 0},
		{"set back", 3 * time.Hour, 0, false, 21 * time.Hour},
		{"deadline reached", 24 * time.Hour, 0, true, 0},
	} {
		k.Reset(s)
		machine := start.Add(c.elapsed + c.ahead)
		d := k.decide(s, machine, c.elapsed)
		if expired != c.expired {
			t.Errorf("%s: expired is %v, want %v", c.name, expired, c.expired)
		}
		if wake := d.Wake.Sub(machine); !c.expired && wake != c.wake {
			t.Errorf("%s: the loop sleeps for %v, want %v", c.name, wake, c.wake)
		}
	}
}
