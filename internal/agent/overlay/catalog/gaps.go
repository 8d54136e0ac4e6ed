package catalog

import (
	"net/netip"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// gap describes the first seconds after a service has lost its last serving task. In this time, new
// TCP connections wait for the next task (docs/design/endpoints.md). The gap does not end when a task
// serves again, because a task without declared ports serves before its program listens.
type gap struct {
	// served is set if the service had a serving task when its rules were last computed. ipv6 is set if
	// one of the last serving tasks has accepted IPv6.
	served, ipv6 bool
	ends         time.Time // zero if there is no gap
	holds        bool      // there is a gap, and the managers expect a task
}

// updateGap starts or ends the gap of a service, before its rules are computed.
func (c *Catalog) updateGap(s *service, now time.Time) {
	serving := c.servingTasks(s)
	switch {
	case s.gap.served && len(serving) == 0:
		s.gap.ends, c.gaps[s] = now.Add(traffic.HoldTime), struct{}{}
	case !now.Before(s.gap.ends):
		s.gap.ends, s.gap.ipv6 = time.Time{}, false
		delete(c.gaps, s)
	}
	s.gap.served, s.gap.ipv6 = len(serving) > 0, s.gap.ipv6 || slices.ContainsFunc(serving, (*task).acceptsIPv6)
	holds := !s.gap.ends.IsZero() && s.expectsTask()
	if holds == s.gap.holds {
		return
	}
	s.gap.holds = holds
	for id, t := range s.tasks {
		if t.local != nil {
			c.changed.tasks[id] = struct{}{}
		}
	}
}

func (s *service) expectsTask() bool {
	for _, t := range s.tasks {
		if t.endpoint.GetCrashing() && !t.endpoint.GetWithdrawn() {
			return false
		}
	}
	return s.endpoint.GetExpectsTasks()
}

// markEndedGaps includes the services whose gap is over in the next result of Changes.
func (c *Catalog) markEndedGaps(now time.Time) {
	for s := range c.gaps {
		if c.services[s.id] != s {
			delete(c.gaps, s)
		} else if !now.Before(s.gap.ends) {
			c.changed.services[s.id] = struct{}{}
		}
	}
}

// NextChange returns when Changes will return a change only because time has passed, or the zero Time.
func (c *Catalog) NextChange() (next time.Time) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for s := range c.gaps {
		if next.IsZero() || s.gap.ends.Before(next) {
			next = s.gap.ends
		}
	}
	return next
}

// held reports whether new connections wait at a task of this node.
func (t *task) held() bool {
	return t.local != nil && t.service.gap.holds && !t.endpoint.GetWithdrawn() && !t.ended
}

// HeldTask returns the id of the task with the address `to`, or "" if its connections do not wait.
// `admits` reports whether a connection from the address `from` may continue as soon as the program
// listens. Otherwise it must also wait until the task serves.
func (c *Catalog) HeldTask(from, to netip.Addr) (id string, admits bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	t, client := c.tasks[c.byAddr[to]], c.tasks[c.byAddr[from]]
	if t == nil || !t.held() {
		return "", true
	}
	// The members of a cluster must reach each other before they serve: see starting.
	return t.id, t.serving() || t.local.draining || client != nil && client.service == t.service
}
