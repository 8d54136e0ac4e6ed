package runtime

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/runtime/initproc"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestParseOutOfMemoryKillCount(t *testing.T) {
	for text, want := range map[string]uint64{
		"oom_kill_disable 0\nunder_oom 0\noom_kill 2\n":                2, // version 1: memory.oom_control
		"low 0\nhigh 0\nmax 17\noom 3\noom_kill 1\noom_group_kill 0\n": 1, // version 2: memory.events
		"low 0\nhigh 0\nmax 17\noom 3\noom_kill 0\n":                   0,
		"oom_kill_disable 0\nunder_oom 0\n":                            0, // before Linux 4.13
		"":                                                             0,
	} {
		if got := parseMemoryKills(text); got != want {
			t.Errorf("%q: %d, want %d", text, got, want)
		}
	}
}

func TestProcessesInGroupsBelowContainer(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "init"), 0o755); err != nil {
		t.Fatal(err)
	}
	for file, text := range map[string]string{"cgroup.procs": "", "init/cgroup.procs": "17\n18\n"} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got := processes(2, "../../.."+dir); !slices.Equal(got, []int{17, 18}) {
		t.Errorf("got %v, want the processes of the group below", got)
	}
}

func TestRemovePrefixesOfContainerdError(t *testing.T) {
	cause := errors.New(`failed to create shim task: OCI runtime create failed: runc create failed: unable to start container process: exec: "x": executable file not found in $PATH: unknown`)
	got := plain(cause)
	if got.Error() != `exec: "x": executable file not found in $PATH` || !errors.Is(got, cause) {
		t.Errorf("got %v", got)
	}
}

func TestLookUpUserInImage(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, "etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"etc/real":  "root:x:0:0::/:/bin/sh\napp:x:1000:1001::/:/bin/sh\n",
		"etc/group": "root:x:0:\nwheel:x:10:root\nmedia:x:2000:app\n",
	} {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	// Absolute symbolic links are resolved in the image's root, not in the node's.
	if err := os.Symlink("/etc/real", filepath.Join(root, "etc/passwd")); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		user     string
		more     []string
		uid, gid uint32
		groups   []uint32 // the primary one first
		fails    bool
	}{
		{user: "", groups: []uint32{0, 10}}, {user: "root", groups: []uint32{0, 10}},
		{user: "app", uid: 1000, gid: 1001, groups: []uint32{1001, 2000}},
		{user: "app", more: []string{"1001", "3000"}, uid: 1000, gid: 1001, groups: []uint32{1001, 2000, 3000}},
		{user: "app:media", uid: 1000, gid: 2000, groups: []uint32{2000}},
		{user: "42", uid: 42, groups: []uint32{0}}, {user: "42:43", uid: 42, gid: 43, groups: []uint32{43}},
		{user: "nobody", fails: true}, {user: "app:nogroup", fails: true},
	} {
		got, err := lookUpUser(inRoot(root), test.user, test.more)
		if got.UID != test.uid || got.GID != test.gid || !slices.Equal(got.Groups, test.groups) || (err != nil) != test.fails {
			t.Errorf("user %q: %+v %v", test.user, got, err)
		}
	}
	if _, err := lookUpUser(inRoot(t.TempDir()), "7", []string{"8"}); err != nil {
		t.Errorf("an image without files: %v", err)
	}
	for _, groups := range [][]string{{""}, {"media", ""}, {"nogroup"}, {"-1"}, {"99999999999"}} {
		if _, err := lookUpUser(inRoot(root), "app", groups); err == nil || !strings.HasPrefix(err.Error(), "groups: ") {
			t.Errorf("groups %q: %v", groups, err)
		}
	}
}

func TestLookUpUserIfPasswdIsNoFile(t *testing.T) {
	for name, place := range map[string]func(path string) error{
		"a pipe":        func(path string) error { return unix.Mkfifo(path, 0o644) },
		"a folder":      func(path string) error { return os.Mkdir(path, 0o755) },
		"a link to one": func(path string) error { return os.Symlink("/etc", path) },
	} {
		root := t.TempDir()
		if err := os.MkdirAll(filepath.Join(root, "etc"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := place(filepath.Join(root, "etc/passwd")); err != nil {
			t.Fatal(err)
		}
		looked := make(chan error, 1)
		go func() {
			_, err := lookUpUser(inRoot(root), "app", nil)
			looked <- err
		}()
		select {
		case err := <-looked:
			if err == nil || !strings.Contains(err.Error(), "/etc/passwd is not a file") {
				t.Errorf("%s: %v", name, err)
			}
		case <-time.After(patience):
			t.Errorf("%s: it is waited for", name)
		}
	}
}

func FuzzUsersAndGroups(f *testing.F) {
	f.Add("app:media", "media", "app:x:1000:1001::/:/bin/sh\n", "media:x:2000:app\n")
	f.Add("", "", "", "")
	f.Add(":", "-1", "::::", ":::,")
	f.Fuzz(func(t *testing.T, name, group, users, groups string) {
		root := t.TempDir()
		if err := os.Mkdir(filepath.Join(root, "etc"), 0o755); err != nil {
			t.Fatal(err)
		}
		for file, text := range map[string]string{"passwd": users, "group": groups} {
			if err := os.WriteFile(filepath.Join(root, "etc", file), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		// For any content of the files, the result is a user or an error, not a panic.
		_, _ = lookUpUser(inRoot(root), name, []string{group})
		_, _ = lookUpUser(inRoot(root), name, nil)
	})
}

func TestPanicDuringContainerCreationBecomesError(t *testing.T) {
	var log bytes.Buffer
	r := &Runtime{logger: slog.New(slog.NewTextHandler(&log, nil))}
	err := func() (err error) {
		defer r.recoverPanic(&err, workload.Container{TaskID: "task", Attempt: 2})
		panic("unforeseen")
	}()
	if err == nil || !strings.Contains(err.Error(), "internal error of the agent") {
		t.Errorf("got error is %v", err)
	}
	for _, part := range []string{"task=task", "attempt=2", "unforeseen", "unit_test.go"} {
		if !strings.Contains(log.String(), part) {
			t.Errorf("the log does not say %q: %s", part, &log)
		}
	}
}

func TestStopSignalFromTemplateOrImage(t *testing.T) {
	for _, c := range []struct{ asked, image, want string }{
		{"", "", "SIGTERM"}, {"", "SIGQUIT", "SIGQUIT"}, {"", "999", "SIGTERM"}, {"", "nonsense", "SIGTERM"},
		{"SIGINT", "SIGQUIT", "SIGINT"}, {"HUP", "", "HUP"}, {"64", "", "64"}, {"SIGRTMIN+15", "", "SIGRTMIN+15"},
		{"65", "", ""}, {"0", "", ""}, {"-1", "", ""}, {"NOPE", "", ""},
	} {
		got, err := chooseStopSignal(&warrenv1.ContainerSpec{StopSignal: c.asked}, c.image)
		if got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%q over %q is %q, %v", c.asked, c.image, got, err)
		}
	}
}

func TestDetectEndingOrMissingProcess(t *testing.T) {
	if isEnding(uint32(os.Getpid())) {
		t.Error("got true for a process that runs")
	}
	child := exec.CommandContext(t.Context(), "true")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	var info unix.Siginfo
	if err := unix.Waitid(unix.P_PID, child.Process.Pid, &info, unix.WEXITED|unix.WNOWAIT, nil); err != nil {
		t.Fatal(err)
	}
	if !isEnding(uint32(child.Process.Pid)) {
		t.Error("got false for a process without memory")
	}
	if err := child.Wait(); err != nil {
		t.Error(err)
	}
	if !isEnding(uint32(child.Process.Pid)) {
		t.Error("got false for a process that is gone")
	}
}

func TestUserCannotReplaceSecretVariable(t *testing.T) {
	p := Program{Env: []string{"COLOUR=green", "TOKEN=mine"}, SecretEnv: []string{"TOKEN"}}
	// Only programs that the init program starts receive the secrets.
	direct := &specs.Process{Args: []string{"psql"}, Env: []string{"COLOUR=blue"}}
	if err := setEnv(direct, p); err != nil || !slices.Equal(direct.Env, p.Env) {
		t.Errorf("without secrets: got %q, %v", direct.Env, err)
	}
	err := setEnv(&specs.Process{Args: append(initproc.CommandLine(false, true), "psql")}, p)
	if _, ok := errors.AsType[*StartError](err); !ok || !strings.Contains(err.Error(), "the variable TOKEN from a secret") {
		t.Errorf("with secrets: got %v", err)
	}
}
