package api

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// minTrustInterval is the minimum time between two messages of WatchTrust. Each message lists
	// all members that have not renewed their certificates, and each renewal causes a message. With
	// a thousand members, this would be too much data without a limit.
	minTrustInterval = 100 * time.Millisecond
	// reachabilityInterval is how often WatchTrust checks which managers can be reached, if
	// managers have not renewed their certificates yet. Reachability is not part of the state, so
	// there is no notification when it changes.
	reachabilityInterval = 2 * time.Second
)

// trustService manages the cluster's CA and its unlock key.
type trustService struct {
	warrenv1connect.UnimplementedTrustServiceHandler
	store      *state.Store
	authority  *authority.Authority
	membership requests.Membership
}

var _ warrenv1connect.TrustServiceHandler = (*trustService)(nil)

// RotateCA implements warrenv1connect.TrustServiceHandler.
func (h *trustService) RotateCA(ctx context.Context, _ *warrenv1.RotateCARequest) (*warrenv1.RotateCAResponse, error) {
	if err := h.authority.Rotate(ctx); err != nil {
		return nil, err
	}
	trust, err := h.observe(h.store.Snapshot())
	if err != nil {
		return nil, err
	}
	return &warrenv1.RotateCAResponse{Trust: trust}, nil
}

// WatchTrust implements warrenv1connect.TrustServiceHandler.
func (h *trustService) WatchTrust(ctx context.Context, _ *warrenv1.WatchTrustRequest, stream warrenv1connect.TrustServiceWatchTrustServerStream) error {
	var sent *warrenv1.Trust
	for {
		// Open a new change feed for each message, and drop the feed before the message is sent. An
		// open feed keeps every later commit in memory, which could be many while a slow caller
		// reads the message.
		s, feed := h.store.Watch()
		now, err := h.observe(s)
		for ; err == nil && proto.Equal(now, sent); now, err = h.observe(s) {
			if s, err = nextTrust(ctx, feed, now); err != nil {
				return err
			}
		}
		if err != nil {
			return err
		}
		if err := stream.Send(&warrenv1.WatchTrustResponse{Trust: now}); err != nil {
			return err
		}
		sent = now
		if err := pause(ctx, minTrustInterval); err != nil {
			return err
		}
	}
}

// nextTrust waits until the response of WatchTrust may have changed, and returns the new state.
// `last` is the previous response.
func nextTrust(ctx context.Context, feed *state.Feed, last *warrenv1.Trust) (state.Snapshot, error) {
	var again <-chan time.Time
	if slices.ContainsFunc(last.GetPending(), func(p *warrenv1.PendingMember) bool { return p.GetRole() == warrenv1.Role_ROLE_MANAGER }) {
		timer := time.NewTimer(reachabilityInterval)
		defer timer.Stop()
		again = timer.C
	}
	for {
		select {
		case <-feed.Ready():
			if batch := feed.Take(); batch.Reset || slices.ContainsFunc(batch.Changes, affectsTrust) {
				return batch.Snapshot, nil
			}
		case <-again:
			return feed.Take().Snapshot, nil
		case <-ctx.Done():
			return state.Snapshot{}, ctx.Err()
		}
	}
}

// affectsTrust reports whether a change of the state can change the response of WatchTrust.
func affectsTrust(c state.Change) bool {
	for _, o := range []state.Object{c.Before, c.After} {
		switch o.(type) {
		case *statev1.Authority, *statev1.Member, *warrenv1.Node:
			return true
		}
	}
	return false
}

// observe returns the cluster's CAs, and the members that have not renewed their certificates since
// the last replacement of the CA.
func (h *trustService) observe(s state.Snapshot) (*warrenv1.Trust, error) {
	trust := authority.Trust(s)
	if len(trust.GetPending()) == 0 {
		return trust, nil
	}
	managers, err := h.membership.Managers()
	if err != nil {
		return nil, err
	}
	reachable := func(m *warrenv1.Manager) bool { return m.GetReachable() || m.GetLeader() }
	for _, p := range trust.GetPending() {
		if p.GetRole() == warrenv1.Role_ROLE_MANAGER {
			p.Down = !slices.ContainsFunc(managers, func(m *warrenv1.Manager) bool { return m.GetId() == p.GetId() && reachable(m) })
		}
	}
	return trust, nil
}

// pause waits for d. It fails if ctx ends first.
func pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
