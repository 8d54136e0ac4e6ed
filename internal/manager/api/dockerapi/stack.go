package dockerapi

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// In Docker, a stack is a label: programs create its objects one after another. In Warren, these
// requests are the parts of one deploy. So `warrenctl stack` shows the stack and can roll it back, and
// users who may only deploy this stack can do so with `docker stack deploy`.

// stackOf returns the name of the stack to which an object with these labels belongs, or an empty string.
func stackOf(labels map[string]string) string { return labels[specs.StackLabel] }

// deployPart creates or changes one object of a stack.
func (h *Handler) deployPart(ctx context.Context, stack string, part *warrenv1.DeployStackRequest) ([]string, error) {
	part.Name, part.Part, part.AllowWaiting = stack, true, true
	res, err := h.calls.stacks.DeployStack(ctx, part)
	warnings := res.GetWarnings()
	for _, change := range res.GetIsolation() {
		warnings = append(warnings, "changed, because stack "+stack+" is a copy: "+change)
	}
	return warnings, err
}

// stack returns a stack, or nothing if it does not exist.
func (h *Handler) stack(ctx context.Context, name string) (*warrenv1.GetStackResponse, error) {
	res, err := h.calls.stacks.GetStack(ctx, &warrenv1.GetStackRequest{Name: name})
	if statusOf(err) == http.StatusNotFound {
		return nil, nil
	}
	return res, err
}

// stackService returns the service with an id or a name from a stack, or nil.
func (h *Handler) stackService(ctx context.Context, stack, ref string) (*warrenv1.Service, error) {
	res, err := h.stack(ctx, stack)
	if err != nil {
		return nil, err
	}
	for _, e := range res.GetEntry().GetServices() {
		if s := e.GetService(); s.GetMeta().GetId() == ref || strings.EqualFold(s.GetSpec().GetName(), ref) {
			return s, nil
		}
	}
	return nil, nil
}

// deployService creates a service of a stack. It returns the id of the service.
func (h *Handler) deployService(ctx context.Context, stack string, spec *warrenv1.ServiceSpec) (id string, warnings []string, err error) {
	existing, err := h.stackService(ctx, stack, spec.GetName())
	if err != nil {
		return "", nil, err
	}
	if existing != nil && !existing.GetRemoving() {
		return "", nil, problem(http.StatusConflict, "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service %s already exists", spec.GetName())
	}
	if warnings, err = h.deployPart(ctx, stack, &warrenv1.DeployStackRequest{Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{spec}}}); err != nil {
		return "", nil, err
	}
	created, err := h.stackService(ctx, stack, spec.GetName())
	return created.GetMeta().GetId(), warnings, err
}

// endStack removes a stack after its last object was deleted. Programs delete a stack by deleting its
// objects. Volumes stay. So does a stack that has schedules, which these programs cannot see.
func (h *Handler) endStack(ctx context.Context, stack string) {
	if stack == "" {
		return
	}
	res, err := h.stack(ctx, stack)
	if err != nil || res == nil || slices.ContainsFunc(res.GetEntry().GetServices(), func(e *warrenv1.ServiceEntry) bool { return !e.GetService().GetRemoving() }) {
		return
	}
	n, err := h.readNames(ctx)
	// Users of a stack may not delete networks, which are then removed with the stack.
	if err != nil || !n.networksHidden && hasPart(n.networks, stack) || hasPart(n.secrets, stack) || hasPart(n.configs, stack) {
		return
	}
	if _, err := h.calls.stacks.DeleteStack(ctx, &warrenv1.DeleteStackRequest{Name: stack, OnlyEmpty: true}); err != nil {
		h.logger.Info("a stack without objects stays", "stack", stack, "error", err)
	}
}

func hasPart[S interface{ GetLabels() map[string]string }, T interface{ GetSpec() S }](all []named[T], stack string) bool {
	return slices.ContainsFunc(all, func(o named[T]) bool { return stackOf(o.object.GetSpec().GetLabels()) == stack })
}
