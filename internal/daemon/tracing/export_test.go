package tracing

import (
	"log/slog"
	"testing"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	sdk "go.opentelemetry.io/otel/sdk/trace"
)

// NewPost returns a function that records a span with the given name and sends it at once. `pause`
// is the time before the first retry.
func NewPost(t *testing.T, o Options, logger *slog.Logger, pause time.Duration) func(name string) {
	p, err := newPoster(o, logger)
	if err != nil {
		t.Fatal(err)
	}
	p.pause = pause
	exporter, err := otlptrace.New(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	tracer := New(o, sdk.NewSimpleSpanProcessor(exporter))
	return func(name string) { tracer.Record(Span{Name: name, Began: time.Now(), Ended: time.Now()}) }
}
