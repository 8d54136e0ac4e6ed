package dockerapi

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// full returns a spec with settings that Docker's format has, and others that it does not have.
func full() *warrenv1.ServiceSpec {
	return &warrenv1.ServiceSpec{
		Name: "web", Labels: map[string]string{"com.docker.stack.namespace": "shop", "a": "1"},
		Mode:   &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: 3}},
		Backup: &warrenv1.ServiceBackup{FileMounts: []string{"/data"}},
		Task: &warrenv1.TaskSpec{
			Container: &warrenv1.ContainerSpec{
				Image: "nginx:1@sha256:0", Env: []string{"A=1", "B=2"}, DrainPeriod: durationpb.New(time.Second), ShmSizeBytes: 1 << 20, Init: true,
				Mounts: []*warrenv1.Mount{
					{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"},
					{Type: warrenv1.MountType_MOUNT_TYPE_TMPFS, Target: "/tmp", TmpfsMode: 0o1777, TmpfsOptions: []string{"uid=5"}},
					{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "seed", Target: "/data", Step: 1},
				},
				Secrets: []*warrenv1.SecretUse{
					{Kind: warrenv1.SecretKind_SECRET_KIND_CONFIG, Name: "conf", Target: "/etc/conf", Version: 4},
					{Kind: warrenv1.SecretKind_SECRET_KIND_SECRET, Name: "key", Step: 1},
					{Kind: warrenv1.SecretKind_SECRET_KIND_SECRET, Name: "key", Env: "KEY", OnChange: warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_NONE},
				},
			},
			PreStart:  []*warrenv1.Step{{Container: &warrenv1.ContainerSpec{Args: []string{"migrate"}}}},
			PostStart: []*warrenv1.Hook{{Command: []string{"warm"}}}, PreStop: []*warrenv1.Hook{{Command: []string{"flush"}}},
			Limits:  &warrenv1.Resources{MemoryBytes: 100 << 20, MemorySwapBytes: 150 << 20},
			Restart: &warrenv1.RestartPolicy{MaxDelay: durationpb.New(time.Minute)},
			Health:  &warrenv1.HealthCheck{Probe: &warrenv1.HealthCheck_Http{Http: &warrenv1.HttpProbe{Port: 80}}, Interval: durationpb.New(time.Second)},
		},
		Update:   &warrenv1.UpdatePolicy{Strategy: warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY, Canary: []*warrenv1.CanaryStep{{Weight: 5}}, RequestCheck: warrenv1.RequestCheck_REQUEST_CHECK_OFF},
		Networks: []*warrenv1.NetworkAttachment{{Network: "back", Aliases: []string{"w"}}},
		Endpoint: &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Target: 80, Published: 8080, Address: "10.0.0.1"}}},
		Routes:   []*warrenv1.Route{{Host: "shop.example.com"}},
	}
}

// An update changes what the program has changed, and nothing else. The program sends JSON, and leaves
// out what its version of the API does not have.
func TestUpdateChangesOnlyWhatDiffers(t *testing.T) {
	for name, c := range map[string]struct {
		minor  int
		change func(*swarm.ServiceSpec)
		want   func(*warrenv1.ServiceSpec)
	}{
		"nothing":              {57, func(*swarm.ServiceSpec) {}, func(*warrenv1.ServiceSpec) {}},
		"nothing, old version": {40, func(*swarm.ServiceSpec) {}, func(*warrenv1.ServiceSpec) {}},
		"image":                {41, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "nginx:2" }, func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "nginx:2" }},
		"force":                {41, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }, func(s *warrenv1.ServiceSpec) { s.Task.Force = 1 }},
		"replicas":             {57, func(s *swarm.ServiceSpec) { *s.Mode.Replicated.Replicas = 0 }, func(s *warrenv1.ServiceSpec) { s.GetReplicated().Replicas = 0 }},
		"label added, removed": {57, func(s *swarm.ServiceSpec) { delete(s.Labels, "a"); s.Labels["b"] = "2" }, func(s *warrenv1.ServiceSpec) { delete(s.Labels, "a"); s.Labels["b"] = "2" }},
		"variable":             {57, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Env[1] = "B=3" }, func(s *warrenv1.ServiceSpec) { s.Task.Container.Env[1] = "B=3" }},
		"memory":               {41, func(s *swarm.ServiceSpec) { s.TaskTemplate.Resources.Limits.MemoryBytes = 200 << 20 }, func(s *warrenv1.ServiceSpec) { s.Task.Limits.MemoryBytes = 200 << 20 }},
		"order of updates":     {57, func(s *swarm.ServiceSpec) { s.UpdateConfig.Order = "stop-first" }, func(s *warrenv1.ServiceSpec) { s.Update.Order = warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST }},
		"mount removed": {57, func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Mounts = s.TaskTemplate.ContainerSpec.Mounts[1:]
		}, func(s *warrenv1.ServiceSpec) { s.Task.Container.Mounts = s.Task.Container.Mounts[1:] }},
		"mount made read-only": {57, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Mounts[1].ReadOnly = true }, func(s *warrenv1.ServiceSpec) { s.Task.Container.Mounts[1].ReadOnly = true }},
		"secret removed":       {57, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Secrets = nil }, func(s *warrenv1.ServiceSpec) { s.Task.Container.Secrets = s.Task.Container.Secrets[:2] }},
		"port added": {57, func(s *swarm.ServiceSpec) {
			s.EndpointSpec.Ports = append(s.EndpointSpec.Ports, swarm.PortConfig{TargetPort: 443, PublishedPort: 8443})
		}, func(s *warrenv1.ServiceSpec) {
			s.Endpoint.Ports = append(s.Endpoint.Ports, &warrenv1.PortSpec{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Target: 443, Published: 8443})
		}},
		"no reservations, as an empty object": {57, func(s *swarm.ServiceSpec) { s.TaskTemplate.Resources.Reservations = &swarm.Resources{} }, func(*warrenv1.ServiceSpec) {}},
		"health check replaced": {57, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Healthcheck.Test = []string{"CMD", "ok"} }, func(s *warrenv1.ServiceSpec) {
			s.Task.Health.Probe = &warrenv1.HealthCheck_Exec{Exec: &warrenv1.ExecProbe{Command: []string{"ok"}}}
		}},
		"shell check with more words": {57, func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Healthcheck.Test = []string{"CMD-SHELL", "pg_isready", "-U", "postgres"}
		}, func(s *warrenv1.ServiceSpec) {
			s.Task.Health.Probe = &warrenv1.HealthCheck_Exec{Exec: &warrenv1.ExecProbe{Command: []string{"pg_isready"}, Shell: true}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			n := &names{networks: []named[*warrenv1.Network]{{id: "n1", name: "back", object: &warrenv1.Network{Spec: &warrenv1.NetworkSpec{Name: "back"}}}}}
			read := sentSpec{ServiceSpec: n.toDocker(full())}
			adjust(&read, c.minor)
			text, err := json.Marshal(read.ServiceSpec)
			if err != nil {
				t.Fatal(err)
			}
			var sent sentSpec
			if err := json.Unmarshal(text, &sent); err != nil {
				t.Fatal(err)
			}
			c.change(&sent.ServiceSpec)
			got, err := n.changed(full(), &sent, c.minor)
			want := full()
			c.want(want)
			if err != nil || !proto.Equal(got, want) {
				t.Errorf("got %v, %v; want %v", got, err, want)
			}
		})
	}
}

func TestSettingsThatWarrenDoesNotHaveAreRefused(t *testing.T) {
	for want, change := range map[string]func(*swarm.TaskSpec){
		"memory swappiness":       func(s *swarm.TaskSpec) { s.Resources.MemorySwappiness = new(int64(10)) },
		"no memory-limit was set": func(s *swarm.TaskSpec) { s.Resources.SwapBytes = new(int64(10)) },
		"no seccomp profiles": func(s *swarm.TaskSpec) {
			s.ContainerSpec.Privileges = &swarm.Privileges{Seccomp: &swarm.SeccompOpts{Mode: "custom"}}
		},
		"there is no log driver abc": func(s *swarm.TaskSpec) { s.LogDriver = &swarm.Driver{Name: "abc"} },
	} {
		spec := &swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "app:1"}, Resources: &swarm.ResourceRequirements{}}}
		change(&spec.TaskTemplate)
		if _, err := new(names).fromDocker(spec); statusOf(err) != http.StatusBadRequest || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// Programs wait until the state is "completed". After an update, this must not be the state of the rollout
// before.
func TestUpdateStatusOfEarlierRolloutIsNotShown(t *testing.T) {
	s := &warrenv1.Service{Revision: 2, Rollout: &warrenv1.Rollout{From: 1, To: 2, State: warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE}}
	if got := updateStatus(s); got == nil || got.State != swarm.UpdateStateCompleted {
		t.Errorf("after the rollout: got %+v", got)
	}
	s.Revision = 3
	if got := updateStatus(s); got != nil {
		t.Errorf("before the next rollout: got %+v", got)
	}
}

// An object can have the id of another one as its name.
func TestObjectIsFoundByItsIDFirst(t *testing.T) {
	all := []named[int]{{"id2", "id1", 2}, {"id1", "a", 1}}
	for ref, want := range map[string]int{"id1": 1, "id2": 2, "a": 1} {
		if got, err := find("secret", ref, all); got != want || err != nil {
			t.Errorf("%s: got %d, %v; want %d", ref, got, err, want)
		}
	}
	if _, err := find("secret", "id", all); statusOf(err) != http.StatusBadRequest {
		t.Errorf("the start of two ids: got %v", err)
	}
}

func TestContainerShowsItsLimits(t *testing.T) {
	got := hostConfig(&warrenv1.TaskSpec{
		Container: &warrenv1.ContainerSpec{Init: true, CapAdd: []string{"CAP_NET_ADMIN"}, Sysctls: map[string]string{"net.core.somaxconn": "9"}},
		Limits:    &warrenv1.Resources{MemoryBytes: 10 << 20, Pids: 5},
	}, nil)
	if !*got.Init || !slices.Equal(got.CapAdd, []string{"CAP_NET_ADMIN"}) || got.Sysctls["net.core.somaxconn"] != "9" || got.Memory != 10<<20 || got.MemorySwap != 20<<20 || *got.PidsLimit != 5 {
		t.Errorf("got %+v", got)
	}
}
