//go:build linux

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// step is an action with the random choices for one run of it.
type step struct {
	*action
	machine string
	delay   time.Duration // from the start of the round
	// length is how long a fault or a drain lasts. If it is 0, it lasts until Warren has reported it.
	length  time.Duration
	variant int // any number, for the action's own choices
}

func (s step) String() string {
	text := s.name
	if s.on != nil {
		text += " of " + s.machine
	}
	return text
}

// planner chooses the rounds of a drill. The rounds depend only on the seed and the list of actions.
type planner struct {
	random  *rand.Rand
	actions []*action
	// deck contains the actions that have not begun a round since the last shuffle. So all actions
	// run before any begins a second round.
	deck []*action
}

// newPlanner returns a planner for the actions whose names are in a list with commas, or for all.
func newPlanner(seed uint64, only string) (*planner, error) {
	p := &planner{random: rand.New(rand.NewPCG(seed, 0))}
	chosen := actionNames()
	if only != "" {
		chosen = strings.Split(only, ",")
	}
	for _, name := range chosen {
		i := slices.Index(actionNames(), name)
		if i < 0 {
			return nil, fmt.Errorf("unknown action %q: the actions are %s", name, strings.Join(actionNames(), ", "))
		}
		p.actions = append(p.actions, &actions[i])
	}
	return p, nil
}

// next returns the steps of the next round: one, or two that run at the same time.
func (p *planner) next() []step {
	if len(p.deck) == 0 {
		p.deck = slices.Clone(p.actions)
		p.random.Shuffle(len(p.deck), func(i, j int) { p.deck[i], p.deck[j] = p.deck[j], p.deck[i] })
	}
	first := p.step(p.deck[0])
	p.deck = p.deck[1:]
	second := p.step(p.actions[p.random.IntN(len(p.actions))])
	if p.random.IntN(3) == 0 || conflict(first, second) {
		return []step{first}
	}
	// Either step can be the later one.
	steps := []step{first, second}
	steps[p.random.IntN(2)].delay = time.Duration(p.random.Int64N(int64(5 * time.Second)))
	return steps
}

func (p *planner) step(a *action) step {
	s := step{action: a, variant: p.random.IntN(1000)}
	if a.on != nil {
		s.machine = a.on[p.random.IntN(len(a.on))]
	}
	if p.random.IntN(3) == 0 {
		s.length = time.Second + time.Duration(p.random.Int64N(int64(9*time.Second)))
	}
	return s
}

// conflict reports whether two steps cannot run at the same time. Two faults must not affect the same
// machine, and must leave a majority of the managers, without which Warren sends no alerts.
func conflict(a, b step) bool {
	if a.uses == everything || b.uses == everything {
		return true
	}
	// A backup that fails deletes its local copy, after which the disk is no longer full.
	if both := a.name + " " + b.name; strings.Contains(both, "stack-backup") && words("disk-full|no-inodes").MatchString(both) {
		return true
	}
	if a.uses == machines && b.uses == machines {
		return (a.machine == worker) == (b.machine == worker)
	}
	return a.uses == b.uses
}
