package specs

import (
	"cmp"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RevisionPorts returns Service.revision_ports after an update or a rollback to another revision.
// `before` and `after` are the service before and after this change. `stored` contains the
// revisions that the state contained before it.
//
// If the change gives a published port or a route another port of the tasks, the tasks of the other
// revisions keep the earlier one. A later change without a new revision applies to all tasks that
// have not kept an earlier port.
func RevisionPorts(before, after *warrenv1.Service, stored iter.Seq[*warrenv1.Revision]) []*warrenv1.RevisionPorts {
	ports, routes := replacedPorts(before.GetSpec(), after.GetSpec())
	if len(ports)+len(routes)+len(before.GetRevisionPorts()) == 0 {
		return nil
	}
	var all []*warrenv1.RevisionPorts
	for revision := range stored {
		number := revision.GetNumber()
		if number == after.GetRevision() {
			continue // its ports are in the spec
		}
		kept := &warrenv1.RevisionPorts{Revision: number}
		if earlier := portsOfRevision(before, number); earlier != nil && number != before.GetRevision() {
			kept = proto.CloneOf(earlier)
		}
		for _, p := range ports {
			if !slices.ContainsFunc(kept.GetPorts(), func(has *warrenv1.PublishedPort) bool { return NewNodePort(has) == NewNodePort(p) }) {
				kept.Ports = append(kept.Ports, p)
			}
		}
		for _, r := range routes {
			if !slices.ContainsFunc(kept.GetRoutes(), func(has *warrenv1.Route) bool { return RouteAddress(has) == RouteAddress(r) }) {
				kept.Routes = append(kept.Routes, r)
			}
		}
		if len(kept.GetPorts())+len(kept.GetRoutes()) > 0 {
			all = append(all, kept)
		}
	}
	slices.SortFunc(all, func(a, b *warrenv1.RevisionPorts) int { return cmp.Compare(a.GetRevision(), b.GetRevision()) })
	return all
}

// RestorePorts gives the published ports and the routes in `spec` the ports on which the tasks of
// an earlier revision of the service listen. The spec must already contain the template of this
// revision.
func RestorePorts(spec *warrenv1.ServiceSpec, service *warrenv1.Service, revision uint64) {
	setPorts(spec, portsOfRevision(service, revision))
}

// ReplacePorts changes a spec that was written for the revision `from` of the service, and that now
// contains the template of the revision `to`. If a published port or a route leads to different ports
// of the tasks in these two revisions, it gets the port of the revision `to`.
func ReplacePorts(spec *warrenv1.ServiceSpec, service *warrenv1.Service, from, to uint64) {
	at := func(revision uint64) *warrenv1.ServiceSpec {
		restored := proto.CloneOf(service.GetSpec())
		RestorePorts(restored, service, revision)
		return restored
	}
	ports, routes := replacedPorts(at(to), at(from))
	setPorts(spec, &warrenv1.RevisionPorts{Ports: ports, Routes: routes})
}

func setPorts(spec *warrenv1.ServiceSpec, kept *warrenv1.RevisionPorts) {
	for _, was := range kept.GetPorts() {
		for _, p := range spec.GetEndpoint().GetPorts() {
			if NewNodePort(p) == NewNodePort(was) {
				p.Target = was.GetTarget()
			}
		}
	}
	for _, was := range kept.GetRoutes() {
		for _, r := range spec.GetRoutes() {
			if RouteAddress(r) == RouteAddress(was) && specifiedRoutePort(r, spec) != was.GetPort() {
				r.Port = was.GetPort()
			}
		}
	}
}

func portsOfRevision(service *warrenv1.Service, revision uint64) *warrenv1.RevisionPorts {
	i := slices.IndexFunc(service.GetRevisionPorts(), func(p *warrenv1.RevisionPorts) bool { return p.GetRevision() == revision })
	if i < 0 {
		return nil
	}
	return service.GetRevisionPorts()[i]
}

// replacedPorts returns the published ports and routes that both specs contain, but that lead to
// different ports of the tasks. The result contains the ports in the spec `before`. It does not
// contain published ports whose number Warren chooses, because a new target also changes this
// number.
func replacedPorts(before, after *warrenv1.ServiceSpec) (ports []*warrenv1.PublishedPort, routes []*warrenv1.Route) {
	for _, was := range before.GetEndpoint().GetPorts() {
		for _, is := range after.GetEndpoint().GetPorts() {
			if was.GetPublished() == 0 || was.GetPublished() != is.GetPublished() || was.GetTarget() == is.GetTarget() || NewNodePort(was) != NewNodePort(is) {
				continue
			}
			ports = append(ports, &warrenv1.PublishedPort{
				Protocol: cmp.Or(was.GetProtocol(), warrenv1.Protocol_PROTOCOL_TCP), Published: was.GetPublished(),
				Target: was.GetTarget(), Address: NewNodePort(was).AddressText(),
			})
		}
	}
	for _, was := range before.GetRoutes() {
		for _, is := range after.GetRoutes() {
			if was.GetHost() != is.GetHost() || RouteAddress(was) != RouteAddress(is) {
				continue
			}
			if port := specifiedRoutePort(was, before); port != specifiedRoutePort(is, after) {
				routes = append(routes, &warrenv1.Route{Host: was.GetHost(), Path: was.GetPath(), Port: port})
			}
		}
	}
	return ports, routes
}
