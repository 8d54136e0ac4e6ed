package composefile_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/cuemby/warren/internal/ctl/input/compose"
	"github.com/cuemby/warren/internal/model/composefile"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const everything = `
services:
  web:
    image: shop:1
    entrypoint: [/bin/shop]
    command: [--port, "80"]
    environment: {PRICE: $$5, EMPTY: "", DEBUG: "true"}
    user: app
    read_only: true
    extra_hosts: ["db=10.0.0.5"]
    dns: [10.0.0.1]
    cap_add: [NET_ADMIN]
    security_opt: [no-new-privileges, seccomp=unconfined]
    ulimits: {nofile: {soft: 1024, hard: 2048}}
    devices: ["/dev/ttyUSB0:/dev/modem:rw"]
    sysctls: {net.core.somaxconn: "1024"}
    shm_size: 256m
    stop_grace_period: 90s
    tmpfs: ["/tmp:size=64m,mode=1777,exec"]
    ports: ["22:22", "53:53/udp", "80", "127.0.0.1:81:81", {target: 82, published: "82", mode: host}]
    networks: {default: {aliases: [www]}, outer: {}}
    volumes: ["/srv:/srv:ro", {type: volume, source: files, target: /files, volume: {nocopy: true}}]
    secrets: [key, {source: key, target: other, uid: "5", mode: "0400"}]
    depends_on: {db: {condition: service_healthy}}
    healthcheck: {interval: 5s}
    logging: {driver: syslog, options: {syslog-address: "udp://127.0.0.1:514", max-size: 10m, max-file: "2"}}
    pre_start: [{command: [migrate], environment: {STEP: "1"}, per_replica: true}]
    pre_stop: [{command: [bye], user: root}]
    deploy:
      replicas: 3
      labels: {team.name: shop}
      placement: {constraints: [node.role == worker], preferences: [{spread: node.labels.zone}]}
      resources: {limits: {cpus: "0.5", memory: 200M}, reservations: {memory: "10000001"}}
      restart_policy: {condition: on-failure, max_attempts: 3}
      rollback_config: {order: stop-first, max_failure_ratio: 0.5}
    x-warren:
      routes: [{host: shop.example.com, path: /v1, strip-path: true, both: true, h2c: true, max-body: 10M, header: {A: b}},
        {host: a.example.com, forward-auth: "db:9091/verify?a=b", forward-auth-header: [X-User], sign-in: /start, error-page: ["404+500-599:page"]},
        {host: b.example.com, middleware: authelia}, {host: www.example.com, redirect: example.com, temporary: true}]
      health-http: 80/healthz
      health-status: "200"
      update-strategy: canary
      update-canary: 10,50:5m
      on-node-loss: wait=1h
      auto-update: patch
      auto-update-min-age: 3d
      gpus: all
      secret: ["source=token,env=TOKEN"]
  db:
    image: postgres:17
    volumes: ["data:/data", "orders:/orders", {type: bind, source: /cache, target: /cache, x-warren: {backup: none}}]
    x-warren: {backup-command: [pg_dump, -Z, 0], restore-command: psql -q, backup-volumes: [data]}
    healthcheck: {test: pg_isready}
    deploy: {mode: global}
  report:
    image: report:1
    network_mode: none
    x-warren: {schedule: {cron: "@daily", overlap: replace}, job-timeout: 1h}
networks: {outer: {external: true}}
volumes:
  data: {}
  files: {driver_opts: {type: nfs, o: addr=10.0.0.2, device: ":/files"}}
  orders: {x-warren: {mirrored: true, size: 20G, backup: files}}
secrets: {key: {external: true}}
`

func load(t *testing.T, text string) *warrenv1.StackSpec {
	t.Helper()
	stack, err := compose.Load(t.Context(), compose.Options{Name: "shop", Files: []string{"-"}, Dir: t.TempDir(), Stdin: strings.NewReader(text)})
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return stack.Spec
}

func export(t *testing.T, spec *warrenv1.StackSpec) string {
	t.Helper()
	text, err := composefile.Export("shop", spec)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestExportedFileLoadsAsSameStack(t *testing.T) {
	want := load(t, everything)
	text := export(t, want)
	if diff := cmp.Diff(want, load(t, text), protocmp.Transform(), protocmp.IgnoreFields(want, "replicas_in_files")); diff != "" {
		t.Errorf("the file\n%s\ndiffers (-want +got):\n%s", text, diff)
	}
	if strings.Contains(text, "#") {
		t.Errorf("some fields have no key:\n%s", text)
	}
}

func TestExportUsesShortForms(t *testing.T) {
	const want = `services:
  web:
    image: shop:1
    volumes:
      - data:/data
    ports:
      - "8080:80"
    deploy:
      replicas: 2
      resources:
        limits:
          memory: 200M
networks:
  default: {}
volumes:
  data: {}
`
	if got := export(t, load(t, want)); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestFieldsWithoutKeysBecomeComments(t *testing.T) {
	got := export(t, &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{{
		Name: "web", AutoUpdate: &warrenv1.AutoUpdate{PinnedImage: "a\nprivileged: true"},
		Task: &warrenv1.TaskSpec{Force: 2, Container: &warrenv1.ContainerSpec{
			Image: "shop:1", Secrets: []*warrenv1.SecretUse{{Kind: warrenv1.SecretKind_SECRET_KIND_SECRET, Name: "key", Version: 3}},
		}},
	}}})
	for _, want := range []string{`#   auto_update.pinned_image: a\nprivileged: true`, "image: shop:1 # restart 2", "- key # version 3"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in\n%s", want, got)
		}
	}
}

// The dashboard exports whatever spec a browser sends.
func FuzzExport(f *testing.F) {
	seed, _ := proto.Marshal(&warrenv1.StackSpec{
		Services:  []*warrenv1.ServiceSpec{{}, {Task: &warrenv1.TaskSpec{Force: 1, PreStart: []*warrenv1.Step{{}}}}},
		Schedules: []*warrenv1.ScheduleSpec{{}}, Secrets: []*warrenv1.StackSecret{{}}, Volumes: []*warrenv1.VolumeSpec{{}},
	})
	f.Add(seed)
	f.Fuzz(func(t *testing.T, data []byte) {
		var spec warrenv1.StackSpec
		if proto.Unmarshal(data, &spec) != nil {
			return
		}
		if text, err := composefile.Export("shop", &spec); err == nil {
			if err := yaml.Unmarshal(text, new(yaml.Node)); err != nil {
				t.Errorf("%v:\n%s", err, text)
			}
		}
	})
}
