package secrets_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/agent/tasks/secrets"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	restart = warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_RESTART
	signals = warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_SIGNAL
	config  = warrenv1.SecretKind_SECRET_KIND_CONFIG
)

func newStore(t *testing.T) *secrets.Store {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it mounts folders for secrets and changes their owners")
	}
	dir := t.TempDir()
	t.Cleanup(func() {
		if err := secrets.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return secrets.New(secrets.Options{Dir: dir, NodeID: func() string { return "node1" }, Hostname: "m1"})
}

func assignment(task string, uses ...*warrenv1.SecretUse) *warrenv1.Assignment {
	return &warrenv1.Assignment{
		Task: &warrenv1.Task{Meta: &warrenv1.Meta{Id: task}, ServiceName: "web", Slot: 2, Status: &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_ASSIGNED}},
		Spec: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Secrets: uses, Env: []string{"MODE=fast {{.Task.Slot}}"}}},
	}
}

func send(s *secrets.Store, values ...*warrenv1.SecretValue) {
	s.Receive(&warrenv1.SecretValues{Values: values})
}

func assign(s *secrets.Store, full bool, all ...*warrenv1.Assignment) {
	s.Apply(&warrenv1.Assignments{Full: full, Tasks: all})
}

func fail(t *testing.T) func(string) {
	return func(progress string) { t.Errorf("Write waits: %s", progress) }
}

func TestWriteSecretFilesOfTask(t *testing.T) {
	s := newStore(t)
	a := assignment("t1",
		&warrenv1.SecretUse{Name: "password", Version: 1, Mode: 0o400, Uid: 70, Gid: 71, OnChange: restart},
		&warrenv1.SecretUse{Kind: config, Name: "app.conf", Target: "/etc/app.conf", Version: 3},
		&warrenv1.SecretUse{Name: "key", Version: 1, Env: "API_KEY"},
	)
	send(s,
		&warrenv1.SecretValue{Id: "secret/password", Version: 1, Value: []byte("hunter2\n")},
		&warrenv1.SecretValue{Id: "secret/key", Version: 1, Value: []byte("a\nb")},
		&warrenv1.SecretValue{Id: "config/app.conf", Version: 3, Template: true, Value: []byte(
			`{{.Service.Name}}.{{.Task.Slot}} on {{.Node.Hostname}}: {{env "MODE"}} {{ secret "password" }}{{config "other"}}`)},
	)
	assign(s, true, a)
	if _, err := s.Write(t.Context(), a, fail(t)); err == nil || !strings.Contains(err.Error(), `config "other"`) {
		t.Errorf("a template with an unknown config: %v", err)
	}
	send(s, &warrenv1.SecretValue{Id: "config/app.conf", Version: 3, Template: true, Value: []byte(
		`{{.Service.Name}}.{{.Task.Slot}} on {{.Node.Hostname}}: {{env "MODE"}} {{ secret "password" }}`)})
	files, err := s.Write(t.Context(), a, fail(t))
	if err != nil {
		t.Fatal(err)
	}
	if len(files.Files) != 2 || files.Files[0].Target != "/run/secrets/password" || files.Files[1].Target != "/etc/app.conf" {
		t.Fatalf("got %+v", files)
	}
	for path, want := range map[string]string{
		files.Files[0].Source: "hunter2\n",
		files.Files[1].Source: "web.2 on m1: fast 2 hunter2\n",
		files.Env:             "API_KEY=a\nb\x00",
	} {
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
	info, err := os.Stat(files.Files[0].Source)
	if err != nil {
		t.Fatal(err)
	}
	if owner := info.Sys().(*syscall.Stat_t); info.Mode() != 0o400 || owner.Uid != 70 || owner.Gid != 71 {
		t.Errorf("mode %v, owner %d:%d", info.Mode(), owner.Uid, owner.Gid)
	}
}

func TestSecretFileWithUnsupportedTemplate(t *testing.T) {
	s := newStore(t)
	a := assignment("t1", &warrenv1.SecretUse{Kind: config, Name: "c", Version: 1})
	send(s, &warrenv1.SecretValue{Id: "config/c", Version: 1, Template: true, Value: []byte(`{{range .X}}a{{end}}`)})
	assign(s, true, a)
	if _, err := s.Write(t.Context(), a, fail(t)); err == nil || !strings.Contains(err.Error(), "{{range .X}}") {
		t.Errorf("got %v", err)
	}
}

func TestSecretFileWaitsForMissingValue(t *testing.T) {
	s := newStore(t)
	a := assignment("t1", &warrenv1.SecretUse{Name: "password", Version: 1})
	told := make(chan string, 1)
	written := make(chan error, 1)
	go func() {
		_, err := s.Write(t.Context(), a, func(progress string) { told <- progress })
		written <- err
	}()
	if progress := <-told; !strings.Contains(progress, "secret password") {
		t.Errorf("progress %q", progress)
	}
	send(s, &warrenv1.SecretValue{Id: "secret/password", Version: 1, Value: []byte("x")})
	if err := <-written; err != nil {
		t.Error(err)
	}
	// After a restart of the agent, the next attempt can use the existing file, although no manager
	// has sent the value again.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	after := secrets.New(s.Options)
	if _, err := after.Write(ctx, a, fail(t)); err != nil {
		t.Error(err)
	}
}

func TestSecretFileIsUpdatedInRunningTask(t *testing.T) {
	s := newStore(t)
	a := assignment("t1",
		&warrenv1.SecretUse{Name: "cert", OnChange: signals, Signal: "HUP"},
		&warrenv1.SecretUse{Name: "other", Version: 1},
	)
	a.SecretVersions = map[string]uint64{"secret/cert": 1}
	send(s, &warrenv1.SecretValue{Id: "secret/cert", Version: 1, Value: []byte("old")}, &warrenv1.SecretValue{Id: "secret/other", Version: 1, Value: []byte("x")})
	assign(s, true, a)
	files, err := s.Write(t.Context(), a, fail(t))
	if err != nil {
		t.Fatal(err)
	}
	mounted, err := os.Open(files.Files[0].Source) // like the mount in a container
	if err != nil {
		t.Fatal(err)
	}
	defer mounted.Close()
	if err := s.Rewrite(a); err != nil {
		t.Error(err)
	}
	if sent, err := s.Signals("t1"); err != nil || len(sent) > 0 {
		t.Errorf("without a change: %v, %v", sent, err)
	}
	send(s, &warrenv1.SecretValue{Id: "secret/cert", Version: 2, Value: []byte("newer")})
	a.SecretVersions = map[string]uint64{"secret/cert": 2}
	assign(s, false, a)
	if err := s.Rewrite(a); err != nil {
		t.Error(err)
	}
	after := secrets.New(s.Options) // the signal must not get lost if the agent is killed here
	if sent, err := after.Signals("t1"); err != nil || !slices.Equal(sent, []syscall.Signal{syscall.SIGHUP}) {
		t.Errorf("after a change: %v, %v", sent, err)
	}
	if err := after.ForgetSignals("t1"); err != nil {
		t.Error(err)
	}
	if sent, err := after.Signals("t1"); err != nil || len(sent) > 0 {
		t.Errorf("after ForgetSignals: %v, %v", sent, err)
	}
	got := make([]byte, 10)
	if n, _ := mounted.Read(got); string(got[:n]) != "newer" {
		t.Errorf("the program reads %q", got[:n])
	}
}

func TestSecretFilesOfRemovedTasksAreDeleted(t *testing.T) {
	s := newStore(t)
	use := &warrenv1.SecretUse{Name: "password", Version: 1}
	a, b := assignment("a", use), assignment("b", use)
	send(s, &warrenv1.SecretValue{Id: "secret/password", Version: 1, Value: []byte("x")})
	assign(s, true, a, b)
	for _, one := range []*warrenv1.Assignment{a, b} {
		if _, err := s.Write(t.Context(), one, fail(t)); err != nil {
			t.Fatal(err)
		}
	}
	assign(s, true, a)
	if _, err := os.Stat(filepath.Join(s.Dir, "b")); !os.IsNotExist(err) {
		t.Errorf("the files of a removed task: %v", err)
	}
	if err := s.Remove("a"); err != nil {
		t.Error(err)
	}
	if left, _ := os.ReadDir(s.Dir); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}
