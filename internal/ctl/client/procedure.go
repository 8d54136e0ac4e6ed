package client

import (
	"fmt"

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

// procedures returns the RPCs of the API by path.
func procedures() map[string]procedure {
	all := map[string]procedure{}
	api := warrenv1.File_warren_v1_access_proto.Package()
	protoregistry.GlobalFiles.RangeFilesByPackage(api, func(file protoreflect.FileDescriptor) bool {
		for s := range file.Services().Len() {
			service := file.Services().Get(s)
			for m := range service.Methods().Len() {
				method := service.Methods().Get(m)
				all[fmt.Sprintf("/%s/%s", service.FullName(), method.Name())] = procedure{
					repeatable: !accessOf(method).GetWrite(), stream: method.IsStreamingServer(), unary: !method.IsStreamingServer(),
					download: method.IsStreamingServer() && hasBytes(method.Output()),
				}
			}
		}
		return true
	})
	return all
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
