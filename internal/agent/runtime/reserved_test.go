package runtime

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/agent/runtime/devices"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// quietDevices describes two devices that are /dev/null under other names.
const quietDevices = `{"cdiVersion": "0.5.0", "kind": "example.com/quiet", "devices": [
	{"name": "0", "containerEdits": {"env": ["QUIET=0"], "deviceNodes": [{"path": "/dev/quiet0", "hostPath": "/dev/null"}]}},
	{"name": "1", "containerEdits": {"env": ["QUIET=1"], "deviceNodes": [{"path": "/dev/quiet1", "hostPath": "/dev/null"}]}}
]}`

func TestContainersGetTheirOwnDevices(t *testing.T) {
	options, dir := testOptions(t, containerdlab.Start(t)), t.TempDir()
	file := filepath.Join(dir, "quiet.json")
	if err := os.WriteFile(file, []byte(quietDevices), 0o600); err != nil {
		t.Fatal(err)
	}
	options.Devices = devices.New(slog.New(slog.DiscardHandler), dir)
	b := openBench(t, options)
	image, err := b.Pull(t.Context(), b.lab.Registry+"/test:1", nil)
	if err != nil {
		t.Fatal(err)
	}
	b.image = image
	reserving := func(task string, count int64, args ...string) workload.Container {
		c := b.container(task, args...)
		c.Spec.Reservations = &warrenv1.Resources{Devices: map[string]int64{"example.com/quiet": count}}
		return c
	}
	refused := func(c workload.Container, want string) {
		t.Helper()
		if _, err := b.Create(t.Context(), c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", c.ID, err, want)
		}
	}

	if got := b.show(reserving("first", 1, "show")); !slices.Contains(got.Env, "QUIET=0") {
		t.Errorf("got environment %v, want QUIET=0", got.Env)
	}
	// The program of the first container has ended, so the next one gets its device.
	b.run(reserving("second", 1, "sleep"))
	b.run(reserving("third", 1, "sleep"))
	refused(reserving("fourth", 1, "sleep"), "the task needs 1 device of the kind example.com/quiet, but this node has 2, and other tasks use 2 of them")
	if err := b.Remove(t.Context(), "second-1"); err != nil {
		t.Fatal(err)
	}
	refused(reserving("fourth", -1, "sleep"), "all devices of the kind example.com/quiet, but this node has 2, and other tasks use 1 of them")
	b.run(reserving("fourth", 1, "cat", "/dev/quiet0"))
	if e := b.exit("fourth-1"); e.Code != 0 {
		t.Errorf("read the device: got exit code %d: %s", e.Code, b.output("fourth"))
	}

	// An attempt that was created but never started does not reserve its device any more. So the
	// next attempt of the task gets the device.
	if _, err := b.Create(t.Context(), reserving("fifth", 1, "sleep")); err != nil {
		t.Fatal(err)
	}
	refused(reserving("sixth", 1, "sleep"), "other tasks use 2 of them")
	next := reserving("fifth", 1, "sleep")
	next.ID, next.Attempt = "fifth-2", 2
	b.run(next)

	// A container cannot use a device that it has not reserved.
	b.run(b.container("seventh", "cat", "/dev/quiet0"))
	if e := b.exit("seventh-1"); e.Code == 0 {
		t.Error("a container can read a device that it has not reserved")
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	again := reserving("fourth", 1, "sleep")
	again.ID, again.Attempt = "fourth-2", 2
	refused(again, "this node has 0; no longer in its CDI files: example.com/quiet=0")
}

func TestDeviceLabelOfContainer(t *testing.T) {
	names := []string{"nvidia.com/gpu=0", "a.b/c=x:1", "nvidia.com/gpu=GPU-1"}
	label := formatDevices(names)
	if want := "a.b/c=x:1 nvidia.com/gpu=0,GPU-1"; label != want {
		t.Errorf("got %q, want %q", label, want)
	}
	got := parseDevices(label)
	if slices.Sort(names); !slices.Equal(got, names) {
		t.Errorf("got %v, want %v", got, names)
	}
}
