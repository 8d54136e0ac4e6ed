package listener

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// handshakesAtOnce is how many TLS handshakes begin at a time: see package throttle.
const handshakesAtOnce = 4

var errBusy = errors.New("the handshake has waited too long, because many clients connect at the same time")

// awaitTurn delays a TLS handshake while many others are waiting. The newest one begins first, so a
// user's command does not wait for thousands of agents. Connections of other managers, which use one
// of the other protocols, do not wait at all. The configuration stays the same.
func (s *Server) awaitTurn(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if slices.ContainsFunc(hello.SupportedProtos, func(name string) bool { return s.options.Protocols[name] != nil }) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), headerTimeout) // the server's limit for a handshake
	defer cancel()
	if !s.handshakes.Wait(ctx.Done()) || hasLeft(hello.Conn) {
		return nil, errBusy
	}
	return nil, nil
}

// hasLeft reports whether the client has closed the connection.
func hasLeft(c net.Conn) (left bool) {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Control(func(fd uintptr) {
		ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		left = ready > 0
	})
	return left || err != nil
}
