package netconfig

import (
	"encoding/base64"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Peer returns the data that node `to` needs to exchange packets with another node. It returns nil
// if the other node has no subnet or no valid key. The data depends on `to` only if `to` is behind NAT. For
// all others, `to` can be nil.
func Peer(to, other *warrenv1.Node) *warrenv1.Peer {
	status := other.GetStatus().GetOverlay()
	if !canBePeer(other) || to.GetMeta().GetId() == other.GetMeta().GetId() {
		return nil
	}
	p := &warrenv1.Peer{
		NodeId:    other.GetMeta().GetId(),
		Hostname:  other.GetFacts().GetHostname(),
		PublicKey: status.GetPublicKey(),
		Subnet:    other.GetNetwork().GetSubnet(),
		Endpoint:  WireGuardEndpoint(other),
		// Other nodes can reach a node behind NAT only while the node regularly sends packets,
		// which keep the NAT's mapping open.
		Keepalive:    BehindNAT(to) || BehindNAT(other),
		KeepsClients: status.GetKeepsClients(),
	}
	if p.GetKeepsClients() {
		p.Addresses, p.PublicIpv6Range = other.GetFacts().GetAddresses(), other.GetSpec().GetIpv6Range()
	}
	// Two nodes behind NAT with the same public address are probably in the same private network.
	// So they also try each other's private addresses.
	if BehindNAT(to) && BehindNAT(other) && to.GetStatus().GetAddr() == other.GetStatus().GetAddr() {
		for _, addr := range other.GetFacts().GetAddresses() {
			if at := addrPort(addr, status.GetListenPort()); at != "" {
				p.LocalEndpoints = append(p.LocalEndpoints, at)
			}
		}
	}
	return p
}

// canBePeer reports whether a node has a subnet and a valid key.
func canBePeer(n *warrenv1.Node) bool {
	return n.GetNetwork().GetSubnet() != "" && validKey(n.GetStatus().GetOverlay().GetPublicKey())
}

// WireGuardEndpoint returns the address and port where other nodes reach a node's WireGuard
// interface. These are the values that an operator has configured, or else the address from which
// the node's agent connects. It returns "" if the address is unknown.
func WireGuardEndpoint(n *warrenv1.Node) string {
	if at := n.GetSpec().GetWireguardEndpoint(); at != "" {
		return at
	}
	return addrPort(reachableAddr(n), n.GetStatus().GetOverlay().GetListenPort())
}

// reachableAddr returns the address at which other nodes reach a node. If the agent connects to a
// manager on the same machine over loopback, it returns the machine's first address.
func reachableAddr(n *warrenv1.Node) string {
	addr, err := netip.ParseAddr(n.GetStatus().GetAddr())
	if err == nil && !addr.IsLoopback() {
		return n.GetStatus().GetAddr()
	}
	if own := n.GetFacts().GetAddresses(); len(own) > 0 {
		return own[0]
	}
	return ""
}

// BehindNAT reports whether a node connects from an address that does not belong to the node, and
// no operator has configured an endpoint.
func BehindNAT(n *warrenv1.Node) bool {
	addr := reachableAddr(n)
	return addr != "" && n.GetSpec().GetWireguardEndpoint() == "" && !slices.Contains(n.GetFacts().GetAddresses(), addr)
}

func addrPort(addr string, port uint32) string {
	a, err := netip.ParseAddr(addr)
	if err != nil || port == 0 || port > 65535 {
		return ""
	}
	return netip.AddrPortFrom(a.Unmap(), uint16(port)).String()
}

func validKey(text string) bool {
	raw, err := base64.StdEncoding.DecodeString(text)
	return err == nil && len(raw) == 32
}

// PeerChanged reports whether a change of a node changes the data about this node that other nodes
// receive.
func PeerChanged(before, after *warrenv1.Node) bool {
	return !proto.Equal(peerFields(before), peerFields(after))
}

// OwnPeersChanged reports whether a change of a node changes the data about other nodes that this
// node receives.
func OwnPeersChanged(before, after *warrenv1.Node) bool {
	return BehindNAT(before) != BehindNAT(after) || BehindNAT(after) && before.GetStatus().GetAddr() != after.GetStatus().GetAddr()
}

// peerFields returns the fields of a node that Peer uses, or nil if the node cannot be a peer.
func peerFields(n *warrenv1.Node) *warrenv1.Node {
	if !canBePeer(n) {
		return nil
	}
	return &warrenv1.Node{
		Meta:    &warrenv1.Meta{Id: n.GetMeta().GetId()},
		Spec:    &warrenv1.NodeSpec{WireguardEndpoint: n.GetSpec().GetWireguardEndpoint(), Ipv6Range: n.GetSpec().GetIpv6Range()},
		Network: &warrenv1.NodeNetwork{Subnet: n.GetNetwork().GetSubnet()},
		Facts:   &warrenv1.NodeFacts{Hostname: n.GetFacts().GetHostname(), Addresses: n.GetFacts().GetAddresses()},
		Status: &warrenv1.NodeStatus{Addr: n.GetStatus().GetAddr(), Overlay: &warrenv1.OverlayStatus{
			PublicKey: n.GetStatus().GetOverlay().GetPublicKey(), ListenPort: n.GetStatus().GetOverlay().GetListenPort(),
			KeepsClients: n.GetStatus().GetOverlay().GetKeepsClients(), Ipv6: n.GetStatus().GetOverlay().GetIpv6(),
		}},
	}
}
