//go:build linux

package main

import (
	"context"
	"slices"
	"time"
)

// watchHost records when the host is overloaded, until ctx ends. The machines of a starved lab fail as
// if they had faults that the drill does not know of.
func (d *drill) watchHost(ctx context.Context) {
	const window, limit = 5 * time.Second, 0.6
	for ctx.Err() == nil {
		from := d.now()
		before, err := d.lab.Stalled()
		pause(ctx, window)
		after, errAfter := d.lab.Stalled()
		if err != nil || errAfter != nil {
			continue // no machine runs yet, or the kernel does not measure this
		}
		if s := (span{from, d.now()}); float64(after-before) > limit*float64(max(s.to-s.from, window)) {
			d.with(func(t *timeline) { t.overloads = append(t.overloads, s) })
		}
	}
}

// overloaded reports whether an overload of the host can explain a violation. It never explains a
// lost write or a leak.
func (t *timeline) overloaded(v violation) bool {
	return v.check != 1 && v.check != 5 && slices.ContainsFunc(t.overloads, func(s span) bool {
		return span{s.from - requestTimeout, t.recovery(s.from) + deliveryTime}.contains(v.at)
	})
}

// calmRounds returns in how many rounds of actions the host was not overloaded, and the number of all
// these rounds. The first and the last round of a complete drill only arrange the tasks.
func (t *timeline) calmRounds() (calm, all int) {
	for i := 1; i < len(t.recoveries)-1; i++ {
		all++
		if !slices.ContainsFunc(t.overloads, span{t.recoveries[i-1], t.recoveries[i]}.overlaps) {
			calm++
		}
	}
	return calm, all
}
