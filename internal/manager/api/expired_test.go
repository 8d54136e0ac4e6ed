package api_test

import (
	"crypto/ecdsa"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// away returns the key and the certificate of a node whose certificate has just expired. If `list` is
// set, the state contains the node.
func away(r *TLSServer, list bool) (*ecdsa.PrivateKey, *pki.Credentials) {
	r.T.Helper()
	key := NewKey(r.T)
	name, err := pki.NameOf(&key.PublicKey)
	if err != nil {
		r.T.Fatal(err)
	}
	if list {
		statetest.Put(r.T, r.Store, statetest.Node(name))
	}
	return key, expired(r, key, warrenv1.Role_ROLE_AGENT, name)
}

func expired(r *TLSServer, key *ecdsa.PrivateKey, role warrenv1.Role, name string) *pki.Credentials {
	r.T.Helper()
	grant, err := r.Authority.Issue(&key.PublicKey, role, name, time.Now().Add(-authority.DefaultLife-time.Minute))
	if err != nil {
		r.T.Fatal(err)
	}
	return r.Credentials(key, grant)
}

// renew requests a new certificate for a key, with the certificate of c.
func renew(r *TLSServer, c *pki.Credentials, key *ecdsa.PrivateKey) (*warrenv1.RenewResponse, error) {
	members := warrenv1connect.NewMembershipServiceClient(rpc.NewClient(r.OverTLS(c), r.URL()))
	return members.Renew(r.T.Context(), &warrenv1.RenewRequest{Certificate: NewRequest(r.T, key)})
}

func TestNodeReturnsAfterCertificateExpired(t *testing.T) {
	r := ServeTLS(t)
	key, mine := away(r, true)
	if err := r.Authority.Rotate(t.Context()); err != nil { // the replacement of the CA waits for the node
		t.Fatal(err)
	}
	_, err := warrenv1connect.NewSessionServiceClient(rpc.NewClient(r.OverTLS(mine), r.URL())).GetRegistryLogin(t.Context(), &warrenv1.GetRegistryLoginRequest{Registry: "docker.io"})
	Refused(t, err, connect.CodeUnauthenticated, "the certificate has expired")
	renewed, err := renew(r, mine, key)
	if err != nil {
		t.Fatal(err)
	}
	again, err := pki.New(key, renewed.GetCertificate(), renewed.GetRoots(), renewed.GetBridge())
	if err != nil || again.Identity() != mine.Identity() || !again.Current() || time.Until(again.NotAfter()) < time.Hour {
		t.Errorf("renewed %v until %v, %v", again.Identity(), again.NotAfter(), err)
	}
}

func TestExpiredCertificateNotRenewed(t *testing.T) {
	r := ServeTLS(t)
	_, err := renew(r, expired(r, NewKey(t), warrenv1.Role_ROLE_MANAGER, "m2"), NewKey(t))
	Refused(t, err, connect.CodeUnauthenticated, "the certificate has expired")

	key, unlisted := away(r, false) // it was removed so long ago that the state has no record of it
	_, err = renew(r, unlisted, key)
	Refused(t, err, connect.CodeUnauthenticated, "was removed from the cluster", "join again")

	key, removed := away(r, true)
	r.Write(func(tr *state.Transaction, s state.Snapshot) {
		authority.Remove(tr, s, removed.Identity().Name, time.Now())
	})
	_, err = renew(r, removed, key)
	Refused(t, err, connect.CodeUnauthenticated, "was removed from the cluster")

	// Somebody who has stolen the CA's key can issue a certificate with the name of the node.
	_, listed := away(r, true)
	thief := NewKey(t)
	_, err = renew(r, expired(r, thief, warrenv1.Role_ROLE_AGENT, listed.Identity().Name), thief)
	Refused(t, err, connect.CodeInvalidArgument, "only renewed for the node's first key")
	_, err = renew(r, listed, thief)
	Refused(t, err, connect.CodeInvalidArgument, "only renewed for the node's first key")

	key, mine := away(r, true)
	r.Write(func(tr *state.Transaction, s state.Snapshot) {
		state.Update(tr, s.Cluster(), func(c *warrenv1.Cluster) { c.Spec.RefuseExpiredNodes = true })
	})
	_, err = renew(r, mine, key)
	Refused(t, err, connect.CodeUnauthenticated, "does not renew expired certificates", "warrenctl cluster update --expired-nodes renew")
}
