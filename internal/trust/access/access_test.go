package access

import (
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func TestRPCWithoutAccessOptionRefused(t *testing.T) {
	root := caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true}
	if err := NewRules().Check(root, "/warren.v1.NewService/Call"); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("got %v", err)
	}
}

// unaudited lists RPCs that change the state, but are not marked as writes in their access option.
// Agents, managers and warren-ingress call them regularly, without a user, so the audit log does not
// record them.
var unaudited = []string{
	warrenv1connect.MembershipServiceRenewProcedure,
	warrenv1connect.MembershipServiceAnnounceManagerProcedure,
	warrenv1connect.SessionServiceAttendProcedure,
	warrenv1connect.SessionServiceRelayProcedure,
	warrenv1connect.SessionServicePutSharedFileProcedure,
	warrenv1connect.IngressServiceAttendIngressProcedure,
	warrenv1connect.IngressServiceWriteSharedFileProcedure,
}

func TestEveryRPCHasAccessOption(t *testing.T) {
	seen := 0
	for method := range Methods() {
		seen++
		access := Declared(method)
		if len(access.GetRoles()) == 0 {
			t.Errorf("%s: nobody may call it: add the option (warren.v1.access)", method.FullName())
		}
		if slices.Contains(access.GetRoles(), warrenv1.Role_ROLE_UNSPECIFIED) {
			t.Errorf("%s: its roles contain the unspecified one", method.FullName())
		}
		reads := slices.ContainsFunc([]string{"Get", "List", "Read", "Watch", "Stream", "Check", "Explain", "Resolve", "Locate", "DryRun"}, func(verb string) bool {
			return strings.HasPrefix(string(method.Name()), verb)
		})
		switch procedure := Procedure(method); {
		case slices.Contains(unaudited, procedure), procedure == warrenv1connect.MembershipServiceGetJoinTokenProcedure,
			procedure == warrenv1connect.TrustServiceGetUnlockKeyProcedure: // may create a value
		case access.GetWrite() == reads:
			t.Errorf("%s: write is %v", method.FullName(), access.GetWrite())
		}
	}
	if seen < 30 {
		t.Errorf("only %d RPCs found", seen)
	}
}

// A manager that forwards a call also reports whether the caller was on the same machine. The
// receiving manager must not rely on this report. Otherwise, an attacker with a stolen manager's
// certificate could call RPCs that only local callers may use.
func TestForwardedCallerMayNotUseLocalRPCs(t *testing.T) {
	root := caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true}
	if err := NewRules().Check(root, warrenv1connect.ManagerServiceRecoverManagerProcedure); err != nil {
		t.Errorf("root on this machine: %v", err)
	}
	root.Via = "m2"
	if err := NewRules().Check(root, warrenv1connect.ManagerServiceRecoverManagerProcedure); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("root on another machine: %v", err)
	}
}
