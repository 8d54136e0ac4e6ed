package access

import (
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func TestRefusalsOfUsersNameCommands(t *testing.T) {
	rules, known := NewRules(), map[string]bool{}
	for method := range Methods() {
		known[string(method.Name())] = true
		if !slices.ContainsFunc(Declared(method).GetRoles(), pki.IsUser) || method.Parent().FullName() == warrenv1connect.IngressServiceName {
			continue // only daemons call it
		}
		for _, role := range []warrenv1.Role{viewer, operator, admin, warrenv1.Role_ROLE_STACK_OPERATOR, warrenv1.Role_ROLE_STACK_DEPLOYER} {
			err := rules.Check(caller.Caller{Role: role, Name: "ann"}, Procedure(method))
			if err != nil && !strings.Contains(err.Error(), `"warrenctl `) {
				t.Errorf("%v: add %s to the list of commands", err, method.Name())
			}
		}
	}
	for name := range commands {
		if !known[name] {
			t.Errorf("there is no RPC %s", name)
		}
	}
}
