// Package dualstack converts the IPv4 addresses of the overlay to IPv6 addresses and back. Both
// addresses of a node, task or service belong together: the IPv6 address consists of the first 96 bits
// of the cluster's IPv6 range, and the IPv4 address (as in RFC 6052, section 2.2). So nobody must
// assign or store IPv6 addresses.
package dualstack

import (
	"fmt"
	"net"
	"net/netip"
)

// Bits is the prefix length of a cluster's IPv6 range.
const Bits = 96

// uniqueLocal contains the addresses that every organization can use for itself (RFC 4193).
var uniqueLocal = netip.MustParsePrefix("fc00::/7")

// ParseRange parses the IPv6 range of a cluster. The result for an empty text is the zero Prefix.
func ParseRange(text string) (netip.Prefix, error) {
	if text == "" {
		return netip.Prefix{}, nil
	}
	r, err := netip.ParsePrefix(text)
	switch {
	case err != nil || !r.Addr().Is6() || r.Addr().Is4In6():
		return netip.Prefix{}, fmt.Errorf("%q is not a range of IPv6 addresses: write ADDRESS/%d, such as fd12:3456:789a::/%d", text, Bits, Bits)
	case r.Bits() != Bits:
		return netip.Prefix{}, fmt.Errorf("%s: the prefix length must be %d: write %s", text, Bits, netip.PrefixFrom(r.Addr(), Bits).Masked())
	case r != r.Masked():
		return netip.Prefix{}, fmt.Errorf("%s has address bits after its prefix: write %s", text, r.Masked())
	case !uniqueLocal.Contains(r.Addr()):
		return netip.Prefix{}, fmt.Errorf("%s is not a range of unique local addresses: choose a range below fd00::/8", text)
	}
	return r, nil
}

// Addr returns the IPv6 address that belongs to an IPv4 address of the overlay. It returns the zero
// Addr if the cluster has no IPv6 range, or if the parameter `ipv4` is not an IPv4 address.
func Addr(r netip.Prefix, ipv4 netip.Addr) netip.Addr {
	if !r.IsValid() || !ipv4.Is4() {
		return netip.Addr{}
	}
	all, last := r.Addr().As16(), ipv4.As4()
	copy(all[Bits/8:], last[:])
	return netip.AddrFrom16(all)
}

// Prefix returns the IPv6 addresses that belong to a range of IPv4 addresses. Like Addr, it can return
// the zero value.
func Prefix(r, ipv4 netip.Prefix) netip.Prefix {
	if addr := Addr(r, ipv4.Addr()); addr.IsValid() {
		return netip.PrefixFrom(addr, Bits+ipv4.Bits())
	}
	return netip.Prefix{}
}

// IPv4 returns the IPv4 address that belongs to an IPv6 address of the overlay. It returns the zero
// Addr for all other addresses.
func IPv4(r netip.Prefix, ipv6 netip.Addr) netip.Addr {
	if !r.IsValid() || !r.Contains(ipv6) {
		return netip.Addr{}
	}
	all := ipv6.As16()
	return netip.AddrFrom4([4]byte(all[Bits/8:]))
}

// PublicAddr returns the public IPv6 address of a task. The range r is routed to the task's node. The
// address is the task's IPv4 address behind the prefix of this range: with the range 2001:db8::/64, the
// task 10.208.1.2 has 2001:db8::ad0:102. So it differs from the addresses that people and programs
// usually choose, such as 2001:db8::2. If the range is smaller than a /96, only the last bits of the IPv4
// address fit. PublicAddr returns the zero Addr if there is no range, if the range has too few addresses
// for the node's subnet, or if the subnet does not contain the IPv4 address.
func PublicAddr(r, subnet netip.Prefix, ipv4 netip.Addr) netip.Addr {
	if !r.IsValid() || !r.Addr().Is6() || !subnet.IsValid() || !subnet.Contains(ipv4) || 128-r.Bits() < 32-subnet.Bits() {
		return netip.Addr{}
	}
	all, last := r.Masked().Addr().As16(), ipv4.As4()
	for i, mask := range net.CIDRMask(r.Bits(), 128)[Bits/8:] {
		all[Bits/8+i] |= last[i] &^ mask
	}
	return netip.AddrFrom16(all)
}

// PublicPrefix returns the part of the range r that contains the public addresses of a node's tasks. Like
// PublicAddr, it can return the zero value.
func PublicPrefix(r, subnet netip.Prefix) netip.Prefix {
	if first := PublicAddr(r, subnet, subnet.Masked().Addr()); first.IsValid() {
		return netip.PrefixFrom(first, Bits+subnet.Bits())
	}
	return netip.Prefix{}
}
