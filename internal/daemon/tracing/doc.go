// Package tracing records the daemons' spans and sends them in batches to an OTLP receiver over
// HTTP. OpenTelemetry's SDK does the sampling and the batching. This package configures the SDK and
// sends the batches. It can also record spans that have already ended. Most of Warren's spans are
// recorded in this way: the code that observes the end of an operation also knows when the
// operation began.
//
// This package does not decide what is traced: see internal/manager/telemetry/traces and
// internal/agent/telemetry/traces. Package traceparent identifies the trace that something belongs to. If no
// receiver is configured, nothing in this package runs. Start with Start.
package tracing
