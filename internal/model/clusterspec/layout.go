package clusterspec

import (
	"fmt"
	"net/netip"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Layout describes how a cluster's address ranges are divided.
type Layout struct {
	// Nodes is the range of the nodes' subnets. NodeBits is the prefix length of each subnet.
	Nodes    netip.Prefix
	NodeBits int
	// VIPs is the range of the services' virtual addresses.
	VIPs netip.Prefix
}

// LayoutOf returns the layout of the cluster c. It uses the defaults for what c's spec does not
// configure, and for everything if c is nil. It returns an error if a range is invalid.
func LayoutOf(c *warrenv1.Cluster) (Layout, error) {
	network := ResolveNetwork(c.GetSpec().GetNetwork())
	nodes, err := parseIPv4(network.GetNodeRange())
	if err != nil {
		return Layout{}, fmt.Errorf("node_range: %w", err)
	}
	vips, err := parseIPv4(network.GetVipRange())
	if err != nil {
		return Layout{}, fmt.Errorf("vip_range: %w", err)
	}
	bits := int(network.GetNodePrefix())
	if bits < nodes.Bits() || bits > 30 {
		return Layout{}, fmt.Errorf("node_prefix: %s cannot be divided into subnets with a prefix length of %d", nodes, bits)
	}
	return Layout{Nodes: nodes, NodeBits: bits, VIPs: vips}, nil
}

func parseIPv4(text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(text)
	if err != nil {
		return p, err
	}
	if !p.Addr().Is4() {
		return p, fmt.Errorf("%s is not an IPv4 network", text)
	}
	return p.Masked(), nil
}
