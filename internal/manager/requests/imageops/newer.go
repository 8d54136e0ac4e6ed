package imageops

import (
	"context"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/workers/newerimages"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ListNewerImages implements warrenv1connect.ImageServiceHandler.
func (h *Handler) ListNewerImages(ctx context.Context, req *warrenv1.ListNewerImagesRequest) (*warrenv1.ListNewerImagesResponse, error) {
	s, who := h.Store.Snapshot(), caller.From(ctx)
	var services []*warrenv1.Service
	for _, ref := range req.GetServices() {
		service, err := requests.FindService(s, ref)
		if err != nil {
			return nil, err
		}
		services = append(services, service)
	}
	if services != nil {
		return &warrenv1.ListNewerImagesResponse{Services: h.Checker.List(ctx, s, services)}, nil
	}
	for service := range s.ServicesFrom("") {
		// Do not ask registries for services that the caller may not see.
		if newerimages.Checked(service) && (!pki.IsStackUser(who.Role) || requests.InOneOf(service.GetSpec(), scope.StacksOf(s, who.Name))) {
			services = append(services, service)
		}
	}
	return &warrenv1.ListNewerImagesResponse{Services: h.Checker.List(ctx, s, services)}, nil
}
