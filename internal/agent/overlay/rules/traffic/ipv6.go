package traffic

import (
	"net/netip"
	"slices"

	"github.com/cuemby/warren/internal/model/dualstack"
)

// The facts for IPv6 follow from the same services and tasks as those for IPv4. The functions in this
// file convert nodes and changes. A node has separate Facts for each IP version.

// ForIPv4 returns the node without its IPv6 addresses.
func (n Node) ForIPv4() Node {
	n.IPv6, n.PublicIPv6 = netip.Prefix{}, netip.Prefix{}
	return n
}

// ForIPv6 returns the node with its IPv6 addresses in place of its IPv4 addresses. PublicIPv6 is then
// only the part of the range that contains the tasks' addresses: it has as many addresses as Subnet.
func (n Node) ForIPv6() Node {
	n.Addr = dualstack.Addr(n.IPv6, n.Addr)
	n.PublicIPv6 = dualstack.PublicPrefix(n.PublicIPv6, n.Subnet)
	n.Subnet, n.NodeRange, n.VIPRange = dualstack.Prefix(n.IPv6, n.Subnet), dualstack.Prefix(n.IPv6, n.NodeRange), dualstack.Prefix(n.IPv6, n.VIPRange)
	return n
}

// PublicAddr returns the public address of a task on this node, or the zero Addr if it has none. The node
// must be a result of ForIPv6. See dualstack.PublicAddr.
func (n Node) PublicAddr(task netip.Addr) netip.Addr { return moveHost(task, n.Subnet, n.PublicIPv6) }

// OverlayAddr returns the address on the overlay that belongs to a public address of a task on this node.
// It returns all other addresses unchanged. The node must be a result of ForIPv6.
func (n Node) OverlayAddr(addr netip.Addr) netip.Addr {
	if task := moveHost(addr, n.PublicIPv6, n.Subnet); task.IsValid() {
		return task
	}
	return addr
}

// moveHost returns the address that has the same host part in the range `to` as addr has in the range
// `from`. Both ranges have the same size. moveHost returns the zero Addr if one of them is missing, or if
// addr is not in the range `from`.
func moveHost(addr netip.Addr, from, to netip.Prefix) netip.Addr {
	if !to.IsValid() || !from.IsValid() || !from.Contains(addr) {
		return netip.Addr{}
	}
	host, moved := addr.As16(), to.Addr().As16()
	network := from.Addr().As16()
	for i := range moved {
		moved[i] |= host[i] ^ network[i]
	}
	return netip.AddrFrom16(moved)
}

// ForIPv4 returns the part of a change that exists in IPv4: it lacks the ports that are published only on
// an IPv6 address.
func (c Change) ForIPv4() Change {
	c.Services = convertSome(c.Services, func(s Service) (Service, bool) {
		ports, differ := publishedOn(s.Published, netip.Addr.Is6)
		s.Published = ports
		return s, differ
	})
	c.Tasks = convertSome(c.Tasks, func(t Task) (Task, bool) {
		ports, differ := publishedOn(t.HostPorts, netip.Addr.Is6)
		t.HostPorts = ports
		return t, differ
	})
	return c
}

// convertSome replaces those values in a list for which the function `convert` returns true. It does not
// modify the list itself.
func convertSome[T any](list []T, convert func(T) (T, bool)) []T {
	copied := false
	for i, one := range list {
		converted, differs := convert(one)
		if !differs {
			continue
		}
		if !copied {
			list, copied = slices.Clone(list), true
		}
		list[i] = converted
	}
	return list
}

// publishedOn returns the ports without those that are published only on an address of the other IP
// version, for which the function `other` returns true. It reports whether there were such ports.
func publishedOn(ports []Published, other func(netip.Addr) bool) ([]Published, bool) {
	gone := func(p Published) bool { return other(p.Addr) }
	if !slices.ContainsFunc(ports, gone) {
		return ports, false
	}
	return slices.DeleteFunc(slices.Clone(ports), gone), true
}

// ForIPv6 returns the part of a change that exists in IPv6, with IPv6 addresses. The parameter `r` is the
// cluster's IPv6 range. The result lacks the endpoints in Service.IPv4Only, and the ports that are
// published only on an IPv4 address.
func (c Change) ForIPv6(r netip.Prefix) Change {
	converted := Change{
		Services: make([]Service, 0, len(c.Services)), RemovedServices: c.RemovedServices,
		Tasks: make([]Task, 0, len(c.Tasks)), RemovedTasks: make([]netip.Addr, 0, len(c.RemovedTasks)),
	}
	for _, s := range c.Services {
		converted.Services = append(converted.Services, s.forIPv6(r))
	}
	for _, t := range c.Tasks {
		t.Addr = dualstack.Addr(r, t.Addr)
		t.HostPorts, _ = publishedOn(t.HostPorts, netip.Addr.Is4)
		converted.Tasks = append(converted.Tasks, t)
	}
	for _, addr := range c.RemovedTasks {
		converted.RemovedTasks = append(converted.RemovedTasks, dualstack.Addr(r, addr))
	}
	return converted
}

func (s Service) forIPv6(r netip.Prefix) Service {
	ipv4Only := map[netip.Addr]bool{}
	for _, endpoint := range s.IPv4Only {
		ipv4Only[endpoint] = true
	}
	addrs := func(endpoints []netip.Addr) []netip.Addr {
		all := make([]netip.Addr, 0, len(endpoints))
		for _, endpoint := range endpoints {
			if !ipv4Only[endpoint] {
				all = append(all, dualstack.Addr(r, endpoint))
			}
		}
		return all
	}
	s.VIP, s.Held = dualstack.Addr(r, s.VIP), s.HeldIPv6
	s.Endpoints, s.Starting, s.Shares = addrs(s.Endpoints), addrs(s.Starting), slices.Clone(s.Shares)
	for i := range s.Shares {
		s.Shares[i].Endpoints = addrs(s.Shares[i].Endpoints)
	}
	s.Published, _ = publishedOn(s.Published, netip.Addr.Is4)
	closed := make(map[Port][]netip.Addr, len(s.Closed))
	for port, endpoints := range s.Closed {
		closed[port] = addrs(endpoints)
	}
	targets := make(map[NodePort]map[netip.Addr]uint16, len(s.Targets))
	for port, endpoints := range s.Targets {
		targets[port] = make(map[netip.Addr]uint16, len(endpoints))
		for endpoint, target := range endpoints {
			targets[port][dualstack.Addr(r, endpoint)] = target
		}
	}
	s.Closed, s.Targets, s.IPv4Only = closed, targets, nil
	return s
}
