package resticunit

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
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/volumes/nodefolder"
	"github.com/cuemby/warren/internal/archives/restic"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The paths in snapshots: files, and the output of a backup command.
const (
	Data = "/data"
	Dump = "/dump"
)

// Job is one run of restic. Only the first two fields are required.
type Job struct {
	Repository *warrenv1.RepositoryAccess
	// Args begins with restic's command.
	Args []string
	// Source is the folder or file that restic sees as Data. The path must contain no symbolic link.
	Source   string
	Writable bool
	// Mirrored means that Source is in a mirrored volume, for which the caller has a lease.
	Mirrored bool
	// If Stdin fails, restic is killed and never sees the end of its input. Run does not wait for Read.
	Stdin io.Reader
	// Stdout must not block after the context of Run has ended.
	Stdout    io.Writer
	Progress  func(doneBytes, totalBytes int64)
	FileError func(path, message string)
}

// run is the folder and the sockets of one unit.
type run struct {
	dir  *os.File
	fail context.CancelCauseFunc
}

// Run runs restic, and returns when it has ended. It kills restic if ctx or the stream ends. With
// restic.ErrIncomplete, the summary is valid.
func (l *Link) Run(ctx context.Context, job Job) (restic.Summary, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	defer context.AfterFunc(l.ctx, func() { fail(context.Cause(l.ctx)) })()
	out := &restic.Output{OnProgress: job.Progress, OnFileError: job.FileError}
	err := l.run(ctx, fail, job, out)
	return out.Summary(), cmp.Or(context.Cause(ctx), out.Err(err))
}

func (l *Link) run(ctx context.Context, fail context.CancelCauseFunc, job Job, out *restic.Output) error {
	binary, missing := restic.Path()
	proxy, broken := l.proxy()
	cache, err := l.runner.cache(job)
	if job.Repository.GetTemporaryCache() {
		defer os.RemoveAll(cache)
	}
	if err := cmp.Or(missing, broken, err, os.MkdirAll(l.runner.runDir, 0o700)); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(l.runner.runDir, "")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) // its mounts exist only in the unit's namespace
	r := &run{fail: fail}
	if r.dir, err = os.Open(dir); err != nil {
		return err
	}
	defer r.dir.Close()
	if err := cmp.Or(
		os.Mkdir(dir+"/root", 0o700),
		os.WriteFile(dir+"/root/password", []byte(job.Repository.GetPassword()), 0o600),
		os.Symlink(cmp.Or(job.Source, "none"), dir+"/source"), // so that a user's path needs no quoting
	); err != nil {
		return err
	}
	server := &http.Server{Handler: proxy}
	if job.Source != "" && !job.Mirrored {
		source, err := nodefolder.OpenDirectly(job.Source)
		if err != nil {
			return err
		}
		defer source.Close()
		verified := false // by the first connection; a later one may be accepted after restic has ended
		server.ConnState = func(conn net.Conn, state http.ConnState) {
			if state != http.StateNew || verified {
				return
			}
			if verified = sees(conn, source); !verified {
				fail(fmt.Errorf("%s was replaced while restic started: try again", job.Source))
				conn.Close()
			}
		}
	}
	listener, err := net.ListenUnix("unix", r.address("root/socket"))
	if err != nil {
		return err
	}
	defer listener.Close()
	defer server.Close()
	go func() { _ = server.Serve(listener) }()

	defer r.output(ctx, "stderr", out.Writer())()
	defer r.output(ctx, "stdout", cmp.Or(job.Stdout, out.Writer()))()
	if job.Stdin != nil {
		defer r.input(job.Stdin)()
	}
	said, err := exec.CommandContext(ctx, "systemd-run", arguments(dir, binary, cache, job)...).CombinedOutput()
	if err != nil {
		stopUnit(ctx, filepath.Base(dir))
		return fmt.Errorf("%s (the node's `journalctl -u %s%s` has the cause, such as a lack of memory)",
			cmp.Or(texts.FirstLine(string(said)), err.Error()), unitPrefix, filepath.Base(dir))
	}
	return nil
}

// sees reports whether the process at the other end of conn has `source` mounted at Data. systemd
// follows symbolic links when it mounts, and a task may have put such a link into the path. The
// caller then closes the connection: without access to a repository, restic does nothing with the
// wrong files.
func sees(conn net.Conn, source *os.File) bool {
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return false
	}
	var peer *unix.Ucred
	closed := raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if closed != nil || err != nil {
		return false
	}
	seen, _ := os.Stat(fmt.Sprintf("/proc/%d/root%s", peer.Pid, Data))
	wanted, _ := source.Stat()
	return os.SameFile(seen, wanted)
}

// address is short even if the folder's path is too long for a socket.
func (r *run) address(name string) *net.UnixAddr {
	return &net.UnixAddr{Net: "unix", Name: nodefolder.PathIn(r.dir, name)}
}

// accept creates the socket for restic's stdin, stdout or stderr, and calls `use` when systemd has
// connected. If the agent has exited, opening a FIFO would block systemd, but connecting to a
// socket does not. Call `end` after the unit has ended.
func (r *run) accept(name string, use func(*net.UnixConn)) (end func()) {
	listener, err := net.ListenUnix("unix", r.address(name))
	if err != nil {
		r.fail(err)
		return func() {}
	}
	var conn *net.UnixConn
	var using sync.WaitGroup
	using.Go(func() {
		if conn, err = listener.AcceptUnix(); err != nil {
			r.fail(err)
			return
		}
		use(conn)
	})
	return func() {
		// Unblock AcceptUnix with an empty connection. Closing the listener could drop a connection
		// from systemd that is still in the backlog, and with it restic's output. The empty
		// connection is queued after that one.
		if empty, err := net.DialUnix("unix", nil, r.address(name)); err == nil {
			empty.Close()
		} else {
			listener.Close()
		}
		using.Wait()
		listener.Close()
		if conn != nil {
			conn.Close()
		}
	}
}

func (r *run) output(ctx context.Context, name string, to io.Writer) (end func()) {
	return r.accept(name, func(conn *net.UnixConn) {
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		if _, err := io.Copy(to, struct{ io.Reader }{conn}); err != nil { // WriteTo would wrap the writer's error
			r.fail(err)
		}
	})
}

func (r *run) input(from io.Reader) (end func()) {
	return r.accept("stdin", func(conn *net.UnixConn) {
		go func() {
			_, err := io.Copy(conn, from)
			if err == nil {
				conn.Close()
			} else if write, ok := errors.AsType[*net.OpError](err); !ok || write.Source != conn.LocalAddr() {
				r.fail(err) // if restic has ended instead, its own error says more
			}
		}()
	})
}
