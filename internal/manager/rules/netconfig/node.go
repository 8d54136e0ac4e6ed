package netconfig

import (
	"github.com/cuemby/warren/internal/model/clusterspec"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// NodeConfig returns the node's own network configuration, or nil if the node has no subnet yet.
func NodeConfig(c *warrenv1.Cluster, n *warrenv1.Node) *warrenv1.NetworkConfig {
	if n.GetNetwork().GetSubnet() == "" {
		return nil
	}
	network := clusterspec.ResolveNetwork(c.GetSpec().GetNetwork())
	return &warrenv1.NetworkConfig{
		Subnet:        n.GetNetwork().GetSubnet(),
		NodeRange:     network.GetNodeRange(),
		VipRange:      network.GetVipRange(),
		WireguardPort: network.GetWireguardPort(),
		KeyGeneration: n.GetSpec().GetKeyGeneration(),
		KeyLife:       network.GetKeyLife(),
		Ipv6Range:     network.GetIpv6Range(), PublicIpv6Range: n.GetSpec().GetIpv6Range(),
	}
}
