package tracing

import (
	"context"
	"encoding/binary"
	"math/rand/v2"

	"go.opentelemetry.io/otel/trace"
)

// chosen is the key under which a context contains the id for the next span, if the caller has
// chosen this id.
type chosen struct{}

// ids generates random ids for traces and spans. If the caller has chosen the id of a span, it
// returns this id. It implements the SDK's IDGenerator.
type ids struct{}

// NewIDs implements sdk.IDGenerator.
func (ids) NewIDs(ctx context.Context) (of trace.TraceID, span trace.SpanID) {
	for !of.IsValid() {
		binary.NativeEndian.PutUint64(of[:8], rand.Uint64())
		binary.NativeEndian.PutUint64(of[8:], rand.Uint64())
	}
	return of, ids{}.NewSpanID(ctx, of)
}

// NewSpanID implements sdk.IDGenerator.
func (ids) NewSpanID(ctx context.Context, _ trace.TraceID) (span trace.SpanID) {
	if given, is := ctx.Value(chosen{}).(trace.SpanID); is {
		return given
	}
	for !span.IsValid() {
		binary.NativeEndian.PutUint64(span[:], rand.Uint64())
	}
	return span
}
