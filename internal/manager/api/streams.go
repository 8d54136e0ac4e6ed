package api

import (
	"context"
	"errors"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/state/consensus"
)

// stopStreams returns an interceptor that ends streams when the manager begins to stop. The caller
// of such a stream receives the reason.
func stopStreams(closing context.Context) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			if spec.StreamType == connect.StreamTypeUnary {
				return next(ctx, spec, stream)
			}
			ctx, cancel := context.WithCancelCause(ctx)
			defer cancel(nil)
			defer context.AfterFunc(closing, func() { cancel(consensus.ErrClosed) })()
			err := next(ctx, spec, stream)
			if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, ctx.Err()) {
				return cause
			}
			return err
		}
	}
}
