package runtime

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFindMissingInterpreterOfProgram(t *testing.T) {
	dynamic, err := os.ReadFile("/bin/true")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, content := range map[string]string{
		"bin/sh": "static", "usr/bin/env": "static", "usr/bin/node": "static", "bin/dynamic": string(dynamic),
		"good": "#!/bin/sh -e\n", "relative": "#!bin/sh\n", "plain": "echo", "empty": "",
		"crlf": "#!/bin/sh\r\necho\r\n", "bash": "#! /bin/bash\n", "env": "#!/usr/bin/env node\n", "crlf-env": "#!/usr/bin/env node\r\n",
		"env-options": "#!/usr/bin/env -S node\r\n", "long": "#!/" + strings.Repeat("x", 300), "nested": "#!/bash\n", "loop": "#!/loop\n",
		"dangling": "#!/bin/link\n", "through-link": "#!/links/sh\n", "folder": "#!/bin\n",
	} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	// These symbolic links must be resolved inside the container's files: /bin/true exists on the
	// node, but not in the container.
	for link, target := range map[string]string{"bin/link": "/bin/true", "links": "/bin", "out": "../../../../../../bin/true"} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	if err := unix.Mkfifo(filepath.Join(dir, "pipe"), 0o755); err != nil {
		t.Fatal(err)
	}
	root, err := unix.Open(dir, unix.O_PATH, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(root)
	files := containerFiles{root: root, cwd: "/", env: []string{"PATH=/nowhere", "PATH=/none:/bin:/usr/bin"}}
	if _, err := files.open("good"); errors.Is(err, unix.ENOSYS) {
		t.Skip("needs Linux 5.6")
	}
	for program, want := range map[string]string{
		"/good": "", "./good": "", "/relative": "", "/plain": "", "/empty": "", "/env": "", "/env-options": "", "/long": "", "/loop": "",
		"/through-link": "", "/folder": "", "/pipe": "", "/out": "", "/missing": "", "missing": "", "sh": "",
		"/crlf": "/bin/sh\r", "/bash": "/bin/bash", "/nested": "/bin/bash", "/crlf-env": "node\r", "/dangling": "/bin/link",
		"dynamic": loaderOf(t, "/bin/true"),
	} {
		if got := files.missingInterpreter(program); got != want {
			t.Errorf("%s: got %q, want %q", program, got, want)
		}
	}
}

func loaderOf(t *testing.T, program string) string {
	t.Helper()
	file, err := os.Open(program)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	loader, _ := interpreterOf(file)
	if !strings.Contains(loader, "/ld-") {
		t.Fatalf("got loader %q of %s", loader, program)
	}
	return loader
}

// The image does not contain the program: it is in a folder of the node that is mounted into the
// container. So the agent finds it only if it looks at the files that a process in the container
// sees.
func TestCreatingContainerWithoutInterpreterFails(t *testing.T) {
	b := newBench(t)
	dir := t.TempDir()
	for name, text := range map[string]string{"run": "#!/bin/sh\r\necho\r\n", "works": "#!/bin/actor echo\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	mounts := []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: dir, Target: "/app"}}
	for _, init := range []bool{false, true} {
		c := b.container("script")
		c.Spec.Container.Command, c.Spec.Container.Mounts, c.Spec.Container.Init = []string{"/app/run"}, mounts, init
		_, err := b.Create(t.Context(), c)
		if why := reason.FromError(err).GetStart(); err == nil || why.GetInterpreter() != "/bin/sh\r" || why.GetProgram() != "/app/run" {
			t.Errorf("init %v: got error %v, want one that names the interpreter", init, err)
		}
		b.assertGone(c.ID)
	}

	c := b.container("works")
	c.Spec.Container.Mounts = mounts
	b.run(c)
	if ran, err := b.exec(c.ID, patience, "/app/works"); err != nil || ran.Output != "/app/works\n" {
		t.Errorf("a script with an interpreter: got %+v %v", ran, err)
	}
	if ran, err := b.exec(c.ID, patience, "/app/run"); err != nil || !strings.Contains(ran.Problem, `it needs "/bin/sh\r"`) {
		t.Errorf("got %+v %v, want a problem that names the interpreter", ran, err)
	}
}

func TestExecTimeoutLeavesNoZombie(t *testing.T) {
	b := newBench(t)
	c := b.container("shell")
	for target, source := range map[string]string{"/usr": "/usr", "/lib": "/usr/lib", "/lib64": "/usr/lib64"} {
		if _, err := os.Stat(source); err != nil {
			t.Skip("needs the node's shell: ", err)
		}
		c.Spec.Container.Mounts = append(c.Spec.Container.Mounts, &warrenv1.Mount{
			Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: source, Target: target, ReadOnly: true,
		})
	}
	b.run(c)
	ran, err := b.exec(c.ID, 4*time.Second, "/usr/bin/sh", "-c", "echo started; sleep 1000 || echo continued")
	if err != nil || !ran.TimedOut || ran.Output != "started\n" {
		t.Errorf("got %+v %v", ran, err)
	}
	found, err := b.List(t.Context())
	if err != nil || len(found) != 1 {
		t.Fatalf("got containers %v, error %v", found, err)
	}
	if left := childrenOf(t, found[0].Pid); len(left) > 0 {
		t.Errorf("got children %q of the container's first process, want none", left)
	}
}

// childrenOf returns the names and states of a process's children, also of zombies.
func childrenOf(t *testing.T, parent uint32) (found []string) {
	t.Helper()
	list, err := filepath.Glob("/proc/[0-9]*/status")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range list {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // it has ended
		}
		fields := map[string]string{}
		for line := range strings.Lines(string(text)) {
			key, value, _ := strings.Cut(line, ":")
			fields[key] = strings.TrimSpace(value)
		}
		if fields["PPid"] == strconv.FormatUint(uint64(parent), 10) {
			found = append(found, fields["Name"]+" "+fields["State"])
		}
	}
	return found
}
