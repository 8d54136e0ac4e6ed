package ingress

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"
)

// maxHeld is the size of the largest write that waits for the next one.
const maxHeld = 1 << 10

// pairing saves a system call and a packet for most responses over HTTP/2, whose header and body Go's
// server writes separately. A small write returns at once, and a new goroutine sends its data. If the
// next write comes before this goroutine runs, it sends both.
//
// So the last write may be incomplete when the connection is closed. Therefore nothing is held while
// the server drains, or while TLS closes the connection.
type pairing struct {
	enabled atomic.Bool

	mu   sync.Mutex // held during writes
	held []byte
}

type connectionKey struct{}

// withConnection implements http.Server.ConnContext.
func withConnection(ctx context.Context, c net.Conn) context.Context {
	if encrypted, ok := c.(*tls.Conn); ok {
		c = encrypted.NetConn()
	}
	if proxied, ok := c.(*proxyproto.Conn); ok {
		c = proxied.Raw()
	}
	if own, ok := c.(*connection); ok {
		ctx = own.client.Context(ctx)
	}
	return context.WithValue(ctx, connectionKey{}, c)
}

// enablePairing enables pairing for the connection of a request, if it uses HTTP/2.
func enablePairing(r *http.Request) {
	if c, ok := r.Context().Value(connectionKey{}).(*connection); ok && r.ProtoMajor == 2 {
		c.pairing.enabled.Store(true)
	}
}

// Write implements net.Conn.
func (c *connection) Write(data []byte) (int, error) {
	p := &c.pairing
	p.mu.Lock()
	defer p.mu.Unlock()
	if held := p.held; len(held) > 0 {
		p.held = held[:0]
		n, err := (&net.Buffers{held, data}).WriteTo(c.TCPConn)
		return max(0, int(n)-len(held)), err
	}
	if len(data) > maxHeld || !p.enabled.Load() || c.all.draining.Load() {
		return c.TCPConn.Write(data)
	}
	p.held = append(p.held, data...)
	go c.sendHeld()
	return len(data), nil
}

func (c *connection) sendHeld() {
	p := &c.pairing
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.held) == 0 {
		return
	}
	if _, err := c.TCPConn.Write(p.held); err != nil {
		c.Close() // no later data may follow the gap
	}
	p.held = p.held[:0]
}

// SetWriteDeadline implements net.Conn. tls.Conn.Close calls it before its last write.
func (c *connection) SetWriteDeadline(t time.Time) error {
	c.pairing.enabled.Store(false)
	return c.TCPConn.SetWriteDeadline(t)
}
