package clusterops_test

import (
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestUpdateClusterSetsMissingDefaults(t *testing.T) {
	s := Serve(t)
	got := Must(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: &warrenv1.ClusterSpec{NodeGrace: durationpb.New(10 * time.Second)}}).GetCluster().GetSpec()
	want := &warrenv1.ClusterSpec{
		Name: "warren", HeartbeatInterval: durationpb.New(time.Second), NodeGrace: durationpb.New(10 * time.Second),
		RestartGrace: durationpb.New(time.Minute), TaskHistory: proto.Uint32(5), CertificateLife: durationpb.New(30 * 24 * time.Hour),
		Network: &warrenv1.ClusterNetwork{
			NodeRange: "10.208.0.0/12", NodePrefix: 24, VipRange: "10.224.0.0/16", WireguardPort: 7421, KeyLife: durationpb.New(30 * 24 * time.Hour),
		},
	}
	if !proto.Equal(got, want) {
		t.Errorf("got %v", got)
	}
	_, err := Call(s, s.Clusters.InitCluster, &warrenv1.InitClusterRequest{Spec: &warrenv1.ClusterSpec{HeartbeatInterval: durationpb.New(3 * time.Second)}})
	Refused(t, err, connect.CodeInvalidArgument, "spec.node_grace", "twice")
}

func TestUpdateClusterCannotChangeAddressRanges(t *testing.T) {
	s := Serve(t)
	_, err := Call(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: &warrenv1.ClusterSpec{Network: &warrenv1.ClusterNetwork{NodePrefix: 25}}})
	Refused(t, err, connect.CodeInvalidArgument, "spec.network.node_prefix: is 24 and cannot be changed to 25")
	_, err = Call(s, s.Clusters.InitCluster, &warrenv1.InitClusterRequest{Spec: &warrenv1.ClusterSpec{Network: &warrenv1.ClusterNetwork{VipRange: "10.208.0.0/16"}}})
	Refused(t, err, connect.CodeInvalidArgument, "spec.network.vip_range", "--vip-range")
}

func TestInvalidTrustedProxiesRefused(t *testing.T) {
	s := Serve(t)
	for text, problem := range map[string]string{
		"192.0.2.0/24": "", "2001:db8::1": "", "10.0.0.5": "",
		"0.0.0.0/0": "contains all clients", "::/0": "contains all clients", "cloudflare": "write for example 192.0.2.0/24", "fe80::1%eth0": "not an address",
	} {
		_, err := Call(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: &warrenv1.ClusterSpec{TrustedProxies: []string{text}}})
		if problem != "" {
			Refused(t, err, connect.CodeInvalidArgument, "spec.trusted_proxies[0]", problem)
		} else if err != nil || !slices.Equal(s.Store.Snapshot().Cluster().GetSpec().GetTrustedProxies(), []string{text}) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestInvalidACMESettingsRefused(t *testing.T) {
	s := Serve(t)
	for _, c := range []struct {
		email, directory string
		ok               bool
	}{
		{"ops@shop.test", "https://ca.test/directory", true},
		{"", "http://127.0.0.1:14000/dir", true},
		{"", "http://localhost:14000/dir", true},
		{"", "http://ca.test/directory", false},
		{"", "ca.test/directory", false},
		{"", "https://", false},
		{"ops", "", false},
		{"Ops <ops@shop.test>", "", false},
	} {
		_, err := Call(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: &warrenv1.ClusterSpec{Acme: &warrenv1.AcmeSettings{Email: c.email, Directory: c.directory}}})
		if c.ok != (err == nil) || err != nil && connect.CodeOf(err) != connect.CodeInvalidArgument {
			t.Errorf("%q, %q: %v", c.email, c.directory, err)
		}
	}
	if got := s.Store.Snapshot().Cluster().GetSpec().GetAcme().GetDirectory(); got != "http://localhost:14000/dir" {
		t.Errorf("stored %q", got)
	}
}

func TestKeyForExternalAccountBinding(t *testing.T) {
	s := ServeSecrets(t)
	id := specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SHARED_FILE, specs.EABKeyFile)
	for _, step := range []struct{ keyID, key, stored, problem string }{
		{"kid-1", "", "", "must contain the HMAC key"},
		{"", "AAAA", "", "needs the identifier"},
		{"kid-1", "no base64!", "", "base64url"},
		{"kid-1", "AAAA", "AAAA", ""},
		{"kid-1", "", "AAAA", ""}, // a change of another setting
		{"kid-2", "", "AAAA", "must contain the HMAC key"},
		{"kid-2", "BBBB\n", "BBBB", ""},
		{"", "", "", ""},
	} {
		_, err := Call(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{
			Spec: &warrenv1.ClusterSpec{Acme: &warrenv1.AcmeSettings{EabKeyId: step.keyID}}, AcmeEabKey: []byte(step.key),
		})
		if step.problem != "" {
			Refused(t, err, connect.CodeInvalidArgument, step.problem)
		} else if err != nil {
			t.Errorf("%q, %q: %v", step.keyID, step.key, err)
		}
		now := s.Store.Snapshot()
		if stored, _ := s.CA.OpenSecret(now, id, specs.CurrentVersion(now.Secret(id)).GetNumber()); string(stored) != step.stored {
			t.Errorf("%q, %q: the stored key is %q", step.keyID, step.key, stored)
		}
		values := 0
		for range now.AllSecretData() {
			values++
		}
		if want := min(len(step.stored), 1); values != want {
			t.Errorf("%q, %q: %d values are stored, want %d", step.keyID, step.key, values, want)
		}
	}
}

// A manager of commit 80cac161 knows the second format, but neither enforces these limits nor protects
// the client secret of the dashboard.
func TestNewClusterSettingsNeedUpgradedManagers(t *testing.T) {
	s := Serve(t, &statev1.Member{Meta: &warrenv1.Meta{Id: "m2"}, Hostname: "m2", Version: "v1", Format: 2})
	statetest.Put(t, s.Store, statetest.Cluster(func(c *warrenv1.Cluster) { c.Format = 2 }))
	for what, spec := range map[string]*warrenv1.ClusterSpec{
		"host access only for admins": {ReserveHostAccess: true},
		"quotas of stacks":            {StackQuotas: map[string]*warrenv1.StackQuota{"shop": {Tasks: 4}}},
		"the dashboard for a team":    {Dashboard: &warrenv1.DashboardSettings{Host: "ops.example.com", Issuer: "https://id.example.com", ClientId: "warren"}},
	} {
		_, err := Call(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: spec})
		Refused(t, err, connect.CodeFailedPrecondition, what, "can be used when the whole cluster has been upgraded: manager m2 runs version v1")
	}
	Must(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: &warrenv1.ClusterSpec{ForbidPrivileged: true}})
}
