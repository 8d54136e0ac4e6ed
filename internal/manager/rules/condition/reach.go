package condition

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// reachCauses adds a cause if other nodes cannot reach a task, although it serves.
func (s Judge) reachCauses(all *causes, t *warrenv1.Task) {
	id := t.GetNodeId()
	if c, is := s.firewallCause(s.Node(id)); is {
		c.objects, c.noun = []string{s.NodeName(id)}, "node"
		all.add(c)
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
	c.remedy = s.allowOverlay(s.Node(t.GetNodeId()))
	switch copies := s.copiesOf(t); {
	case t.GetSlot() == 0: // the task of a global service cannot move
	case len(copies) > 0:
		c.remedy += "; or move the task with its data: `warrenctl volume move " + copies[0].GetVolumeName() + " --to NODE`"
	default:
		c.remedy += "; or start the task on another node: `warrenctl service update " + t.GetServiceName() + " --force`"
	}
	return c, true
}

// cutOff reports whether a serving task does not do its work, because no other node can reach it, and
// other services depend on it, or all its requests enter through other nodes. Otherwise the task may
// still be useful: it gets the connections that enter through its own node, and its program may need no
// connections at all.
func (s Judge) cutOff(t *warrenv1.Task) bool {
	if !s.overlayFault(t).GetConfirmed() {
		return false
	}
	service := s.Service(t.GetServiceId())
	onlyRoutes := len(service.GetSpec().GetRoutes()) > 0 && len(service.GetEndpoint().GetPorts()) == 0
	return len(s.indexes().dependents[t.GetServiceName()]) > 0 ||
		onlyRoutes && s.Node(t.GetNodeId()).GetFacts().GetIngressVersion() == ""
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
	return s.allowOverlay(n) + "; until then, remove " + s.NodeName(n.GetMeta().GetId()) + " from your load balancer or DNS"
}

func (s Judge) allowOverlay(n *warrenv1.Node) string {
	return fmt.Sprintf("allow %d/udp between %s and the other nodes, also in firewalls in front of the machines; "+
		"`warrenctl network check` tests all connections",
		n.GetStatus().GetOverlay().GetListenPort(), s.NodeName(n.GetMeta().GetId()))
}

// firewallCause reports whether the firewall of a node blocks the overlay. If so, it also returns the
// cause, whose message ends with what the firewall must accept.
func (s Judge) firewallCause(n *warrenv1.Node) (c cause, is bool) {
	blocked := n.GetStatus().GetOverlay().GetFirewall()
	if blocked == "" {
		return c, false
	}
	return cause{
		rank: surroundings, state: Degraded, key: "firewall", message: blocked,
		remedy: fmt.Sprintf("until this firewall is corrected, requests that enter through %s can fail: remove it from your "+
			"load balancer or DNS; `warrenctl network check` tests all connections", s.NodeName(n.GetMeta().GetId())),
	}, true
}

// entering returns the services whose requests can enter through a node that reaches no other node.
func (s Judge) entering(n *warrenv1.Node) (services []*warrenv1.Service) {
	if !specs.Fault(n, specs.OverlayFault).GetIsolated() || isDown(n) {
		return nil
	}
	for service := range s.Services() {
		routed := len(service.GetSpec().GetRoutes()) > 0 && n.GetFacts().GetIngressVersion() != ""
		if routed || len(service.GetEndpoint().GetPorts()) > 0 {
			services = append(services, service)
		}
	}
	return services
}

// onlyOverlayFails reports whether the alerts about the overlay of nodes tell everything about a degraded
// service. This is not so if the service has its own receivers, if it has clients and other nodes reach
// none of its tasks, or if such a node is drained, and therefore has no alerts.
func (v *survey) onlyOverlayFails() bool {
	other := func(c cause) bool {
		kind, _, _ := strings.Cut(c.key, " ")
		return kind != "firewall" && kind != "unreachable" && kind != "entrance"
	}
	if len(v.service.GetSpec().GetAlerts()) > 0 || slices.ContainsFunc(slices.Concat(v.faults, v.flaws), other) {
		return false
	}
	if v.reachable == 0 && len(v.service.GetEndpoint().GetPorts())+len(v.service.GetSpec().GetRoutes()) > 0 {
		return false
	}
	for n := range v.Nodes() {
		blocked := specs.Fault(n, specs.OverlayFault) != nil || n.GetStatus().GetOverlay().GetFirewall() != ""
		if blocked && isDrained(n) && !isDown(n) {
			return false
		}
	}
	return true
}
