package serviceops

import (
	"context"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// AcceptRollback implements warrenv1connect.ServiceServiceHandler.
func (h *Handler) AcceptRollback(ctx context.Context, req *warrenv1.AcceptRollbackRequest) (*warrenv1.AcceptRollbackResponse, error) {
	service, err := h.order(ctx, req.GetRef(), func(service *warrenv1.Service, orders *warrenv1.RolloutOrders) error {
		if !service.GetRollout().GetRollback() {
			return refusal.NotPossible("service %s has no rollback to accept: %s", service.GetSpec().GetName(), describeRollout(service))
		}
		orders.AcceptedRollback = service.GetRollout().GetStartedAt()
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &warrenv1.AcceptRollbackResponse{Service: service}, nil
}
