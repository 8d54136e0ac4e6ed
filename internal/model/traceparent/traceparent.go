package traceparent

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

const (
	// Header is the HTTP header with the traceparent of a call.
	Header = "Traceparent"
	// Variable is the environment variable with the traceparent of a program.
	Variable = "TRACEPARENT"
)

// These are the positions of the parts of a traceparent, which has the form
// VERSION-TRACE-SPAN-FLAGS in lower-case hexadecimal digits.
const (
	traceAt = 3
	spanAt  = traceAt + 32 + 1
	flagsAt = spanAt + 16 + 1
	length  = flagsAt + 2
)

type key struct{}

// With returns a copy of ctx that belongs to the trace of the traceparent `parent`. If `parent` is
// empty, With returns ctx unchanged.
func With(ctx context.Context, parent string) context.Context {
	if parent == "" {
		return ctx
	}
	return context.WithValue(ctx, key{}, parent)
}

// From returns the traceparent of a context, or "" if the context belongs to no trace.
func From(ctx context.Context) string {
	parent, _ := ctx.Value(key{}).(string)
	return parent
}

// Valid reports whether `parent` is a valid traceparent.
func Valid(parent string) bool {
	if len(parent) != length || parent[:traceAt] != "00-" || parent[spanAt-1] != '-' || parent[flagsAt-1] != '-' {
		return false
	}
	for _, part := range []string{parent[traceAt : spanAt-1], parent[spanAt : flagsAt-1], parent[flagsAt:]} {
		if strings.Trim(part, "0123456789abcdef") != "" {
			return false
		}
	}
	return strings.Trim(parent[traceAt:spanAt-1], "0") != "" && strings.Trim(parent[spanAt:flagsAt-1], "0") != ""
}

// New returns the traceparent of a new trace. Its flags say that the trace must be recorded.
func New() string {
	drawn := make([]byte, 16+8)
	_, _ = rand.Read(drawn) // Read never fails, and all bytes being zero is practically impossible
	return "00-" + hex.EncodeToString(drawn[:16]) + "-" + hex.EncodeToString(drawn[16:]) + "-01"
}

// Recorded returns the traceparent `parent` with flags that say that the trace is recorded.
// `parent` must be valid.
func Recorded(parent string) string { return parent[:flagsAt] + "01" }

// ID returns the id of the trace. `parent` must be a valid traceparent.
func ID(parent string) string { return parent[traceAt : spanAt-1] }

// Below returns the traceparent of a span that represents a thing, such as a task. The span belongs
// to the same trace as the traceparent `parent`. Its id is computed from the name of the thing, so
// every machine computes the same id. Therefore several machines can create children of this span
// without sending each other its id. Below returns "" if `parent` is invalid.
func Below(parent, thing string) string {
	if !Valid(parent) {
		return ""
	}
	digest := sha256.Sum256([]byte(thing))
	return parent[:spanAt] + hex.EncodeToString(digest[:(flagsAt-1-spanAt)/2]) + parent[flagsAt-1:]
}
