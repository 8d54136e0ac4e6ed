package api

import (
	"context"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/alerting"
	"github.com/cuemby/warren/internal/manager/alerts"
	"github.com/cuemby/warren/internal/manager/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// alertService sends test messages.
type alertService struct {
	warrenv1connect.UnimplementedAlertServiceHandler
	store  *state.Store
	sender *alerting.Sender
}

var _ warrenv1connect.AlertServiceHandler = (*alertService)(nil)

// TestAlert implements warrenv1connect.AlertServiceHandler.
func (h *alertService) TestAlert(ctx context.Context, req *warrenv1.TestAlertRequest) (*warrenv1.TestAlertResponse, error) {
	s := h.store.Snapshot()
	receivers := s.Cluster().GetSpec().GetAlerts()
	i := slices.IndexFunc(receivers, func(r *warrenv1.AlertReceiver) bool { return r.GetName() == req.GetName() })
	if i < 0 {
		return nil, refusal.Errorf(refusal.Missing, "no receiver of alerts has the name %q: list them with `warrenctl alert ls`", req.GetName())
	}
	if err := h.sender.Test(ctx, s, receivers[i]); err != nil {
		return nil, refusal.NotPossible("%s did not accept the message: %v", req.GetName(), err)
	}
	return &warrenv1.TestAlertResponse{Problems: uint32(alerts.Count(s, req.GetName(), time.Now()))}, nil //nolint:gosec // one object has few problems
}
