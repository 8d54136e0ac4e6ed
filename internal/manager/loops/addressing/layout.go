package addressing

import (
	"encoding/binary"
	"net/netip"

	"github.com/cuemby/warren/internal/model/clusterspec"
)

// The range of dynamic ports. If a service does not specify on which port of the nodes it is
// published, it gets a port from this range. Swarm uses the same range.
const (
	firstPort = 30000
	lastPort  = 32767
)

// layout numbers the subnets and the virtual addresses in a cluster's address ranges.
type layout struct{ clusterspec.Layout }

// subnetCount returns the number of nodes for which the layout has subnets.
func (l layout) subnetCount() uint32 { return 1 << (l.NodeBits - l.Nodes.Bits()) }

func (l layout) subnet(i uint32) netip.Prefix {
	return netip.PrefixFrom(addrAt(l.Nodes, i<<(32-l.NodeBits)), l.NodeBits)
}

// subnetIndex returns the position of a subnet in the range of the nodes' subnets, counted from 0.
// It returns false if the subnet is not part of the layout.
func (l layout) subnetIndex(p netip.Prefix) (uint32, bool) {
	if p.Bits() != l.NodeBits || !l.Nodes.Contains(p.Addr()) {
		return 0, false
	}
	return offset(l.Nodes, p.Addr()) >> (32 - l.NodeBits), true
}

// vipCount returns the number of services for which the layout has virtual addresses. The first and
// the last address are never assigned, because some programs treat them as network and broadcast
// addresses.
func (l layout) vipCount() uint32 { return uint32(1)<<(32-l.VIPs.Bits()) - 2 }

func (l layout) vip(i uint32) netip.Addr { return addrAt(l.VIPs, i+1) }

func (l layout) vipIndex(a netip.Addr) (uint32, bool) {
	if !l.VIPs.Contains(a) {
		return 0, false
	}
	i := offset(l.VIPs, a)
	return i - 1, i > 0 && i <= l.vipCount()
}

func addrAt(p netip.Prefix, i uint32) netip.Addr {
	base := p.Addr().As4()
	var sum [4]byte
	binary.BigEndian.PutUint32(sum[:], binary.BigEndian.Uint32(base[:])+i)
	return netip.AddrFrom4(sum)
}

func offset(p netip.Prefix, a netip.Addr) uint32 {
	base, at := p.Addr().As4(), a.As4()
	return binary.BigEndian.Uint32(at[:]) - binary.BigEndian.Uint32(base[:])
}
