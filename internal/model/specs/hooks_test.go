package specs_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const withSteps = `task {
	container {
		image: "shop" args: "serve" env: ["A=1", "B=1"] read_only: true tty: true
		mounts: [
			{type: MOUNT_TYPE_VOLUME source: "data" target: "/data" read_only: true},
			{type: MOUNT_TYPE_VOLUME source: "data" target: "/data" step: 2}
		]
		secrets: [{name: "key"}, {name: "admin" step: 1}]
	}
	limits {memory_bytes: 100000000 nano_cpus: 1000000000}
	pre_start {container {args: "migrate" env: "B=2"} not_inherited: "read_only"}
	pre_start {container {image: "busybox" cap_add: "SYS_ADMIN"} limits {memory_bytes: 300000000 nano_cpus: 10000000}}
}`

func TestStepInheritsFromService(t *testing.T) {
	spec := parse(t, "replicated {replicas: 2} "+withSteps)
	if problems := specs.Check(spec); problems != nil {
		t.Fatal(problems)
	}
	const readOnly = `mounts {type: MOUNT_TYPE_VOLUME source: "data" target: "/data" read_only: true}`
	for i, want := range []string{
		`image: "shop" args: "serve" env: ["A=1", "B=1"] read_only: true tty: true secrets {name: "key"} ` + readOnly,
		`image: "shop" args: "migrate" env: ["A=1", "B=2"] secrets: [{name: "key"}, {name: "admin" step: 1}] ` + readOnly,
		`image: "busybox" args: "serve" env: ["A=1", "B=1"] read_only: true cap_add: "SYS_ADMIN" secrets {name: "key"}
		 mounts {type: MOUNT_TYPE_VOLUME source: "data" target: "/data" step: 2}`,
	} {
		got := specs.Containers(spec.GetTask())[i].GetContainer()
		if !proto.Equal(got, parse(t, "task {container {"+want+"}}").GetTask().GetContainer()) {
			t.Errorf("container %d is %v, want %s", i, got, want)
		}
	}
	if got := specs.EarlySteps(spec.GetTask()); got != 1 {
		t.Errorf("%d steps can run beside the old task, want 1", got)
	}
	var use specs.StackUse
	if use.Add("shop", spec, 1); use.MemoryBytes != 600000000 || use.NanoCPUs != 2000000000 {
		t.Errorf("the quota counts %+v, want the largest limits of the containers", use)
	}
}

func TestHooksNeedFeatureAndRights(t *testing.T) {
	for text, want := range map[string][]string{
		withSteps:                          {"capability SYS_ADMIN"},
		`task {post_start {command: "a"}}`: nil,
		`task {post_start {command: "a" privileged: true}}`:                                                  {"privileged"},
		`task {pre_stop {command: "a" privileged: true}}`:                                                    {"privileged"},
		`task {pre_start {container {privileged: true}}}`:                                                    {"privileged"},
		`task {pre_start {network: NETWORK_MODE_HOST}}`:                                                      {"host network"},
		`task {pre_start {} container {mounts {type: MOUNT_TYPE_BIND source: "/srv" target: "/a" step: 1}}}`: {"bind mount /srv"},
	} {
		task := parse(t, text).GetTask()
		if got := specs.HostAccess(task); !slices.Equal(got, want) {
			t.Errorf("%s: got the access %q, want %q", text, got, want)
		}
		if got := specs.PrivilegedField(task); (got != "") != slices.Contains(want, "privileged") {
			t.Errorf("%s: the privileged field is %q", text, got)
		}
		if !slices.Contains(specs.Features(task), warrenv1.AgentFeature_AGENT_FEATURE_HOOKS) {
			t.Errorf("%s: an agent without hooks could get the task", text)
		}
	}
}

func TestInvalidHooks(t *testing.T) {
	for text, want := range map[string]string{
		`pre_start {container {docker_socket: DOCKER_SOCKET_WRITE}}`:           "task.pre_start[0].container.docker_socket",
		`pre_start {container {secrets {name: "a"}}}`:                          "task.pre_start[0].container.secrets",
		`pre_start {not_inherited: "image"}`:                                   "task.pre_start[0].not_inherited",
		`pre_start {container {user: "a b"}}`:                                  "task.pre_start[0].container.user",
		`pre_start {network: NETWORK_MODE_OVERLAY} network: NETWORK_MODE_NONE`: "task.pre_start[0].network",
		`container {secrets {name: "a" step: 1}}`:                              "task.container.secrets[0].step",
		`pre_start {} container {secrets {name: "a" env: "A" step: 1}}`:        "task.container.secrets[0].env",
		`pre_stop {}`: "task.pre_stop[0].command",
		`post_start {command: "a" env: "A=1"} container {secrets {name: "a" env: "A"}}`: "task.post_start[0].env[0]",
	} {
		var fields []string
		for _, p := range specs.Check(parse(t, "task {"+text+"}")) {
			fields = append(fields, p.Field)
		}
		if got := strings.Join(fields, " "); got != want {
			t.Errorf("%s: got problems with %q, want %s", text, got, want)
		}
	}
}
