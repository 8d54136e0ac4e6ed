package dashboard

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/ctl/input/compose"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

var shopFile = `
services:
  web:
    image: ghcr.io/example/shop-web:${VERSION}
    environment: {API_URL: "http://api:8080", THEME: winter}
    depends_on: [api]
    ports: ["8080:80"]
    deploy: {replicas: 3, resources: {limits: {memory: 200M}}}
    x-warren: {routes: [shop.example.com]}
  api:
    image: ghcr.io/example/shop-api:${VERSION}
    depends_on: [db]
    secrets: [token]
    deploy: {replicas: 4}
    x-warren: {routes: [api.example.com/v1]}
  worker:
    image: ghcr.io/example/shop-worker:${VERSION}
    deploy: {replicas: 2}
  db:
    image: postgres:17@sha256:` + strings.Repeat("5f", 32) + `
    volumes: ["data:/var/lib/postgresql/data"]
    deploy: {placement: {constraints: [node.hostname == m3]}}
  cache:
    image: redis:7
  search:
    image: getmeili/meilisearch:v1.12
    volumes: ["index:/meili_data"]
    deploy: {placement: {constraints: [node.hostname == m2]}}
volumes: {data: {}, index: {}}
secrets: {token: {environment: VERSION}}
`

// shop starts a cluster that has ten services, objects of every kind, and some problems. The machine m3
// with the database is lost.
func shop(t *testing.T) *simcluster.Cluster {
	t.Helper()
	c := workingShop(t)
	if err := c.Node("m3").Crash(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c
}

// workingShop is like shop, but all machines work.
func workingShop(t *testing.T) *simcluster.Cluster {
	t.Helper()
	c := simcluster.Start(t, "m1", "m2", "m3", "m4")
	ctx := t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(nil, c.Node("m1").StartIngress(ctx))
	for name, kind := range map[string]warrenv1.SecretKind{"password": warrenv1.SecretKind_SECRET_KIND_SECRET, "settings": warrenv1.SecretKind_SECRET_KIND_CONFIG} {
		must(c.Client.Secrets.CreateSecret(ctx, &warrenv1.CreateSecretRequest{Spec: &warrenv1.SecretSpec{Kind: kind, Name: name}, Value: []byte("level = info\n")}))
	}
	for _, version := range []string{"1.4", "1.5"} {
		stack, err := compose.Load(ctx, compose.Options{
			Name: "shop", Files: []string{"-"}, Dir: t.TempDir(), Stdin: strings.NewReader(shopFile), Env: []string{"VERSION=" + version},
		})
		must(nil, err)
		for _, s := range stack.Spec.GetServices() {
			s.Update = &warrenv1.UpdatePolicy{Monitor: durationpb.New(time.Millisecond)}
		}
		must(c.Client.Stacks.DeployStack(ctx, &warrenv1.DeployStackRequest{Name: "shop", Spec: stack.Spec, SecretValues: stack.SecretValues}))
		for _, s := range stack.Spec.GetServices() {
			must(nil, c.Await(ctx, s.GetName(), s.GetReplicated().GetReplicas()))
		}
	}
	c.Create(t, "blog", "ghost:5", 2)
	c.Create(t, "grafana", "grafana/grafana:11.4.0", 1)
	c.Create(t, "mail", "ghcr.io/example/mail:3", 2)
	c.Create(t, "billing", "ghcr.io/example/missing-billing:7", 1)
	must(c.Client.Schedules.CreateSchedule(ctx, &warrenv1.CreateScheduleRequest{Spec: &warrenv1.ScheduleSpec{
		Name: "report", Cron: "@yearly", Action: &warrenv1.ScheduleSpec_Job{Job: &warrenv1.ServiceSpec{
			Mode: &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{}},
			Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "ghcr.io/example/report-once:1"}},
		}},
	}}))
	must(c.Client.Schedules.RunSchedule(ctx, &warrenv1.RunScheduleRequest{Name: "report"}))
	must(nil, c.Write("shop_web.1", warrenv1.OutputStream_OUTPUT_STREAM_STDOUT, "listening on :8080", "GET /cart 200 12 ms", "WARN slow answer of shop_api: 1.2 s"))
	must(nil, c.Write("shop_web.2", warrenv1.OutputStream_OUTPUT_STREAM_STDERR, "ERROR no connection to the database", "DEBUG trying again in 2 s"))
	return c
}
