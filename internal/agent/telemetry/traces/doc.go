// Package traces sends the spans of an agent: the steps in which a task that is part of a trace
// starts on this node. It implements the supervisor's Tracer, and is used only if spans are sent.
package traces
