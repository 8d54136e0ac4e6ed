package api

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/transport/forward"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// permission refuses a call if the RPC does not allow the caller's role, or if the caller is a
// machine or user that was removed from the cluster.
type permission struct {
	rules access.Rules
	store *state.Store
}

// check returns an error if the RPC does not allow the caller's role. If the caller was also
// removed from the cluster, the error reports the removal instead.
func (p permission) check(ctx context.Context, procedure string) error {
	denied := p.rules.Check(caller.From(ctx), procedure)
	if denied == nil {
		return nil
	}
	if err := p.recognize(ctx, procedure); err != nil {
		return err
	}
	return denied
}

// recognize returns an error if the caller was removed from the cluster. Call it after the
// readiness check: a manager that has just started or was just elected may have an old state, which
// lacks new callers and still contains removed callers.
func (p permission) recognize(ctx context.Context, procedure string) error {
	if p.rules[procedure].GetLocal() {
		return nil
	}
	return requests.RefuseRemoved(p.store.Snapshot(), caller.From(ctx))
}

// memberStreams is an interceptor that ends a stream after the caller was removed from the cluster.
// It checks the caller at each message, so that a removed caller receives nothing more.
func (p permission) memberStreams(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		if spec.StreamType != connect.StreamTypeUnary {
			stream = memberStream{stream, p, caller.From(ctx)}
		}
		return next(ctx, spec, stream)
	}
}

// memberStream is a stream that fails at the next message after the caller was removed from the
// cluster.
type memberStream struct {
	connect.ServerStream
	permission permission
	who        caller.Caller
}

// Receive implements connect.ServerStream.
func (s memberStream) Receive(message any) error {
	if err := s.ServerStream.Receive(message); err != nil {
		return err
	}
	return s.refuseRemoved()
}

// Send implements connect.ServerStream.
func (s memberStream) Send(message any) error {
	if err := s.refuseRemoved(); err != nil {
		return err
	}
	return s.ServerStream.Send(message)
}

func (s memberStream) refuseRemoved() error {
	if err := requests.RefuseRemoved(s.permission.store.Snapshot(), s.who); err != nil {
		return connectError(err)
	}
	return nil
}

// readiness refuses calls while this manager cannot answer them, for example because it does not
// belong to a cluster yet.
type readiness struct {
	rules      access.Rules
	membership requests.Membership
}

func (r readiness) check(ctx context.Context, procedure string) error {
	if r.rules[procedure].GetUninitialized() {
		return nil
	}
	if forward.Stale(ctx) || r.rules[procedure].GetHere() { // answered from this manager's own state
		return r.membership.HasState()
	}
	return r.membership.Ready(ctx)
}

// ownNode is an interceptor that lets an agent open a session only for its own node, which its
// certificate names. The other streams that agents open need no check. The manager has requested
// each of them with a secret id, and only the agent of the right node knows this id.
func ownNode(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		if spec.Procedure == warrenv1connect.SessionServiceAttendProcedure {
			stream = ownNodeStream{stream, caller.From(ctx).Name}
		}
		return next(ctx, spec, stream)
	}
}

// ownNodeStream is the stream of an agent's session. The field `name` contains the node's id from
// the agent's certificate. Receive returns an error if the agent's first message names another
// node.
type ownNodeStream struct {
	connect.ServerStream
	name string
}

// Receive implements connect.ServerStream.
func (s ownNodeStream) Receive(message any) error {
	if err := s.ServerStream.Receive(message); err != nil {
		return err
	}
	request, ok := message.(*warrenv1.AttendRequest)
	if hello := request.GetHello(); ok && hello != nil && hello.GetNodeId() != s.name {
		return connect.Errorf(connect.CodePermissionDenied, "the certificate belongs to node %s and cannot be used for node %s", s.name, hello.GetNodeId())
	}
	return nil
}

// guard returns an interceptor that refuses a call if the function `check` returns an error.
func guard(check func(ctx context.Context, procedure string) error) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			if err := check(ctx, spec.Procedure); err != nil {
				return err
			}
			return next(ctx, spec, stream)
		}
	}
}
