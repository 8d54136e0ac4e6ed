//go:build linux

package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"
	"time"
)

// urgency is the reason for a check's place in the queue. Smaller values come first.
type urgency int

const (
	failed urgency = iota
	unstable
	edited
	covering
	rotating
	passed
)

func (u urgency) String() string {
	return []string{"failed", "unstable", "new or edited", "covers a change", "in rotation", "passed on this code"}[u]
}

func (r record) urgency(c *check) urgency {
	switch e := r[c.name]; {
	case e.Failed:
		return failed
	case !e.Unstable.IsZero():
		return unstable
	case e.Digests.Sources != c.digests.Sources:
		return edited
	case e.Digests.Covered != c.digests.Covered:
		return covering
	case !e.passedOn(c):
		return rotating
	}
	return passed
}

// sortQueue sorts checks by urgency, and then by the time of their last pass. The commit decides
// among checks that have never passed, so machines without a record do not all run the same ones.
func sortQueue(checks []*check, r record, commit string) {
	slices.SortFunc(checks, func(a, b *check) int {
		lotA, lotB := sha256.Sum256([]byte(commit+a.name)), sha256.Sum256([]byte(commit+b.name))
		return cmp.Or(
			cmp.Compare(r.urgency(a), r.urgency(b)),
			r[a.name].Passed.Compare(r[b.name].Passed),
			bytes.Compare(lotA[:], lotB[:]),
		)
	})
}

// expected returns how long a check will probably take.
func (r record) expected(c *check) time.Duration { return cmp.Or(r[c.name].Took, c.estimate) }

// limit returns the time after which a check counts as hanging. The three more minutes let a story
// fail by itself, with the text for which it has waited.
func (r record) limit(c *check) time.Duration {
	limit := 3*r.expected(c) + 3*time.Minute
	if e := r[c.name]; c.cached || e.Took == 0 || e.Digests.Sources != c.digests.Sources {
		return max(limit, 3*c.estimate+3*time.Minute, 10*time.Minute) // the record says little about this run
	}
	return limit
}

// preparation returns the check that makes a target.
func preparation(target string) *check {
	return &check{name: "make/" + target, command: "make " + target, estimate: preparations[target], cached: true}
}

// preparing returns how long it takes to make the targets that a check needs, except those in `made`.
func (r record) preparing(c *check, made map[string]bool) (sum time.Duration) {
	for _, target := range c.needs {
		if !made[target] {
			sum += r.expected(preparation(target))
		}
	}
	return sum
}

// choose returns the first checks of the queue that together fit into the time that is left.
func (r record) choose(queue []*check, made map[string]bool, left time.Duration) (chosen []*check) {
	made = maps.Clone(made)
	// A lane lasts at least as long as its longest check, and as its checks need side by side.
	longest, sum := map[lane]time.Duration{}, map[lane]time.Duration{}
	lasts := func(l lane, more time.Duration) time.Duration {
		return max(longest[l], more, (sum[l]+more)/time.Duration(checksAtOnce[l]))
	}
	for _, c := range queue {
		takes := r.expected(c)
		cost := r.preparing(c, made) + lasts(c.lane, takes) - lasts(c.lane, 0)
		if cost > left {
			continue
		}
		left -= cost
		longest[c.lane], sum[c.lane] = max(longest[c.lane], takes), sum[c.lane]+takes
		for _, target := range c.needs {
			made[target] = true
		}
		chosen = append(chosen, c)
	}
	return chosen
}
