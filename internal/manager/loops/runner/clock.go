package runner

import "time"

const (
	// If the machine's clock is set ahead, a steady loop uses the new time only after the clock has
	// stayed ahead for trustAfter.
	trustAfter = 10 * time.Minute
	// If the clock is set ahead by at most smallStep, a steady loop uses the new time immediately.
	smallStep = time.Second
)

// steadyClock follows the machine's clock. But if the clock is set ahead, steadyClock ignores this
// until the clock has stayed ahead for trustAfter. It detects such a step by comparing the clock
// with the monotonic clock, which nobody can set.
type steadyClock struct {
	first  time.Time     // the first reading
	origin time.Time     // the time of the first reading, as the accepted clock would show it
	trust  time.Duration // when to accept a step, measured from the first reading; 0 if there is none
}

// at returns the time to use if the machine's clock shows the given time, and `elapsed` has passed
// since the first reading. It also returns how far the machine's clock is ahead of this time.
func (c *steadyClock) at(machine time.Time, elapsed time.Duration) (now time.Time, ahead time.Duration) {
	origin := machine.Add(-elapsed)
	ahead = origin.Sub(c.origin)
	if c.origin.IsZero() || ahead <= smallStep || c.trust > 0 && elapsed >= c.trust {
		c.origin, c.trust = origin, 0
		return machine, 0
	}
	if c.trust == 0 {
		c.trust = elapsed + trustAfter
	}
	return machine.Add(-ahead), ahead
}
