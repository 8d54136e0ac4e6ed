package netconfig

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ServiceFront returns the endpoint of a service, which contains its address and ports, or nil if
// the service is not on the overlay.
func ServiceFront(s *warrenv1.Service) *warrenv1.ServiceFront {
	if s == nil || !specs.OnOverlay(s.GetSpec().GetTask()) {
		return nil
	}
	f := &warrenv1.ServiceFront{
		ServiceId: s.GetMeta().GetId(), ServiceName: s.GetSpec().GetName(),
		Vip: s.GetEndpoint().GetVip(), Networks: ownNetworksFirst(s.GetSpec()),
		Shares: rolloutpolicy.Shares(s), HostPorts: s.GetSpec().GetTask().GetHostPorts(),
		Routes: guardedRoutes(s), MaintenancePage: s.GetMaintenance().GetPage(), RevisionPorts: s.GetRevisionPorts(),
		Stack: s.GetSpec().GetLabels()[specs.StackLabel], Compared: rolloutpolicy.Compared(s),
		HostnameTemplate: s.GetSpec().GetTask().GetContainer().GetHostname(), ExpectsTasks: expectsTasks(s),
	}
	for _, p := range s.GetEndpoint().GetPorts() {
		p = withTarget(p, s.GetSpec())
		if p.GetAddress() == "" {
			f.Ports = append(f.Ports, p)
		} else {
			f.AddressPorts = append(f.AddressPorts, p)
		}
	}
	if len(f.Networks) == 0 {
		f.Networks = []*warrenv1.NetworkAttachment{{Network: specs.DefaultNetwork}}
	}
	return f
}

// withTarget returns a published port of a service with the target in the service's spec. After a
// change of the spec, the addressing loop updates the target in the endpoint a moment later. But
// agents must receive the new target together with the change of Service.revision_ports.
func withTarget(p *warrenv1.PublishedPort, spec *warrenv1.ServiceSpec) *warrenv1.PublishedPort {
	for _, wanted := range spec.GetEndpoint().GetPorts() {
		if wanted.GetPublished() == p.GetPublished() && wanted.GetTarget() != p.GetTarget() && specs.NewNodePort(wanted) == specs.NewNodePort(p) {
			p = proto.CloneOf(p)
			p.Target = wanted.GetTarget()
			return p
		}
	}
	return p
}

// ownNetworksFirst returns the networks of a service. The networks of the service's stack come
// first, because agents look up names on the networks in this order. So agents that do not know
// ServiceFront.stack find the service "shop_db" for the name "db" in the stack "shop", even if other
// services on a shared network have the same alias.
func ownNetworksFirst(spec *warrenv1.ServiceSpec) []*warrenv1.NetworkAttachment {
	stack := spec.GetLabels()[specs.StackLabel]
	if stack == "" || len(spec.GetNetworks()) < 2 {
		return spec.GetNetworks()
	}
	shared := func(n *warrenv1.NetworkAttachment) int {
		if strings.HasPrefix(n.GetNetwork(), stack+"_") {
			return 0
		}
		return 1
	}
	return slices.SortedStableFunc(slices.Values(spec.GetNetworks()), func(a, b *warrenv1.NetworkAttachment) int { return shared(a) - shared(b) })
}

// ServiceFrontChanged reports whether a change of a service changes its ServiceFront.
func ServiceFrontChanged(before, after *warrenv1.Service) bool {
	if before == nil || after == nil {
		return true
	}
	samePort := func(a, b *warrenv1.PortSpec) bool { return proto.Equal(a, b) }
	samePorts := func(a, b *warrenv1.RevisionPorts) bool { return proto.Equal(a, b) }
	return before.GetEndpoint() != after.GetEndpoint() && !proto.Equal(before.GetEndpoint(), after.GetEndpoint()) ||
		before.GetSpec().GetLabels()[specs.StackLabel] != after.GetSpec().GetLabels()[specs.StackLabel] ||
		!slices.EqualFunc(before.GetSpec().GetNetworks(), after.GetSpec().GetNetworks(), func(a, b *warrenv1.NetworkAttachment) bool { return proto.Equal(a, b) }) ||
		!slices.EqualFunc(rolloutpolicy.Shares(before), rolloutpolicy.Shares(after), func(a, b *warrenv1.RevisionShare) bool { return proto.Equal(a, b) }) ||
		!slices.EqualFunc(before.GetSpec().GetTask().GetHostPorts(), after.GetSpec().GetTask().GetHostPorts(), samePort) ||
		!slices.EqualFunc(before.GetSpec().GetEndpoint().GetPorts(), after.GetSpec().GetEndpoint().GetPorts(), samePort) ||
		!slices.EqualFunc(before.GetRevisionPorts(), after.GetRevisionPorts(), samePorts) ||
		before.GetSpec().GetTask().GetContainer().GetHostname() != after.GetSpec().GetTask().GetContainer().GetHostname() ||
		expectsTasks(before) != expectsTasks(after) ||
		!sameRoutes(before.GetSpec().GetRoutes(), after.GetSpec().GetRoutes()) ||
		!proto.Equal(before.GetMaintenance(), after.GetMaintenance()) ||
		!proto.Equal(rolloutpolicy.Compared(before), rolloutpolicy.Compared(after)) ||
		specs.OnOverlay(before.GetSpec().GetTask()) != specs.OnOverlay(after.GetSpec().GetTask())
}

// TaskEndpoint returns the endpoint of a task on the overlay, or nil if it has none. The caller
// adds the hostname: see Hostnames.
func TaskEndpoint(t *warrenv1.Task) *warrenv1.TaskEndpoint {
	if t.GetStatus().GetAddress() == "" || lifecycle.Ended(t.GetStatus().GetState()) {
		return nil
	}
	return &warrenv1.TaskEndpoint{
		TaskId: t.GetMeta().GetId(), ServiceId: t.GetServiceId(), Slot: t.GetSlot(), NodeId: t.GetNodeId(),
		Address: t.GetStatus().GetAddress(), Serving: Serving(t), Withdrawn: !lifecycle.Wanted(t),
		Revision: t.GetRevision(), ClosedPorts: t.GetStatus().GetClosedPorts(),
		ExposedPort: t.GetStatus().GetExposedPort(), AcceptsIpv6: t.GetStatus().GetAcceptsIpv6(),
		Starting: starting(t), Crashing: crashing(t),
	}
}

// LostTaskEndpoint returns the endpoint that the node of a lost task receives, or nil if the task
// is not lost. This endpoint makes the node stop sending new connections to the task. Otherwise,
// the node would continue to send them if the task still runs: the node may only have been cut off
// from the network for a while.
func LostTaskEndpoint(t *warrenv1.Task) *warrenv1.TaskEndpoint {
	if t.GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_LOST {
		return nil
	}
	return &warrenv1.TaskEndpoint{
		TaskId: t.GetMeta().GetId(), ServiceId: t.GetServiceId(), Slot: t.GetSlot(), NodeId: t.GetNodeId(),
		Address: t.GetStatus().GetAddress(), Withdrawn: true, Revision: t.GetRevision(),
	}
}

// Serving reports whether new connections may be sent to a task: the task accepts connections and
// should run.
func Serving(t *warrenv1.Task) bool {
	return lifecycle.Wanted(t) && TakesConnections(t)
}

// TakesConnections reports whether a task accepts connections, even if it should stop.
func TakesConnections(t *warrenv1.Task) bool {
	s := t.GetStatus()
	return s.GetState() == warrenv1.TaskState_TASK_STATE_RUNNING && s.GetServing() && s.GetAddress() != ""
}

// starting reports whether the program of a task runs, but the task does not serve yet: see
// TaskEndpoint.starting. This excludes tasks that were withdrawn because they are unhealthy, and tasks
// whose node is down or has not attached them to the overlay again.
func starting(t *warrenv1.Task) bool {
	s := t.GetStatus()
	if !lifecycle.Wanted(t) || s.GetState() != warrenv1.TaskState_TASK_STATE_RUNNING || s.GetServing() ||
		s.GetHealth().GetState() == warrenv1.HealthState_HEALTH_STATE_UNHEALTHY {
		return false
	}
	switch s.GetReason().GetCode() {
	case warrenv1.ReasonCode_REASON_CODE_UNSPECIFIED, warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING, warrenv1.ReasonCode_REASON_CODE_NOT_HEALTHY_YET:
		return true
	default:
		return false
	}
}

// TaskEndpointChanged reports whether a change of a task changes its endpoint.
func TaskEndpointChanged(before, after *warrenv1.Task) bool {
	if before.GetStatus().GetAddress() == "" && after.GetStatus().GetAddress() == "" {
		return false
	}
	b, a := TaskEndpoint(before), TaskEndpoint(after)
	return (b == nil) != (a == nil) || b.GetServing() != a.GetServing() || b.GetWithdrawn() != a.GetWithdrawn() || b.GetAddress() != a.GetAddress() || b.GetExposedPort() != a.GetExposedPort() || b.GetAcceptsIpv6() != a.GetAcceptsIpv6() || b.GetStarting() != a.GetStarting() ||
		b.GetCrashing() != a.GetCrashing() ||
		!slices.EqualFunc(b.GetClosedPorts(), a.GetClosedPorts(), func(a, b *warrenv1.TaskPort) bool { return proto.Equal(a, b) })
}
