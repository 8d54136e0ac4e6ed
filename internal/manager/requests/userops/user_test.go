package userops_test

import (
	"crypto/x509"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func TestCreateAndRenewUserCertificate(t *testing.T) {
	r := ServeTLS(t)
	root := warrenv1connect.NewUserServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	key := NewKey(t)
	made, err := root.CreateUser(t.Context(), &warrenv1.CreateUserRequest{
		Name: "vera", Role: warrenv1.Role_ROLE_VIEWER, Certificate: NewRequest(t, key),
	})
	if err != nil {
		t.Fatal(err)
	}
	mine, err := pki.New(key, made.GetCertificate(), made.GetRoots(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if who := mine.Identity(); who.Name != "vera" || who.Role != warrenv1.Role_ROLE_VIEWER || who.Cluster != made.GetClusterId() {
		t.Errorf("the certificate is for %+v", who)
	}
	if left := time.Until(mine.NotAfter()); left < 364*24*time.Hour || left > 366*24*time.Hour {
		t.Errorf("the certificate is valid for %v", left)
	}
	if made.GetClusterName() != "test" || len(made.GetManagers()) != 1 || !made.GetUser().GetCertificateExpiresAt().AsTime().Truncate(time.Second).Equal(mine.NotAfter()) {
		t.Errorf("answered %v", made)
	}

	h := r.OverTLS(mine)
	if _, err := warrenv1connect.NewNodeServiceClient(rpc.NewClient(h, r.URL())).ListNodes(t.Context(), &warrenv1.ListNodesRequest{}); err != nil {
		t.Error(err)
	}
	members := warrenv1connect.NewMembershipServiceClient(rpc.NewClient(h, r.URL()))
	renewed, err := members.Renew(t.Context(), &warrenv1.RenewRequest{Certificate: NewRequest(t, key)})
	if err != nil {
		t.Fatal(err)
	}
	again, err := pki.New(key, renewed.GetCertificate(), renewed.GetRoots(), renewed.GetBridge())
	if err != nil || again.Identity() != mine.Identity() || len(renewed.GetManagers()) != 1 {
		t.Errorf("renewed %v, %v", again.Identity(), err)
	}
	if kept := r.Store.Snapshot().User("vera"); kept.GetCertificateExpiresAt().AsTime().Before(made.GetUser().GetCertificateExpiresAt().AsTime()) {
		t.Errorf("in the state, the certificate expires at %v", kept.GetCertificateExpiresAt().AsTime())
	}
	_, err = members.Renew(t.Context(), &warrenv1.RenewRequest{Certificate: NewRequest(t, NewKey(t))})
	Refused(t, err, connect.CodePermissionDenied, "must use the key that the user was created with")
}

func TestStackUserRenewsCertificate(t *testing.T) {
	for _, role := range []warrenv1.Role{StackOperator, StackDeployer} {
		r := ServeTLS(t)
		ci := r.User(role, "ci")
		r.Write(func(t *state.Transaction, s state.Snapshot) {
			state.Update(t, s.User("ci"), func(u *warrenv1.User) { u.Stacks = []string{"shop"} })
		})
		members := warrenv1connect.NewMembershipServiceClient(rpc.NewClient(r.OverTLS(ci), r.URL()))
		renewed, err := members.Renew(t.Context(), &warrenv1.RenewRequest{Certificate: NewRequest(t, ci.Key())})
		if err != nil {
			t.Fatalf("%s: %v", pki.RoleName(role), err)
		}
		again, err := pki.New(ci.Key(), renewed.GetCertificate(), renewed.GetRoots(), renewed.GetBridge())
		if err != nil || again.Identity() != ci.Identity() || r.Store.Snapshot().User("ci").GetCertificateExpiresAt() == nil {
			t.Errorf("%s: renewed %v, %v", pki.RoleName(role), again.Identity(), err)
		}
	}
}

func TestListUsersAndRefuseDuplicateName(t *testing.T) {
	r := ServeTLS(t)
	r.User(warrenv1.Role_ROLE_VIEWER, "vera")
	r.User(warrenv1.Role_ROLE_ADMIN, "anna")
	root := warrenv1connect.NewUserServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	listed, err := root.ListUsers(t.Context(), &warrenv1.ListUsersRequest{})
	if err != nil || len(listed.GetUsers()) != 2 || listed.GetUsers()[0].GetMeta().GetId() != "anna" {
		t.Errorf("got %v, %v", listed, err)
	}
	_, err = root.CreateUser(t.Context(), &warrenv1.CreateUserRequest{
		Name: "vera", Role: warrenv1.Role_ROLE_ADMIN, Certificate: NewRequest(t, NewKey(t)),
	})
	Refused(t, err, connect.CodeAlreadyExists, "warrenctl user rm vera")
}

func TestDeletedUserCannotMakeCalls(t *testing.T) {
	r := ServeTLS(t)
	vera := r.User(warrenv1.Role_ROLE_VIEWER, "vera")
	root := warrenv1connect.NewUserServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	nodes := warrenv1connect.NewNodeServiceClient(rpc.NewClient(r.OverTLS(vera), r.URL()))
	list := func() error {
		_, err := nodes.ListNodes(t.Context(), &warrenv1.ListNodesRequest{})
		return err
	}
	if err := list(); err != nil {
		t.Fatal(err)
	}
	if _, err := root.DeleteUser(t.Context(), &warrenv1.DeleteUserRequest{Name: "vera"}); err != nil {
		t.Fatal(err)
	}
	Refused(t, list(), connect.CodeUnauthenticated, "warrenctl user create")
	membership := warrenv1connect.NewMembershipServiceClient(rpc.NewClient(r.OverTLS(vera), r.URL()))
	_, err := membership.Renew(t.Context(), &warrenv1.RenewRequest{Certificate: NewRequest(t, vera.Key())})
	Refused(t, err, connect.CodeUnauthenticated)
	_, err = root.DeleteUser(t.Context(), &warrenv1.DeleteUserRequest{Name: "vera"})
	Refused(t, err, connect.CodeNotFound, "warrenctl user ls")

	// A new user with the same name does not make the old certificate valid again.
	if _, err := root.CreateUser(t.Context(), &warrenv1.CreateUserRequest{
		Name: "vera", Role: warrenv1.Role_ROLE_VIEWER, Certificate: NewRequest(t, NewKey(t)),
	}); err != nil {
		t.Fatal(err)
	}
	Refused(t, list(), connect.CodeUnauthenticated)
}

func TestCreateUserRefusesInvalidRequests(t *testing.T) {
	r := ServeTLS(t)
	root := warrenv1connect.NewUserServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	good := func() *warrenv1.CreateUserRequest {
		return &warrenv1.CreateUserRequest{Name: "vera", Role: warrenv1.Role_ROLE_VIEWER, Certificate: NewRequest(t, NewKey(t))}
	}
	for _, c := range []struct {
		name string
		edit func(*warrenv1.CreateUserRequest)
		code connect.Code
		word string
	}{
		{"name with capital letters", func(q *warrenv1.CreateUserRequest) { q.Name = "Vera" }, connect.CodeInvalidArgument, "name"},
		{"role of a machine", func(q *warrenv1.CreateUserRequest) { q.Role = warrenv1.Role_ROLE_MANAGER }, connect.CodeInvalidArgument, "role"},
		{"certificate life of one second", func(q *warrenv1.CreateUserRequest) { q.Life = durationpb.New(time.Second) }, connect.CodeInvalidArgument, "life"},
		{"no certificate request", func(q *warrenv1.CreateUserRequest) { q.Certificate = nil }, connect.CodeInvalidArgument, "certificate"},
		{"request without the private key", func(q *warrenv1.CreateUserRequest) { q.Certificate.Proof = []byte("x") }, connect.CodeInvalidArgument, "proof"},
		{"old request", func(q *warrenv1.CreateUserRequest) {
			old, err := pki.NewRequest(NewKey(t), time.Now().Add(-time.Hour))
			if err != nil {
				t.Fatal(err)
			}
			q.Certificate = old
		}, connect.CodeFailedPrecondition, "NTP"},
	} {
		t.Run(c.name, func(t *testing.T) {
			q := good()
			c.edit(q)
			_, err := root.CreateUser(t.Context(), q)
			Refused(t, err, c.code, c.word)
		})
	}
	for range r.Store.Snapshot().Users() {
		t.Error("a refused user was stored")
	}
}

func TestUserCertificateExpiresBeforeCA(t *testing.T) {
	r := ServeTLS(t)
	grant, err := r.Authority.IssueToUser("vera", warrenv1.Role_ROLE_VIEWER, NewRequest(t, NewKey(t)), 100*365*24*time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(grant.Certificate)
	if err != nil {
		t.Fatal(err)
	}
	ca, err := x509.ParseCertificate(grant.Roots[0])
	if err != nil || leaf.NotAfter.After(ca.NotAfter) {
		t.Errorf("%v is after %v (%v)", leaf.NotAfter, ca.NotAfter, err)
	}
}

func TestRenewWithoutCertificateRefused(t *testing.T) {
	r := ServeTLS(t)
	membership := warrenv1connect.NewMembershipServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	_, err := membership.Renew(t.Context(), &warrenv1.RenewRequest{Certificate: NewRequest(t, NewKey(t))})
	Refused(t, err, connect.CodeFailedPrecondition, "nothing to renew")
}
