package netconfig

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const someKey = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="

// node returns a node whose machine has the addresses `own`. The managers see connections of the
// node's agent from the address `seen`.
func node(id, seen string, own ...string) *warrenv1.Node {
	return statetest.Node(id, func(n *warrenv1.Node) {
		n.Network = &warrenv1.NodeNetwork{Subnet: "10.208.0.0/24"}
		n.Status.Addr, n.Facts.Addresses = seen, own
		n.Status.Overlay = &warrenv1.OverlayStatus{PublicKey: someKey, ListenPort: 7421}
	})
}

// withEndpoint sets the endpoint that an operator configured.
func withEndpoint(n *warrenv1.Node, endpoint string) *warrenv1.Node {
	n.Spec.WireguardEndpoint = endpoint
	return n
}

func TestPeerEndpointWithAndWithoutNAT(t *testing.T) {
	plain := node("a", "192.0.2.1", "192.0.2.1")
	for _, c := range []struct {
		what      string
		to, other *warrenv1.Node
		endpoint  string
		local     []string
		keepalive bool
	}{
		{"a plain node", plain, node("b", "192.0.2.2", "10.0.0.2", "192.0.2.2"), "192.0.2.2:7421", nil, false},
		{"one on IPv6", plain, node("b", "2001:db8::2", "2001:db8::2"), "[2001:db8::2]:7421", nil, false},
		{"one behind NAT", plain, node("b", "203.0.113.5", "192.168.1.2"), "203.0.113.5:7421", nil, true},
		{"one seen from behind NAT", node("a", "203.0.113.5", "192.168.1.2"), node("b", "192.0.2.2", "192.0.2.2"), "192.0.2.2:7421", nil, true},
		{"both behind the same NAT", node("a", "203.0.113.5", "192.168.1.2"), node("b", "203.0.113.5", "192.168.1.3"), "203.0.113.5:7421", []string{"192.168.1.3:7421"}, true},
		{"one on a manager's machine", plain, node("b", "127.0.0.1", "192.0.2.3"), "192.0.2.3:7421", nil, false},
		{"one with a configured endpoint", plain, withEndpoint(node("b", "203.0.113.5", "192.168.1.2"), "198.51.100.1:99"), "198.51.100.1:99", nil, false},
	} {
		p := Peer(c.to, c.other)
		if p.GetEndpoint() != c.endpoint || !slices.Equal(p.GetLocalEndpoints(), c.local) || p.GetKeepalive() != c.keepalive {
			t.Errorf("%s: got %v", c.what, p)
		}
	}
}

func TestWireGuardPeerRequiresSubnetAndKey(t *testing.T) {
	to := node("a", "192.0.2.1")
	for what, change := range map[string]func(*warrenv1.Node){
		"itself":           func(n *warrenv1.Node) { n.Meta.Id = "a" },
		"without a subnet": func(n *warrenv1.Node) { n.Network = nil },
		"without a key":    func(n *warrenv1.Node) { n.Status.Overlay = nil },
		"with a bad key":   func(n *warrenv1.Node) { n.Status.Overlay.PublicKey = "AAAA" },
	} {
		other := node("b", "192.0.2.2")
		change(other)
		if p := Peer(to, other); p != nil {
			t.Errorf("%s: got %v, want no peer", what, p)
		}
	}
}

func TestTaskEndpointChangeDetected(t *testing.T) {
	up := statetest.Task("t", "web", 1, "n", statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING), func(t *warrenv1.Task) {
		t.Status.Address, t.Status.Serving = "10.208.0.2", true
	})
	for _, c := range []struct {
		what string
		edit func(*warrenv1.Task)
		want bool
	}{
		{"a message", func(t *warrenv1.Task) { t.Status.Message = "x" }, false},
		{"it stops serving", func(t *warrenv1.Task) { t.Status.Serving = false }, true},
		{"it is to stop", func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN }, true},
		{"it restarts", func(t *warrenv1.Task) { t.Status.State = warrenv1.TaskState_TASK_STATE_STARTING }, true},
		{"it has ended", func(t *warrenv1.Task) { t.Status.State = warrenv1.TaskState_TASK_STATE_FAILED }, true},
		{"a port closes", func(t *warrenv1.Task) { t.Status.ClosedPorts = []*warrenv1.TaskPort{{Port: 443}} }, true},
		{"its port", func(t *warrenv1.Task) { t.Status.ExposedPort = 8080 }, true},
		{"another address", func(t *warrenv1.Task) { t.Status.Address = "10.208.0.3" }, true},
	} {
		after := statetest.Task("t", "web", 1, "n", statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING), func(t *warrenv1.Task) {
			t.Status.Address, t.Status.Serving = "10.208.0.2", true
		}, c.edit)
		if got := TaskEndpointChanged(up, after); got != c.want {
			t.Errorf("%s: got %v", c.what, got)
		}
	}
	if !TaskEndpointChanged(nil, up) || !TaskEndpointChanged(up, nil) {
		t.Error("the creation or deletion of a task is no change")
	}
}

func TestServiceEndpointChangeDetected(t *testing.T) {
	canary := func(edits ...func(*warrenv1.Service)) *warrenv1.Service {
		return statetest.Replicated("web", 3, append([]func(*warrenv1.Service){func(s *warrenv1.Service) {
			s.Spec.Update = &warrenv1.UpdatePolicy{Strategy: warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY}
			s.Rollout = &warrenv1.Rollout{From: 1, To: 2, State: warrenv1.RolloutState_ROLLOUT_STATE_RUNNING, Weight: 10}
		}}, edits...)...)
	}
	if got := ServiceFront(canary()).GetShares(); len(got) != 2 || got[1].GetRevision() != 2 || got[1].GetPercent() != 10 {
		t.Errorf("got shares %v, want 10 for revision 2", got)
	}
	for what, c := range map[string]struct {
		edit func(*warrenv1.Service)
		want bool
	}{
		"nothing":               {func(*warrenv1.Service) {}, false},
		"a label":               {func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{"a": "b"} }, false},
		"progress of a rollout": {func(s *warrenv1.Service) { s.Rollout.Message = "1 of 3" }, false},
		"the next step":         {func(s *warrenv1.Service) { s.Rollout.Weight = 50 }, true},
		"its end":               {func(s *warrenv1.Service) { s.Rollout.State = warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE }, true},
		"its address":           {func(s *warrenv1.Service) { s.Endpoint = &warrenv1.ServiceEndpoint{Vip: "10.224.0.1"} }, true},
		"a port of its tasks' nodes": {func(s *warrenv1.Service) {
			s.Spec.Task.HostPorts = []*warrenv1.PortSpec{{Name: "http", Target: 80}}
		}, true},
		"the target of a published port": {func(s *warrenv1.Service) {
			s.Spec.Endpoint = &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Published: 80, Target: 8080}}}
		}, true},
		"a port of another revision": {func(s *warrenv1.Service) {
			s.RevisionPorts = []*warrenv1.RevisionPorts{{Revision: 1, Ports: []*warrenv1.PublishedPort{{Published: 80, Target: 80}}}}
		}, true},
		"its stack": {func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: "shop"} }, true},
		"a route":   {func(s *warrenv1.Service) { s.Spec.Routes = []*warrenv1.Route{{Host: "shop.test"}} }, true},
		"a network": {func(s *warrenv1.Service) { s.Spec.Networks = []*warrenv1.NetworkAttachment{{Network: "back"}} }, true},
	} {
		if got := ServiceFrontChanged(canary(), canary(c.edit)); got != c.want {
			t.Errorf("%s: got %v", what, got)
		}
	}
}

// Agents answer the DNS queries of a stack's tasks with the services of the same stack first.
func TestServiceEndpointIncludesStack(t *testing.T) {
	web := statetest.Replicated("shop_web", 3, func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: "shop"} })
	if got := ServiceFront(web).GetStack(); got != "shop" {
		t.Errorf("got stack %q", got)
	}
}

func TestServiceEndpointIncludesHostPorts(t *testing.T) {
	web := statetest.Replicated("web", 3, func(s *warrenv1.Service) {
		s.Spec.Task.HostPorts = []*warrenv1.PortSpec{{Name: "http", Target: 80, Published: 8080}}
	})
	if got := ServiceFront(web).GetHostPorts(); len(got) != 1 || got[0].GetName() != "http" || got[0].GetTarget() != 80 {
		t.Errorf("got host ports %v", got)
	}
}

// If an agent does not know the address of a published port, it would open the port on all
// addresses.
func TestServiceEndpointSeparatesPortsOnOneAddress(t *testing.T) {
	front := ServiceFront(statetest.Replicated("web", 3, func(s *warrenv1.Service) {
		s.Endpoint = &warrenv1.ServiceEndpoint{Ports: []*warrenv1.PublishedPort{{Published: 80}, {Published: 81, Address: "127.0.0.1"}}}
	}))
	if all, one := front.GetPorts(), front.GetAddressPorts(); len(all) != 1 || all[0].GetPublished() != 80 || len(one) != 1 || one[0].GetPublished() != 81 {
		t.Errorf("got ports %v on all addresses and %v on one", all, one)
	}
}

// The addressing loop has not yet updated the endpoint after a change of the spec.
func TestServiceEndpointHasTargetsOfSpec(t *testing.T) {
	service := statetest.Replicated("web", 3, func(s *warrenv1.Service) {
		s.Spec.Endpoint = &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Published: 80, Target: 8080}, {Target: 9000}}}
		s.Endpoint = &warrenv1.ServiceEndpoint{Ports: []*warrenv1.PublishedPort{{Published: 80, Target: 80}, {Published: 30000, Target: 9000}}}
		s.RevisionPorts = []*warrenv1.RevisionPorts{{Revision: 1, Ports: []*warrenv1.PublishedPort{{Published: 80, Target: 80}}}}
	})
	front := ServiceFront(service)
	if got := front.GetPorts(); len(got) != 2 || got[0].GetTarget() != 8080 || got[1].GetTarget() != 9000 || len(front.GetRevisionPorts()) != 1 {
		t.Errorf("got %v, want the targets 8080 and 9000, and the ports of revision 1", front)
	}
	if service.GetEndpoint().GetPorts()[0].GetTarget() != 80 {
		t.Error("the stored service was changed")
	}
}

func TestTaskEndpointIncludesRevision(t *testing.T) {
	up := statetest.Task("t", "web", 1, "n", statetest.Of(7), func(t *warrenv1.Task) { t.Status.Address = "10.208.0.2" })
	if got := TaskEndpoint(up).GetRevision(); got != 7 {
		t.Errorf("got revision %d, want 7", got)
	}
	lost := statetest.Task("t", "web", 1, "n", statetest.Of(7), statetest.In(warrenv1.TaskState_TASK_STATE_LOST))
	if e := LostTaskEndpoint(lost); e.GetRevision() != 7 || !e.GetWithdrawn() || e.GetServing() || TaskEndpoint(lost) != nil || LostTaskEndpoint(up) != nil {
		t.Errorf("got endpoint %v of a lost task, want it withdrawn", e)
	}
}

func TestNetworkConfigurationContainsIPv6(t *testing.T) {
	a, b := node("a", "192.0.2.1"), node("b", "192.0.2.2")
	a.Spec.Ipv6Range = "2001:db8:0:7::/64"
	cluster := statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.Network = &warrenv1.ClusterNetwork{Ipv6Range: "fd12::/96"} })
	if got := NodeConfig(cluster, a); got.GetIpv6Range() != "fd12::/96" || got.GetPublicIpv6Range() != "2001:db8:0:7::/64" {
		t.Errorf("got %v", got)
	}
	a.Status.Overlay.KeepsClients = true
	with := proto.CloneOf(a)
	with.Spec.Ipv6Range = ""
	if got := Peer(b, a).GetPublicIpv6Range(); got != a.GetSpec().GetIpv6Range() || !PeerChanged(with, a) {
		t.Errorf("other nodes get the public range %q", got)
	}
}

func TestPublicAddressOfTask(t *testing.T) {
	n := statetest.Node("a", func(n *warrenv1.Node) {
		n.Spec.Ipv6Range, n.Network = "2001:db8:0:7::/64", &warrenv1.NodeNetwork{Subnet: "10.208.1.0/24"}
		n.Status.Overlay = &warrenv1.OverlayStatus{Ipv6: warrenv1.OverlayIpv6_OVERLAY_IPV6_ON}
	})
	task := &warrenv1.Task{Status: &warrenv1.TaskStatus{Address: "10.208.1.2"}}
	if _, public := TaskIPv6(statetest.Cluster(), n, task); public != "2001:db8:0:7::ad0:102" {
		t.Errorf("got %q", public)
	}
	n.Status.Overlay.Ipv6Problem = "tasks have no public addresses"
	if _, public := TaskIPv6(statetest.Cluster(), n, task); public != "" {
		t.Errorf("the node does not use its range: got %q", public)
	}
}
