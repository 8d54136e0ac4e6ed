package prober

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Target describes how to reach a program.
type Target struct {
	// Container is the id of the program's container.
	Container string
	// Namespace is the path of the program's network namespace, or empty for the node's own.
	Namespace string
	// Addresses are the addresses on which the program may listen. If one address refuses the
	// connection, the next is tried.
	Addresses []netip.Addr
}

// errNode marks errors that are caused by the node, not by the probed program.
var errNode = errors.New("cannot probe")

// dial connects to a port of a program from inside its network namespace.
func (p *Prober) dial(ctx context.Context, at Target, port uint16) (net.Conn, error) {
	if len(at.Addresses) == 0 {
		return nil, fmt.Errorf("%w: the program has no address", errNode)
	}
	var refused error
	for _, address := range at.Addresses {
		conn, err := p.Dial(ctx, "tcp", at.Namespace, netip.AddrPortFrom(address, port))
		switch {
		case err == nil:
			// The deadline also ends a probe if the program never stops sending.
			if deadline, ok := ctx.Deadline(); ok {
				err = conn.SetDeadline(deadline)
			}
			if err != nil {
				conn.Close()
				return nil, err
			}
			return conn, nil
		// EADDRNOTAVAIL means that the namespace has no IPv6. Then try the next address, as after a
		// refused connection.
		case !errors.Is(err, unix.ECONNREFUSED) && !errors.Is(err, unix.EADDRNOTAVAIL):
			return nil, err
		case refused == nil:
			refused = err
		}
	}
	return nil, refused
}

// Dial opens a socket in the network namespace at a path and connects it. The parameter `network`
// is tcp or udp. If the path is empty, the socket is in the node's own namespace. A socket always
// belongs to the namespace in which it was opened, even if a thread in another namespace uses it.
// So the thread returns to its own namespace before it waits for the connection.
func (p *Prober) Dial(ctx context.Context, network, namespace string, to netip.AddrPort) (net.Conn, error) {
	// Such a short connection needs no keep-alive, which costs four system calls.
	dialer := net.Dialer{KeepAlive: -1}
	if namespace == "" {
		return dialer.DialContext(ctx, network, to.String())
	}
	home, err := p.enter(namespace)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNode, err)
	}
	dialer.ControlContext = func(context.Context, string, string, syscall.RawConn) error { return home() }
	conn, err := dialer.DialContext(ctx, network, to.String())
	if stray := home(); stray != nil {
		if conn != nil {
			conn.Close()
		}
		return nil, stray
	}
	return conn, err
}

// enter moves this goroutine's thread into a network namespace, until the returned function is
// called. If the thread cannot return, it stays locked to its goroutine and ends together with the
// goroutine. So the thread never runs other goroutines in the wrong namespace.
func (p *Prober) enter(namespace string) (home func() error, err error) {
	fd, err := unix.Open(namespace, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open network namespace %s: %w", namespace, err)
	}
	defer unix.Close(fd)
	runtime.LockOSThread()
	if err := unix.Setns(fd, unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return nil, fmt.Errorf("enter network namespace %s: %w", namespace, err)
	}
	away := true
	return func() error {
		if !away {
			return nil
		}
		if err := unix.Setns(p.home, unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("%w: leave network namespace %s: %w", errNode, namespace, err)
		}
		away = false
		runtime.UnlockOSThread()
		return nil
	}, nil
}

// tcpProbe succeeds if the program accepts a connection.
type tcpProbe struct{ port uint16 }

func (tcpProbe) kind() string { return "tcp" }

func (t tcpProbe) run(ctx context.Context, p *Prober, at Target, timeout time.Duration, _ func()) Result {
	conn, err := p.dial(ctx, at, t.port)
	if err != nil {
		return connectResult(fmt.Sprintf("connect to %s", at.address(t.port)), err, timeout)
	}
	conn.Close()
	return Succeeded()
}

// connectResult returns the result of a probe that could not connect. The result is unknown if the
// node is the cause, and failed otherwise.
func connectResult(what string, err error, timeout time.Duration) Result {
	if errors.Is(err, errNode) || exhausted(err) {
		return Unknown(err.Error())
	}
	return Failed(what + ": " + describeError(err, timeout))
}

// exhausted reports whether the node has run out of a resource.
func exhausted(err error) bool {
	for _, errno := range []syscall.Errno{unix.EMFILE, unix.ENFILE, unix.ENOBUFS, unix.ENOMEM} {
		if errors.Is(err, errno) {
			return true
		}
	}
	return false
}

// address returns the address of a port of the program, as text for people.
func (t Target) address(port uint16) string {
	if len(t.Addresses) == 0 {
		return fmt.Sprintf("port %d", port)
	}
	return netip.AddrPortFrom(t.Addresses[0], port).String()
}
