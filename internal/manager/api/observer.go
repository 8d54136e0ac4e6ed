package api

import (
	"context"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/model/traceparent"
)

// Observer is notified of calls. Its methods must return quickly.
type Observer interface {
	// Called receives the result of a unary call after the call has ended. The code is "ok" if
	// there was no error.
	Called(procedure, code string, took time.Duration)
	// Streaming is notified when a stream starts. The returned function must be called when the
	// stream ends.
	Streaming(procedure string) (ended func(code string))
}

// observed returns an interceptor that notifies an observer of each call and of the resulting code.
// The observer may be nil.
func observed(observer Observer) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		if observer == nil {
			return next
		}
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			if spec.StreamType != connect.StreamTypeUnary {
				ended := observer.Streaming(spec.Procedure)
				err := next(ctx, spec, stream)
				ended(codeOf(err))
				return err
			}
			began := time.Now()
			err := next(ctx, spec, stream)
			observer.Called(spec.Procedure, codeOf(err), time.Since(began))
			return err
		}
	}
}

// Tracer is notified of unary calls. Streams are not traced, because they can last long. The
// methods must return quickly.
type Tracer interface {
	// Call is notified of an RPC before the RPC's handler runs. `parent` is the caller's traceparent;
	// it is empty if the caller has none. The handler runs with the returned context, so that its
	// writes are part of the same trace. The returned function `ended` must be called when the
	// handler has returned.
	Call(ctx context.Context, procedure, parent string) (traced context.Context, ended func(error))
}

// traced returns an interceptor that notifies a tracer of each unary call. The tracer may be nil.
func traced(tracer Tracer) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		if tracer == nil {
			return next
		}
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			if spec.StreamType != connect.StreamTypeUnary {
				return next(ctx, spec, stream)
			}
			info, _ := connect.CallInfoForServerContext(ctx)
			ctx, ended := tracer.Call(ctx, spec.Procedure, info.RequestHeader().Get(traceparent.Header))
			err := next(ctx, spec, stream)
			ended(err)
			return err
		}
	}
}

func codeOf(err error) string {
	if err == nil {
		return "ok"
	}
	return connect.CodeOf(err).String()
}
