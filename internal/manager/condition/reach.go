package condition

import (
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/manager/slot"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// reachCauses adds a cause if other nodes cannot reach a task, although it serves.
func (s Judge) reachCauses(all *causes, t *warrenv1.Task) {
	id := t.GetNodeId()
	if blocked := s.Node(id).GetStatus().GetOverlay().GetFirewall(); blocked != "" {
		all.add(cause{rank: surroundings, key: "firewall", objects: []string{s.NodeName(id)}, noun: "node", message: blocked})
	}
	if c, is := s.unreachable(t); is {
		all.add(c)
	}
}

// overlayFault returns the overlay fault of a task's node if the task serves on the overlay, or else nil.
func (s Judge) overlayFault(t *warrenv1.Task) *warrenv1.NodeFault {
	if !slot.Serving(t) || t.GetStatus().GetAddress() == "" {
		return nil
	}
	return specs.Fault(s.Node(t.GetNodeId()), specs.OverlayFault)
}

// unreachable reports whether other nodes cannot reach a serving task. If so, it also returns the cause.
func (s Judge) unreachable(t *warrenv1.Task) (c cause, is bool) {
	f := s.overlayFault(t)
	if f == nil {
		return c, false
	}
	name := s.NodeName(t.GetNodeId())
	c = s.newCause(t)
	c.rank, c.key, c.at = nodeDown, "unreachable "+name, f.GetSince().AsTime().UnixNano()
	c.message = "node " + name + " cannot be reached over the overlay" + s.since(f.GetSince())
	c.remedy = s.overlayRemedy(s.Node(t.GetNodeId()))
	return c, true
}

// cutOff reports whether a serving task does not do its work, because no other node can reach it, and
// other services depend on it. Without such services, the task may still be useful: it gets the
// connections that enter through its own node, and its program may need no connections at all.
func (s Judge) cutOff(t *warrenv1.Task) bool {
	return s.overlayFault(t).GetConfirmed() && len(s.indexes().dependents[t.GetServiceName()]) > 0
}

// entranceCauses adds the nodes that accept connections for a service, but can reach none of its tasks.
func (s Judge) entranceCauses(all *causes, service *warrenv1.Service) {
	ports, routes := len(service.GetEndpoint().GetPorts()) > 0, len(service.GetSpec().GetRoutes()) > 0
	if !ports && !routes {
		return
	}
	for n := range s.Nodes() {
		f, id := specs.Fault(n, specs.OverlayFault), n.GetMeta().GetId()
		if !f.GetIsolated() || isDown(n) || !ports && n.GetFacts().GetIngressVersion() == "" {
			continue
		}
		if !slices.ContainsFunc(slices.Collect(s.TasksByNode(id)), func(t *warrenv1.Task) bool {
			return t.GetServiceId() == service.GetMeta().GetId() && slot.Serving(t)
		}) {
			all.add(cause{
				rank: surroundings, key: "entrance", objects: []string{s.NodeName(id)}, noun: "node",
				at: f.GetSince().AsTime().UnixNano(), remedy: s.overlayRemedy(n),
				message: "connections that enter there fail, because the node reaches no other node over the overlay",
			})
		}
	}
}

func (s Judge) overlayRemedy(n *warrenv1.Node) string {
	return fmt.Sprintf("allow %d/udp between %s and the other nodes, also in firewalls in front of the machines; "+
		"`warrenctl network check` tests all connections",
		n.GetStatus().GetOverlay().GetListenPort(), s.NodeName(n.GetMeta().GetId()))
}
