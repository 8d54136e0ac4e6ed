package traffic

import (
	"encoding/binary"
	"net/netip"
)

// If a client outside the cluster connects to a published port of this node, and the port's service
// asks for it, the task sees the client's address, also if it runs on another node. Package link
// describes how the packets travel between the nodes. The packet rules give them marks, which select a
// route.
//
// A mark consists of ClientMark and the number of the other node's subnet, which stays where it is in
// an address. The other bits are 0, except for ClientDatagram. So these marks differ from those of Kubernetes and Tailscale,
// unless the cluster has more than 64 nodes and Kubernetes runs on the same machine.
const (
	// ClientMark is the value of the bits in ClientMarkMask.
	ClientMark     uint32 = 0x7000_0000
	ClientMarkMask uint32 = 0xf000_0000
	// ClientAnswer is the mark of answers that arrive from another node, unless the operator has marked
	// them.
	ClientAnswer uint32 = 0x7fff_ffff
	// ClientDatagram is added to the mark of UDP packets. It selects routes with a larger MTU, because
	// the senders of UDP packets, unlike those of TCP, are not told in advance which size fits into a frame.
	ClientDatagram uint32 = 1

	// ClientPort is the UDP port on which nodes exchange the packets, inside WireGuard.
	ClientPort = 7423
)

// ClientMarkOf returns the mark for the node that has an address. The parameter `bits` is the length
// of the subnets' prefixes.
func ClientMarkOf(addr netip.Addr, nodes netip.Prefix, bits int) uint32 {
	a := addr.As4()
	return ClientMark | binary.BigEndian.Uint32(a[:])&SubnetBits(nodes, bits)
}

// SubnetBits returns which bits of an address are the number of a subnet. For IPv6, these are bits of the
// address's last 32 bits, which are the same as in IPv4.
func SubnetBits(nodes netip.Prefix, bits int) uint32 {
	before := nodes.Addr().BitLen() - 32
	return ^uint32(0) >> (nodes.Bits() - before) & (^uint32(0) << (32 + before - bits))
}
