package specs_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestContainerSettingsNeedNewAgent(t *testing.T) {
	const feature = warrenv1.AgentFeature_AGENT_FEATURE_CONTAINER_SETTINGS
	for text, needed := range map[string]bool{
		`task { container { image: "x" cap_add: "NET_ADMIN" } log { driver: LOG_DRIVER_FILE max_files: 2 } host_ports { target: 80 } }`: false,
		`task { container { dns { search: "." } } }`:                            true,
		`task { container { hosts { name: "a" address: "10.0.0.5" } } }`:        true,
		`task { container { shm_size_bytes: 1048576 } }`:                        true,
		`task { container { devices { source: "/dev/a" } } }`:                   true,
		`task { container { privileged: true } }`:                               true,
		`task { container { mounts { target: "/t" tmpfs_options: "exec" } } }`:  true,
		`task { log { driver: LOG_DRIVER_NONE } }`:                              true,
		`task { host_ports { target: 80 published: 80 address: "127.0.0.1" } }`: true,
	} {
		if got := specs.Features(parse(t, text).GetTask()); slices.Contains(got, feature) != needed {
			t.Errorf("%s: got features %v", text, got)
		}
	}
}

func TestNewPlaceholdersRequireNewAgent(t *testing.T) {
	for text, needed := range map[string]bool{
		`task { container { env: "A={{.Task.Slot}} {{.Names}}" } }`:          false,
		`task { container { hostname: "{{ .Task.Name }}" } }`:                true,
		`task { container { mounts { target: "/{{.Node.Platform.OS}}" } } }`: true,
	} {
		if got := specs.Features(parse(t, text).GetTask()); slices.Contains(got, warrenv1.AgentFeature_AGENT_FEATURE_TEMPLATES) != needed {
			t.Errorf("%s: got features %v", text, got)
		}
	}
}

func TestDockerSocketRequiresNewAgent(t *testing.T) {
	const mounts = `mounts { type: MOUNT_TYPE_BIND source: "/var/run/docker.sock" target: "/var/run/docker.sock" }`
	for text, needed := range map[string]bool{
		`task { container { ` + mounts + ` } }`:                                    false,
		`task { container { docker_socket: DOCKER_SOCKET_READ ` + mounts + ` } }`:  true,
		`task { container { docker_socket: DOCKER_SOCKET_WRITE ` + mounts + ` } }`: true,
		`task { container { docker_socket: DOCKER_SOCKET_NODE } }`:                 true,
	} {
		if got := specs.Features(parse(t, text).GetTask()); slices.Contains(got, warrenv1.AgentFeature_AGENT_FEATURE_DOCKER_SOCKET) != needed {
			t.Errorf("%s: got features %v", text, got)
		}
	}
}

func TestAttachedTaskRequiresJobAndNewAgent(t *testing.T) {
	const feature = warrenv1.AgentFeature_AGENT_FEATURE_EXEC
	for text, refused := range map[string]bool{
		`replicated { replicas: 1 } task { container { stdin: true } }`: false,
		`replicated_job { replicas: 1 } task { attached: true }`:        false,
		`replicated { replicas: 1 } task { attached: true }`:            true,
	} {
		spec := parse(t, text)
		if !slices.Contains(specs.Features(spec.GetTask()), feature) {
			t.Errorf("%s: an agent of the first release could run the task", text)
		}
		problems := specs.Check(spec)
		if got := slices.ContainsFunc(problems, func(p reason.Problem) bool { return p.Field == "task.attached" }); got != refused {
			t.Errorf("%s: got problems %v", text, problems)
		}
	}
}

func TestWarningsAboutContainerSettings(t *testing.T) {
	got := specs.Doubts(parse(t, `task { limits { memory_bytes: 67108864 } container { privileged: true cap_drop: "NET_RAW" shm_size_bytes: 134217728 } }`))
	if len(got) != 2 || !strings.Contains(got[0], "dropped ones have no effect") || !strings.Contains(got[1], "/dev/shm is larger than the memory limit") {
		t.Errorf("got %q", got)
	}
}
