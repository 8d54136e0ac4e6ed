package restic

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"sync"

	"github.com/cuemby/warren/internal/rpc/gather"
)

const (
	frameBytes = 256 << 10
	// windowBytes is the HTTP/2 flow-control window of one request. The window of the connection is
	// the sum for all requests, so a slow request does not block the others. One restic process
	// sends five requests at a time.
	windowBytes = 2 << 20
	maxRequests = 16
)

// quiet drops the logs of net/http. restic and the owner of the stream report the same errors.
var quiet = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)

// Tunnel is one end of an unencrypted HTTP/2 connection in the messages of a stream. The leader calls
// Serve, and the agent calls Proxy.
type Tunnel struct {
	conn, incoming net.Conn
}

// NewTunnel returns a tunnel that calls `send`, one call at a time, with less than 1 MiB. The function
// may keep the slice, and must return when its stream ends.
func NewTunnel(send func([]byte) error) *Tunnel {
	reader, writer := net.Pipe()
	return &Tunnel{conn: gather.Writes(sender{reader, send}), incoming: writer}
}

// Deliver passes on what the other end has sent. It waits until Serve or Proxy has read the data, but
// never for a handler. A closed tunnel drops the data.
func (t *Tunnel) Deliver(data []byte) {
	if len(data) > 0 {
		_, _ = t.incoming.Write(data)
	}
}

// Close makes all requests fail.
func (t *Tunnel) Close() { _ = t.conn.Close() }

// Serve answers requests until ctx ends, or the tunnel is closed or broken. Then it waits for the
// handlers, whose contexts have ended.
func (t *Tunnel) Serve(ctx context.Context, handler http.Handler) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var serving sync.RWMutex
	server := &http.Server{
		ErrorLog: quiet, MaxHeaderBytes: 16 << 10,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ConnState: func(_ net.Conn, state http.ConnState) {
			if state == http.StateClosed {
				cancel()
			}
		},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !serving.TryRLock() {
				panic(http.ErrAbortHandler)
			}
			defer serving.RUnlock()
			handler.ServeHTTP(w, r)
		}),
	}
	server.Protocols, server.HTTP2 = settings()
	_ = server.Serve(&oneConn{conn: t.conn}) // returns at once, and the connection stays open
	<-ctx.Done()
	t.Close()
	serving.Lock() // forever, so that no handler starts later
}

// Proxy returns a handler that forwards requests to the other end. Call it only once.
func (t *Tunnel) Proxy(ctx context.Context) (http.Handler, error) {
	transport := &http.Transport{
		DisableCompression: true,
		DialContext:        func(context.Context, string, string) (net.Conn, error) { return t.conn, nil },
	}
	transport.Protocols, transport.HTTP2 = settings()
	client, err := transport.NewClientConn(ctx, "http", "leader:80")
	if err != nil {
		t.Close()
		return nil, err
	}
	return &httputil.ReverseProxy{Transport: client, ErrorLog: quiet, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host, r.Out.Host = "http", "leader", ""
	}}, nil
}

func settings() (*http.Protocols, *http.HTTP2Config) {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	return &protocols, &http.HTTP2Config{
		MaxConcurrentStreams: maxRequests, MaxReadFrameSize: frameBytes,
		MaxReceiveBufferPerStream: windowBytes, MaxReceiveBufferPerConnection: maxRequests * windowBytes,
	}
}

// sender is a connection whose writes become messages.
type sender struct {
	net.Conn
	send func([]byte) error
}

// Write implements net.Conn.
func (s sender) Write(p []byte) (int, error) {
	if err := s.send(bytes.Clone(p)); err != nil {
		_ = s.Close()
		return 0, err
	}
	return len(p), nil
}

// oneConn is a net.Listener with a single connection.
type oneConn struct {
	conn     net.Conn
	accepted bool
}

func (l *oneConn) Addr() net.Addr { return l.conn.LocalAddr() }
func (l *oneConn) Close() error   { return nil }

func (l *oneConn) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}
