package wireguard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"

	"github.com/cuemby/warren/internal/daemon"
)

// An agent begins a connection to the process of a userspace device with a request of one line, and
// receives an answer of one line. Agents connect to processes of older and newer versions, so the
// format of these lines must not change.
//
//	open NAMESPACE NAME MTU    open the device, create it if necessary, and set its MTU
//	remove NAMESPACE NAME      end the process and its device
//
//	ok                         success
//	error REASON               failure
//
// NAMESPACE is the agent's network namespace. A process in another namespace refuses the request.
func openLine(namespace, name string, mtu int) string {
	return fmt.Sprintf("open %s %s %d\n", namespace, name, mtu)
}

func removeLine(namespace, name string) string { return fmt.Sprintf("remove %s %s\n", namespace, name) }

func answerLine(err error) string {
	if err != nil {
		return "error " + strings.ReplaceAll(err.Error(), "\n", "; ") + "\n"
	}
	return "ok\n"
}

// readAnswer returns the error that the process has sent in its answer, or nil for the answer "ok".
func readAnswer(line string) error {
	what, why, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
	switch what {
	case "ok":
		return nil
	case "error":
		return errors.New(why)
	}
	return fmt.Errorf("unexpected answer %q: does another program listen on this socket?", line)
}

// namespace returns an identifier of the current thread's network namespace.
func namespace() (string, error) {
	const path = "/proc/thread-self/ns/net"
	var s unix.Stat_t
	if err := unix.Stat(path, &s); err != nil {
		return "", &os.PathError{Op: "stat", Path: path, Err: err}
	}
	return fmt.Sprintf("%d:%d", s.Dev, s.Ino), nil
}

// Listen listens on a socket that only root can use. The systemd unit warren-wireguard.socket
// creates the same kind of socket.
func Listen(ctx context.Context, socket string) (net.Listener, error) {
	l, err := daemon.ListenUnix(ctx, socket, "warren-agent wireguard")
	if err != nil {
		return nil, err
	}
	// Before this call, other users can connect to the socket. checkRoot refuses these connections.
	if err := os.Chmod(socket, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// errRemoved means that Serve ends because an agent has requested the removal of the device.
var errRemoved = errors.New("the WireGuard device was removed")

// firstLineTimeout is how long a connection may take to send its first line.
const firstLineTimeout = 10 * time.Second

// Serve runs a userspace device. Agents connect to the listener l to configure the device. Serve
// creates the device at the first request, in the network namespace of the process. When an agent
// requests the removal of the device, or when ctx ends, Serve closes l, removes the device and
// returns nil. If another program deletes the link, Serve returns an error.
func Serve(ctx context.Context, l net.Listener, logger *slog.Logger) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	s := &server{ctx: ctx, end: end, logger: logger}
	stop := context.AfterFunc(ctx, func() { l.Close() })
	defer stop()
	s.accept(l)
	s.closeDevice()
	s.running.Wait()
	cause := context.Cause(ctx)
	if errors.Is(cause, errRemoved) || errors.Is(cause, context.Canceled) {
		return nil
	}
	return cause
}

type server struct {
	ctx     context.Context
	end     context.CancelCauseFunc
	logger  *slog.Logger
	running sync.WaitGroup

	mu      sync.Mutex
	removed bool // the device was removed, and the process is about to end
	name    string
	tun     *tunDevice     // nil until the first request
	device  *device.Device // nil until the first request
}

func (s *server) accept(l net.Listener) {
	for s.ctx.Err() == nil {
		c, err := l.Accept()
		if err == nil {
			s.running.Go(func() { s.handle(c) })
			continue
		}
		if s.ctx.Err() != nil {
			return
		}
		if errors.Is(err, net.ErrClosed) {
			s.end(fmt.Errorf("accept connections of agents: %w", err))
			return
		}
		// A temporary lack of resources must not end the process, because the device would end with
		// it.
		s.logger.Warn("could not accept a connection of an agent; retrying", "error", err)
		select {
		case <-time.After(time.Second):
		case <-s.ctx.Done():
		}
	}
}

// handle serves one connection of an agent.
func (s *server) handle(c net.Conn) {
	defer c.Close()
	stop := context.AfterFunc(s.ctx, func() { c.Close() })
	defer stop()
	if err := checkRoot(c); err != nil {
		s.logger.Warn("refused a connection to the socket for agents", "error", err)
		return
	}
	line, err := readFirstLine(c)
	if err != nil {
		s.logger.Debug("a connection ended before its first line", "error", err)
		return
	}
	opened, err := s.execute(line)
	if err != nil {
		s.logger.Warn("a request of the agent failed", "request", strings.TrimSpace(line), "error", err)
	}
	if _, gone := c.Write([]byte(answerLine(err))); gone != nil {
		s.logger.Debug("could not send an answer", "error", gone)
	}
	switch {
	case err != nil:
	case opened != nil:
		opened.IpcHandle(c)
	default:
		s.end(errRemoved)
	}
}

// checkRoot refuses connections of users other than root. Normally the mode of the socket already
// keeps these users away.
func checkRoot(c net.Conn) error {
	local, ok := c.(*net.UnixConn)
	if !ok {
		return fmt.Errorf("the connection uses %s, not a unix socket", c.LocalAddr().Network())
	}
	raw, err := local.SyscallConn()
	if err != nil {
		return err
	}
	var peer *unix.Ucred
	var failed error
	err = raw.Control(func(fd uintptr) { peer, failed = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err = errors.Join(err, failed); err != nil {
		return fmt.Errorf("find the user of the connection: %w", err)
	}
	if peer.Uid != 0 {
		return fmt.Errorf("the connection is from user %d, not from root", peer.Uid)
	}
	return nil
}

// readFirstLine reads the first line of a connection. It reads no byte after this line, because the
// rest of the connection is for wireguard-go.
func readFirstLine(c net.Conn) (string, error) {
	if err := c.SetReadDeadline(time.Now().Add(firstLineTimeout)); err != nil {
		return "", err
	}
	line, next := make([]byte, 0, 128), make([]byte, 1)
	for len(line) < cap(line) {
		if _, err := c.Read(next); err != nil {
			return "", err
		}
		if line = append(line, next[0]); next[0] == '\n' {
			return string(line), c.SetReadDeadline(time.Time{})
		}
	}
	return "", errors.New("the first line of the connection is too long")
}

// execute executes the request in the first line of a connection. If this is a request to open the
// device, execute returns the device.
func (s *server) execute(line string) (*device.Device, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	words := strings.Fields(line)
	switch {
	case len(words) == 4 && words[0] == "open":
		mtu, err := strconv.Atoi(words[3])
		if err != nil {
			return nil, fmt.Errorf("MTU %q: it must be a number", words[3])
		}
		o := Options{Name: words[2], MTU: mtu}
		if err := errors.Join(o.check(), checkNamespace(words[1]), s.checkName(o.Name)); err != nil {
			return nil, err
		}
		return s.open(o.Name, o.MTU)
	case len(words) == 3 && words[0] == "remove":
		if err := errors.Join(checkNamespace(words[1]), s.checkName(words[2])); err != nil {
			return nil, err
		}
		s.removed = true
		s.close()
		return nil, nil
	}
	return nil, fmt.Errorf("unknown request %q", strings.TrimSpace(line))
}

func checkNamespace(wanted string) error {
	here, err := namespace()
	if err == nil && here != wanted {
		err = errors.New("this WireGuard process is in another network namespace: each namespace needs its own process and socket")
	}
	return err
}

func (s *server) checkName(name string) error {
	if s.device != nil && s.name != name {
		return fmt.Errorf("this WireGuard process has device %s: device %s needs its own process and socket", s.name, name)
	}
	return nil
}

// open opens the device. It creates the device if necessary. The caller holds s.mu.
func (s *server) open(name string, mtu int) (*device.Device, error) {
	if s.removed || s.ctx.Err() != nil {
		return nil, errors.New("this WireGuard process is stopping: try again")
	}
	if s.device != nil {
		have, err := s.tun.MTU()
		if err == nil && have != mtu {
			err = s.tun.setMTU(mtu)
		}
		return s.device, err
	}
	tun, err := openTUN(name, mtu)
	if err != nil {
		return nil, err
	}
	made := device.NewDevice(tun, conn.NewDefaultBind(), s.deviceLogger())
	if err := made.Up(); err != nil {
		made.Close()
		return nil, fmt.Errorf("bring up the WireGuard device: %w", err)
	}
	s.name, s.tun, s.device = name, tun, made
	s.running.Go(func() {
		<-made.Wait()
		if s.mu.Lock(); !s.removed {
			s.end(errors.New("another program deleted the device's network link"))
		}
		s.mu.Unlock()
	})
	s.logger.Info("the WireGuard device is up", "device", name, "mtu", mtu)
	return made, nil
}

// close removes the device, if it exists. The caller holds s.mu.
func (s *server) close() {
	if s.device != nil {
		s.device.Close()
	}
}

// closeDevice removes the device when Serve ends.
func (s *server) closeDevice() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.close()
}

// deviceLogger returns a logger that writes wireguard-go's errors with level debug, because most of
// them are about packets that could not be sent to a peer that is down.
func (s *server) deviceLogger() *device.Logger {
	logf := func(format string, args ...any) {
		if s.logger.Enabled(s.ctx, slog.LevelDebug) {
			s.logger.Debug("wireguard-go", "message", fmt.Sprintf(format, args...))
		}
	}
	return &device.Logger{Verbosef: device.DiscardLogf, Errorf: logf}
}
