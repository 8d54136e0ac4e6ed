// Package tracetest provides a receiver of spans for tests. It accepts OTLP over HTTP and shows the
// spans that it has received.
package tracetest
