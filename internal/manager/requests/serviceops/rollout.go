package serviceops

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/planning"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RollBackService implements warrenv1connect.ServiceServiceHandler.
func (h *Handler) RollBackService(ctx context.Context, req *warrenv1.RollBackServiceRequest) (*warrenv1.RollBackServiceResponse, error) {
	return requests.Decide(ctx, h.Write, req, rollBack)
}

func rollBack(s state.Snapshot, t *state.Transaction, call requests.Call, req *warrenv1.RollBackServiceRequest) (*warrenv1.RollBackServiceResponse, error) {
	service, err := Changeable(s, req.GetRef())
	if err != nil {
		return nil, err
	}
	if err := refuseJob(service, "rollbacks"); err != nil {
		return nil, err
	}
	// An outdated version is a conflict, even if the service has no earlier revision.
	if err := requests.Unwritten("service "+service.GetSpec().GetName(), service, req.GetVersion()); err != nil {
		return nil, err
	}
	to, err := returnTo(s, service, req.GetRevision())
	if err != nil {
		return nil, err
	}
	edited, err := Edit{
		Ref: service.GetMeta().GetId(), By: call.User, Trace: call.Trace, Resume: requests.Unfinished(service), Reverts: true,
		Change: func(service *warrenv1.Service) (*warrenv1.ServiceSpec, error) {
			spec := proto.CloneOf(service.GetSpec())
			spec.Task = to.GetTask()
			specs.RestorePorts(spec, service, to.GetNumber())
			// Check the spec again: its networks, ports and policies may have changed since the service
			// had that revision, and may not fit the revision's template. The template itself was
			// accepted before.
			if err := CheckService(spec, spec); err != nil {
				return nil, fmt.Errorf("roll back to revision %d: %w", to.GetNumber(), err)
			}
			return spec, nil
		},
	}.Build(s, t)
	if err != nil {
		return nil, err
	}
	res := &warrenv1.RollBackServiceResponse{Service: edited}
	if after, _, err := s.DryRun(t); err == nil { // otherwise the transaction is refused
		id := service.GetMeta().GetId()
		res.Warnings = append(planning.WaitsForNodes(after, id), planning.Interruption(after, id, call.Now)...)
	}
	return res, nil
}

// returnTo finds the revision for a rollback. If no rollback is possible, the error says why.
func returnTo(s state.Snapshot, service *warrenv1.Service, asked uint64) (*warrenv1.Revision, error) {
	name := service.GetSpec().GetName()
	number := cmp.Or(asked, changes.Target(s, service, service.GetRevision()).GetNumber())
	switch number {
	case 0:
		return nil, refusal.NotPossible("service %s has no earlier revision than %d to roll back to: %s", name, service.GetRevision(), keptRevisions(s, service))
	case service.GetRevision():
		return nil, refusal.NotPossible("service %s already has revision %d: %s", name, number, keptRevisions(s, service))
	}
	to := s.Revision(service.GetMeta().GetId(), number)
	if to == nil {
		return nil, refusal.NotPossible("service %s no longer has revision %d: %s", name, number, keptRevisions(s, service))
	}
	return to, nil
}

// keptRevisions lists the revisions that a service can roll back to.
func keptRevisions(s state.Snapshot, service *warrenv1.Service) string {
	var numbers []string
	for _, r := range admission.Revisions(s, service) {
		if r.GetNumber() == service.GetRevision() {
			continue
		}
		text := strconv.FormatUint(r.GetNumber(), 10)
		if c := changes.Of(s, service).Rejection(r.GetNumber()); c != nil {
			text += " (" + texts.Enum(c.GetResult()) + ")"
		}
		numbers = append(numbers, text)
	}
	if len(numbers) == 0 {
		return "no other revision is kept"
	}
	return "available revisions: " + strings.Join(numbers, ", ") + "; choose one with --to"
}

// ListRevisions implements warrenv1connect.ServiceServiceHandler.
func (h *Handler) ListRevisions(_ context.Context, req *warrenv1.ListRevisionsRequest) (*warrenv1.ListRevisionsResponse, error) {
	s := h.Store.Snapshot()
	service, err := requests.FindService(s, req.GetRef())
	if err != nil {
		return nil, err
	}
	running := map[uint64]uint32{}
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if lifecycle.Wanted(t) && slot.Running(t) {
			running[t.GetRevision()]++
		}
	}
	res := &warrenv1.ListRevisionsResponse{}
	for _, r := range admission.Revisions(s, service) {
		res.Revisions = append(res.Revisions, &warrenv1.RevisionEntry{
			Revision: r, Current: r.GetNumber() == service.GetRevision(), Running: running[r.GetNumber()],
		})
	}
	return res, nil
}

// PauseRollout implements warrenv1connect.ServiceServiceHandler.
func (h *Handler) PauseRollout(ctx context.Context, req *warrenv1.PauseRolloutRequest) (*warrenv1.PauseRolloutResponse, error) {
	service, err := h.order(ctx, req.GetRef(), func(service *warrenv1.Service, orders *warrenv1.RolloutOrders) error {
		orders.Paused = true
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &warrenv1.PauseRolloutResponse{Service: service}, nil
}

// ResumeRollout implements warrenv1connect.ServiceServiceHandler.
func (h *Handler) ResumeRollout(ctx context.Context, req *warrenv1.ResumeRolloutRequest) (*warrenv1.ResumeRolloutResponse, error) {
	service, err := h.order(ctx, req.GetRef(), func(service *warrenv1.Service, orders *warrenv1.RolloutOrders) error {
		stopped := service.GetRollout().GetState() == warrenv1.RolloutState_ROLLOUT_STATE_PAUSED
		overridden := proto.CloneOf(service)
		if Override(overridden, req.GetOverrides(), "") {
			orders.Overrides = overridden.GetOrders().GetOverrides()
		}
		if waits := rolloutpolicy.Unfinished(service) && proto.Size(req.GetOverrides()) > 0; !orders.GetPaused() && !stopped && !waits {
			return refusal.NotPossible("service %s has no paused rollout: %s", service.GetSpec().GetName(), describeRollout(service))
		}
		orders.Paused = false
		// Request a resume only if the rollout loop has paused the rollout, and no earlier request
		// is pending. Otherwise it is enough to remove the user's pause.
		if stopped && orders.GetResumes() == service.GetRollout().GetResumes() {
			orders.Resumes++
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &warrenv1.ResumeRolloutResponse{Service: service}, nil
}

// PromoteRollout implements warrenv1connect.ServiceServiceHandler.
func (h *Handler) PromoteRollout(ctx context.Context, req *warrenv1.PromoteRolloutRequest) (*warrenv1.PromoteRolloutResponse, error) {
	service, err := h.order(ctx, req.GetRef(), func(service *warrenv1.Service, orders *warrenv1.RolloutOrders) error {
		name, rollout := service.GetSpec().GetName(), service.GetRollout()
		switch {
		case !rolloutpolicy.Underway(rollout):
			return refusal.NotPossible("service %s has no rollout to promote: %s", name, describeRollout(service))
		case rollout.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_PAUSED, orders.GetPaused():
			return refusal.NotPossible("the rollout of service %s is paused%s: resume it with `warrenctl service resume %s`", name, texts.WithPrefix(": ", rollout.GetMessage()), name)
		case rollout.GetRollback() || !staged(service.GetSpec().GetUpdate()):
			return refusal.NotPossible("the rollout of service %s is a rolling update, which continues by itself: only canary and blue-green rollouts are promoted", name)
		case orders.GetPromotes() > rollout.GetPromotes():
			return nil // already requested, but not applied yet
		}
		orders.Promotes++
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &warrenv1.PromoteRolloutResponse{Service: service}, nil
}

// order changes what users have requested for a service's rollouts, such as a pause. The function
// `give` makes this change. The spec does not change, so users who have read the service earlier
// can still update it.
func (h *Handler) order(ctx context.Context, ref string, give func(*warrenv1.Service, *warrenv1.RolloutOrders) error) (*warrenv1.Service, error) {
	var ordered *warrenv1.Service
	after, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		service, err := Changeable(s, ref)
		if err != nil {
			return err
		}
		if err := refuseJob(service, "rollouts"); err != nil {
			return err
		}
		orders := &warrenv1.RolloutOrders{}
		proto.Merge(orders, service.GetOrders())
		if err := give(service, orders); err != nil {
			return err
		}
		ordered = service
		if proto.Equal(orders, cmp.Or(service.GetOrders(), &warrenv1.RolloutOrders{})) {
			return nil
		}
		orders.By = caller.From(ctx).Name
		state.Update(t, service, func(after *warrenv1.Service) {
			if orders.GetResumes() > service.GetOrders().GetResumes() {
				changes.Resume(s, after, orders.GetBy(), t.Now())
			}
			after.Orders = orders
			ordered = after
		})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return requests.Stored(after, ordered), nil
}

// staged reports whether a rollout under this policy can wait until a user promotes it.
func staged(p *warrenv1.UpdatePolicy) bool {
	return p.GetStrategy() == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY || p.GetStrategy() == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN
}

// describeRollout describes the state of a service's latest rollout.
func describeRollout(s *warrenv1.Service) string {
	r := s.GetRollout()
	if r == nil {
		return "it has had no rollout yet"
	}
	said := map[warrenv1.RolloutState]string{
		warrenv1.RolloutState_ROLLOUT_STATE_RUNNING:   "is running",
		warrenv1.RolloutState_ROLLOUT_STATE_PAUSED:    "is paused",
		warrenv1.RolloutState_ROLLOUT_STATE_WAITING:   "waits to be promoted",
		warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE:  "is complete",
		warrenv1.RolloutState_ROLLOUT_STATE_ABANDONED: "was abandoned",
	}[r.GetState()]
	return fmt.Sprintf("the latest rollout, to revision %d, %s%s", r.GetTo(), cmp.Or(said, "has not started"), texts.WithPrefix(": ", r.GetMessage()))
}
