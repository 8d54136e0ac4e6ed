package client

import (
	"context"
	"errors"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ErrPlanned is the error of a call that was only planned (Options.Plan).
var ErrPlanned = errors.New("this was a dry run")

// planned returns an interceptor that replaces each call that changes something by a dry run of this
// call. The function `show` receives the events that the call would cause, and the warnings in its
// answer.
func planned(show func([]*warrenv1.Event, []string)) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			if method, ok := spec.Schema.(protoreflect.MethodDescriptor); !ok || !accessOf(method).GetWrite() {
				return next(ctx, spec)
			}
			dryRun := warrenv1.File_warren_v1_explain_proto.Services().ByName("ExplainService").Methods().ByName("DryRun")
			stream, err := next(ctx, connect.Spec{Schema: dryRun, Procedure: warrenv1connect.ExplainServiceDryRunProcedure})
			if err != nil {
				return nil, err
			}
			return &plannedCall{stream, spec.Procedure, show}, nil
		}
	}
}

// plannedCall is the dry run of a call.
type plannedCall struct {
	connect.ClientStream
	procedure string
	show      func([]*warrenv1.Event, []string)
}

// Send implements connect.ClientStream.
func (c *plannedCall) Send(request any) error {
	encoded, err := proto.Marshal(request.(proto.Message)) //nolint:forcetypeassert // all messages are
	if err != nil {
		return err
	}
	return c.ClientStream.Send(&warrenv1.DryRunRequest{Procedure: c.procedure, Request: encoded})
}

// Receive implements connect.ClientStream. It never succeeds, so that no command continues as if its
// change had been made.
func (c *plannedCall) Receive(answer any) error {
	res := &warrenv1.DryRunResponse{}
	if err := c.ClientStream.Receive(res); err != nil {
		return err
	}
	var warnings []string
	if warned, can := answer.(interface {
		proto.Message
		GetWarnings() []string
	}); can && proto.Unmarshal(res.GetResponse(), warned) == nil {
		warnings = warned.GetWarnings()
	}
	c.show(res.GetEvents(), warnings)
	return ErrPlanned
}
