package secrets

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/moby/sys/signal"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// defaultMode is the mode of a file if its SecretUse sets no mode, as in Docker.
const defaultMode = 0o444

// envFile is the name of the file with a task's environment variables.
const envFile = "env"

// Store contains the values for this node. It is safe for concurrent use, with one exception: the
// files of one task must not be written by two callers at the same time.
type Store struct {
	Options

	mu       sync.Mutex
	users    specs.SecretUsers
	values   map[specs.SecretVersion]*warrenv1.SecretValue
	received chan struct{} // closed and replaced when values arrive
	live     map[string]bool
	where    warrenv1.SecretsOnNodes // unspecified until a manager has sent the setting

	disk *sealed
	wake chan struct{} // has a token when the disk may differ from the values
}

// Options configures a Store.
type Options struct {
	// Dir is the folder for the files of tasks.
	Dir string
	// NodeID and Hostname are values for templates.
	NodeID   func() string
	Hostname string
	// OnDisk is set by tests that must not mount file systems.
	OnDisk bool
	// SealedDir is the folder for encrypted values, if the cluster keeps them on the nodes' disks.
	// Only Run uses it, with the function Seal and the Logger.
	SealedDir string
	Seal      Seal
	Logger    *slog.Logger
}

// New returns a store.
func New(o Options) *Store {
	return &Store{
		Options: o, values: map[specs.SecretVersion]*warrenv1.SecretValue{}, received: make(chan struct{}),
		disk: &sealed{dir: o.SealedDir, seal: o.Seal}, wake: make(chan struct{}, 1),
	}
}

// RemoveAll removes the files of all tasks from the folder of a store. It is used when the agent is
// removed from the machine.
func RemoveAll(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the secrets of all tasks: %w", err)
	}
	for _, e := range entries {
		if err := removeFolder(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	return nil
}

// openFolder creates a folder for secrets, and mounts a ramfs on it, unless an earlier call has done
// so. With onDisk, it mounts nothing.
func openFolder(dir string, onDisk bool) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the folder for secrets: %w", err)
	}
	if onDisk {
		return nil
	}
	var info unix.Statfs_t
	if err := unix.Statfs(dir, &info); err != nil {
		return fmt.Errorf("open the folder for secrets %s: %w", dir, err)
	}
	if info.Type == unix.RAMFS_MAGIC {
		return nil
	}
	if err := unix.Mount("ramfs", dir, "ramfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0700"); err != nil {
		return fmt.Errorf("mount a file system in memory for secrets on %s: %w", dir, err)
	}
	return nil
}

// OpenFolder creates a folder in memory for other secret files. RemoveFiles removes it.
func (s *Store) OpenFolder(dir string) error { return openFolder(dir, s.OnDisk) }

// removeFolder removes a folder for secrets and its ramfs. It does nothing if the folder does not
// exist.
func removeFolder(dir string) error {
	err := unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) { // not mounted
		err = nil
	}
	if err := errors.Join(err, os.RemoveAll(dir)); err != nil {
		return fmt.Errorf("remove a folder for secrets: %w", err)
	}
	return nil
}

// Receive stores values that a manager has sent. The manager sends these values before the
// assignments that use them.
func (s *Store) Receive(m *warrenv1.SecretValues) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range m.GetValues() {
		s.values[specs.SecretVersion{ID: v.GetId(), Version: v.GetVersion()}] = v
	}
	s.announce()
}

// announce wakes all callers that wait for values.
func (s *Store) announce() {
	close(s.received)
	s.received = make(chan struct{})
	s.wakeKeeper()
}

// Apply records which tasks use which values, and deletes the values that no task uses. After a
// full set of assignments, it also deletes the files of tasks that are not assigned to this node
// any more.
func (s *Store) Apply(m *warrenv1.Assignments) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users.Apply(m)
	if m.GetFull() {
		s.live = map[string]bool{}
	}
	if s.live != nil {
		for _, a := range m.GetTasks() {
			s.live[a.GetTask().GetMeta().GetId()] = true
		}
	}
	if m.GetMore() {
		return
	}
	for v := range s.values {
		if !s.users.Used(v) {
			delete(s.values, v)
			s.wakeKeeper()
		}
	}
	if s.live != nil {
		s.removeStale(s.live)
		s.live = nil
	}
}

// removeStale removes the files of all tasks that are not in the map `live`.
func (s *Store) removeStale(live map[string]bool) {
	entries, err := os.ReadDir(s.Dir)
	if err != nil {
		return // the next full set tries again
	}
	for _, e := range entries {
		if !live[e.Name()] {
			_ = removeFolder(filepath.Join(s.Dir, e.Name())) // the next full set tries again
		}
	}
}

// Remove removes the files of a task.
func (s *Store) Remove(task string) error {
	return removeFolder(filepath.Join(s.Dir, task))
}

// Write writes the files of a task that starts, and returns them. If a value is missing, but its
// file exists from an earlier attempt, Write keeps the file, so that the task can start while no
// manager can be reached. If the file is missing too, Write calls `progress` with a status text for
// users and waits for the value.
func (s *Store) Write(ctx context.Context, a *warrenv1.Assignment, progress func(string)) (workload.Secrets, error) {
	uses := a.GetSpec().GetContainer().GetSecrets()
	if len(uses) == 0 {
		return workload.Secrets{}, nil
	}
	for {
		s.mu.Lock()
		received := s.received
		s.mu.Unlock()
		files, missing, err := s.write(a)
		if err != nil || missing == "" {
			return files, err
		}
		progress("waiting for " + missing + ", which a manager sends")
		select {
		case <-received:
		case <-ctx.Done():
			return workload.Secrets{}, context.Cause(ctx)
		}
	}
}

// maxEnvBytes limits the environment variables from secrets and configs, which the agent collects in
// memory. Linux starts no program with more than 6 MiB of them.
const maxEnvBytes = 8 << 20

// write writes all files. If a value and its file are missing, write returns the name of the secret
// or config.
func (s *Store) write(a *warrenv1.Assignment) (files workload.Secrets, missing string, err error) {
	dir := filepath.Join(s.Dir, a.GetTask().GetMeta().GetId())
	if err := openFolder(dir, s.OnDisk); err != nil {
		return workload.Secrets{}, "", err
	}
	var env bytes.Buffer
	options := logdriver.Options(a.GetSpec().GetLog().GetOptions())
	values := map[*warrenv1.SecretUse][]byte{} // only those in the options: all together could fill 1 GiB
	for _, p := range options.Placeholders() {
		values[specs.LogSecret(a.GetSpec(), p)] = nil
	}
	for i, u := range a.GetSpec().GetContainer().GetSecrets() {
		path := filepath.Join(dir, strconv.Itoa(i))
		value, err := s.valueFor(a, u)
		kept := errors.Is(err, errMissing)
		if kept {
			value, err = readFile(path)
			if err == nil && value == nil {
				return workload.Secrets{}, specs.SecretKindName(u.GetKind()) + " " + u.GetName(), nil
			}
		}
		if err != nil {
			return workload.Secrets{}, "", err
		}
		// If the file is the node's only copy of the value, do not write it again: the value would be
		// lost if the agent were killed meanwhile.
		if !kept {
			if err := writeFile(path, value, u); err != nil {
				return workload.Secrets{}, "", err
			}
		}
		if _, needed := values[u]; needed {
			values[u] = value
		}
		if u.GetKind() == specs.FilesKind {
			if files.Values == nil {
				files.Values = map[string]string{}
			}
			files.Values[u.GetName()] = path
			continue
		}
		if u.GetEnv() == "" {
			files.Files = append(files.Files, workload.SecretFile{Source: path, Target: specs.SecretTarget(u), Step: u.GetStep()})
			continue
		}
		if bytes.IndexByte(value, 0) >= 0 {
			return workload.Secrets{}, "", fmt.Errorf("%s %s contains a zero byte, so it cannot be the environment variable %s: provide it as a file", specs.SecretKindName(u.GetKind()), u.GetName(), u.GetEnv())
		}
		if env.Len()+len(value) > maxEnvBytes {
			return workload.Secrets{}, "", inputlimit.TooLarge("the sum of the secrets and configs in the environment", maxEnvBytes)
		}
		env.WriteString(u.GetEnv() + "=")
		env.Write(value)
		env.WriteByte(0)
	}
	if env.Len() > 0 {
		files.Env = filepath.Join(dir, envFile)
		if err := writeFile(files.Env, env.Bytes(), &warrenv1.SecretUse{Mode: 0o400}); err != nil {
			return workload.Secrets{}, "", err
		}
	}
	if len(values) > 0 {
		inserted := 0
		files.Log = options.Fill(func(p logdriver.Placeholder) string {
			value := values[specs.LogSecret(a.GetSpec(), p)]
			if inserted += len(value); inserted > inputlimit.MaxTemplateResult {
				return ""
			}
			return string(value)
		})
		if inserted > inputlimit.MaxTemplateResult {
			return workload.Secrets{}, "", inputlimit.TooLarge("the sum of the secrets and configs in the log options", inputlimit.MaxTemplateResult)
		}
	}
	return files, "", nil
}

// Rewrite writes the new values of secrets and configs into the files of a running task, if the
// values have changed. The task's program must then receive the signals that Signals returns.
func (s *Store) Rewrite(a *warrenv1.Assignment) error {
	var failed error
	for i, u := range a.GetSpec().GetContainer().GetSecrets() {
		if specs.FollowsSecret(u) {
			failed = errors.Join(failed, s.rewrite(a, i, u))
		}
	}
	return failed
}

// rewrite writes the new value of one secret or config, which has this index in the template.
func (s *Store) rewrite(a *warrenv1.Assignment, index int, u *warrenv1.SecretUse) error {
	value, err := s.valueFor(a, u)
	if err != nil {
		return err
	}
	dir := filepath.Join(s.Dir, a.GetTask().GetMeta().GetId())
	path := filepath.Join(dir, strconv.Itoa(index))
	before, err := readFile(path)
	if err != nil || before == nil || bytes.Equal(before, value) { // nil: the task has not started yet
		return err
	}
	if u.GetSignal() != "" {
		number, err := signal.ParseSignal(u.GetSignal())
		if err != nil {
			return fmt.Errorf("find the signal for a change of %s %s: %w", specs.SecretKindName(u.GetKind()), u.GetName(), err)
		}
		// Record the signal before the value. If the agent is killed in between, the next agent
		// still finds the old value, and writes the new one.
		if err := os.WriteFile(filepath.Join(dir, signalPrefix+strconv.Itoa(int(number))), nil, 0o600); err != nil {
			return fmt.Errorf("record the signal for a changed secret: %w", err)
		}
	}
	return writeFile(path, value, u)
}

// signalPrefix is the start of the names of empty files beside the values of a task. Each file
// records a signal that the task's program must still receive. The name ends with the signal's
// number.
const signalPrefix = "signal-"

// Signals returns the signals that the program of a task must receive because values have changed.
// It returns them until ForgetSignals is called, also after a restart of the agent.
func (s *Store) Signals(task string) ([]syscall.Signal, error) {
	entries, err := os.ReadDir(filepath.Join(s.Dir, task))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("find the signals for changed secrets: %w", err)
	}
	var signals []syscall.Signal
	for _, e := range entries {
		text, found := strings.CutPrefix(e.Name(), signalPrefix)
		if number, err := strconv.Atoi(text); found && err == nil {
			signals = append(signals, syscall.Signal(number))
		}
	}
	return signals, nil
}

// ForgetSignals records that the program of a task has received all signals, or needs none because
// it has not started yet.
func (s *Store) ForgetSignals(task string) error {
	signals, err := s.Signals(task)
	for _, number := range signals {
		err = errors.Join(err, os.Remove(filepath.Join(s.Dir, task, signalPrefix+strconv.Itoa(int(number)))))
	}
	return err
}

// readFile returns the content of a file, or nil if the file does not exist. The file of a secret
// is never empty.
func readFile(path string) ([]byte, error) {
	value, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read a secret of the task: %w", err)
	}
	return value, nil
}

// writeFile writes a value to a file. If the file exists, writeFile changes its content and does
// not create a new file, because containers have mounted the existing one.
func writeFile(path string, value []byte, u *warrenv1.SecretUse) error {
	mode := os.FileMode(u.GetMode())
	if mode == 0 {
		mode = defaultMode
	}
	flags := os.O_WRONLY | os.O_CREATE | os.O_TRUNC
	if before, err := readFile(path); err == nil && bytes.Equal(before, value) {
		flags &^= os.O_TRUNC // a running program must not see the file empty for a moment
	}
	f, err := os.OpenFile(path, flags, 0o600)
	if err != nil {
		return fmt.Errorf("write a secret of the task: %w", err)
	}
	_, err = f.Write(value)
	if err = errors.Join(err, f.Chown(int(u.GetUid()), int(u.GetGid())), f.Chmod(mode), f.Close()); err != nil {
		return fmt.Errorf("write a secret of the task: %w", err)
	}
	return nil
}

// errMissing means that no manager has sent the value of a secret or config yet.
var errMissing = errors.New("no manager has sent the value yet")

// valueFor returns the value of a secret or config for a task. If the value is a template, the
// result has the task's values instead of placeholders.
func (s *Store) valueFor(a *warrenv1.Assignment, u *warrenv1.SecretUse) ([]byte, error) {
	v := s.lookup(u)
	if v == nil {
		return nil, errMissing
	}
	if !v.GetTemplate() {
		return v.GetValue(), nil
	}
	return s.expand(a, v)
}

// lookup returns the newest value of a secret or config if the task follows its changes. Otherwise
// it returns the value of the version that the task uses.
func (s *Store) lookup(u *warrenv1.SecretUse) *warrenv1.SecretValue {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := specs.SecretID(u.GetKind(), u.GetName())
	if !specs.FollowsSecret(u) {
		return s.values[specs.SecretVersion{ID: id, Version: u.GetVersion()}]
	}
	var newest *warrenv1.SecretValue
	for v, value := range s.values {
		if v.ID == id && v.Version > newest.GetVersion() {
			newest = value
		}
	}
	return newest
}
