package alertops

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/loops/alerts"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/secretops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/workers/notifier"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Handler manages the receivers of alerts, and lists the problems of the cluster.
type Handler struct {
	Store     *state.Store
	Write     requests.Writer
	Authority *authority.Authority
}

var _ warrenv1connect.AlertServiceHandler = (*Handler)(nil)

// ListAlerts implements warrenv1connect.AlertServiceHandler.
func (h *Handler) ListAlerts(ctx context.Context, _ *warrenv1.ListAlertsRequest) (*warrenv1.ListAlertsResponse, error) {
	s := h.Store.Snapshot()
	list, seen := alerts.List(s, time.Now()), scope.Of(ctx, s)
	if !seen.Limited {
		return &warrenv1.ListAlertsResponse{Alerts: list, Receivers: clusterspec.ReceiverEntries(s.Cluster())}, nil
	}
	list = slices.DeleteFunc(list, func(a *warrenv1.Alert) bool { return !seen.HasStack(stackOf(s, a)) })
	for _, a := range list {
		a.Pending = nil // the receivers belong to the cluster
	}
	return &warrenv1.ListAlertsResponse{Alerts: list}, nil
}

// stackOf returns the stack of the object that an alert is about, or "".
func stackOf(s state.Snapshot, a *warrenv1.Alert) string {
	switch id := a.GetObjectId(); a.GetObject() {
	case warrenv1.EventObject_EVENT_OBJECT_SERVICE:
		return scope.StackOf(s.Service(id).GetSpec())
	case warrenv1.EventObject_EVENT_OBJECT_SCHEDULE:
		return scope.StackOf(s.Schedule(id).GetSpec())
	case warrenv1.EventObject_EVENT_OBJECT_VOLUME:
		return scope.StackOf(s.Volume(id).GetSpec())
	case warrenv1.EventObject_EVENT_OBJECT_STACK:
		return id
	}
	return ""
}

// CreateAlertReceiver implements warrenv1connect.AlertServiceHandler.
func (h *Handler) CreateAlertReceiver(ctx context.Context, req *warrenv1.CreateAlertReceiverRequest) (*warrenv1.CreateAlertReceiverResponse, error) {
	value := []byte(strings.TrimSpace(string(req.GetValue())))
	var created *warrenv1.AlertReceiver
	_, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		created = proto.CloneOf(req.GetReceiver())
		if err := checkNew(s.Cluster().GetSpec(), created, value); err != nil {
			return err
		}
		if len(value) > 0 {
			created.Secret = freeSecretName(s, created.GetName())
			spec := &warrenv1.SecretSpec{Kind: secretKind, Name: created.GetSecret(), ForBackups: true}
			if err := secretops.Replace(ctx, h.Authority, s, t, spec, value); err != nil {
				return err
			}
		}
		state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) {
			c.Spec.Alerts = append(c.Spec.Alerts, created)
			alerts.Forget(c.GetAlerts(), created.GetName())
		})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &warrenv1.CreateAlertReceiverResponse{Receiver: created}, nil
}

// UpdateAlertReceiver implements warrenv1connect.AlertServiceHandler.
func (h *Handler) UpdateAlertReceiver(ctx context.Context, req *warrenv1.UpdateAlertReceiverRequest) (*warrenv1.UpdateAlertReceiverResponse, error) {
	return requests.Decide(ctx, h.Write, req, update)
}

func update(s state.Snapshot, t *state.Transaction, _ requests.Call, req *warrenv1.UpdateAlertReceiverRequest) (*warrenv1.UpdateAlertReceiverResponse, error) {
	receiver, err := find(s, req.GetName())
	if err == nil && req.Paused != nil {
		state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) {
			for _, r := range c.GetSpec().GetAlerts() {
				if r.GetName() == req.GetName() { // earlier versions accepted equal names
					r.Paused, receiver = req.GetPaused(), r
				}
			}
		})
	}
	return &warrenv1.UpdateAlertReceiverResponse{Receiver: receiver}, err
}

// DeleteAlertReceiver implements warrenv1connect.AlertServiceHandler.
func (h *Handler) DeleteAlertReceiver(ctx context.Context, req *warrenv1.DeleteAlertReceiverRequest) (*warrenv1.DeleteAlertReceiverResponse, error) {
	return requests.Decide(ctx, h.Write, req, remove)
}

func remove(s state.Snapshot, t *state.Transaction, _ requests.Call, req *warrenv1.DeleteAlertReceiverRequest) (*warrenv1.DeleteAlertReceiverResponse, error) {
	name := req.GetName()
	if _, err := find(s, name); err != nil {
		return nil, err
	}
	removed := func(r *warrenv1.AlertReceiver) bool { return r.GetName() == name }
	state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) { c.Spec.Alerts = slices.DeleteFunc(c.Spec.Alerts, removed) })
	after, _, err := s.DryRun(t)
	if err != nil {
		return nil, err
	}
	for secret := range s.Secrets(secretKind) {
		id := secret.GetMeta().GetId()
		if s.SettingOf(id) != nil && after.SettingOf(id) == nil && len(requests.SecretUsers(s, id)) == 0 &&
			s.Stack(secret.GetSpec().GetLabels()[specs.StackLabel]) == nil {
			secretops.Delete(s, t, secret)
		}
	}
	res := &warrenv1.DeleteAlertReceiverResponse{}
	for service := range s.ServicesFrom("") {
		if slices.Contains(service.GetSpec().GetAlerts(), name) && !requests.IsScheduled(service) {
			res.Services = append(res.Services, service.GetSpec().GetName())
		}
	}
	for schedule := range s.Schedules() {
		if slices.Contains(schedule.GetSpec().GetJob().GetAlerts(), name) {
			res.Schedules = append(res.Schedules, schedule.GetSpec().GetName())
		}
	}
	return res, nil
}

// TestAlert implements warrenv1connect.AlertServiceHandler.
func (h *Handler) TestAlert(ctx context.Context, req *warrenv1.TestAlertRequest) (*warrenv1.TestAlertResponse, error) {
	s, name := h.Store.Snapshot(), req.GetName()
	receiver, err := find(s, name)
	if err != nil {
		return nil, err
	}
	// The test ends before the client gives up, so that the user learns that the receiver is silent.
	limited, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	failure := (&notifier.Sender{Secret: h.Authority.OpenSecret}).Test(limited, s, receiver)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	after, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		if sameTarget(receiver, clusterspec.Receiver(s.Cluster().GetSpec(), name)) {
			alerts.RecordTest(s, t, name, failure, time.Now())
		}
		return nil
	})
	if failure != nil {
		return nil, refusal.NotPossible("%s did not accept the message: %v", name, failure)
	}
	if err != nil {
		return nil, err
	}
	return &warrenv1.TestAlertResponse{Problems: alerts.Count(after, name, time.Now())}, nil
}

// testTimeout limits the sending of a test message. warrenctl waits 30 seconds for the answer.
const testTimeout = 20 * time.Second

func find(s state.Snapshot, name string) (*warrenv1.AlertReceiver, error) {
	if r := clusterspec.Receiver(s.Cluster().GetSpec(), name); r != nil {
		return r, nil
	}
	return nil, refusal.NotFound("there is no receiver %s: list them with `warrenctl alert ls`", name)
}
