package stackops

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// predict computes the state after the deploy, with the new networks, volumes, secrets and
// services, and stores it in the field `next`. In this state, a service has only the published ports
// and routes that it had before the deploy and still has after it. The method `claim` adds the other
// ones.
func (p *stackPlan) predict() (err error) {
	if p.next, _, err = p.before.DryRun(p.transaction); err != nil {
		return fmt.Errorf("plan stack %s: %w", p.deployment.stack, err)
	}
	t := state.New(time.Now())
	for service := range p.before.Services() {
		if p.removes(service) {
			t.Delete(service)
		}
	}
	for _, service := range p.services {
		if !service.valid {
			continue
		}
		spec := keptRoutes(service.before.GetSpec(), keptPorts(service.before.GetSpec(), service.spec))
		if service.before == nil {
			t.Create(&warrenv1.Service{Meta: &warrenv1.Meta{Id: service.id}, Spec: spec})
		} else {
			state.Update(t, service.before, func(after *warrenv1.Service) {
				after.Spec, after.Endpoint = spec, keptEndpoint(service.before, spec)
			})
		}
	}
	if p.next, _, err = p.next.DryRun(t); err != nil {
		return fmt.Errorf("plan the services of stack %s: %w", p.deployment.stack, err)
	}
	return nil
}

// keptPorts returns `spec` with only those ports that the service already publishes.
func keptPorts(before, spec *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	if len(specs.Publications(spec)) == 0 {
		return spec
	}
	had := map[specs.PortUse]bool{}
	for _, p := range specs.Publications(before) {
		had[p.Use()] = true
	}
	spec = proto.CloneOf(spec)
	isFresh := func(ingress bool) func(*warrenv1.PortSpec) bool {
		return func(p *warrenv1.PortSpec) bool {
			return !had[specs.PortUse{NodePort: specs.NewNodePort(p), Ingress: ingress}]
		}
	}
	if spec.GetEndpoint() != nil {
		spec.Endpoint.Ports = slices.DeleteFunc(spec.GetEndpoint().GetPorts(), isFresh(true))
	}
	spec.Task.HostPorts = slices.DeleteFunc(spec.GetTask().GetHostPorts(), isFresh(false))
	return spec
}

// keptRoutes returns `spec` with only those routes that the service already has.
func keptRoutes(before, spec *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	if len(spec.GetRoutes()) == 0 {
		return spec
	}
	spec = proto.CloneOf(spec)
	spec.Routes = slices.DeleteFunc(spec.GetRoutes(), func(r *warrenv1.Route) bool {
		return !slices.ContainsFunc(before.GetRoutes(), func(had *warrenv1.Route) bool { return specs.RouteAddress(had) == specs.RouteAddress(r) })
	})
	return spec
}

// keptEndpoint returns the endpoint of a service without the ports that the service stops
// publishing.
func keptEndpoint(before *warrenv1.Service, after *warrenv1.ServiceSpec) *warrenv1.ServiceEndpoint {
	publishes := func(spec *warrenv1.ServiceSpec, port specs.NodePort) bool {
		return slices.ContainsFunc(specs.Publications(spec), func(p specs.Publication) bool { return specs.NewNodePort(p) == port })
	}
	endpoint := proto.CloneOf(before.GetEndpoint())
	if endpoint != nil {
		endpoint.Ports = slices.DeleteFunc(endpoint.GetPorts(), func(p *warrenv1.PublishedPort) bool {
			port := specs.NewNodePort(p)
			return publishes(before.GetSpec(), port) && !publishes(after, port)
		})
	}
	return endpoint
}
