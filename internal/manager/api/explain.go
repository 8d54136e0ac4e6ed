package api

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/dispatch/routehealth"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/queries/explain"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/addressops"
	"github.com/cuemby/warren/internal/manager/requests/routeops"
	"github.com/cuemby/warren/internal/manager/requests/scheduleops"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// explainService explains why objects are not in their desired state, and what requests would change.
type explainService struct {
	// plans decides requests that have a dry run.
	plans  *connect.Server
	store  *state.Store
	log    *events.Log
	routes *routeops.Handler
	// membership knows which managers are reachable and vote. The state does not contain this.
	membership requests.Membership
	kept       func() iter.Seq2[string, *warrenv1.KeptService]                      // see Options.KeptOutput
	images     func(state.Snapshot, *warrenv1.Service, time.Time) []*warrenv1.Cause // see Options.ImageCauses
	load       *routehealth.Worker                                                  // see Options.Routes
}

var _ warrenv1connect.ExplainServiceHandler = (*explainService)(nil)

// Explain implements warrenv1connect.ExplainServiceHandler.
func (h *explainService) Explain(ctx context.Context, req *warrenv1.ExplainRequest) (*warrenv1.ExplainResponse, error) {
	s := h.store.Snapshot()
	if req.GetObject() == warrenv1.EventObject_EVENT_OBJECT_MANAGER {
		return h.explainManager(s, req.GetRef())
	}
	res, err := explainAny(s, req.GetObject(), req.GetRef(), h.log.Remembered())
	if err != nil && connectError(err).Code() == connect.CodeNotFound {
		if req.GetObject() == warrenv1.EventObject_EVENT_OBJECT_UNSPECIFIED {
			if manager, err := h.explainManager(s, req.GetRef()); err == nil {
				return manager, nil
			}
		}
		if removed, refused := h.explainRemoved(ctx, s, req); removed != nil || refused != nil {
			return removed, refused
		}
	}
	if err == nil && h.load != nil {
		res.Causes = append(res.Causes, h.load.Causes(s, scope.Of(ctx, s), res)...)
	}
	if err == nil && res.GetObject() == warrenv1.EventObject_EVENT_OBJECT_SERVICE {
		res.Causes = append(res.Causes, h.routes.Causes(ctx, s, s.Service(res.GetId()))...)
		if h.images != nil {
			res.Causes = append(res.Causes, h.images(s, s.Service(res.GetId()), time.Now())...)
		}
	}
	return res, err
}

// explainManager explains the manager with this hostname or id, or whose id starts with ref.
func (h *explainService) explainManager(s state.Snapshot, ref string) (*warrenv1.ExplainResponse, error) {
	all, err := h.membership.Managers()
	if err != nil {
		return nil, err
	}
	found := slices.DeleteFunc(slices.Clone(all), func(m *warrenv1.Manager) bool { return m.GetHostname() != ref })
	if len(found) == 0 {
		found = slices.DeleteFunc(all, func(m *warrenv1.Manager) bool { return !strings.HasPrefix(m.GetId(), ref) })
	}
	switch len(found) {
	case 0:
		return nil, refusal.Errorf(refusal.Missing, "no manager has the name or id %q: list them with `warrenctl manager ls`", ref)
	case 1:
		return explain.Manager(s, found[0], h.log.Remembered(), time.Now()), nil
	}
	return nil, refusal.Errorf(refusal.Mistake, "manager %q is ambiguous: write its id, which `warrenctl manager ls` shows", ref)
}

// explainRemoved explains a removed service whose output is kept. If several had the same name, it
// explains the last one. It returns nil if there is none, and an error if the caller may not know
// whether there is one.
func (h *explainService) explainRemoved(ctx context.Context, s state.Snapshot, req *warrenv1.ExplainRequest) (*warrenv1.ExplainResponse, error) {
	if !slices.Contains(requests.ExplainedWhenRemoved, req.GetObject()) {
		return nil, nil
	}
	kept := maps.All(map[string]*warrenv1.KeptService(nil))
	if h.kept != nil {
		kept = h.kept()
	}
	ids, err := requests.FindRemoved(ctx, s, req.GetRef(), kept)
	if err != nil && connectError(err).Code() == connect.CodePermissionDenied {
		return nil, err
	}
	var last *warrenv1.KeptService
	for _, service := range kept {
		if slices.Contains(ids, service.GetServiceId()) && (last == nil || service.GetRemovedAt().AsTime().After(last.GetRemovedAt().AsTime())) {
			last = service
		}
	}
	if last == nil {
		return nil, nil
	}
	return explain.Removed(s, last, req.GetRef(), h.log.Remembered(), time.Now()), nil
}

// explained lists the kinds of objects that can be explained, in the order in which explainAny
// searches them.
var explained = []struct {
	kind    warrenv1.EventObject
	explain func(s state.Snapshot, ref string, events []*warrenv1.Event) (*warrenv1.ExplainResponse, error)
}{
	{warrenv1.EventObject_EVENT_OBJECT_SERVICE, explainer(requests.FindService, explain.Service)},
	{warrenv1.EventObject_EVENT_OBJECT_TASK, explainer(requests.FindTask, explain.Task)},
	{warrenv1.EventObject_EVENT_OBJECT_NODE, explainer(requests.FindNode, explain.Node)},
	{warrenv1.EventObject_EVENT_OBJECT_SCHEDULE, explainer(scheduleops.FindSchedule, explain.Schedule)},
	{warrenv1.EventObject_EVENT_OBJECT_STACK, explainer(stackops.FindStack, explain.Stack)},
	{warrenv1.EventObject_EVENT_OBJECT_VOLUME, explainer(volumeops.FindVolume, explain.Volume)},
	{warrenv1.EventObject_EVENT_OBJECT_ADDRESS, explainer(addressops.FindAddress, explain.Address)},
}

func explainer[T state.Object](
	find func(state.Snapshot, string) (T, error),
	explain func(state.Snapshot, T, []*warrenv1.Event, time.Time) *warrenv1.ExplainResponse,
) func(state.Snapshot, string, []*warrenv1.Event) (*warrenv1.ExplainResponse, error) {
	return func(s state.Snapshot, ref string, events []*warrenv1.Event) (*warrenv1.ExplainResponse, error) {
		o, err := find(s, ref)
		if err != nil {
			return nil, err
		}
		return explain(s, o, events, time.Now()), nil
	}
}

// explainAny explains the object that `ref` refers to. If `kind` is not set, it searches all kinds
// of objects that can be explained.
func explainAny(s state.Snapshot, kind warrenv1.EventObject, ref string, events []*warrenv1.Event) (*warrenv1.ExplainResponse, error) {
	var ambiguous error
	for _, e := range explained {
		if kind != e.kind && kind != warrenv1.EventObject_EVENT_OBJECT_UNSPECIFIED {
			continue
		}
		res, err := e.explain(s, ref, events)
		if err == nil || kind == e.kind {
			return res, err
		}
		if ambiguous == nil && connectError(err).Code() != connect.CodeNotFound {
			ambiguous = err
		}
	}
	switch {
	case kind != warrenv1.EventObject_EVENT_OBJECT_UNSPECIFIED:
		return nil, refusal.Invalid(reason.NewProblem("object", "only services, tasks, nodes, schedules, stacks, "+
			"volumes, addresses and managers can be explained: use one of these kinds, or remove it", "object"))
	case ambiguous != nil:
		return nil, ambiguous
	}
	return nil, refusal.Errorf(refusal.Missing, "no service, task, node, schedule, stack, volume, address or manager has the name or id %q: "+
		"list them, for example with `warrenctl service ls` or `warrenctl node ls`", ref)
}
