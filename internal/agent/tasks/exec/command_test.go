package exec

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/runtime"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

func TestRunSucceedsOnlyWithCompleteOutput(t *testing.T) {
	check := func(errs ...error) {
		t.Helper()
		if err := cmp.Or(errs...); err != nil {
			t.Fatal(err)
		}
	}
	ctx, lab := t.Context(), containerdlab.Start(t)
	name := "warren-test-" + filepath.Base(lab.Dir)
	output, err := logs.Open(t.TempDir())
	check(err)
	r, err := runtime.Open(ctx, runtime.Options{
		Options: images.Options{Address: lab.Address, Namespace: name, StateDir: t.TempDir()}, CgroupParent: "/" + name, Logs: output,
	})
	check(err)
	defer func() {
		check(r.Remove(context.Background(), "c"), r.RemoveCgroupParent(), r.Close())
		os.Remove("/run/containerd/runc/" + name)
	}()
	image, err := r.Pull(ctx, lab.Registry+"/test:1", nil)
	check(err)
	_, err = r.Create(ctx, workload.Container{ID: "c", TaskID: "t", Image: image, Spec: &warrenv1.TaskSpec{
		Container: &warrenv1.ContainerSpec{Image: image.Name, Args: []string{"sleep"}}, Network: warrenv1.NetworkMode_NETWORK_MODE_NONE,
	}})
	check(err)
	process, err := r.Start(ctx, "c")
	check(err)
	s := &Server{Runtime: r, Tasks: func() []supervisor.TaskInfo {
		return []supervisor.TaskInfo{{ID: "t", Status: &warrenv1.TaskStatus{ContainerId: "c", Pid: process.Pid}}}
	}}
	run := func(stdin io.Reader, stdout io.Writer, args ...string) error {
		return s.Run(ctx, "t", append([]string{"/bin/actor"}, args...), stdin, stdout)
	}
	defer func(before time.Duration) { lateOutput = before }(lateOutput)
	lateOutput = time.Second

	// The output fits into the pipes, so the command ends long before it is read.
	want, got := bytes.Repeat([]byte("0123456789"), 11_000), []byte{}
	check(run(bytes.NewReader(want), writerFunc(func(b []byte) {
		if len(got) == 0 {
			time.Sleep(2500 * time.Millisecond)
		}
		got = append(got, b...)
	}), "copy"))
	if !bytes.Equal(got, want) {
		t.Errorf("got %d of %d bytes", len(got), len(want))
	}
	for text, err := range map[string]error{
		"exit code 3":           run(nil, io.Discard, "exit", "3"),
		"broken input":          run(iotest.ErrReader(errors.New("broken input")), io.Discard, "copy"),
		"keeps its output open": run(nil, io.Discard, "daemon"),
	} {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %s", err, text)
		}
	}
	if run(nil, writerFunc(func([]byte) { r.Remove(ctx, "c") }), "echo", "a") == nil {
		t.Error("the command has succeeded, although its container was removed before the end of the output")
	}
}
