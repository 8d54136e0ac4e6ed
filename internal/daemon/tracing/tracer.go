package tracing

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/cuemby/warren/internal/model/traceparent"
)

// When a daemon stops, it sends its last spans for at most closeTimeout. Then it cancels the
// sending, and waits for at most giveUpTimeout until the sending has ended.
const (
	closeTimeout  = 2 * time.Second
	giveUpTimeout = 2 * time.Second
)

// Tracer records spans. It is safe for concurrent use.
type Tracer struct {
	provider *sdk.TracerProvider
	tracer   trace.Tracer
	giveUp   func() // cancels sending
}

// Start returns a tracer that sends spans to the receiver in the options. The options must be
// valid, and must contain an endpoint. The caller must close the tracer.
func Start(ctx context.Context, o Options, logger *slog.Logger) (*Tracer, error) {
	p, err := newPoster(o, logger)
	if err != nil {
		return nil, fmt.Errorf("--trace-endpoint: %w", err)
	}
	exporter, err := otlptrace.New(ctx, p)
	if err != nil {
		return nil, fmt.Errorf("start to send spans: %w", err)
	}
	logger.Info("spans are sent", "url", p.url.Redacted(), "sample", o.Sample)
	t := New(o, sdk.NewBatchSpanProcessor(exporter))
	t.giveUp = p.giveUp
	return t, nil
}

// New returns a tracer that passes its spans to the given processor.
func New(o Options, processor sdk.SpanProcessor) *Tracer {
	provider := sdk.NewTracerProvider(
		sdk.WithSpanProcessor(processor),
		sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(o.Sample))),
		sdk.WithIDGenerator(ids{}),
		// These attribute names are from https://opentelemetry.io/docs/specs/semconv/resource/.
		sdk.WithResource(resource.NewSchemaless(
			attribute.String("service.name", o.Service),
			attribute.String("service.version", o.Version),
			attribute.String("host.name", o.Host),
		)),
	)
	return &Tracer{provider: provider, giveUp: func() {}, tracer: provider.Tracer("github.com/cuemby/warren")}
}

// Close sends the remaining spans and stops the tracer. Sending takes at most closeTimeout. If the
// receiver is unreachable, Close returns no error.
func (t *Tracer) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout+giveUpTimeout)
	defer cancel()
	defer t.giveUp()
	defer time.AfterFunc(closeTimeout, t.giveUp).Stop()
	if err := t.provider.Shutdown(ctx); err != nil {
		return fmt.Errorf("send the last spans: %w", err)
	}
	return nil
}

// Kind says on which side of a call the span was recorded, if the span describes a call.
type Kind int

// These are the kinds of spans: for an operation within a program, for the server of a call, and
// for its client.
const (
	Internal Kind = iota
	Server
	Client
)

var kinds = map[Kind]trace.SpanKind{Internal: trace.SpanKindInternal, Server: trace.SpanKindServer, Client: trace.SpanKindClient}

// Span describes an operation and its duration.
type Span struct {
	// Parent is the traceparent of the parent span. A span without a parent starts a new trace.
	Parent string
	// Self is the traceparent of this span itself, if traceparent.Below has computed it. If Self is
	// empty, the span gets a random id.
	Self         string
	Name         string
	Kind         Kind
	Began, Ended time.Time
	Attributes   []attribute.KeyValue
	// Failed describes the error; it is empty if the operation succeeded.
	Failed string
}

// Record records a span that has already ended. It does nothing if the span belongs to a trace that
// is not recorded.
func (t *Tracer) Record(s Span) {
	running := t.begin(context.Background(), s)
	running.End(s.Failed, s.Ended)
}

// Running is a span that has not ended yet.
type Running struct{ span trace.Span }

// Begin starts a span. Spans that are started with the returned context become its children. If the
// trace is not recorded, the returned context contains no trace, so later operations do no work for
// it.
func (t *Tracer) Begin(ctx context.Context, s Span) (context.Context, Running) {
	running := t.begin(ctx, s)
	return traceparent.With(ctx, running.Parent()), running
}

func (t *Tracer) begin(ctx context.Context, s Span) Running {
	ctx = trace.ContextWithRemoteSpanContext(ctx, read(s.Parent))
	if self := read(s.Self); self.IsValid() {
		ctx = context.WithValue(ctx, chosen{}, self.SpanID())
	}
	_, span := t.tracer.Start(ctx, s.Name, trace.WithTimestamp(s.Began), trace.WithSpanKind(kinds[s.Kind]), trace.WithAttributes(s.Attributes...))
	return Running{span}
}

// Parent returns the traceparent that children of the span need as their parent. It returns "" if
// the span is not recorded.
func (r Running) Parent() string {
	if !r.span.SpanContext().IsSampled() {
		return ""
	}
	return r.Header()
}

// Header returns the traceparent for calls to other programs, whose spans become children of this
// span. Its flags tell these programs whether the trace is recorded.
func (r Running) Header() string {
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(trace.ContextWithSpan(context.Background(), r.span), carrier)
	return carrier.Get("traceparent")
}

// Add adds attributes to the span.
func (r Running) Add(attributes ...attribute.KeyValue) { r.span.SetAttributes(attributes...) }

// End ends the span. `failed` describes the error, and is empty if the operation succeeded.
func (r Running) End(failed string, at time.Time) {
	if failed != "" {
		r.span.SetStatus(codes.Error, failed)
	}
	r.span.End(trace.WithTimestamp(at))
}

// read parses a traceparent. It returns an empty SpanContext if the traceparent is invalid.
func read(parent string) trace.SpanContext {
	if parent == "" {
		return trace.SpanContext{}
	}
	ctx := propagation.TraceContext{}.Extract(context.Background(), propagation.MapCarrier{"traceparent": parent})
	return trace.SpanContextFromContext(ctx)
}
