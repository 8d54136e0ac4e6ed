package proxy

import (
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// lostTime is the time within which the kernel retransmits data lostTimeouts times: on a fast
	// network, it waits 0.2, 0.4 and 0.8 seconds for the first acknowledgments.
	lostTime = 3 * time.Second
	// lostTimeouts is the number of retransmissions without an acknowledgment after which the node
	// counts as lost.
	lostTimeouts = 3
)

// connections contains the open connections to a task. If the task's node is lost, it does not
// close them. The kernel then retransmits the data for up to 15 minutes, and the requests would
// wait for as long. The option TCP_USER_TIMEOUT is no solution: it also ends requests whose bodies
// a task reads slowly.
type connections struct {
	mu   sync.Mutex
	open map[*connection]struct{}
}

type connection struct {
	*net.TCPConn
	all *connections
}

func (c *connections) add(conn net.Conn) net.Conn {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return conn
	}
	one := &connection{tcp, c}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open == nil {
		c.open = map[*connection]struct{}{}
	}
	c.open[one] = struct{}{}
	return one
}

// Close implements net.Conn.
func (c *connection) Close() error {
	c.all.mu.Lock()
	delete(c.all.open, c)
	c.all.mu.Unlock()
	return c.TCPConn.Close()
}

// Write ignores that the task has closed the connection, because only Read returns the reason. The task
// may have answered before, for example that the request is too large. Go's transport would lose this
// answer if Write failed before Read returned.
func (c *connection) Write(p []byte) (int, error) {
	n, err := c.TCPConn.Write(p)
	if errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		return len(p), nil
	}
	return n, err
}

// ReadFrom replaces the method of the TCP connection, which does not call Write.
func (c *connection) ReadFrom(r io.Reader) (int64, error) {
	buffer := buffers.Get().(*[32 << 10]byte)
	defer buffers.Put(buffer)
	return io.CopyBuffer(struct{ io.Writer }{c}, r, buffer[:])
}

// closeLost closes the connections whose data nobody acknowledges.
func (c *connections) closeLost() {
	var lost []*connection
	c.mu.Lock()
	for one := range c.open {
		if one.isLost() {
			lost = append(lost, one)
		}
	}
	c.mu.Unlock()
	for _, one := range lost {
		_ = one.Close()
	}
}

func (c *connection) isLost() bool {
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}
	lost := false
	_ = raw.Control(func(fd uintptr) { // fails if the connection is closed already
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		lost = err == nil && info.Retransmits >= lostTimeouts
	})
	return lost
}
