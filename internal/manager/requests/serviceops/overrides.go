package serviceops

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Override records what the rollout to a service's current revision does not wait for, in addition to
// earlier overrides. It reports whether it has changed the service. It changes nothing if nothing can
// wait any more. `by` is the name of the user.
func Override(service *warrenv1.Service, o *warrenv1.RolloutOverrides, by string) (changed bool) {
	if o.GetDependencies() && specs.AwaitsDependencies(service) {
		service.DependenciesMet, changed = true, true
	}
	had := service.GetOrders().GetOverrides()
	adds := o.GetDependencies() && !had.GetDependencies() || o.GetUnavailable() && !had.GetUnavailable()
	if !adds || !mayWait(service) {
		return changed
	}
	orders := &warrenv1.RolloutOrders{}
	proto.Merge(orders, service.GetOrders())
	proto.Merge(orders, &warrenv1.RolloutOrders{Overrides: o})
	if !orders.GetPaused() { // otherwise the field names the user who has paused the rollout
		orders.By = by
	}
	service.Orders = orders
	return true
}

// mayWait reports whether the rollout to a service's current revision, or the run of a job, has not ended.
func mayWait(service *warrenv1.Service) bool {
	if specs.IsJob(service.GetSpec()) {
		return !specs.JobEnded(service)
	}
	return requests.Underway(service.GetRollout()) || cmp.Or(service.GetRollout().GetTo(), 1) != service.GetRevision()
}

// applyOrders applies the parts of an edit that concern the rollout, and not the spec. It reports whether
// it has changed the service.
func (e Edit) applyOrders(service *warrenv1.Service) bool {
	changed := Override(service, e.Overrides, e.By)
	if r := service.GetRollout(); e.Retry && r.GetTo() == service.GetRevision() && service.GetOrders().GetResumes() == r.GetResumes() {
		orders := &warrenv1.RolloutOrders{}
		proto.Merge(orders, service.GetOrders())
		orders.Resumes, orders.By = orders.GetResumes()+1, e.By
		service.Orders, changed = orders, true
	}
	return changed
}
