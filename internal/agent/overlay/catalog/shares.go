package catalog

import (
	"net/netip"
	"slices"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// shares divides the serving tasks of a service into groups. Normally, all tasks are in one group.
// But the service's endpoint can list revisions with percentages. Then the tasks of each listed
// revision are one group, and the percentage is the weight of this group. If a listed revision has
// no serving tasks, its percentage is divided among the other listed revisions. A revision with 0
// percent receives connections only if no other listed revision has serving tasks. A revision that
// is not listed receives connections only if no listed revision has serving tasks.
func (s *service) shares(all []*task) []share {
	if len(s.endpoint.GetShares()) == 0 {
		return []share{{1, all}}
	}
	var parts []share
	var reserve []*task
	for _, of := range s.endpoint.GetShares() {
		var tasks []*task
		for _, t := range all {
			if t.revision() == of.GetRevision() {
				tasks = append(tasks, t)
			}
		}
		switch {
		case len(tasks) == 0:
		case of.GetPercent() == 0:
			reserve = append(reserve, tasks...)
		default:
			parts = append(parts, share{min(of.GetPercent(), 100), tasks})
		}
	}
	switch {
	case len(parts) > 0:
		return parts
	case len(reserve) > 0:
		return []share{{1, reserve}}
	}
	return []share{{1, all}}
}

// starting returns the starting tasks of a service if none of its tasks serves. Programs that form a
// cluster must reach each other before they are ready: Kafka, for example, opens the port for its
// clients only after its quorum has formed. So these tasks receive the connections to the service's
// VIP, and its names lead to them, but neither its published ports nor its routes.
func (c *Catalog) starting(s *service) []*task {
	var all []*task
	for _, t := range s.tasks {
		switch {
		case !c.ownsAddr(t):
		case t.serving():
			return nil
		case t.endpoint.GetStarting():
			all = append(all, t)
		}
	}
	return all
}

// share is a group of tasks of one service. The groups receive the service's connections in
// proportion to their weights.
type share struct {
	weight uint32
	tasks  []*task
}

func (s share) addrs() []netip.Addr {
	addrs := make([]netip.Addr, 0, len(s.tasks))
	for _, t := range s.tasks {
		addrs = append(addrs, t.addr)
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return addrs
}

// setEndpoints adds the endpoints of the service s to `balanced`, which describes s for the packet
// rules. It adds the tasks that receive the connections, the ports on which some of these tasks do
// not listen, and the ports of tasks that differ from the targets of the published ports.
func (c *Catalog) setEndpoints(s *service, balanced *traffic.Service) {
	parts := s.shares(c.targets(s))
	starting := c.starting(s)
	balanced.Starting = share{tasks: starting}.addrs()
	for _, t := range starting {
		if c.ipv6.IsValid() && !t.acceptsIPv6() {
			balanced.IPv4Only = append(balanced.IPv4Only, t.addr)
		}
	}
	mixed := mixedPorts(parts)
	for _, part := range parts {
		for _, t := range part.tasks {
			t.setTargets(balanced)
			if c.ipv6.IsValid() && !t.acceptsIPv6() {
				balanced.IPv4Only = append(balanced.IPv4Only, t.addr)
			}
			for _, p := range t.closedAmong(mixed) {
				if balanced.Closed == nil {
					balanced.Closed = map[traffic.Port][]netip.Addr{}
				}
				balanced.Closed[trafficPort(p)] = append(balanced.Closed[trafficPort(p)], t.addr)
			}
		}
	}
	for _, addrs := range balanced.Closed {
		slices.SortFunc(addrs, netip.Addr.Compare)
	}
	if len(parts) == 1 {
		balanced.Endpoints = parts[0].addrs()
		return
	}
	for _, part := range parts {
		balanced.Shares = append(balanced.Shares, traffic.Share{Weight: part.weight, Endpoints: part.addrs()})
	}
}

// revision returns the task's revision. For a task of this node, the node knows the revision before
// the managers send it.
func (t *task) revision() uint64 {
	if t.local != nil && t.local.revision > 0 {
		return t.local.revision
	}
	return t.endpoint.GetRevision()
}
