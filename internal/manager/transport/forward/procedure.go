package forward

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// procedure describes the properties of an RPC that forwarding depends on.
type procedure struct {
	name string
	// Whether each manager answers the RPC itself. Such an RPC is never forwarded.
	here bool
	// stream is set if there can be more than one message in a direction.
	stream bool
	// upload is set if the caller sends more than one message. Such a call cannot be repeated.
	upload bool
	// read is set for a unary call that changes nothing. Such a call can be repeated.
	read bool
	// stale is set if a manager may answer the RPC from its own state while there is no leader.
	// This state may be outdated.
	stale bool
}

// procedures returns all RPCs of the API, by path.
func procedures() map[string]procedure {
	all := map[string]procedure{}
	for method := range access.Methods() {
		path := access.Procedure(method)
		stream := method.IsStreamingClient() || method.IsStreamingServer()
		all[path] = procedure{
			name:   path,
			here:   access.Declared(method).GetHere(),
			stream: stream,
			upload: method.IsStreamingClient(),
			read:   !stream && readOnly(method),
			stale:  !stream && readOnly(method) || path == warrenv1connect.EventServiceWatchEventsProcedure,
		}
	}
	return all
}

func readOnly(method protoreflect.MethodDescriptor) bool {
	options, ok := method.Options().(*descriptorpb.MethodOptions)
	return ok && options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}
