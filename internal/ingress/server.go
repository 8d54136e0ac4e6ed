package ingress

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/cuemby/warren/internal/ingress/proxy"
)

// Limits against slow clients and large headers. proxy.PauseTimeout limits the pauses in the body of a
// request. Clients may receive responses as slowly as they want.
const (
	headerTimeout = 10 * time.Second
	maxHeader     = 64 << 10
	// idleTimeout is longer than load balancers keep idle connections. Otherwise, they could send a
	// request while this side closes the connection. Google keeps them for 600 s
	// (https://cloud.google.com/load-balancing/docs/https#timeout-keepalive-backends), Cloudflare for
	// 900 s (https://developers.cloudflare.com/fundamentals/reference/connection-limits).
	idleTimeout = 16 * time.Minute
	// http3IdleTimeout ends HTTP/3 connections without requests. It is short, because each packet that
	// keeps a connection open uses the battery of a phone.
	http3IdleTimeout = 30 * time.Second
	// http3Farewell is how long running requests over HTTP/3 may continue when another process
	// replaces this one. The other process waits for this time, because only one process can read
	// the UDP socket.
	http3Farewell = 3 * time.Second
)

// server has Go's servers for HTTP and HTTPS, and a server for HTTP/3.
type server struct {
	parts       *parts
	sockets     *sockets
	connections *connections
	logger      *slog.Logger
	balancers   []netip.Prefix // see Config.ProxyProtocolFrom
	http, https *http.Server   // nil without sockets
	requests    requests
	altSvc      []string // the header that offers HTTP/3
}

// newServer prepares a server that accepts no connections yet.
func newServer(p *parts, sockets *sockets, c Config) *server {
	s := &server{parts: p, sockets: sockets, connections: newConnections(), logger: c.Logger, balancers: c.ProxyProtocolFrom}
	s.requests.finished = make(chan struct{}, 1)
	if port := sockets.port(); port != 0 && len(c.ProxyProtocolFrom) == 0 { // load balancers for TCP do not forward UDP
		s.altSvc = []string{fmt.Sprintf(`h3=":%d"; ma=86400`, port)}
	}
	if len(sockets.http) > 0 {
		s.http = s.newHTTPServer()
		s.http.Protocols.SetUnencryptedHTTP2(true)
	}
	if len(sockets.https) > 0 {
		s.https = s.newHTTPServer()
		s.https.Protocols.SetHTTP2(true)
	}
	return s
}

func (s *server) newHTTPServer() *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	return &http.Server{
		Handler: s, Protocols: protocols, ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
		ReadTimeout: proxy.PauseTimeout, // the proxy extends this time while the body of a request arrives
		ConnContext: withConnection,
		ErrorLog:    log.New(serverLog{s.logger}, "", 0),
	}
}

// serverLog writes the log of the HTTP libraries to the log of this process. Most of its lines are about
// clients or tasks that do not follow the protocol.
type serverLog struct{ logger *slog.Logger }

// Write implements io.Writer.
func (l serverLog) Write(line []byte) (int, error) {
	level := slog.LevelDebug
	if bytes.HasPrefix(line, []byte("http: panic serving")) {
		level = slog.LevelError
	}
	l.logger.Log(context.Background(), level, "message of the HTTP server", "message", string(bytes.TrimSpace(line)))
	return len(line), nil
}

// tlsConfig returns the settings for HTTPS over TCP. Go resumes sessions with tickets, and rotates their
// keys.
func (s *server) tlsConfig() *tls.Config {
	return &tls.Config{
		GetCertificate: s.parts.certificates.GetCertificate,
		NextProtos:     []string{"h2", "http/1.1", acmez.ACMETLS1Protocol},
		MinVersion:     tls.VersionTLS12,
		// For TLS 1.2: only forward secrecy and authenticated encryption. Go's default also has CBC.
		CipherSuites: []uint16{
			tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
			tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
			tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
		},
		// Without P-384 and P-521, with which a client could make each handshake much more expensive.
		CurvePreferences: []tls.CurveID{tls.X25519MLKEM768, tls.X25519, tls.CurveP256},
	}
}

// start accepts connections over TCP.
func (s *server) start() {
	for _, l := range s.sockets.http {
		go s.accept(s.http, withClientAddress(&listener{l, s.connections}, s.balancers))
	}
	config := s.tlsConfig()
	for _, l := range s.sockets.https {
		go s.accept(s.https, tls.NewListener(withClientAddress(&listener{l, s.connections}, s.balancers), config))
	}
}

func (s *server) accept(server *http.Server, l net.Listener) {
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) && !s.connections.draining.Load() {
		s.logger.Error("the HTTP server has failed", "error", err)
	}
}

// quicConfig has no 0-RTT, whose requests others can repeat. QUIC closes connections on which no packet
// arrives for 30 seconds, also while a task pauses. The packets of KeepAlivePeriod prevent this.
var quicConfig = &quic.Config{KeepAlivePeriod: 15 * time.Second}

func newHTTP3Server(h http.Handler) *http3.Server {
	return &http3.Server{
		Handler: h, MaxHeaderBytes: maxHeader, IdleTimeout: http3IdleTimeout,
		ConnContext: func(ctx context.Context, c *quic.Conn) context.Context {
			client := new(proxy.Connection)
			context.AfterFunc(c.Context(), client.Close)
			return client.Context(ctx)
		},
	}
}

// serveHTTP3 answers requests over HTTP/3 until ctx ends.
func (s *server) serveHTTP3(ctx context.Context) {
	if s.https == nil || len(s.sockets.quic) == 0 {
		return
	}
	h3 := newHTTP3Server(s)
	config := http3.ConfigureTLSConfig(&tls.Config{MinVersion: tls.VersionTLS13, GetCertificate: s.parts.certificates.GetCertificate})
	var serving sync.WaitGroup
	var listeners []*quic.EarlyListener
	for _, socket := range s.sockets.quic {
		transport := &quic.Transport{Conn: socket}
		l, err := transport.ListenEarly(config, quicConfig)
		if err != nil {
			s.logger.Error("HTTP/3 is not available", "error", err)
			continue
		}
		serving.Go(func() {
			if err := h3.ServeListener(l); err != nil && !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, quic.ErrServerClosed) {
				s.logger.Error("the HTTP/3 server has failed", "error", err)
			}
		})
		listeners = append(listeners, l)
		defer transport.Close()
		defer l.Close()
	}
	<-ctx.Done()
	for _, l := range listeners {
		// New clients repeat their first packet until the next process answers.
		go l.Close() // waits for handshakes
	}
	bounded, cancel := context.WithTimeout(context.Background(), http3Farewell)
	defer cancel()
	_ = h3.Shutdown(bounded) // an error only says that clients had to be interrupted
}
