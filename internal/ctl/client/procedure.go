package client

import (
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// procedure contains the properties of an RPC that determine whether the client may send a call
// again.
type procedure struct {
	// repeatable reports whether the RPC changes nothing.
	repeatable bool
	// stream reports whether the RPC is a stream, which its caller reopens by itself.
	stream bool
	// unary reports whether the answer is a single message. It is false for paths that are not RPCs.
	unary bool
	// download reports whether the answer is the content of files, which the caller cannot continue on
	// another manager.
	download bool
}

// procedureAt returns the RPC at a path such as /warren.v1.NodeService/ListNodes. It reads only the
// descriptor of this RPC, because decoding all descriptors would delay every command.
func procedureAt(path string) procedure {
	name := strings.Replace(strings.TrimPrefix(path, "/"), "/", ".", 1)
	found, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	method, ok := found.(protoreflect.MethodDescriptor)
	if !ok || method.ParentFile().Package() != warrenv1.File_warren_v1_access_proto.Package() {
		return procedure{}
	}
	stream := method.IsStreamingServer()
	return procedure{repeatable: !accessOf(method).GetWrite(), stream: stream, unary: !stream, download: stream && hasBytes(method.Output())}
}

// accessOf returns who may call an RPC, and how.
func accessOf(method protoreflect.MethodDescriptor) *warrenv1.Access {
	declared, _ := proto.GetExtension(method.Options(), warrenv1.E_Access).(*warrenv1.Access)
	return declared
}

// hasBytes reports whether a message contains data that Warren does not interpret, such as a part of a
// file.
func hasBytes(m protoreflect.MessageDescriptor) bool {
	for i := range m.Fields().Len() {
		if m.Fields().Get(i).Kind() == protoreflect.BytesKind {
			return true
		}
	}
	return false
}
