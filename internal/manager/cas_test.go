package manager_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/daemon/tracing"
	"github.com/cuemby/warren/internal/manager"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/outbound"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// The tests of e-mail and of the sign-in check their connections with real servers.
func TestTrustedCAAppliesToAllOutgoingConnections(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	mux, reached := http.NewServeMux(), map[string]context.Context{}
	for _, path := range []string{"/hook", "/v2/resolved/", "/v2/outdated/", "/bucket/", "/v1/traces"} {
		arrived, arrive := context.WithCancel(t.Context())
		defer arrive()
		reached[path] = arrived //nolint:fatcontext // each path has its own context
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { arrive(); w.WriteHeader(http.StatusForbidden) })
	}
	mux.HandleFunc("/v2/{$}", func(http.ResponseWriter, *http.Request) {})
	server := httptest.NewTLSServer(mux)
	defer server.Close()
	host, dir := server.Listener.Addr().String(), t.TempDir()
	r := start(t, dir, func(o *manager.Options) { o.Tracing = tracing.Options{Endpoint: server.URL, Sample: 1} })
	r.init(t)
	client := rpc.NewClient(onSocket(t, filepath.Join(dir, "m.sock")), "http://manager")
	alerts, images := warrenv1connect.NewAlertServiceClient(client), warrenv1connect.NewImageServiceClient(client)
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(alerts.CreateAlertReceiver(ctx, &warrenv1.CreateAlertReceiverRequest{
		Receiver: &warrenv1.AlertReceiver{Name: "ops", Kind: warrenv1.AlertKind_ALERT_KIND_WEBHOOK}, Value: []byte(server.URL + "/hook"),
	}))
	connect := func(trusted bool) {
		_, hook := alerts.TestAlert(ctx, &warrenv1.TestAlertRequest{Name: "ops"})
		_, registry := images.ResolveImage(ctx, &warrenv1.ResolveImageRequest{Image: host + "/resolved:1"})
		for _, err := range []error{hook, registry} {
			if err == nil || strings.Contains(err.Error(), "`warrenctl cluster update --trusted-ca FILE`") == trusted {
				t.Errorf("trusted is %v: got the error %v", trusted, err)
			}
		}
	}
	connect(false)

	res, err := r.cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
	check(res, err)
	spec, ca := res.GetCluster().GetSpec(), outbound.CA{Certificate: server.Certificate()}.PEM()
	spec.TrustedCas = []string{ca + "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"}
	if _, err := r.cluster.UpdateCluster(ctx, &warrenv1.UpdateClusterRequest{Spec: spec}); err == nil {
		t.Error("the cluster has stored a key")
	}
	spec.TrustedCas = []string{ca}
	check(r.cluster.UpdateCluster(ctx, &warrenv1.UpdateClusterRequest{Spec: spec}))
	connect(true)

	web := create("web", 0)
	web.Spec.Task.Container.Image = host + "/outdated:1"
	check(r.services.CreateService(ctx, web))
	check(images.ListNewerImages(ctx, &warrenv1.ListNewerImagesRequest{}))
	check(warrenv1connect.NewSecretServiceClient(client).CreateSecret(ctx, &warrenv1.CreateSecretRequest{
		Spec: &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_SECRET, Name: "s3"}, Value: []byte("access-key:secret-access-key"),
	}))
	schedules := warrenv1connect.NewScheduleServiceClient(client)
	check(schedules.CreateSchedule(ctx, &warrenv1.CreateScheduleRequest{Spec: &warrenv1.ScheduleSpec{
		Name: "nightly", Cron: "@yearly", Action: &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: &warrenv1.ScheduledBackup{
			To: "s3://bucket/shop", PassphraseSecret: "s3", S3: &warrenv1.S3Settings{Endpoint: server.URL, CredentialsSecret: "s3"},
		}},
	}}))
	check(schedules.RunSchedule(ctx, &warrenv1.RunScheduleRequest{Name: "nightly"}))
	for path, arrived := range reached {
		select {
		case <-arrived.Done():
		case <-ctx.Done():
			t.Errorf("no request for %s has arrived", path)
		}
	}
}
