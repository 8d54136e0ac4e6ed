package catalog

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// All returns all services and tasks in the form that the packet rules need, and the version of the
// endpoints. The next call of Changes returns what has changed since this call.
func (c *Catalog) All() (traffic.Set, uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.clearChanges()
	var all traffic.Set
	for _, id := range slices.Sorted(maps.Keys(c.services)) {
		s := c.services[id]
		if c.updateGap(s, time.Now()); s.endpoint != nil {
			all.Services = append(all.Services, c.serviceRules(s))
		}
	}
	for _, id := range slices.Sorted(maps.Keys(c.tasks)) {
		if t := c.tasks[id]; c.ownsAddr(t) {
			all.Tasks = append(all.Tasks, c.taskRules(t))
		}
	}
	return all, c.version
}

// Changes returns what has changed since the last call of All or Changes, and the version of the
// endpoints that includes these changes. It reports false if nothing has changed.
func (c *Catalog) Changes() (traffic.Change, uint64, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var change traffic.Change
	now := time.Now()
	c.markEndedGaps(now)
	for id := range c.changed.services {
		s := c.services[id]
		if s != nil {
			c.updateGap(s, now)
		}
		if s != nil && s.endpoint != nil {
			change.Services = append(change.Services, c.serviceRules(s))
		} else {
			change.RemovedServices = append(change.RemovedServices, id)
		}
	}
	for id := range c.changed.tasks {
		if t := c.tasks[id]; t != nil && c.ownsAddr(t) {
			change.Tasks = append(change.Tasks, c.taskRules(t))
		}
	}
	for addr := range c.changed.removed {
		change.RemovedTasks = append(change.RemovedTasks, addr)
	}
	some := len(c.changed.services)+len(c.changed.tasks)+len(c.changed.removed) > 0
	c.clearChanges()
	return change, c.version, some
}

func (c *Catalog) clearChanges() {
	c.changed.services, c.changed.tasks = map[string]struct{}{}, map[string]struct{}{}
	c.changed.removed = map[netip.Addr]struct{}{}
}

// serviceRules returns a service in the form that the packet rules need.
func (c *Catalog) serviceRules(s *service) traffic.Service {
	balanced := traffic.Service{ID: s.id, VIP: s.vip(), Fixed: s.fixedAddrs(), Held: s.gap.holds, HeldIPv6: s.gap.holds && s.gap.ipv6}
	c.setEndpoints(s, &balanced)
	for _, p := range portsOf(s.endpoint) {
		if _, taken := c.taken[specs.NewNodePort(p)]; !taken {
			port := publishedPort(specs.NewNodePort(p), p.GetTarget())
			port.KeepsClient = p.GetKeepsClient()
			balanced.Published = append(balanced.Published, port)
		}
	}
	return balanced
}

// taskRules returns a task in the form that the packet rules need.
func (c *Catalog) taskRules(t *task) traffic.Task {
	member := traffic.Task{Addr: t.addr, Local: t.local != nil, Networks: t.networks(), Internal: t.service.internal, Held: t.held()}
	if t.local == nil || !t.serving() {
		return member
	}
	for _, p := range t.local.hostPorts {
		if _, taken := c.taken[specs.NewNodePort(p)]; !taken {
			member.HostPorts = append(member.HostPorts, publishedPort(specs.NewNodePort(p), p.GetTarget()))
		}
	}
	return member
}

func publishedPort(from specs.NodePort, target uint32) traffic.Published {
	p := trafficPort(Port{from.Protocol, from.Number})
	return traffic.Published{Addr: from.Address, Port: p.Number, Target: uint16(target), Protocol: p.Protocol}
}

func trafficPort(p Port) traffic.Port {
	if p.Protocol == warrenv1.Protocol_PROTOCOL_UDP {
		return traffic.Port{Protocol: traffic.UDP, Number: uint16(p.Number)}
	}
	return traffic.Port{Protocol: traffic.TCP, Number: uint16(p.Number)}
}
