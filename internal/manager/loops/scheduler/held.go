package scheduler

import (
	"maps"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// heldTask is a waiting task that starts only when the other tasks of its slot have ended (see
// Task.held). It may use their room, so it can fit where the other tasks of its group do not.
type heldTask struct {
	boundTask
	// These are the value of view.observed and the time when no node fitted last.
	observed uint64
	triedAt  time.Time
	// follows is set if the task waits for one other task, or for a mirrored volume. The next attempt is then
	// fast, and need not wait.
	follows bool
}

// placeHeld places the held tasks, or writes why they do not fit. Such a task is tried again after a
// change of the state, at most once in reasonInterval. placeHeld returns the time of the next attempt.
func (v *view) placeHeld(s state.Snapshot, now time.Time, limit int) (wake time.Time) {
	byTaskAge := func(a, b *heldTask) int { return byAge(a.task, b.task) }
	for _, h := range slices.SortedFunc(maps.Values(v.held), byTaskAge) {
		switch due := h.triedAt.Add(reasonInterval); {
		case !h.triedAt.IsZero() && h.observed == v.observed, !h.task.GetHeld() && h.group.service.awaitsDependencies():
			continue
		case now.Before(due) && !now.Before(h.triedAt) && !h.follows:
			wake = times.Earlier(wake, due)
			continue
		case len(v.placed)+len(v.reasons) >= limit:
			return now
		}
		n, why := v.findForHeld(s, h.group, h.task, now)
		if n != nil {
			v.assign(h.group, h.task, n, now)
			continue
		}
		h.observed, h.triedAt, h.follows = v.observed, now, why.GetProvider() != nil || why.GetMirror() != nil
		if e := newExplanation(why); !e.isIn(h.task) {
			v.reasons = append(v.reasons, taskReason{h.task, e})
		}
	}
	return wake
}

// findForHeld returns the node that a held task would get after the end of the other tasks of its
// slot, or the reason why it would get none.
func (v *view) findForHeld(s state.Snapshot, g *group, t *warrenv1.Task, now time.Time) (*node, *warrenv1.Reason) {
	if v.restoring.has(t.GetServiceId()) {
		return nil, waitsForRestore
	}
	if v.runsTogether(t) {
		return v.findTogether(s, g, t, now)
	}
	v.reserveForSlot(g.service, t, -1)
	defer v.reserveForSlot(g.service, t, 1)
	if t.GetNodeId() != "" {
		n := v.nodes[t.GetNodeId()]
		if n == nil {
			return nil, notPlaceable("its node is gone")
		}
		why, _ := v.whyNotBound(boundTask{t, g}, n)
		return fitting(n, why)
	}
	if h := v.home(g, t); h.node != nil {
		return fitting(h.node, v.whyNotHome(g, t, h))
	}
	home := g.service.slots.nodeOf(t.GetSlot())
	g.service.recount(home, nil)
	defer g.service.recount(nil, home)
	if n := v.findForSharers(g, t, v.inOrder().nodes, home, now); n != nil {
		return n, nil
	}
	if n := v.allCandidates(g, home, now).take(); n != nil {
		return n, nil
	}
	return nil, v.why(g)
}

func fitting(n *node, why *warrenv1.Reason) (*node, *warrenv1.Reason) {
	if why != nil {
		return nil, why
	}
	return n, nil
}

// reserveForSlot frees what the placed tasks in t's slot use of their nodes if `by` is -1, and reserves
// it again if `by` is 1.
func (v *view) reserveForSlot(s *service, t *warrenv1.Task, by int) {
	for _, at := range s.placedInSlot(t) {
		g := s.groups[at.task.GetRevision()]
		at.node.reserve(g, by)
		v.updateOrder(at.node)
	}
}

// placedInSlot returns the tasks in t's slot that are on a node.
func (s *service) placedInSlot(t *warrenv1.Task) []location {
	if t.GetSlot() > 0 {
		return s.slots.of(t.GetSlot())
	}
	return s.onNodes[s.view.nodes[t.GetNodeId()]]
}
