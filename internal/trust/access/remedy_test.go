package access_test

import (
	"testing"

	"github.com/cuemby/warren/internal/trust/access"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestWithWhomToAsk(t *testing.T) {
	const remedy = "see `warrenctl why shop_db`, `warrenctl volume restore a`, `warrenctl volume restore b` or `warrenctl node rm m2`"
	const admin = `; ask an admin to run "node rm"`
	const restore = `; ask an operator of the whole cluster to run "volume restore"`
	for role, want := range map[warrenv1.Role]string{
		warrenv1.Role_ROLE_UNSPECIFIED:    "",
		warrenv1.Role_ROLE_ADMIN:          "",
		warrenv1.Role_ROLE_OPERATOR:       admin,
		warrenv1.Role_ROLE_VIEWER:         `; ask an operator to run "volume restore"` + admin,
		warrenv1.Role_ROLE_STACK_OPERATOR: restore + admin,
		warrenv1.Role_ROLE_STACK_DEPLOYER: `; ask an operator of the stack to run "why"` + restore + admin,
	} {
		if got := access.WithWhomToAsk(role, remedy); got != remedy+want {
			t.Errorf("%v: got %s", role, got)
		}
	}
}
