package traces

import (
	"context"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/attribute"

	"github.com/cuemby/warren/internal/daemon/tracing"
	"github.com/cuemby/warren/internal/manager/dispatch"
	"github.com/cuemby/warren/internal/manager/transport/forward"
	"github.com/cuemby/warren/internal/model/traceparent"
)

// Traces records the spans of one manager. It is safe for concurrent use.
type Traces struct {
	tracer *tracing.Tracer
	// leading reports whether this manager is the leader with a complete state, and returns the
	// time since which it has been the leader. Every manager receives all changes, and receives
	// them again after a restart. Only the leader records spans, and only for changes since that
	// time.
	leading func() (since time.Time, leads bool)
}

var (
	_ forward.Observer  = (*Traces)(nil)
	_ dispatch.Observer = (*Traces)(nil)
)

// New returns the traces of a manager. The function `leading` reports whether the manager is the
// leader, and returns the time since which it has been the leader.
func New(tracer *tracing.Tracer, leading func() (since time.Time, leads bool)) *Traces {
	return &Traces{tracer, leading}
}

// Call implements api.Tracer. It records a span of a unary call and continues the caller's trace.
func (t *Traces) Call(ctx context.Context, procedure, parent string) (context.Context, func(error)) {
	ctx, span := t.tracer.Begin(ctx, tracing.Span{
		Parent: parent, Name: rpcOf(procedure), Kind: tracing.Server, Began: time.Now(), Attributes: rpc(procedure),
	})
	return ctx, func(err error) {
		span.Add(attribute.String("rpc.response.status_code", codeOf(err)))
		failed := ""
		if isServerError(err) {
			failed = err.Error()
		}
		span.End(failed, time.Now())
	}
}

// Forwarding implements forward.Observer. It records a span of a call that is forwarded to the
// leader. The leader's own span becomes its child.
func (t *Traces) Forwarding(procedure, leader string, header http.Header) (ended func(error)) {
	ctx := context.Background() // the parent comes only from the header
	_, span := t.tracer.Begin(ctx, tracing.Span{
		Parent: header.Get(traceparent.Header), Name: "pass on to leader", Kind: tracing.Client, Began: time.Now(),
		Attributes: append(rpc(procedure), attribute.String("warren.manager", leader)),
	})
	header.Set(traceparent.Header, span.Header())
	return func(err error) {
		failed := ""
		if err != nil {
			failed = err.Error()
		}
		span.End(failed, time.Now())
	}
}

// rpc returns the attributes of a procedure: https://opentelemetry.io/docs/specs/semconv/rpc/.
func rpc(procedure string) []attribute.KeyValue {
	return []attribute.KeyValue{
		attribute.String("rpc.system.name", "connectrpc"),
		attribute.String("rpc.method", strings.TrimPrefix(procedure, "/")),
	}
}

// rpcOf returns the short name of a procedure, such as ServiceService/CreateService for
// /warren.v1.ServiceService/CreateService.
func rpcOf(procedure string) string { return strings.TrimPrefix(procedure, "/warren.v1.") }

func codeOf(err error) string {
	if err == nil {
		return "ok"
	}
	return connect.CodeOf(err).String()
}

// isServerError reports whether an error is a failure of the cluster and not of the caller.
func isServerError(err error) bool {
	if err == nil {
		return false
	}
	switch connect.CodeOf(err) {
	case connect.CodeInternal, connect.CodeUnknown, connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeDataLoss, connect.CodeUnimplemented:
		return true
	}
	return false
}
