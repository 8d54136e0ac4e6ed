package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/caddyserver/caddy/v2"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp/encode"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp/reverseproxy"
	"golang.org/x/net/http/httpguts"

	"github.com/cuemby/warren/internal/ingress/counts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Options configures a Proxy.
type Options struct {
	// Observe, if set, is called after each request. It may keep the request.
	Observe func(*Request)
	// Counted, if set, is called during rollouts when the counts of a service must be reported after a
	// delay. It must not block.
	Counted func(s *counts.Service, delay time.Duration)
	// Logger receives problems of the configuration. Problems of single requests are part of
	// Request. Default: slog.Default().
	Logger *slog.Logger
}

// Proxy sends requests to tasks. It is safe for concurrent use.
type Proxy struct {
	options Options
	handler reverseproxy.Handler
	encoder *encode.Encode
	hosts   atomic.Pointer[hostTable]
	trusted atomic.Pointer[[]netip.Prefix] // the proxies that may name the client; nil: none
	waiting atomic.Int64                   // requests that wait for a task
	closed  context.Context
	close   context.CancelFunc

	mu      sync.Mutex // protects everything below
	updates updateState
}

// New returns a proxy without routes.
func New(o Options) *Proxy {
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Counted == nil {
		o.Counted = func(*counts.Service, time.Duration) {}
	}
	p := &Proxy{options: o, updates: newUpdateState(o)}
	p.closed, p.close = context.WithCancel(context.Background())
	p.hosts.Store(&hostTable{})
	return p
}

// Provision prepares the proxy for requests. It must be called once, before the first request.
//
// Caddy's handler describes each request for its log, even if the log does not contain such
// entries. This costs several microseconds. To avoid it, exclude the module of ctx from the logs in
// Caddy's configuration.
func (p *Proxy) Provision(ctx caddy.Context) error {
	p.handler.Transport = balancer{p}
	p.handler.LoadBalancing = &reverseproxy.LoadBalancing{SelectionPolicy: newAnyTask()}
	if err := p.handler.Provision(ctx); err != nil {
		return fmt.Errorf("prepare Caddy's reverse proxy: %w", err)
	}
	var err error
	if p.encoder, err = newEncoder(ctx); err != nil {
		return fmt.Errorf("prepare Caddy's encoder: %w", err)
	}
	return nil
}

// Close ends all connections to tasks, including upgraded connections such as WebSockets.
func (p *Proxy) Close() {
	p.close()
	if p.handler.Transport != nil {
		if err := p.handler.Cleanup(); err != nil {
			p.options.Logger.Debug("could not close all upgraded connections", "error", err)
		}
	}
	p.Apply(&warrenv1.IngressUpdate{Full: true}) // closes the idle connections
}

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 3 && r.ContentLength < 0 && isSafe(r.Method) {
		// Without the header Content-Length, quic-go does not know whether a body follows, and sets the
		// length -1 (parseHeaders). Browsers never send a body with these methods.
		r.Body, r.ContentLength = http.NoBody, 0
	}
	x := newExchange(p, w, r)
	defer x.end(r)

	if r.URL.Opaque != "" { // such as "x:http://shop.test/admin", in which each program reads another path
		x.fail(http.StatusBadRequest)
		return
	}
	cleanPath(r.URL)
	hosts := p.hosts.Load()
	x.route = hosts.find(r.Host, r.URL.Path)
	if x.route == nil || x.route.plainOnly && r.TLS != nil {
		x.fail(http.StatusNotFound)
		return
	}
	x.describeRoute()
	if !x.client.https && x.route.redirect {
		redirectToHTTPS(x, r)
		return
	}
	if !x.admit(x.route, r) {
		return
	}
	if hosts.hasSeveral(r.Host) {
		trimSlashes(r.URL)
		for _, other := range hosts.otherReadings(r.Host, r.URL, x.route) {
			if !x.admit(other, r) {
				return
			}
		}
	}
	if x.preflight {
		limitPreflight(r.Header)
	}
	if x.route.stripPath && r.URL.Path == x.route.path && wantsPage(r) {
		redirectToSlash(x, r)
		return
	}
	if r.Method == http.MethodConnect && !isWebSocketConnect(r) {
		x.fail(http.StatusMethodNotAllowed) // clients cannot use this server as a forward proxy
		return
	}
	if !IsUpgrade(r) {
		delete(r.Header, "Upgrade")
	}
	if limit := x.route.maxBody; limit > 0 && r.ContentLength > limit {
		x.fail(http.StatusRequestEntityTooLarge)
		return
	}
	if x.body != nil {
		if r.Method != http.MethodConnect { // the data of a WebSocket has no end
			x.body.limit = x.route.maxBody
		}
		r.Body = x.body
	}
	// Caddy's handler ends an incomplete response with a panic, so that the client notices it.
	x.request.Problem = problemIncomplete
	err := p.forward(w, r, x)
	x.request.Problem = ""
	if err != nil {
		x.failWith(err)
	} else if !x.wroteHeader {
		x.request.Problem = "the task switched to another protocol, which the client had not requested"
		x.fail(http.StatusBadGateway)
	}
}

// forward sends the request to a task, and the response to the client.
func (p *Proxy) forward(w http.ResponseWriter, r *http.Request, x *exchange) error {
	if isStreamRequest(r) {
		return p.serveWithCaddy(x, r)
	}
	return p.encoder.ServeHTTP(w, r, caddyhttp.HandlerFunc(func(encoder http.ResponseWriter, r *http.Request) error {
		x.encoder = encoder
		if isPlainRequest(r) && x.route.protocolFor(r) == http1 {
			return x.relay(r)
		}
		return p.serveWithCaddy(x, r)
	}))
}

// serveWithCaddy lets Caddy's handler send the request to a task, and the response to the client.
func (p *Proxy) serveWithCaddy(x *exchange, r *http.Request) error {
	r = caddyhttp.PrepareRequest(r, caddy.NewReplacer(), x, &caddyServer)
	caddyhttp.SetVar(r.Context(), exchangeKey, x)
	return p.handler.ServeHTTP(x, r, nil)
}

// caddyServer has the settings that Caddy's handler reads from its server. All are off.
var caddyServer caddyhttp.Server

// exchangeKey is the name under which the balancer finds the exchange of a request in Caddy's
// variables.
const exchangeKey = "warren.exchange"

// IsUpgrade reports whether r asks for a connection with another protocol, such as a WebSocket. An
// upgrade to HTTP/2 does not count: after it, the client could send the task requests that the rules
// of the route do not allow.
func IsUpgrade(r *http.Request) bool {
	return r.Method == http.MethodConnect ||
		r.Header.Get("Upgrade") != "" && !httpguts.HeaderValuesContainsToken(r.Header["Upgrade"], "h2c")
}

// isStreamRequest reports whether the client may send data at any time while it receives the response,
// as with WebSockets, gRPC and Connect. Over HTTP/2, this is possible for each request whose body has
// no length.
func isStreamRequest(r *http.Request) bool {
	contentType := r.Header.Get("Content-Type")
	return IsUpgrade(r) || strings.HasPrefix(contentType, "application/grpc") || strings.HasPrefix(contentType, "application/connect+") ||
		r.ProtoMajor == 2 && r.ContentLength < 0
}

// isWebSocketConnect reports whether r opens a WebSocket over HTTP/2 (RFC 8441) or HTTP/3 (RFC 9220).
func isWebSocketConnect(r *http.Request) bool {
	return r.ProtoMajor == 2 && r.Header.Get(":protocol") == "websocket" ||
		r.ProtoMajor == 3 && r.Proto == "websocket"
}

// redirectToHTTPS answers with the same URL, but with HTTPS on its standard port.
func redirectToHTTPS(x *exchange, r *http.Request) {
	if strings.EqualFold(r.Header.Get("X-Forwarded-Proto"), "https") {
		// The header is not from a trusted proxy. If a load balancer has sent it, the client receives
		// this redirect again and again.
		x.request.Problem = "the client of " + x.client.name + " already uses HTTPS: if this is the address of a load balancer, add it with `warrenctl cluster update --trusted-proxies`"
	}
	x.Header().Set("Location", "https://"+urlHost(r.Host)+r.URL.RequestURI())
	x.fail(http.StatusPermanentRedirect)
}

// statusOf returns the status for an error of Caddy's handler, and the cause.
func statusOf(err error) (int, error) {
	if e, ok := errors.AsType[caddyhttp.HandlerError](err); ok {
		return e.StatusCode, e.Err
	}
	return http.StatusBadGateway, err
}
