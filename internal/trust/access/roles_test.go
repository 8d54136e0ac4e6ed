package access

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	viewer    = warrenv1.Role_ROLE_VIEWER
	operator  = warrenv1.Role_ROLE_OPERATOR
	admin     = warrenv1.Role_ROLE_ADMIN
	agent     = warrenv1.Role_ROLE_AGENT
	manager   = warrenv1.Role_ROLE_MANAGER
	anonymous = warrenv1.Role_ROLE_ANONYMOUS
)

func TestAccessRefusalMessages(t *testing.T) {
	rules := NewRules()
	for _, c := range []struct {
		who       caller.Caller
		procedure string
		code      connect.Code // 0 means allowed
		words     string
	}{
		{caller.Caller{Role: viewer, Name: "vera"}, warrenv1connect.ServiceServiceListServicesProcedure, 0, ""},
		{caller.Caller{Role: viewer, Name: "vera"}, warrenv1connect.ServiceServiceCreateServiceProcedure, connect.CodePermissionDenied,
			`viewer vera may not run "warrenctl service create": this needs the role operator or admin: ask an operator`},
		{caller.Caller{Role: operator, Name: "olga"}, warrenv1connect.UserServiceCreateUserProcedure, connect.CodePermissionDenied, "this needs the role admin"},
		{caller.Caller{Role: admin, Name: "anna"}, warrenv1connect.ClusterServiceInitClusterProcedure, connect.CodePermissionDenied, "run warrenctl there as root"},
		{caller.Caller{Role: admin, Name: "root", Local: true}, warrenv1connect.ClusterServiceInitClusterProcedure, 0, ""},
		{caller.Caller{Role: admin, Name: "root", Local: true}, warrenv1connect.SessionServiceAttendProcedure, connect.CodePermissionDenied, "this needs the role agent"},
		{caller.Caller{Role: anonymous}, warrenv1connect.NodeServiceListNodesProcedure, connect.CodeUnauthenticated, "warrenctl user create"},
		{caller.Caller{Role: anonymous}, warrenv1connect.MembershipServiceJoinProcedure, 0, ""},
		{caller.Caller{Role: agent, Name: "n1"}, warrenv1connect.MembershipServiceJoinProcedure, 0, ""},
		{caller.Caller{Role: anonymous, Refused: fmt.Errorf("%w: yesterday", pki.ErrExpired)}, warrenv1connect.NodeServiceListNodesProcedure, connect.CodeUnauthenticated, "warrenctl cluster leave --agent --force"},
		{caller.Caller{Role: anonymous, Refused: pki.ErrNotYetValid}, warrenv1connect.NodeServiceListNodesProcedure, connect.CodeUnauthenticated, "NTP"},
		{caller.Caller{Role: anonymous, Refused: pki.ErrForeign}, warrenv1connect.NodeServiceListNodesProcedure, connect.CodeUnauthenticated, "another cluster"},
		{caller.Caller{Role: anonymous, Refused: errors.New("user bob is nobody")}, warrenv1connect.NodeServiceListNodesProcedure, connect.CodeUnauthenticated, "join the group warren"},
		{caller.Caller{}, warrenv1connect.NodeServiceListNodesProcedure, connect.CodePermissionDenied, "may not run"},
	} {
		err := rules.Check(c.who, c.procedure)
		if c.code == 0 {
			if err != nil {
				t.Errorf("%v: %s: %v", c.who, c.procedure, err)
			}
			continue
		}
		if connect.CodeOf(err) != c.code || !strings.Contains(err.Error(), c.words) {
			t.Errorf("%v: %s: got %v, want %v with %q", c.who, c.procedure, err, c.code, c.words)
		}
	}
}

func TestViewersCannotWriteOrReadSecrets(t *testing.T) {
	for method := range Methods() {
		declared := Declared(method)
		if !slices.Contains(declared.GetRoles(), viewer) {
			continue
		}
		if declared.GetWrite() {
			t.Errorf("%s writes, and viewers may call it", method.FullName())
		}
		if secret := secretIn(method.Output(), nil); secret != "" {
			t.Errorf("%s shows viewers the secret %s", method.FullName(), secret)
		}
	}
}

// secretIn returns the name of a field that is marked as a secret, in a message or in the messages
// that it contains. It returns "" if there is no such field. `seen` lists the messages that were
// already searched.
func secretIn(m protoreflect.MessageDescriptor, seen []protoreflect.FullName) protoreflect.FullName {
	if slices.Contains(seen, m.FullName()) {
		return ""
	}
	seen = append(seen, m.FullName())
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if options, ok := f.Options().(*descriptorpb.FieldOptions); ok && options.GetDebugRedact() {
			return f.FullName()
		}
		if f.Message() != nil {
			if secret := secretIn(f.Message(), seen); secret != "" {
				return secret
			}
		}
	}
	return ""
}

func TestHigherRolesHaveAllRightsOfLowerRoles(t *testing.T) {
	for method := range Methods() {
		roles := Declared(method).GetRoles()
		for _, pair := range [][2]warrenv1.Role{{viewer, operator}, {operator, admin}} {
			if slices.Contains(roles, pair[0]) && !slices.Contains(roles, pair[1]) {
				t.Errorf("%s: %s may call it, but %s may not", method.FullName(), pki.RoleName(pair[0]), pki.RoleName(pair[1]))
			}
		}
	}
}
