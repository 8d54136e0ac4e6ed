// Package traceparent identifies the trace that something belongs to, in the format of the W3C
// (https://www.w3.org/TR/trace-context/). This identifier, the traceparent, is sent in HTTP headers
// and environment variables, and stored in a field of objects. This package also stores it in
// contexts. Traces are recorded by package tracing, which only a few packages may import.
package traceparent
