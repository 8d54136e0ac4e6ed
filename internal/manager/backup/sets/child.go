package sets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/archives/restic"
	"github.com/cuemby/warren/internal/manager/backup/targets"
)

// The paths at which a child reads its secrets.
const firstSecret, secondSecret = "/proc/self/fd/3", "/proc/self/fd/4"

// child is a run of restic on this manager, which may not create systemd units.
type child struct {
	env     []string
	secrets []string // each must fit into a pipe
	stdout  io.Writer
}

// tempDir creates a private folder. /tmp can be in memory, and restic's cache can be large. After a
// crash, systemd deletes the folder (PrivateTmp=).
func tempDir() (string, error) {
	return os.MkdirTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "warren-restic-")
}

// run limits restic to half of the machine's memory and processors.
func (c child) run(ctx context.Context, args ...string) error {
	binary, err := restic.Path()
	if err != nil {
		return targets.Finalf("on the leader: %w", err)
	}
	var machine unix.Sysinfo_t
	if err := unix.Sysinfo(&machine); err != nil {
		return err
	}
	memory := max(uint64(machine.Totalram)*uint64(machine.Unit)/2, 1<<30) //nolint:unconvert // 32-bit systems
	var output restic.Output
	cmd := exec.CommandContext(ctx, binary, append(args, "--json")...)
	cmd.Env = slices.Concat(c.env, []string{
		fmt.Sprint("GOMEMLIMIT=", memory/2), fmt.Sprint("GOMAXPROCS=", max(1, runtime.GOMAXPROCS(0)/2)),
	})
	cmd.Stdout, cmd.Stderr = c.stdout, output.Writer()
	for _, secret := range c.secrets {
		from, to, err := os.Pipe()
		if err != nil {
			return err
		}
		defer from.Close()
		_, err = to.WriteString(secret)
		if err := errors.Join(err, to.Close()); err != nil {
			return err
		}
		cmd.ExtraFiles = append(cmd.ExtraFiles, from)
	}
	// The kernel sends the signal when the parent's thread ends, so the thread must outlive the child.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start restic: %w", err)
	}
	// The child has inherited the manager's protection from the OOM killer. The unit's filter forbids
	// setrlimit(2), but allows prlimit(2). Both calls fail if the child has ended already.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", cmd.Process.Pid), []byte("1000"), 0)
	_ = unix.Prlimit(cmd.Process.Pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: memory, Max: memory}, nil)
	err = cmd.Wait()
	return cmp.Or(context.Cause(ctx), output.Err(err))
}

// run runs restic with the server's only repository.
func (h *server) run(ctx context.Context, stdout io.Writer, args ...string) error {
	dir, err := tempDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "socket")
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return err
	}
	ctx, h.fail = context.WithCancelCause(ctx)
	defer h.fail(nil)
	web := &http.Server{Handler: h, BaseContext: func(net.Listener) context.Context { return ctx }}
	go func() { _ = web.Serve(listener) }() // until Shutdown
	access := h.repositories[0]
	env := restic.Repository{Socket: socket, Name: access.GetName(), KeyID: access.GetKeyId(), PasswordFile: firstSecret}.Env()
	c := child{append(env, "TMPDIR="+dir, "RESTIC_CACHE_DIR="+dir+"/cache"), []string{access.GetPassword()}, stdout}
	err = c.run(ctx, append(args, "--stuck-request-timeout=24h")...) // the Tree tells slow from stalled
	h.fail(nil)
	return cmp.Or(err, web.Shutdown(context.WithoutCancel(ctx))) // waits for deletions that have begun
}
