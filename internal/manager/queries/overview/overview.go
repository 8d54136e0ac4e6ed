package overview

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// messageObjects is the number of summaries in a message, about 200 KB.
const messageObjects = 1000

// Membership knows the managers.
type Membership interface {
	// Managers returns the managers with their conditions.
	Managers() ([]*warrenv1.Manager, error)
}

// Handler serves the calls about the overview.
type Handler struct {
	Store      *state.Store
	Membership Membership

	mu       sync.Mutex
	watchers int
	view     *view // the latest; nil while no page is open
}

// WatchOverview implements warrenv1connect.OverviewServiceHandler.
func (h *Handler) WatchOverview(ctx context.Context, _ *warrenv1.WatchOverviewRequest, stream warrenv1connect.OverviewServiceWatchOverviewServerStream) error {
	h.countWatchers(1)
	defer h.countWatchers(-1)
	var sent map[string]summary
	for {
		_, feed := h.Store.Watch()
		v, err := h.current(ctx)
		if err != nil {
			return err
		}
		next := v.within(scope.Of(ctx, v.snapshot))
		for _, res := range changes(sent, next) {
			res.Now = timestamppb.Now()
			if res.GetReset_() {
				res.Role, res.Cluster = caller.From(ctx).Role, v.snapshot.Cluster().GetSpec().GetName()
			}
			if err := stream.Send(res); err != nil {
				return err
			}
		}
		sent = next
		var expired <-chan time.Time
		if !v.expires.IsZero() {
			expired = time.After(time.Until(v.expires))
		}
		select {
		case <-feed.Ready():
		case <-expired:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (h *Handler) countWatchers(n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.watchers += n; h.watchers == 0 {
		h.view = nil
	}
}

// changes returns the messages that turn the summaries `sent` into `next`. For a new page, `sent` is nil.
func changes(sent, next map[string]summary) []*warrenv1.WatchOverviewResponse {
	res := &warrenv1.WatchOverviewResponse{Reset_: sent == nil}
	for id := range sent {
		if next[id] == nil {
			res.Removed = append(res.Removed, id)
		}
	}
	all, count := []*warrenv1.WatchOverviewResponse{res}, 0
	for id, object := range next {
		if sent[id] == object {
			continue
		}
		if count > 0 && count%messageObjects == 0 {
			res.More = true
			res = &warrenv1.WatchOverviewResponse{}
			all = append(all, res)
		}
		count++
		switch object := object.(type) {
		case *warrenv1.NodeSummary:
			res.Nodes = append(res.Nodes, object)
		case *warrenv1.ServiceSummary:
			res.Services = append(res.Services, object)
		case *warrenv1.TaskSummary:
			res.Tasks = append(res.Tasks, object)
		case *warrenv1.StackSummary:
			res.Stacks = append(res.Stacks, object)
		case *warrenv1.VolumeSummary:
			res.Volumes = append(res.Volumes, object)
		case *warrenv1.AddressSummary:
			res.Addresses = append(res.Addresses, object)
		case *warrenv1.ManagerSummary:
			res.Managers = append(res.Managers, object)
		}
	}
	if sent != nil && count == 0 && len(res.GetRemoved()) == 0 {
		return nil
	}
	return all
}
