package api_test

import (
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	"github.com/cuemby/warren/internal/trust/caller"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// serveTrust returns the API of a cluster that has a CA.
func serveTrust(t *testing.T) (*Server, warrenv1connect.TrustServiceClient) {
	t.Helper()
	key := authority.NewKey()
	kept, err := authority.Create(statetest.ClusterID, key, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	s := Serve(t, kept)
	s.CA.SetKey(key)
	return s, warrenv1connect.NewTrustServiceClient(rpc.NewClient(s.HTTP.Client(), s.URL))
}

func TestWatchTrustReportsCARotationProgress(t *testing.T) {
	s, trust := serveTrust(t)
	stream, err := rpctest.Read(trust.WatchTrust(t.Context(), &warrenv1.WatchTrustRequest{}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	next := func() *warrenv1.Trust {
		t.Helper()
		if !stream.Receive() {
			t.Fatal(stream.Err())
		}
		return stream.Msg().GetTrust()
	}
	if got := next(); len(got.GetAuthorities()) != 1 || got.GetRotationStartedAt() != nil {
		t.Errorf("first message: %v", got)
	}
	statetest.Put(t, s.Store, &statev1.Member{Meta: &warrenv1.Meta{Id: "m1"}}, &statev1.Member{Meta: &warrenv1.Meta{Id: "m2"}}, statetest.Node("n1"))

	begun := Must(s, trust.RotateCA, &warrenv1.RotateCARequest{}).GetTrust()
	if len(begun.GetAuthorities()) != 2 || len(begun.GetPending()) != 3 {
		t.Errorf("after the start: %v", begun)
	}
	if again := Must(s, trust.RotateCA, &warrenv1.RotateCARequest{}).GetTrust(); again.GetAuthorities()[0].GetDigest() != begun.GetAuthorities()[0].GetDigest() {
		t.Error("asked for again it begins anew")
	}
	issuer := begun.GetAuthorities()[0].GetDigest()
	got := next()
	if len(got.GetAuthorities()) != 2 || got.GetRenewed() != 0 || len(got.GetPending()) != 3 || got.GetRotationStartedAt() == nil {
		t.Errorf("then %v", got)
	}
	// In these tests m1 is the leader, and no manager can reach m2.
	if p := got.GetPending(); p[0].GetDown() || !p[1].GetDown() || p[2].GetDown() {
		t.Errorf("members that are down: %v", p)
	}
	// Changes of other objects, such as services, cause no message of WatchTrust.
	statetest.Put(t, s.Store, statetest.Replicated("web", 1), statetest.Node("n1", func(n *warrenv1.Node) { n.Status.Message = "x" }))
	statetest.Put(t, s.Store, statetest.Node("n1", func(n *warrenv1.Node) { n.Status.Issuer = issuer }))
	if got := next(); got.GetRenewed() != 1 || len(got.GetPending()) != 2 {
		t.Errorf("after one member renewed: %v", got)
	}
	statetest.Put(t, s.Store, &statev1.Member{Meta: &warrenv1.Meta{Id: "m1"}, Issuer: issuer}, &statev1.Member{Meta: &warrenv1.Meta{Id: "m2"}, Issuer: issuer})
	for got = next(); len(got.GetPending()) > 0; got = next() {
	}
	if got.GetRenewed() != 3 {
		t.Errorf("after all members renewed: %v", got)
	}
}

func TestWatchTrustStreamEndsOnManagerShutdown(t *testing.T) {
	s, trust := serveTrust(t)
	stream, err := rpctest.Read(trust.WatchTrust(t.Context(), &warrenv1.WatchTrustRequest{}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if !stream.Receive() {
		t.Fatal(stream.Err())
	}
	s.Close()
	if stream.Receive() || connect.CodeOf(stream.Err()) != connect.CodeUnavailable {
		t.Errorf("the stream ends with %v", stream.Err())
	}
}

func TestClusterRemembersLongerCertificateLifetime(t *testing.T) {
	s, _ := serveTrust(t)
	set := func(life time.Duration) {
		Must(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: &warrenv1.ClusterSpec{CertificateLife: durationpb.New(life)}})
	}
	set(365 * 24 * time.Hour)
	set(time.Hour)
	if until := s.Store.Snapshot().Authority().GetLongerLivedUntil().AsTime(); time.Until(until) < 364*24*time.Hour {
		t.Errorf("remembered until %v", until)
	}
}

// A removed manager still has its certificate. With this certificate, it could claim that a call
// comes from root on its own machine.
func TestRemovedManagerCannotForwardCalls(t *testing.T) {
	s, trust := serveTrust(t)
	statetest.Put(t, s.Store, func() *statev1.Authority {
		kept := s.Store.Snapshot().Authority()
		return &statev1.Authority{Meta: kept.GetMeta(), Roots: kept.GetRoots(), SealedKey: kept.GetSealedKey(), Removed: []*statev1.RemovedMember{{Name: "m2"}}}
	}())
	for _, role := range []warrenv1.Role{warrenv1.Role_ROLE_ADMIN, warrenv1.Role_ROLE_AGENT, warrenv1.Role_ROLE_ANONYMOUS} {
		s.Caller = caller.Caller{Role: role, Name: "root", Local: true, Via: "m2"}
		_, err := Call(s, trust.RotateCA, &warrenv1.RotateCARequest{})
		Refused(t, err, connect.CodeUnauthenticated, "was removed")
	}
	s.Caller = caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true, Via: "m1"}
	Must(s, trust.RotateCA, &warrenv1.RotateCARequest{})
}
