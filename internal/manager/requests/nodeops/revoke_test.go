package nodeops_test

import (
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func secretOf(kind warrenv1.SecretKind, id, name string, versions ...uint64) *warrenv1.Secret {
	s := &warrenv1.Secret{Meta: &warrenv1.Meta{Id: id}, Spec: &warrenv1.SecretSpec{Kind: kind, Name: name}}
	for _, v := range versions {
		s.Versions = append(s.Versions, &warrenv1.SecretVersion{Number: v, CreatedAt: timestamppb.New(time.Now().Add(-time.Hour))})
	}
	return s
}

func TestRevokeNodes(t *testing.T) {
	const secret, file = warrenv1.SecretKind_SECRET_KIND_SECRET, warrenv1.SecretKind_SECRET_KIND_SHARED_FILE
	received := func(webKeys bool, ids ...string) *warrenv1.ReceivedSecrets {
		r := &warrenv1.ReceivedSecrets{}
		if webKeys {
			r.WebKeys = proto.Uint64(0)
		}
		for _, id := range ids {
			r.Secrets = append(r.Secrets, &warrenv1.ReceivedSecret{Id: id, Version: 1})
		}
		return r
	}
	shop := statetest.Replicated("shop", 1, func(s *warrenv1.Service) {
		s.Spec.Routes = []*warrenv1.Route{{Host: "shop.test", CertificateSecret: "site"}}
	})
	expires := timestamppb.New(time.Now().Add(time.Hour))
	kept := &statev1.Authority{
		Meta: &warrenv1.Meta{Id: "authority"}, Tokens: []*statev1.JoinToken{
			{Role: warrenv1.Role_ROLE_AGENT, Serial: 1, ExpiresAt: expires}, {Role: warrenv1.Role_ROLE_MANAGER, Serial: 1, ExpiresAt: expires},
		},
		Removed: []*statev1.RemovedMember{
			{Name: "gone", Hostname: "gone", Until: expires, Received: received(false, "secret/deleted")},
			{Name: "ancient", Hostname: "ancient", Until: expires},
		},
	}
	s := Serve(t, kept, shop,
		statetest.Node("n1", func(n *warrenv1.Node) {
			n.Manager, n.Status.Received = true, received(true, "secret/site", "secret/changed", "registry-login/docker.io", "shared-file/acme/eab.key")
		}),
		statetest.Node("n2"), secretOf(secret, "secret/site", "site", 1), secretOf(secret, "secret/changed", "changed", 2), secretOf(secret, "secret/other", "other", 1),
		secretOf(warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN, "registry-login/docker.io", "docker.io", 1),
		secretOf(file, "shared-file/acme/eab.key", "acme/eab.key", 1), secretOf(file, "shared-file/internal/ca.key", "internal/ca.key", 1),
		&warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: state.VolumeCopyID("pgdata", "n1")}, VolumeId: "pgdata", VolumeName: "pgdata", NodeId: "n1", Stored: true})

	Must(s, s.Nodes.MarkIngressNodes, &warrenv1.MarkIngressNodesRequest{Refs: []string{"n1", "n2"}})
	_, err := Call(s, s.Nodes.RevokeNodes, &warrenv1.RevokeNodesRequest{Refs: []string{"n1"}})
	Refused(t, err, connect.CodeFailedPrecondition, "only copy of volume pgdata", "--force")
	req := &warrenv1.RevokeNodesRequest{Refs: []string{"n1", "gone", "ancient"}, Force: true}
	got := Must(s, s.Nodes.RevokeNodes, req)
	want := &warrenv1.RevokeNodesResponse{
		Nodes: got.GetNodes(), Managers: []string{"n1"}, WorkerToken: true, WebKeys: true, InternalCa: true, AcmeEabKey: true, Volumes: []string{"pgdata"}, Unknown: []string{"ancient"},
		Secrets: []*warrenv1.ExposedSecret{
			{Kind: warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN, Name: "docker.io", Services: []string{"shop"}},
			{Kind: secret, Name: "deleted", Deleted: true},
			{Kind: secret, Name: "site", Services: []string{"shop"}, Certificate: true},
		},
	}
	if !proto.Equal(got, want) || len(got.GetNodes()) != 3 {
		t.Errorf("got %v\nwant %v", got, want)
	}
	after := s.Store.Snapshot()
	if keys := after.Cluster().GetWebKeys(); after.Node("n1") != nil || !authority.IsRemoved(after.Authority(), "n1") || keys.GetGeneration() != 1 || len(keys.GetNodes()) != 1 || !keys.GetRestricted() {
		t.Errorf("the node or its mark are still there: %v", keys)
	}
	if tokens := after.Authority().GetTokens(); tokens[0].GetExpiresAt().AsTime().After(time.Now()) || !tokens[1].GetExpiresAt().AsTime().After(time.Now()) {
		t.Errorf("the tokens are %v", tokens)
	}

	// Again: nothing changes, and the list has only what is left.
	statetest.Put(t, s.Store, secretOf(secret, "secret/site", "site", 1, 2))
	index := s.Store.Snapshot().Index()
	again := Must(s, s.Nodes.RevokeNodes, req)
	if s.Store.Snapshot().Index() != index || again.GetWorkerToken() || again.GetWebKeys() || len(again.GetSecrets()) != 2 {
		t.Errorf("the second call has changed something, or returns %v", again)
	}
	_, err = Call(s, s.Nodes.RevokeNodes, &warrenv1.RevokeNodesRequest{Refs: []string{"nope"}})
	Refused(t, err, connect.CodeNotFound, "nope")
}
