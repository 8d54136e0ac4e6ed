// Package access reads who may make each call (the access option in proto/warren/v1), and decides
// whether a caller may make it. If an RPC has no access option, nobody may call it.
//
// Start with Rules.Check. The package does not check whether the caller is still a member or a
// user. The members and users are stored in the cluster's state, so packages that can read the
// state must check this.
package access

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Rules contains the access option of each RPC. The option defines who may call the RPC. The keys
// are the paths of the RPCs, such as /warren.v1.NodeService/GetNode.
type Rules map[string]*warrenv1.Access

// NewRules returns the access options of the whole API.
func NewRules() Rules {
	r := Rules{}
	for method := range Methods() {
		if declared := Declared(method); len(declared.GetRoles()) > 0 {
			r[Procedure(method)] = declared
		}
	}
	return r
}

// Check returns an error if the caller may not call the RPC. There are two reasons: the caller's
// role does not permit the call, or the RPC can be called only on the daemon's own machine. The
// error is a *connect.Error with the code permission_denied or unauthenticated. Its text tells the
// user what to do.
func (r Rules) Check(who caller.Caller, procedure string) error {
	declared := r[procedure]
	switch {
	case declared == nil:
		return refuse(connect.CodePermissionDenied, "the API does not declare who may call %s", procedure)
	case declared.GetLocal() && (!who.Local || who.Via != ""):
		return refuse(connect.CodePermissionDenied, "%s works only on the daemon's own machine: run warrenctl there as root", callName(procedure))
	case slices.Contains(declared.GetRoles(), who.Role):
		return nil
	case slices.Contains(declared.GetRoles(), warrenv1.Role_ROLE_ANONYMOUS):
		return nil // a member may make every call that an anonymous caller may make
	case declared.GetExpired() && who.ExpiredNode != "":
		return nil
	case who.Refused != nil:
		return refuse(connect.CodeUnauthenticated, "%w: %s", who.Refused, remedy(who.Refused))
	case who.Role == warrenv1.Role_ROLE_ANONYMOUS:
		return refuse(connect.CodeUnauthenticated, "no certificate: run warrenctl on a manager's machine as root, or with a context from `warrenctl user create`")
	}
	return refuse(connect.CodePermissionDenied, "%s", missingRole(who, callName(procedure), declared.GetRoles()))
}

// missingRole returns the refusal for a caller who has none of the roles that a command needs.
func missingRole(who caller.Caller, command string, roles []warrenv1.Role) string {
	needed := list(roles)
	if pki.IsStackUser(who.Role) && !slices.ContainsFunc(roles, pki.IsStackUser) {
		needed += ", for the whole cluster"
	}
	if pki.IsUser(who.Role) && slices.Contains(roles, warrenv1.Role_ROLE_ADMIN) {
		needed += ": ask " + whoCan(roles, who.Role)
	}
	return fmt.Sprintf("%s may not run %s: this needs the role %s", who, command, needed)
}

func refuse(code connect.Code, format string, args ...any) error {
	return rpc.NewError(code, fmt.Errorf(format, args...))
}

// remedy returns advice for a user whose certificate was refused with the error `why`.
func remedy(why error) string {
	switch {
	case errors.Is(why, pki.ErrExpired):
		return "if a machine does not get a new certificate within a minute, run `warrenctl cluster leave --agent --force` (or --manager) on it and join again; a user needs a new context from an administrator, who runs `warrenctl user create`"
	case errors.Is(why, pki.ErrNotYetValid):
		return "set the clocks of both machines, for example with NTP"
	case errors.Is(why, pki.ErrForeign):
		return "the certificate belongs to another cluster: check the address of the manager and the context"
	case errors.Is(why, pki.ErrNone):
		return "run `warrenctl cluster init` or `warrenctl cluster join` on this machine first"
	}
	return "run warrenctl as root, or join the group " + caller.SocketGroup
}

func list(roles []warrenv1.Role) string {
	names := make([]string, 0, len(roles))
	for _, r := range roles {
		name := pki.RoleName(r)
		if pki.IsStackUser(r) { // `user create` has no such role, but the flag --stack
			name = strings.TrimPrefix(name, "stack-") + " of the stack"
		}
		names = append(names, name)
	}
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " or " + names[last]
	}
	return strings.Join(names, "")
}

// Declared returns the access option of an RPC, or nil if it has none.
func Declared(method protoreflect.MethodDescriptor) *warrenv1.Access {
	declared, _ := proto.GetExtension(method.Options(), warrenv1.E_Access).(*warrenv1.Access)
	return declared
}

// Procedure returns the HTTP path of an RPC.
func Procedure(method protoreflect.MethodDescriptor) string {
	return fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name())
}

// Methods iterates over the RPCs of the API.
func Methods() iter.Seq[protoreflect.MethodDescriptor] {
	return func(yield func(protoreflect.MethodDescriptor) bool) {
		for service := range Services() {
			for i := range service.Methods().Len() {
				if !yield(service.Methods().Get(i)) {
					return
				}
			}
		}
	}
}

// Services iterates over the services of the API, including the services of agents.
func Services() iter.Seq[protoreflect.ServiceDescriptor] {
	return func(yield func(protoreflect.ServiceDescriptor) bool) {
		api := warrenv1.File_warren_v1_access_proto.Package()
		protoregistry.GlobalFiles.RangeFilesByPackage(api, func(file protoreflect.FileDescriptor) bool {
			for i := range file.Services().Len() {
				if !yield(file.Services().Get(i)) {
					return false
				}
			}
			return true
		})
	}
}
