package routeops

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// noRequests is the problem of all routes if the cluster receives no web requests. A notice in the
// response contains the reason and the remedy once for all of them.
const noRequests = "no node receives web requests"

// ingressProblem returns why no node receives web requests, with a remedy, or "". Users of a stack do
// not get the cause, which can be a service of another stack.
func ingressProblem(s state.Snapshot, seen scope.Scope) string {
	problem := admission.IngressProblem(s)
	if problem != "" && seen.Limited {
		return noRequests + `: ask an admin, to whom "route ls" shows the cause`
	}
	return problem
}

// Causes returns why the routes of a service do not answer, or why their certificates cannot be
// renewed. It does not contain problems of tasks, which have their own causes.
func (h *Handler) Causes(ctx context.Context, s state.Snapshot, service *warrenv1.Service) []*warrenv1.Cause {
	if len(service.GetSpec().GetRoutes()) == 0 {
		return nil
	}
	if problem := ingressProblem(s, scope.Of(ctx, s)); problem != "" {
		problem, remedy, _ := strings.Cut(problem, ": ")
		return []*warrenv1.Cause{{Message: problem, Remedy: remedy}}
	}
	certificates, err := h.certificates(ctx, s, []*warrenv1.Service{service})
	if err != nil {
		return nil // the explanation of the node says why it does not answer
	}
	var all []*warrenv1.Cause
	for _, host := range slices.Sorted(maps.Keys(certificates)) {
		why := certificates[host].GetProblem()
		if why != nil && slices.ContainsFunc(service.GetSpec().GetRoutes(), func(r *warrenv1.Route) bool { return r.GetHost() == host && specs.NeedsCertificate(r) }) {
			problem, remedy := reason.Certificate(why)
			all = append(all, &warrenv1.Cause{Message: "route " + host + ": " + problem, Remedy: remedy})
		}
	}
	return all
}

// servingRoute returns how many tasks of a service receive the requests of a route.
func servingRoute(s state.Snapshot, service *warrenv1.Service, r *warrenv1.Route) (count uint32) {
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		port := specs.RoutePort(r, service.GetSpec(), t.GetStatus().GetExposedPort())
		closed := slices.ContainsFunc(t.GetStatus().GetClosedPorts(), func(p *warrenv1.TaskPort) bool {
			return p.GetPort() == port && p.GetProtocol() != warrenv1.Protocol_PROTOCOL_UDP
		})
		if netconfig.Serving(t) && !closed {
			count++
		}
	}
	return count
}

// routeProblem returns why a route does not answer, or "" if it does. The route's node receives web
// requests.
func routeProblem(service *warrenv1.Service, e *warrenv1.RouteEntry, now time.Time) string {
	name, certificate := e.GetServiceName(), e.GetCertificate()
	// Redirects and the maintenance page need no task.
	unserved := e.GetServing() == 0 && e.GetRoute().GetRedirect() == nil && e.GetMaintenance() == nil
	switch {
	case service.GetRemoving():
		return "the service is being removed"
	case unserved && service.GetSpec().GetReplicated() != nil && specs.Replicas(service.GetSpec()) == 0:
		return fmt.Sprintf("the service has no tasks: run `warrenctl service scale %s=1`", name)
	case unserved:
		return fmt.Sprintf("no task receives requests: `warrenctl why %s` shows the reason", name)
	case certificate == nil || certificate.GetExpiresAt().AsTime().After(now):
		return ""
	case certificate.GetProblem() != nil:
		return reason.Text(certificate.GetProblem())
	case certificate.GetExpiresAt() == nil:
		return "its certificate is being obtained"
	}
	return "its certificate has expired"
}
