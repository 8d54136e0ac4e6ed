package api

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
)

// ownStacks is an interceptor for callers who may only use some stacks. It refuses requests about
// other objects. The handlers of lists leave out such objects themselves: see package scope.
func (p permission) ownStacks(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		if who := caller.From(ctx); pki.IsStackUser(who.Role) {
			stream = ownStacksStream{stream, p, who}
		}
		return next(ctx, spec, stream)
	}
}

// ownStacksStream checks the requests of a call.
type ownStacksStream struct {
	connect.ServerStream
	permission permission
	who        caller.Caller
}

// Receive implements connect.ServerStream.
func (s ownStacksStream) Receive(message any) error {
	if err := s.ServerStream.Receive(message); err != nil {
		return err
	}
	now := s.permission.store.Snapshot()
	if err := requests.StackUserOf(now, s.who).CheckRequest(now, message); err != nil {
		return connectError(err)
	}
	return nil
}
