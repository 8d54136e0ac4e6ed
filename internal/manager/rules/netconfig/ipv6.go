package netconfig

import (
	"net/netip"

	"github.com/cuemby/warren/internal/model/dualstack"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// usesIPv6 reports whether the tasks of a node have IPv6 addresses.
func usesIPv6(n *warrenv1.Node) bool {
	return n.GetStatus().GetOverlay().GetIpv6() == warrenv1.OverlayIpv6_OVERLAY_IPV6_ON
}

// ServiceIPv6 returns the IPv6 address of a service, or "" if it has none.
func ServiceIPv6(c *warrenv1.Cluster, s *warrenv1.Service) string {
	return text(dualstack.Addr(ipv6Range(c), address(s.GetEndpoint().GetVip())))
}

// TaskIPv6 returns the IPv6 addresses of a task on the node n: the one in the cluster, and the one for
// connections to the outside. The addresses are empty if the task has none.
func TaskIPv6(c *warrenv1.Cluster, n *warrenv1.Node, t *warrenv1.Task) (own, public string) {
	if !usesIPv6(n) {
		return "", ""
	}
	ipv4 := address(t.GetStatus().GetAddress())
	own = text(dualstack.Addr(ipv6Range(c), ipv4))
	if n.GetStatus().GetOverlay().GetIpv6Problem() != "" { // the machine uses addresses of this range itself
		return own, ""
	}
	return own, text(dualstack.PublicAddr(prefix(n.GetSpec().GetIpv6Range()), prefix(n.GetNetwork().GetSubnet()), ipv4))
}

func ipv6Range(c *warrenv1.Cluster) netip.Prefix {
	return prefix(c.GetSpec().GetNetwork().GetIpv6Range())
}

// prefix parses a range. It returns the zero Prefix if there is none.
func prefix(text string) netip.Prefix {
	p, _ := netip.ParsePrefix(text)
	return p
}

// address parses an address. It returns the zero Addr if there is none.
func address(text string) netip.Addr {
	a, _ := netip.ParseAddr(text)
	return a
}

func text(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}
