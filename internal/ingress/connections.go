package ingress

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/cuemby/warren/internal/ingress/proxy"
)

// proxyHeaderTimeout is how long a load balancer may take to send the header of the PROXY protocol.
const proxyHeaderTimeout = 5 * time.Second

// connections contains all open TCP connections of clients, including those that a WebSocket uses
// and that the HTTP server therefore no longer knows.
type connections struct {
	draining atomic.Bool // the server accepts no more connections, and ends the open ones

	mu    sync.Mutex
	open  map[*connection]struct{}
	empty chan struct{} // closed when a waiting caller must look again
}

func newConnections() *connections {
	return &connections{open: map[*connection]struct{}{}, empty: make(chan struct{})}
}

// connection embeds the TCP connection, so that the kernel can still copy plain data by itself.
type connection struct {
	*net.TCPConn
	all     *connections
	pairing pairing
	client  proxy.Connection
}

// Close implements net.Conn.
func (c *connection) Close() error {
	c.all.remove(c)
	c.client.Close()
	return c.TCPConn.Close()
}

func (a *connections) add(tcp *net.TCPConn) *connection {
	c := &connection{TCPConn: tcp, all: a}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open[c] = struct{}{}
	return c
}

func (a *connections) remove(c *connection) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if delete(a.open, c); len(a.open) == 0 {
		close(a.empty)
		a.empty = make(chan struct{})
	}
}

// wait waits until all connections are closed. It reports false if ctx ends first.
func (a *connections) wait(ctx context.Context) bool {
	for {
		a.mu.Lock()
		n, empty := len(a.open), a.empty
		a.mu.Unlock()
		if n == 0 {
			return true
		}
		select {
		case <-empty:
		case <-ctx.Done():
			return false
		}
	}
}

// closeAll closes all connections, and returns how many there were.
func (a *connections) closeAll() int {
	a.mu.Lock()
	open := make([]*connection, 0, len(a.open))
	for c := range a.open {
		open = append(open, c)
	}
	a.mu.Unlock()
	for _, c := range open {
		c.Close()
	}
	return len(open)
}

// listener adds the connections that it accepts to `all`.
type listener struct {
	*net.TCPListener
	all *connections
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	c, err := l.AcceptTCP()
	if err != nil {
		return nil, err
	}
	return l.all.add(c), nil
}

// withClientAddress returns a listener whose connections from these load balancers have the address
// that the PROXY protocol reports. Without load balancers, it returns the listener itself.
func withClientAddress(l net.Listener, balancers []netip.Prefix) net.Listener {
	if len(balancers) == 0 {
		return l
	}
	return &proxyproto.Listener{
		Listener: l, ReadHeaderTimeout: proxyHeaderTimeout,
		ConnPolicy: func(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
			from, err := netip.ParseAddrPort(o.Upstream.String())
			if err != nil {
				return proxyproto.REJECT, err
			}
			for _, b := range balancers {
				if b.Contains(from.Addr().Unmap()) {
					return proxyproto.USE, nil
				}
			}
			return proxyproto.SKIP, nil // other clients could send any address
		},
	}
}
