package simcluster

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"sync"

	"github.com/cuemby/warren/internal/trust/pki"
)

// Proxy forwards calls to the manager. A test can use it to break connections, or to answer calls
// itself. The manager sees all callers behind a proxy as the account that runs the test.
type Proxy struct {
	// Addr is the path of the proxy's unix socket. If the proxy uses TLS, Addr is its host:port.
	Addr string

	listener *listener
	server   *http.Server
	serving  sync.WaitGroup

	mu        sync.Mutex
	calls     int
	intercept func(w http.ResponseWriter, r *http.Request) bool
}

// Open creates a proxy that listens on addr and uses TLS with the manager's own certificate.
// Clients take it for another manager of the cluster. If addr is empty, Open chooses a free port on
// this machine.
func (c *Cluster) Open(addr string) (*Proxy, error) {
	mine, err := pki.LoadFile(filepath.Join(c.dir, "manager", "identity.pem"))
	if err != nil {
		return nil, err
	}
	if addr == "" {
		addr = "127.0.0.1:0"
	}
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", addr)
	if err != nil {
		return nil, err
	}
	return c.serve(l, func(s *http.Server, l net.Listener) error {
		s.TLSConfig = pki.NewHolder(mine).ServerConfig()
		return s.ServeTLS(l, "", "")
	}), nil
}

func (c *Cluster) listenUnix(path string) (*Proxy, error) {
	l, err := new(net.ListenConfig).Listen(context.Background(), "unix", path)
	if err != nil {
		return nil, err
	}
	return c.serve(l, (*http.Server).Serve), nil
}

func (c *Cluster) serve(l net.Listener, serve func(*http.Server, net.Listener) error) *Proxy {
	transport := &http.Transport{
		Protocols: new(http.Protocols), DisableCompression: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", c.managerSocket())
		},
	}
	transport.Protocols.SetUnencryptedHTTP2(true)
	manager := &httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: "manager"}) },
		Transport:     transport,
		FlushInterval: -1, // streams are passed on message by message
		ModifyResponse: func(res *http.Response) error {
			res.Body = responseBody{res.Body, res.Request.Context().Value(requestBody{}).(io.Closer)}
			return nil
		},
		// If the connection between proxy and manager breaks, the proxy must break the client's
		// connection too, and not answer with an error.
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	}
	p := &Proxy{Addr: l.Addr().String(), listener: &listener{Listener: l, open: map[*conn]bool{}}}
	p.server = &http.Server{
		Protocols: new(http.Protocols), ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			p.mu.Lock()
			p.calls++
			intercept := p.intercept
			p.mu.Unlock()
			if intercept == nil || !intercept(w, r) {
				manager.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), requestBody{}, r.Body)))
			}
		}),
	}
	p.server.Protocols.SetHTTP1(true)
	p.server.Protocols.SetHTTP2(true)
	p.server.Protocols.SetUnencryptedHTTP2(true)
	p.serving.Go(func() {
		_ = serve(p.server, p.listener) // ends with Close
		transport.CloseIdleConnections()
	})
	c.proxies = append(c.proxies, p)
	return p
}

// requestBody is the key of the body of a client's request in the request's context.
type requestBody struct{}

// responseBody also ends the request when the response has ended. Without this, a stream that the
// manager ends first would wait for the client: see the same type in internal/manager/transport/forward.
type responseBody struct {
	io.ReadCloser
	request io.Closer
}

// Close implements io.Closer.
func (b responseBody) Close() error {
	_ = b.request.Close() // nobody needs the rest of the request
	return b.ReadCloser.Close()
}

// Close stops the proxy and breaks its connections, as if a manager was killed.
func (p *Proxy) Close() {
	_ = p.server.Close()
	p.serving.Wait()
}

// Break breaks all connections of the proxy. Clients can connect again at once.
func (p *Proxy) Break() { p.listener.cut() }

// Intercept sets a function that receives each call before the manager. If the function returns
// true, it has answered the call itself, and the proxy does not forward it.
func (p *Proxy) Intercept(intercept func(w http.ResponseWriter, r *http.Request) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.intercept = intercept
}

// Calls returns the number of calls that the proxy has received.
func (p *Proxy) Calls() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.calls
}

// listener is a net.Listener that keeps a list of its open connections, so that the proxy can break
// them.
type listener struct {
	net.Listener
	mu   sync.Mutex
	open map[*conn]bool
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &conn{accepted, l}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open[c] = true
	return c, nil
}

func (l *listener) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.open {
		_ = c.Conn.Close() // the server notices this
	}
}

type conn struct {
	net.Conn
	listener *listener
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.listener.mu.Lock()
	delete(c.listener.open, c)
	c.listener.mu.Unlock()
	return c.Conn.Close()
}
