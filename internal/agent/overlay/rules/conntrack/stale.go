package conntrack

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// changes contains those changes of the facts that can make connections stale. For UDP, this
// includes a new destination of a VIP or port: the kernel chooses the destination of a connection
// only once, and UDP packets between the same two ports belong to one connection as long as new
// packets keep arriving.
type changes struct {
	dead map[netip.Addr]bool // addresses of removed tasks
	// opened contains the newly published UDP ports. If a client has already sent packets to such a
	// port, the kernel would continue to deliver this client's packets to the machine itself.
	opened map[traffic.NodePort]bool
	moved  bool // the destination of a VIP, fixed address or port has changed, or a task has become internal
}

// changesOf returns the parts of a change that can make connections stale, or nil if there are
// none.
func changesOf(d traffic.Delta) *changes {
	c := &changes{dead: d.Dead, opened: map[traffic.NodePort]bool{}, moved: len(d.Fixed) > 0}
	for _, t := range d.Tasks {
		c.moved = c.moved || t.Before != nil && t.After != nil && t.After.Internal && !t.Before.Internal
	}
	for _, t := range d.VIPs {
		c.moved = c.moved || !subset(t.Before.All, t.After)
	}
	for p := range d.VIPPorts {
		c.moved = c.moved || p.Port.Protocol == traffic.UDP
	}
	for p, t := range d.Ports {
		if p.Port.Protocol == traffic.UDP {
			c.moved = true
			if len(t.Before.All) == 0 {
				c.opened[p] = true
			}
		}
	}
	if len(c.dead) == 0 && !c.moved {
		return nil
	}
	return c
}

// changesBetween is like changesOf, but for a replacement of all facts. The parameter `before`
// contains the old facts, or is nil if there were none.
func changesBetween(before, after *traffic.Facts) *changes {
	c := &changes{dead: map[netip.Addr]bool{}, opened: map[traffic.NodePort]bool{}, moved: true}
	for p := range after.Ports {
		if p.Port.Protocol == traffic.UDP {
			c.opened[p] = true
		}
	}
	if before != nil {
		for addr := range before.Members {
			if after.Members[addr] == nil {
				c.dead[addr] = true
			}
		}
	}
	return c
}

// staleFilter selects the connections that can no longer continue. It compares each connection with
// the facts that are current at that moment.
type staleFilter struct {
	*changes
	node  traffic.Node
	query QueryFacts
	hosts map[netip.Addr]bool // this machine's addresses
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (s staleFilter) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	return s.query(func(known *traffic.Facts) bool { return s.match(known, flow) })
}

func (s staleFilter) match(known *traffic.Facts, flow *netlink.ConntrackFlow) bool {
	from, to := address(flow.Forward.SrcIP), address(flow.Forward.DstIP)
	answers, answered := address(flow.Reverse.SrcIP), address(flow.Reverse.DstIP)
	gone := func(end netip.Addr) bool {
		return s.dead[end] || s.node.Subnet.Contains(end) && end != s.node.Addr && known.Members[end] == nil
	}
	if gone(s.node.OverlayAddr(from)) || gone(answers) && (to == answers || !closed(flow)) {
		return true
	}
	fixed, toFixed := known.Fixed[traffic.FixedPair{Task: from, Addr: to}]
	if task := known.Members[s.node.OverlayAddr(from)]; task != nil && task.Internal {
		toTask := s.node.NodeRange.Contains(answers) && answers != s.node.Addr &&
			(to == answers || toFixed || s.node.VIPRange.Contains(to))
		if toDNS := to == s.node.Addr && flow.Forward.DstPort == traffic.DNSPort; !toTask && !toDNS {
			return true
		}
	}
	if flow.Forward.Protocol != uint8(traffic.UDP) {
		return false
	}
	port := traffic.Port{Protocol: traffic.UDP, Number: flow.Forward.DstPort}
	switch {
	case toFixed:
		return !fixed.Contains(answers, netip.Addr.Compare)
	case to == answers:
		opened := s.opened[traffic.NodePort{Port: port}] || s.opened[traffic.NodePort{Addr: to, Port: port}]
		return from == answered && opened && s.hosts[to]
	case s.node.VIPRange.Contains(to):
		p := traffic.VIPPort{VIP: to, Port: port}
		return !known.Endpoints(p).Contains(answers, netip.Addr.Compare)
	case s.node.NodeRange.Contains(answers):
		target := netip.AddrPortFrom(answers, flow.Reverse.SrcPort)
		return !slices.Contains(known.Targets(traffic.NodePort{Addr: to, Port: port}).All, target)
	}
	return false
}

// closed reports whether both sides have closed a TCP connection. If the client uses its port again, the
// kernel replaces the entry by itself, and often gives the new one the same id (nf_ct_get_id). So the
// deletion of a closed connection to a service could hit a new one that leads to another task.
func closed(flow *netlink.ConntrackFlow) bool {
	tcp, ok := flow.ProtoInfo.(*netlink.ProtoInfoTCP)
	return ok && tcp.State == nl.TCP_CONNTRACK_TIME_WAIT
}

func address(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}

func subset(some []netip.Addr, all traffic.Pool[netip.Addr]) bool {
	return !slices.ContainsFunc(some, func(a netip.Addr) bool { return !all.Contains(a, netip.Addr.Compare) })
}
