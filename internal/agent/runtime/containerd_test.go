package runtime

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/runtime/freezer"
	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// withCrun makes these tests start their containers with crun.
var withCrun = os.Getenv("WARREN_AGENT_OCI_RUNTIME") == "crun"

func TestMain(m *testing.M) {
	if os.Getenv(inheritVariable) != "" {
		printInherited()
		return
	}
	if len(os.Args) > 1 && os.Args[1] == volumes.HelperCommand {
		os.Exit(volumes.Help(os.Stdin, os.Stdout))
	}
	if len(os.Args) > 1 && os.Args[1] == freezer.HelperCommand {
		os.Exit(freezer.Help(os.Stdin, os.Stdout))
	}
	code := m.Run()
	if dir := containerdlab.Stop(); dir != "" {
		// Remove the folders that the containers have left: their control groups, and the folders
		// in which runc stored their state. All these folders are empty now.
		for _, pattern := range []string{"/sys/fs/cgroup" + cgroupParent(dir), "/sys/fs/cgroup/*" + cgroupParent(dir), "/run/containerd/runc/" + namespacePrefix(dir) + "*"} {
			left, _ := filepath.Glob(pattern) // the patterns are valid
			for _, dir := range left {
				os.Remove(dir)
			}
		}
	}
	os.Exit(code)
}

func cgroupParent(dir string) string { return "/warren-test-" + filepath.Base(dir) }

func namespacePrefix(dir string) string { return "warren-" + filepath.Base(dir) + "-" }

// pullVariant pulls a variant of the test image with more files and another configuration, and
// makes the containers of this test use it.
func (b *bench) pullVariant(name string, change func(*v1.Config), files ...containerdlab.File) {
	b.t.Helper()
	image, err := containerdlab.AddLayer(b.lab.Image, files...)
	if err != nil {
		b.t.Fatal(err)
	}
	config, err := image.ConfigFile()
	if err != nil {
		b.t.Fatal(err)
	}
	config = config.DeepCopy()
	if change != nil {
		change(&config.Config)
	}
	if image, err = mutate.ConfigFile(image, config); err != nil {
		b.t.Fatal(err)
	}
	if err := b.lab.Push(name, image); err != nil {
		b.t.Fatal(err)
	}
	if b.image, err = b.Pull(b.t.Context(), b.lab.Registry+"/"+name, nil); err != nil {
		b.t.Fatal(err)
	}
}

// bench is the runtime of one test, with the events that it has received.
type bench struct {
	*Runtime
	t      testing.TB
	lab    *containerdlab.Lab
	store  *logs.Store
	image  workload.Image
	exits  chan workload.Exit
	kills  chan workload.ChildrenKilled
	resync chan struct{}
}

func testOptions(t testing.TB, l *containerdlab.Lab) Options {
	t.Helper()
	dir := t.TempDir()
	store, err := logs.Open(filepath.Join(dir, "logs"))
	if err != nil {
		t.Fatal(err)
	}
	volumeStore, err := volumes.Open(filepath.Join(dir, "volumes"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := volumes.UnmountAll(volumeStore.MountDir); err != nil {
			t.Error(err)
		}
	})
	return Options{
		Options: images.Options{
			Address:   l.Address,
			Namespace: namespacePrefix(l.Dir) + strings.ToLower(rand.Text()[:8]),
			StateDir:  filepath.Join(dir, "state"),
			Logger:    slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})),
		},
		CgroupParent: cgroupParent(l.Dir),
		Crun:         withCrun,
		InitBinary:   l.Actor,
		Logs:         store,
		Volumes:      volumeStore,
	}
}

// openBench opens a runtime. At the end of the test, it removes all containers and checks that they
// have left nothing.
func openBench(t testing.TB, o Options) *bench {
	t.Helper()
	l := containerdlab.Start(t)
	runtime, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	b := &bench{Runtime: runtime, t: t, lab: l, store: o.Logs, exits: make(chan workload.Exit, 1024), kills: make(chan workload.ChildrenKilled, 64), resync: make(chan struct{}, 64)}
	ctx, cancel := context.WithCancel(context.Background())
	listening := make(chan struct{})
	go func() {
		defer close(listening)
		runtime.Events(ctx, func(e workload.Event) {
			switch e := e.(type) {
			case workload.Exit:
				b.exits <- e
			case workload.ChildrenKilled:
				b.kills <- e
			case workload.Resync:
				b.resync <- struct{}{}
			}
		})
	}()
	t.Cleanup(func() {
		b.removeAll()
		cancel()
		<-listening
		if err := runtime.Close(); err != nil {
			t.Error(err)
		}
	})
	b.heardResync()
	return b
}

func newBench(t testing.TB) *bench {
	t.Helper()
	l := containerdlab.Start(t)
	b := openBench(t, testOptions(t, l))
	image, err := b.Pull(t.Context(), l.Registry+"/test:1", nil)
	if err != nil {
		t.Fatal(err)
	}
	b.image = image
	return b
}

// removeAll removes the test's containers and checks that they have left nothing.
func (b *bench) removeAll() {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	found, err := b.List(ctx)
	if err != nil {
		b.t.Fatal(err)
	}
	for _, c := range found {
		if err := b.Remove(ctx, c.ID); err != nil {
			b.t.Error(err)
		}
	}
	for _, c := range found {
		b.assertGone(c.ID)
	}
}

// assertGone fails the test if anything of a container still exists.
func (b *bench) assertGone(id string) {
	b.t.Helper()
	ctx := b.context(context.Background())
	if _, err := b.client.ContainerService().Get(ctx, id); err == nil {
		b.t.Errorf("container %s is still there", id)
	}
	if _, err := b.client.SnapshotService("overlayfs").Stat(ctx, id); err == nil {
		b.t.Errorf("the snapshot of %s is still there", id)
	}
	for _, pattern := range []string{
		b.containerPath(id),
		filepath.Join("/sys/fs/cgroup/*", b.options.CgroupParent, id),
		filepath.Join("/sys/fs/cgroup", b.options.CgroupParent, id),
		filepath.Join(b.lab.Dir, "state", "*", b.options.Namespace, id),
		filepath.Join("/run/containerd/runc", b.options.Namespace, id),
	} {
		if left, err := filepath.Glob(pattern); err != nil || len(left) > 0 {
			b.t.Errorf("left over: %v %v", left, err)
		}
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		b.t.Fatal(err)
	}
	if strings.Contains(string(mounts), b.options.Namespace+"/"+id+"/") || strings.Contains(string(mounts), b.options.StateDir) {
		b.t.Errorf("a mount of %s is left", id)
	}
}

// container describes a container of a task. It runs the test program with these arguments.
func (b *bench) container(taskID string, args ...string) workload.Container {
	return workload.Container{
		ID: taskID + "-1", TaskID: taskID, TaskName: "web.3", ServiceID: "service", ServiceName: "web",
		NodeID: "node1", NodeHostname: "machine", Slot: 3, Attempt: 1, Image: b.image,
		Spec: &warrenv1.TaskSpec{
			Container: &warrenv1.ContainerSpec{Image: b.image.Name, Args: args}, Network: warrenv1.NetworkMode_NETWORK_MODE_NONE,
		},
	}
}

// run creates and starts a container.
func (b *bench) run(c workload.Container) {
	b.t.Helper()
	if _, err := b.Create(b.t.Context(), c); err != nil {
		b.t.Fatal(err)
	}
	if _, err := b.Start(b.t.Context(), c.ID); err != nil {
		b.t.Fatal(err)
	}
}

const patience = 20 * time.Second

// exit waits until the program of a container has ended, and returns the Exit event.
func (b *bench) exit(id string) workload.Exit {
	b.t.Helper()
	deadline := time.After(patience)
	for {
		select {
		case e := <-b.exits:
			if e.ID == id {
				return e
			}
		case <-deadline:
			b.t.Fatalf("container %s did not end", id)
		}
	}
}

func (b *bench) heardResync() {
	b.t.Helper()
	select {
	case <-b.resync:
	case <-time.After(patience):
		b.t.Fatal("no resync")
	}
}

// output returns the stored output of a task, stdout and stderr together.
func (b *bench) output(taskID string) string {
	b.t.Helper()
	var text strings.Builder
	err := b.store.Read(b.t.Context(), taskID, nil, func(lines []*warrenv1.LogLine, _ bool) error {
		for _, line := range lines {
			text.Write(line.GetLine())
			if !line.GetPartial() {
				text.WriteByte('\n')
			}
		}
		return nil
	})
	if err != nil {
		b.t.Fatal(err)
	}
	return text.String()
}

// awaitOutput waits until a task's stored output contains a text.
func (b *bench) awaitOutput(taskID, text string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	found := fmt.Errorf("found")
	err := b.store.Read(ctx, taskID, &warrenv1.LogSelection{Follow: true}, func(lines []*warrenv1.LogLine, _ bool) error {
		for _, line := range lines {
			if strings.Contains(string(line.GetLine()), text) {
				return found
			}
		}
		return nil
	})
	if !strings.Contains(fmt.Sprint(err), "found") {
		b.t.Fatalf("task %s did not write %q: %v; it wrote %q", taskID, text, err, b.output(taskID))
	}
}

// openAlone opens a runtime without containerd, like an agent whose containerd is down.
func openAlone(t *testing.T, stateDir string) *Runtime { return openWithKeeper(t, stateDir, nil) }

func openWithKeeper(t *testing.T, stateDir string, kept Keeper) *Runtime {
	t.Helper()
	store, err := logs.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	absent := images.Options{Address: filepath.Join(t.TempDir(), "nobody.sock"), StateDir: stateDir}
	r, err := Open(t.Context(), Options{Options: absent, Logs: store, Keeper: kept})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}
