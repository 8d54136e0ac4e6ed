package condition

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RouteProblem returns why the auth service or the version of warren-ingress makes a route refuse
// requests, with a remedy. It returns "" if there is no such problem.
func (s Judge) RouteProblem(service *warrenv1.Service, r *warrenv1.Route) string {
	var all causes
	s.authCauses(&all, service, r)
	if auth := s.authService(r); auth != nil && len(all) == 0 && !s.serves(auth) {
		all.add(withoutAuthTask(r, auth))
	}
	s.ingressVersionCauses(&all, service)
	for _, c := range all.list() {
		return c.GetMessage() + ": " + c.GetRemedy()
	}
	return ""
}

// routeCauses adds the problems of a service's routes for which no other service has an alert.
func (s Judge) routeCauses(all *causes, service *warrenv1.Service) {
	if !netconfig.HasGuard(service) {
		return
	}
	before := len(*all)
	for _, r := range service.GetSpec().GetRoutes() {
		if s.authCauses(all, service, r); len(*all) > before {
			break // the other routes usually have the same auth service
		}
	}
	s.ingressVersionCauses(all, service)
}

// authService returns the auth service of a route, or nil if it has none in the cluster.
func (s Judge) authService(r *warrenv1.Route) *warrenv1.Service {
	b := r.GetForwardAuth().GetBackend()
	if b == nil {
		return nil
	}
	if auth := s.ServiceByName(b.GetService()); auth != nil && !auth.GetRemoving() && stackOf(auth) == b.GetStack() {
		return auth
	}
	return nil
}

// serves reports whether a task of a service receives connections.
func (s Judge) serves(service *warrenv1.Service) bool {
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if netconfig.Serving(t) {
			return true
		}
	}
	return false
}

func refusing(r *warrenv1.Route) string {
	auth := r.GetForwardAuth()
	return fmt.Sprintf("the route %s refuses requests, because its auth service %s ",
		specs.RouteAddress(r), cmp.Or(auth.GetBackend().GetService(), auth.GetUrl()))
}

func withoutAuthTask(r *warrenv1.Route, auth *warrenv1.Service) cause {
	return cause{
		rank: otherService, key: "auth", message: refusing(r) + "has no task that works",
		remedy: "see `warrenctl why " + auth.GetSpec().GetName() + "`",
	}
}

// authOutage reports whether an auth service of a service's routes is down. If so, it also returns the cause.
func (s Judge) authOutage(service *warrenv1.Service) (c cause, is bool) {
	for _, r := range service.GetSpec().GetRoutes() {
		if auth := s.authService(r); auth != nil && auth != service {
			if own := s.own(auth, nil); own.GetState() == Down || own.GetState() == Failed {
				c = withoutAuthTask(r, auth)
				c.at = own.GetSince().AsTime().UnixNano()
				return c, true
			}
		}
	}
	return c, false
}

// authCauses adds why the auth service of a route cannot decide, unless its own tasks are the reason.
func (s Judge) authCauses(all *causes, service *warrenv1.Service, r *warrenv1.Route) {
	spec, auth := r.GetForwardAuth(), s.authService(r)
	c := cause{rank: otherService, key: "auth", at: service.GetMeta().GetUpdatedAt().AsTime().UnixNano()}
	name := spec.GetBackend().GetService()
	switch {
	case spec == nil:
		return
	case name == "" && spec.GetUrl() == "":
		c.message, c.remedy = admission.UnknownMiddleware(r)
	case name != "" && auth == nil:
		c.message = refusing(r) + "does not exist"
		c.remedy = "create it, or correct its name; if it has moved to another stack, deploy or update this service again"
		if spec.GetUrl() != "" { // see resolver.backendOfURL in package admission
			c.remedy = "create it again; if another service has its URL now, name that service instead: forward-auth=SERVICE:PORT/PATH"
		}
	case auth.GetSpec().GetReplicated() != nil && specs.Replicas(auth.GetSpec()) == 0:
		c.message, c.remedy = refusing(r)+"has no replicas", "start it: `warrenctl service scale "+name+"=1`"
		c.at = auth.GetMeta().GetUpdatedAt().AsTime().UnixNano()
	case auth != nil && (!specs.OnOverlay(auth.GetSpec().GetTask()) || specs.IsJob(auth.GetSpec())):
		c.message = refusing(r) + "has no address on the overlay"
		c.remedy = "run it as a service on a network of the cluster, or name it by a URL"
	case auth != nil && !s.serves(auth):
		return
	default:
		s.reportedCauses(all, service, r)
		return
	}
	all.add(c)
}

// reportedCauses adds the failures of a route's auth service that warren-ingress has reported.
func (s Judge) reportedCauses(all *causes, service *warrenv1.Service, r *warrenv1.Route) {
	auth := r.GetForwardAuth()
	look := "check the logs of the auth service"
	if b := auth.GetBackend(); b != nil {
		look = "see `warrenctl service logs " + b.GetService() + "`"
	}
	for n := range netconfig.IngressNodes(s.Snapshot) {
		failures := n.GetFacts().GetAuthFailures()
		at := slices.IndexFunc(failures, func(f *warrenv1.AuthFailure) bool { return f.GetServiceId() == service.GetMeta().GetId() })
		if at < 0 {
			continue
		}
		f := failures[at]
		problem, remedy := "cannot be reached", "check its address and its port; `warrenctl service logs --access "+
			service.GetSpec().GetName()+"` shows the error"
		switch f.GetKind() {
		case warrenv1.AuthFailureKind_AUTH_FAILURE_KIND_SLOW:
			problem, remedy = "does not answer within 10 seconds", look
		case warrenv1.AuthFailureKind_AUTH_FAILURE_KIND_STATUS:
			problem, remedy = fmt.Sprintf("answers with the status %d", f.GetStatus()), look
		case warrenv1.AuthFailureKind_AUTH_FAILURE_KIND_CERTIFICATE:
			problem, remedy = "has a certificate that the node does not trust", "add its CA to the CAs of the machine"
		case warrenv1.AuthFailureKind_AUTH_FAILURE_KIND_FORBIDDEN_ADDRESS:
			problem, remedy = "has an address of the node or of a route", "name its service instead, as forward-auth=SERVICE:PORT/PATH; "+
				"or give that service a route for the URL, and then deploy or update this service again"
		default:
			if auth.GetBackend() != nil && s.Cluster().GetSpec().GetOnlyUsedServices() {
				remedy += "; with --known-services used, it also needs a route or a published port"
			}
		}
		all.add(cause{
			rank: otherService, key: "auth " + problem, objects: []string{s.NodeName(n.GetMeta().GetId())}, noun: "node",
			message: refusing(r) + problem, remedy: remedy, at: f.GetSince().AsTime().UnixNano(),
		})
	}
}

// ingressVersionCauses adds the nodes whose warren-ingress is too old for the routes of a service.
func (s Judge) ingressVersionCauses(all *causes, service *warrenv1.Service) {
	if !netconfig.HasGuard(service) {
		return
	}
	for n := range netconfig.IngressNodes(s.Snapshot) {
		if !netconfig.KnowsGuards(n) {
			all.add(cause{
				rank: surroundings, key: "ingress version", objects: []string{s.NodeName(n.GetMeta().GetId())}, noun: "node",
				message: fmt.Sprintf("warren-ingress %s refuses the requests, because it knows no forward auth, redirects and maintenance pages",
					version.Display(n.GetFacts().GetIngressVersion())),
				remedy: "upgrade the package warren-ingress there", at: service.GetMeta().GetUpdatedAt().AsTime().UnixNano(),
			})
		}
	}
}

// maintenanceCause describes the maintenance of a service, which must have one.
func (s Judge) maintenanceCause(service *warrenv1.Service) cause {
	m := service.GetMaintenance()
	return cause{
		rank: intended, key: "maintenance", message: "shows its maintenance page" + s.since(m.GetSince()) + by(m.GetBy()),
		remedy: "end it: `warrenctl route maintenance off " + service.GetSpec().GetName() + "`",
	}
}

// routeNotes adds what `why` says about the routes of a service, in addition to routeCauses.
func (s Judge) routeNotes(all *causes, service *warrenv1.Service) {
	if s.hasOutage(service) {
		all.add(s.outageCause(service))
	}
	if service.GetMaintenance() != nil {
		all.add(s.maintenanceCause(service))
	}
	if c, is := s.authOutage(service); is {
		all.add(c)
	}
}

// withRoutes changes the condition of a service that has no problem of its own, if its auth service is
// down or it shows its maintenance page. Neither causes an alert for this service.
func (s Judge) withRoutes(service *warrenv1.Service, c *warrenv1.Condition) *warrenv1.Condition {
	if c.GetState() != Working && c.GetState() != Changing || service.GetRemoving() {
		return c
	}
	if why, is := s.authOutage(service); is {
		return s.condition(Degraded, time.Unix(0, why.at), because(why.message, why.remedy))
	}
	if service.GetMaintenance() == nil || c.GetState() != Working {
		return c
	}
	why := s.maintenanceCause(service)
	return changed(c, func(c *warrenv1.Condition) { c.Reason, c.Remedy = why.message, why.remedy })
}
