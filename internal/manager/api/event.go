package api

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/history"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/transport/forward"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// maxEventsPerMessage limits the size of a message in the stream.
const maxEventsPerMessage = 256

// eventService sends events.
type eventService struct {
	store   *state.Store
	log     *events.Log
	history *history.History // may be nil
}

var _ warrenv1connect.EventServiceHandler = (*eventService)(nil)

// WatchEvents implements warrenv1connect.EventServiceHandler.
func (h *eventService) WatchEvents(ctx context.Context, req *warrenv1.WatchEventsRequest, stream warrenv1connect.EventServiceWatchEventsServerStream) error {
	var since time.Time
	if from := req.GetSince(); from != nil {
		since = from.AsTime()
	}
	// If the request has an end time, wait for new events only until this time.
	waiting := ctx
	if until := req.GetUntil(); until != nil {
		var done context.CancelFunc
		waiting, done = context.WithDeadline(ctx, until.AsTime())
		defer done()
	}
	if unknown := slices.IndexFunc(req.GetActions(), func(action string) bool { return !slices.Contains(events.Actions, action) }); unknown >= 0 {
		return refusal.NotPossible("no event has the action %q: use one of %s", req.GetActions()[unknown], strings.Join(events.Actions, ", "))
	}
	if forward.Stale(ctx) && !req.GetNoFollow() {
		return refusal.Unavailable("the cluster has no leader, so there are no new events: try again later, or ask only for past events (no_follow)")
	}
	reader, batch := h.log.Reader(since), maxEventsPerMessage
	reader.Scope = scope.Of(ctx, h.store.Snapshot())
	reader.Created = map[string]time.Time{}
	for _, stack := range reader.Scope.Stacks {
		reader.Created[stack] = h.store.Snapshot().Stack(stack).GetMeta().GetCreatedAt().AsTime()
	}
	if reader.Details = req.GetDetails(); reader.Details {
		batch = 1 // the labels of one service can fill a large part of a message
	}
	if err := h.sendPast(ctx, req, stream); err != nil {
		return err
	}
	for {
		taken, err := reader.Take(batch)
		if err != nil {
			return err
		}
		if len(taken) == 0 {
			if req.GetNoFollow() {
				return nil
			}
			if err := reader.Wait(waiting); err != nil {
				if ctx.Err() == nil {
					return nil // the end time of the request has passed
				}
				return err
			}
			continue
		}
		if err := sendWanted(req, stream, taken); err != nil {
			return err
		}
	}
}

// sendPast sends the first message, and the events that only the history still has.
func (h *eventService) sendPast(ctx context.Context, req *warrenv1.WatchEventsRequest, stream warrenv1connect.EventServiceWatchEventsServerStream) error {
	inMemory := h.log.Since()
	known := inMemory
	if h.history != nil && req.GetStored() && req.GetSince() != nil && req.GetSince().AsTime().Before(inMemory) {
		known = h.history.EventsSince(inMemory)
	}
	// The first message shows the caller that the call was accepted, and that it receives all events
	// from now on. The headers alone do not: those of a refused stream are the same.
	first := &warrenv1.WatchEventsResponse{}
	if !known.IsZero() {
		first.RememberedSince = timestamppb.New(known)
	}
	if err := stream.Send(first); err != nil || known.Equal(inMemory) {
		return err
	}
	return h.history.Events(ctx, req.GetSince().AsTime(), inMemory, func(page []*warrenv1.Event) error { return sendWanted(req, stream, page) })
}

func sendWanted(req *warrenv1.WatchEventsRequest, stream warrenv1connect.EventServiceWatchEventsServerStream, all []*warrenv1.Event) error {
	wanted := slices.DeleteFunc(all, func(e *warrenv1.Event) bool { return !events.Wanted(e, req) })
	if len(wanted) == 0 {
		return nil
	}
	return stream.Send(&warrenv1.WatchEventsResponse{Events: wanted})
}
