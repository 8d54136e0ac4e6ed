package runtime

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/agent/runtime/freezer"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func (b *bench) isFrozen(id string) bool {
	version1, _ := os.ReadFile(b.freezerGroup(id).Dir + "/freezer.state")
	version2, _ := os.ReadFile(b.freezerGroup(id).Dir + "/cgroup.events")
	return string(version1) == "FROZEN\n" || strings.Contains(string(version2), "frozen 1")
}

func TestFreezeFindsWritersAndDelaysOperations(t *testing.T) {
	b, dir, ctx := newBench(t), t.TempDir(), t.Context()
	must := func(errs ...error) {
		t.Helper()
		if err := cmp.Or(errs...); err != nil {
			t.Fatal(err)
		}
	}
	must(os.MkdirAll(dir+"/data/part", 0o755), os.Mkdir(dir+"/data2", 0o755), os.Symlink("data/part", dir+"/link"))
	mounting := func(task, source string) workload.Container {
		c, m := b.container(task, "sleep"), readOnlyBind(filepath.Join(dir, source), "/mnt")
		m.ReadOnly, c.Spec.Container.Mounts = task == "reader", []*warrenv1.Mount{m}
		return c
	}
	for task, source := range map[string]string{"same": "data", "above": "", "part": "link", "reader": "data", "other": "data2"} {
		b.run(mounting(task, source))
	}
	debug := b.startProgram(Program{Container: "same-1", DebugImage: &b.image}, "sleep")
	defer debug.Close()
	freeze := func() *freezer.Guard {
		guard, err := freezer.Start(ctx)
		must(err)
		_, err = b.Freeze(ctx, guard, []string{dir + "/data"}, time.Minute, func(error) {})
		must(err)
		return guard
	}
	guard := freeze()
	defer guard.Thaw()
	for id, want := range map[string]bool{"same-1": true, "above-1": true, "part-1": true, debug.container: true, "reader-1": false, "other-1": false} {
		if b.isFrozen(id) != want {
			t.Errorf("%s is frozen: %t", id, !want)
		}
	}
	_, err := b.Create(ctx, mounting("late", "data"))
	must(err)
	command, results := []string{"/bin/actor", "exit", "0"}, make(chan error, 6)
	ran := func(e workload.Execution, err error) {
		if e.Problem != "" || e.TimedOut {
			err = errors.New("failed: " + e.Problem)
		}
		results <- err
	}
	go func() { _, err := b.Start(ctx, "late-1"); results <- err }()
	go func() { results <- b.Signal(ctx, "above-1", syscall.SIGKILL) }()
	go func() { results <- b.Remove(ctx, "part-1") }()
	go func() {
		ran(b.Exec(ctx, workload.Exec{Container: "same-1", Name: "probe", Command: command, Timeout: patience}, func() {}))
	}()
	go func() {
		ran(b.RunHook(ctx, workload.Hook{Container: "same-1", TaskID: "same", Name: "hook", Command: &warrenv1.Hook{Command: command}}))
	}()
	go func() {
		program, err := b.StartProgram(ctx, Program{Container: "same-1", Command: command})
		if err == nil {
			program.Close()
		}
		results <- err
	}()
	b.run(mounting("unrelated", "data2"))
	if len(results) > 0 || b.Paused() == 0 {
		t.Errorf("%d operations have not waited; paused for %s", len(results), b.Paused())
	}
	must(guard.Thaw())
	for range cap(results) {
		must(<-results)
	}
	if before := b.Paused(); b.isFrozen("same-1") || b.Paused() != before {
		t.Error("the pause continues")
	}

	defer freeze().Thaw()
	if b.thawLeftovers(); b.isFrozen("same-1") {
		t.Error("the next agent would leave the container frozen")
	}
}
