package devices

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"
)

// gpus is the CDI file that nvidia-ctk writes for two graphics processors, without the parts that
// do not matter here. Each processor has two names, and the name "all" stands for both processors.
const gpus = `{"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "containerEdits": {"env": ["NVIDIA_VISIBLE_DEVICES=void"]}, "devices": [
	{"name": "GPU-aaaa", "containerEdits": {"deviceNodes": [{"path": "/dev/nvidia0", "hostPath": "/dev/null"}]}},
	{"name": "0", "containerEdits": {"deviceNodes": [{"path": "/dev/nvidia0", "hostPath": "/dev/null"}]}},
	{"name": "1", "containerEdits": {"deviceNodes": [{"path": "/dev/nvidia1", "hostPath": "/dev/zero"}]}},
	{"name": "GPU-bbbb", "containerEdits": {"deviceNodes": [{"path": "/dev/nvidia1", "hostPath": "/dev/zero"}]}},
	{"name": "all", "containerEdits": {"deviceNodes": [{"path": "/dev/nvidia0", "hostPath": "/dev/null"}, {"path": "/dev/nvidia1", "hostPath": "/dev/zero"}]}}
]}`

// single describes a device that has only the name "all", as on Windows Subsystem for Linux.
const single = `cdiVersion: 0.5.0
kind: example.com/net
devices:
- name: all
  containerEdits:
    env: [NET=1]
`

func write(t *testing.T, dir, name, content string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestDeviceCountIgnoresAliases(t *testing.T) {
	dir := t.TempDir()
	d := New(slog.New(slog.DiscardHandler), filepath.Join(dir, "missing"), dir)
	if got := d.Count(); len(got) != 0 {
		t.Errorf("without files: got %v", got)
	}
	write(t, dir, "nvidia.json", gpus)
	write(t, dir, "net.yaml", single)
	write(t, dir, "unloaded.json", `{"cdiVersion": "0.5.0", "kind": "example.com/gpu", "devices": [{"name": "all", "containerEdits": {"env": ["NVCT_EMPTY_DEVICE="]}}]}`)
	write(t, dir, "broken.json", "{")
	write(t, dir, "notes.txt", "no CDI file")
	if got, want := d.Count(), map[string]int64{"nvidia.com/gpu": 2, "example.com/net": 1}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestChooseDevicesForTask(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "nvidia.json", gpus)
	write(t, dir, "net.yaml", single)
	d := New(slog.New(slog.DiscardHandler), dir)
	const gpu, net = "nvidia.com/gpu", "example.com/net"
	for _, c := range []struct {
		needed       map[string]int64
		used, before string
		want         string
	}{
		{map[string]int64{gpu: 1}, "", "", "nvidia.com/gpu=0"},
		{map[string]int64{gpu: 1}, "nvidia.com/gpu=0", "", "nvidia.com/gpu=1"},
		{map[string]int64{gpu: 1}, "", "nvidia.com/gpu=1", "nvidia.com/gpu=1"},
		{map[string]int64{gpu: -1, net: 1}, "", "", "example.com/net=all nvidia.com/gpu=0 nvidia.com/gpu=1"},
		{map[string]int64{gpu: -1}, "nvidia.com/gpu=1", "", "the task needs all devices of the kind nvidia.com/gpu, but this node has 2, and other tasks use 1 of them"},
		{map[string]int64{gpu: 3}, "", "nvidia.com/gpu=0 nvidia.com/gpu=2", "the task needs 3 devices of the kind nvidia.com/gpu, but this node has 2; no longer in its CDI files: nvidia.com/gpu=2"},
		{map[string]int64{"amd.com/gpu": 1}, "", "", "the task needs 1 device of the kind amd.com/gpu, but this node has 0"},
		{map[string]int64{"amd.com/gpu": -1}, "", "", "the task needs all devices of the kind amd.com/gpu, but this node has 0"},
	} {
		names, err := d.Choose(c.needed, strings.Fields(c.used), strings.Fields(c.before))
		got := strings.Join(names, " ")
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%v: got %q, want %q", c.needed, got, c.want)
		}
	}
}

func TestInjectDevicesIntoContainer(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "nvidia.json", gpus)
	d := New(slog.New(slog.DiscardHandler), dir)
	container := &specs.Spec{Process: &specs.Process{}, Linux: &specs.Linux{Resources: &specs.LinuxResources{}}}
	if err := d.Inject(container, []string{"nvidia.com/gpu=1"}); err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(container.Process.Env, "NVIDIA_VISIBLE_DEVICES=void") || len(container.Linux.Devices) != 1 || container.Linux.Devices[0].Path != "/dev/nvidia1" || len(container.Linux.Resources.Devices) != 1 {
		t.Errorf("got %+v and %+v", container.Process.Env, container.Linux)
	}
	write(t, dir, "nvidia.json", strings.ReplaceAll(gpus, "/dev/zero", "/dev/gone"))
	if err := d.Inject(container, []string{"nvidia.com/gpu=1"}); err == nil || !strings.Contains(err.Error(), "devices nvidia.com/gpu=1 to the container: ") || !strings.Contains(err.Error(), "/dev/gone") {
		t.Errorf("got error %v, want one about /dev/gone", err)
	}
}

func TestChangesOfDevicesAreReported(t *testing.T) {
	static, late := filepath.Join(t.TempDir(), "etc", "cdi"), filepath.Join(t.TempDir(), "cdi")
	if err := os.MkdirAll(static, 0o700); err != nil {
		t.Fatal(err)
	}
	d := New(slog.New(slog.DiscardHandler), static, late)
	ctx, stop := context.WithCancel(t.Context())
	changed, ended := make(chan string, 100), make(chan error)
	go func() { ended <- d.Watch(ctx, func() { changed <- fmt.Sprint(d.Count()) }) }()
	await := func(want string) {
		t.Helper()
		for limit := time.After(10 * time.Second); ; {
			select {
			case got := <-changed:
				if got == want {
					return
				}
			case <-limit:
				t.Fatalf("got no change to %s within 10 s", want)
			}
		}
	}
	await("map[]")
	write(t, static, "nvidia.json", gpus)
	await("map[nvidia.com/gpu:2]")
	if err := os.Mkdir(late, 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, late, "net.yaml", single)
	await("map[example.com/net:1 nvidia.com/gpu:2]")
	if err := os.RemoveAll(static); err != nil {
		t.Fatal(err)
	}
	await("map[example.com/net:1]")
	if err := os.Mkdir(static, 0o700); err != nil {
		t.Fatal(err)
	}
	await("map[example.com/net:1]")
	write(t, static, "nvidia.json", gpus)
	await("map[example.com/net:1 nvidia.com/gpu:2]")
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
