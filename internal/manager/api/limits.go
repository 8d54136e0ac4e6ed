package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"

	"buf.build/go/protovalidate"
	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
)

const (
	// maxRefusedBytes limits how much of a refused call is read. Only the audit log reads it, to name
	// the object of the call.
	maxRefusedBytes = 64 << 10
	// maxExplainedValues is the size up to which a request is searched for all its mistakes. Each value
	// can have several mistakes, and each mistake needs more than 1 KiB.
	maxExplainedValues = 10_000
)

// limitRefused returns the step that limits the body of a call that the caller's role may not make.
func limitRefused(rules access.Rules) step {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if rules[r.URL.Path].GetWrite() && rules.Check(caller.From(r.Context()), r.URL.Path) != nil {
				limit := int64(maxRefusedBytes)
				if isCompressed(r) {
					limit = 0
				}
				r.Body = http.MaxBytesReader(w, r.Body, limit)
			}
			next.ServeHTTP(w, r)
		})
	}
}

// isCompressed reports whether the messages of a call can be compressed. A limit for the body does
// not limit such messages: gzip makes them up to 1,000 times smaller.
func isCompressed(r *http.Request) bool {
	return slices.ContainsFunc([]string{"Content-Encoding", "Connect-Content-Encoding", "Grpc-Encoding"}, func(header string) bool {
		return r.Header.Get(header) != "" && r.Header.Get(header) != "identity"
	})
}

// countingCodec refuses a message with too many values before it decodes the message.
type countingCodec struct {
	connect.StableCodec
	check func(encoded []byte, message proto.Message) error
}

// UnmarshalRead implements connect.Codec.
func (c countingCodec) UnmarshalRead(ctx context.Context, from io.Reader, to any) error {
	received, isBuffer := from.(*bytes.Buffer)
	if !isBuffer {
		received = new(bytes.Buffer)
		if _, err := received.ReadFrom(from); err != nil { // the library has limited the size
			return err
		}
	}
	message, ok := to.(proto.Message)
	if !ok {
		return errors.New("not a protobuf message")
	}
	if err := c.check(received.Bytes(), message); err != nil {
		return err
	}
	return c.StableCodec.UnmarshalRead(ctx, received, to)
}

func checkBinary(encoded []byte, message proto.Message) error {
	return inputlimit.CheckProto(encoded, message.ProtoReflect().Descriptor(), "the request")
}

func checkJSON(encoded []byte, _ proto.Message) error {
	return inputlimit.CheckJSON(encoded, "the request")
}

// countEntries is the step that refuses a message with too many entries in a list or a map. It precedes
// the steps that read the entries, including protovalidate.
func countEntries(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		return next(ctx, spec, countingStream{stream})
	}
}

type countingStream struct{ connect.ServerStream }

// Receive implements connect.ServerStream.
func (s countingStream) Receive(message any) error {
	if err := s.ServerStream.Receive(message); err != nil {
		return err
	}
	if m, ok := message.(proto.Message); ok {
		if e := inputlimit.FindExcess(m); e != nil {
			return connectError(refusal.Invalid(reason.NewProblem(e.Rule, e.Text(), e.Field)))
		}
	}
	return nil
}

// briefValidator returns only the first mistake of a large request.
type briefValidator struct{ protovalidate.Validator }

// Validate implements protovalidate.Validator.
func (v briefValidator) Validate(m proto.Message, options ...protovalidate.ValidationOption) error {
	first := v.Validator.Validate(m, append(options, protovalidate.WithFailFast())...)
	if first == nil {
		return nil
	}
	if encoded, err := proto.Marshal(m); err != nil || inputlimit.ProtoValues(encoded, m.ProtoReflect().Descriptor()) > maxExplainedValues {
		return first
	}
	return v.Validator.Validate(m, options...)
}
