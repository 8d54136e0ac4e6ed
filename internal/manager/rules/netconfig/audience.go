package netconfig

import (
	"iter"
	"slices"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// EveryNode is the group of all nodes.
//
// A node belongs to groups, and receives the endpoints of the services that one of its groups needs.
// There is a group for each network, with the nodes whose tasks are on the network, and two others. Their
// names cannot be names of networks.
const EveryNode = "*"

// webNodes is the group of the nodes with warren-ingress.
const webNodes = "*routes"

// Audience returns the groups of nodes that need the endpoints of a service. The service is nil if it has
// been deleted.
func Audience(c *warrenv1.Cluster, s *warrenv1.Service) []string {
	return slices.Collect(audience(c, s))
}

// audience yields the groups that Audience returns, without allocating memory.
func audience(c *warrenv1.Cluster, s *warrenv1.Service) iter.Seq[string] {
	return func(yield func(string) bool) {
		if !c.GetSpec().GetOnlyUsedServices() || s == nil || len(s.GetEndpoint().GetPorts()) > 0 || len(s.GetSpec().GetEndpoint().GetPorts()) > 0 {
			yield(EveryNode)
			return
		}
		if len(s.GetSpec().GetRoutes()) > 0 && !yield(webNodes) {
			return
		}
		networks(s)(yield)
	}
}

func networks(s *warrenv1.Service) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, n := range s.GetSpec().GetNetworks() {
			if !yield(n.GetNetwork()) {
				return
			}
		}
		if len(s.GetSpec().GetNetworks()) == 0 {
			yield(specs.DefaultNetwork)
		}
	}
}

// Groups returns the groups to which a node belongs.
func Groups(now state.Snapshot, node string) map[string]struct{} {
	groups := map[string]struct{}{EveryNode: {}}
	if !now.Cluster().GetSpec().GetOnlyUsedServices() {
		return groups
	}
	if RunsIngress(now.Node(node)) {
		groups[webNodes] = struct{}{}
	}
	for task := range now.TasksByNode(node) {
		for network := range networks(now.Service(task.GetServiceId())) {
			groups[network] = struct{}{}
		}
	}
	return groups
}

// Needs reports whether nodes in the given groups need the endpoints of a service.
func Needs(c *warrenv1.Cluster, groups map[string]struct{}, s *warrenv1.Service) bool {
	for group := range audience(c, s) {
		if _, in := groups[group]; in {
			return true
		}
	}
	return false
}
