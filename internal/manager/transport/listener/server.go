// Package listener accepts requests to a manager: on its unix socket, and on one TCP address for
// users, agents and the other managers.
//
// Start with Open and Server.Start. The TCP address can change while the manager runs
// (SetAddresses), because an administrator may set it when the manager becomes part of a cluster.
// The address is then saved in the data folder.
package listener

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cuemby/warren/internal/daemon"
	"github.com/cuemby/warren/internal/manager/transport/throttle"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
)

const (
	// headerTimeout limits how long a connection may take to send a complete header. idleTimeout
	// closes silent connections. Connections with open streams are not idle.
	headerTimeout = 10 * time.Second
	idleTimeout   = 3 * time.Minute
	// maxStreams limits how many calls one connection may have at the same time. The limit is high
	// because a user's program may watch many things, and a proxy may serve many users.
	maxStreams = 10_000
	// maxUnread limits how much data of one connection may wait until a call reads it. Go's default
	// is 1 MiB, which is also the limit for one call. This default is too low: a single call that
	// waits for a slow program or user would stop all other calls on its connection. Managers
	// forward calls to the leader on few connections, so even the sessions of agents could stop.
	// Go's clients use the same limit as maxUnread.
	maxUnread = 1 << 30
	// maxFrame limits the frames of HTTP/2 that clients send. Go's client keeps a buffer of this size
	// for each call that sends a stream, up to 512 KiB (frameScratchBufferLen in net/http). With Go's
	// default, a manager that forwards the sessions of 2,500 agents would need 1.3 GB for them.
	maxFrame = 64 << 10
	// PingAfter is how long a connection may be silent before the manager pings the other side. It
	// also limits how long the answer to this ping may take, and how long every write may take.
	PingAfter = 15 * time.Second
	// shutdownTimeout limits how long calls may take to finish when a listener closes.
	shutdownTimeout = 5 * time.Second
)

// Options configures a Server. All fields except Addresses and Protocols are required.
type Options struct {
	// DataDir is the folder for the addresses that an administrator has set.
	DataDir string
	// Socket is the path of the unix socket.
	Socket string
	// Others are more unix sockets, for other protocols.
	Others []Socket
	// Addresses contains the addresses from the configuration.
	Addresses Addresses
	// Credentials contain the certificate of the TCP listener.
	Credentials *pki.Holder
	// Protocols contains the handlers of connections that do not use HTTP. The key is the protocol
	// that was negotiated during the TLS handshake (ALPN).
	Protocols map[string]func(*tls.Conn)
	Logger    *slog.Logger
}

// Socket is a unix socket for another protocol than Warren's API.
type Socket struct {
	// Path is the path of the socket, and Flag the flag that sets it, for error messages.
	Path, Flag string
	// Wrap returns the handler of the socket's requests. The argument is the handler of the API.
	Wrap func(http.Handler) http.Handler
}

// Server contains the listeners of a manager. Close it after use.
type Server struct {
	options    Options
	handler    http.Handler
	handshakes *throttle.Queue

	mu        sync.Mutex
	closed    bool
	addresses Addresses // the addresses that are in use
	forgotten bool      // the saved addresses were deleted: see ForgetAdvertised
	sockets   []*listener
	tcp       *listener // nil if there is no address
	failed    func(error)
	serving   sync.WaitGroup
}

// listener is a listener with its HTTP server.
type listener struct {
	net.Listener
	server  *http.Server
	retired atomic.Bool // set if the listener was closed on purpose
}

// New returns a Server that does not listen yet.
func New(o Options) *Server {
	return &Server{options: o, handshakes: throttle.NewestFirst(handshakesAtOnce)}
}

// Open listens on the unix socket and on the TCP address, if there is one. Requests wait until
// Start is called. The handler then answers them.
func (s *Server) Open(ctx context.Context, handler http.Handler) error {
	addresses, err := loadAddresses(s.options.DataDir, s.options.Addresses)
	if err != nil {
		return err
	}
	s.addresses, s.handler = addresses, handler
	socket, err := daemon.ListenUnix(ctx, s.options.Socket, "warren-manager")
	if err != nil {
		return err
	}
	s.sockets = []*listener{s.newListener(socket, handler)}
	for _, o := range s.options.Others {
		l, err := daemon.ListenUnixFor(ctx, daemon.SocketOptions{Path: o.Path, Group: caller.SocketGroup, Daemon: "warren-manager", Flag: o.Flag})
		if err != nil {
			return err
		}
		s.sockets = append(s.sockets, s.newListener(l, o.Wrap(handler)))
	}
	s.tcp, err = s.listen(ctx, addresses.Listen)
	return err
}

func (s *Server) listen(ctx context.Context, addr string) (*listener, error) {
	if addr == "" {
		return nil, nil
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen for agents, users and managers: %w: choose another address with --listen-addr", err)
	}
	return s.newListener(l, s.handler), nil
}

// newListener adds an HTTP server to a listener: HTTP/1.1 for curl, HTTP/2 for all other clients.
// The unix socket never uses TLS, and TCP always does.
func (s *Server) newListener(l net.Listener, handler http.Handler) *listener {
	server := &http.Server{
		Handler:           handler,
		Protocols:         new(http.Protocols),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		ErrorLog:          slog.NewLogLogger(s.options.Logger.Handler(), slog.LevelDebug),
		ConnContext:       caller.Connected,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: maxStreams, MaxReceiveBufferPerConnection: maxUnread, MaxReadFrameSize: maxFrame,
			SendPingTimeout: PingAfter, PingTimeout: PingAfter, WriteByteTimeout: PingAfter,
		},
	}
	server.Protocols.SetHTTP1(true)
	if isSocket(l) {
		server.Protocols.SetUnencryptedHTTP2(true)
		return &listener{Listener: l, server: server}
	}
	server.Protocols.SetHTTP2(true)
	server.TLSConfig = s.options.Credentials.ServerConfig()
	server.TLSConfig.GetConfigForClient = s.awaitTurn
	server.TLSNextProto = make(map[string]func(*http.Server, *tls.Conn, http.Handler))
	for name, serve := range s.options.Protocols {
		server.TLSConfig.NextProtos = append(server.TLSConfig.NextProtos, name)
		server.TLSNextProto[name] = func(_ *http.Server, c *tls.Conn, _ http.Handler) { serve(c) }
	}
	return &listener{Listener: l, server: server}
}

func isSocket(l net.Listener) bool { return l.Addr().Network() == "unix" }

// Start starts to answer requests. It calls the function `failed` if a listener stops with an
// error.
func (s *Server) Start(failed func(error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = failed
	for _, l := range s.sockets {
		s.serve(l)
	}
	s.serve(s.tcp)
}

func (s *Server) serve(l *listener) {
	if l == nil {
		return
	}
	s.options.Logger.Info("listening", "addr", l.Addr().String())
	s.serving.Go(func() {
		serve := l.server.Serve
		if !isSocket(l) {
			serve = func(n net.Listener) error { return l.server.ServeTLS(n, "", "") }
		}
		if err := serve(l.Listener); !errors.Is(err, http.ErrServerClosed) && !l.retired.Load() {
			s.failed(fmt.Errorf("serve the manager's API on %s: %w", l.Addr(), err))
		}
	})
}

// move replaces the TCP listener by a listener on another address. If this fails, the manager uses
// the old address again. The caller holds s.mu.
func (s *Server) move(ctx context.Context, addr string) error {
	before := s.tcp
	next, err := s.listen(ctx, addr)
	if err == nil {
		s.tcp = next
		s.serve(next)
		s.retire(before)
		return nil
	}
	if before == nil {
		return err
	}
	// The old listener may cause the failure, because 0.0.0.0 conflicts with every other address on
	// the same port. So close the old listener, and try again.
	oldAddr := before.Addr().String()
	s.retire(before)
	if next, err = s.listen(ctx, addr); err != nil {
		old, oldErr := s.listen(ctx, oldAddr)
		s.tcp, err = old, errors.Join(err, oldErr)
		s.serve(old)
		return err
	}
	s.tcp = next
	s.serve(next)
	return nil
}

// retire closes a listener. Its open calls may finish.
func (s *Server) retire(l *listener) {
	if l == nil {
		return
	}
	l.retired.Store(true)
	l.Close()
	s.serving.Go(func() { _ = s.shutdown(l) }) // shutdown logs the error itself
}

// shutdown ends a listener's server. Open calls have a few seconds to finish.
func (s *Server) shutdown(l *listener) error {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	if err := l.server.Shutdown(ctx); err != nil {
		s.options.Logger.Warn("calls did not end in time and were aborted", "addr", l.Addr().String(), "error", err)
		return l.server.Close()
	}
	return nil
}

// Close closes the listeners and returns when all calls have ended.
func (s *Server) Close() error {
	s.mu.Lock()
	s.closed = true
	listeners := slices.Concat(s.sockets, []*listener{s.tcp})
	s.mu.Unlock() // open calls may need the lock to read the address
	var all []error
	for _, l := range listeners {
		if l != nil {
			all = append(all, s.shutdown(l), ignoreClosed(l.Close()))
		}
	}
	s.serving.Wait()
	return errors.Join(all...)
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Addr returns the address of the TCP listener, or nil if there is none.
func (s *Server) Addr() net.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.addr()
}

// addr is like Addr, for callers that hold s.mu.
func (s *Server) addr() net.Addr {
	if s.tcp == nil {
		return nil
	}
	return s.tcp.Addr()
}
