package proxy

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// Connection is the connection of a client. With NTLM and Negotiate, a server signs in the connection
// instead of the request, so proxies must not share it between clients (RFC 4559, section 6). Requests
// with such credentials therefore use private connections, which belong to the client's connection.
//
// The zero value is ready for use.
type Connection struct {
	hasPrivate atomic.Bool // lets all other requests avoid the lock

	mu      sync.Mutex
	private map[privateKey]*private
	closed  bool
}

type connectionKey struct{}

// Context returns the context for the requests of the connection.
func (c *Connection) Context(parent context.Context) context.Context {
	return context.WithValue(parent, connectionKey{}, c)
}

// Close closes the private connections. It must be called when the client's connection has ended.
func (c *Connection) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.private {
		p.close()
	}
	c.private, c.closed = nil, true
}

type privateKey struct {
	server any // a *target, or the *forwardAuth of an auth service outside the cluster
	// proxied is set if the connection comes from another proxy, which may use it for many clients.
	proxied bool
}

// find returns the private connections to a server, or nil. If `create` is set, it adds missing ones.
func (c *Connection) find(key privateKey, create bool) (p *private, kept bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p = c.private[key]; p != nil || !create {
		return p, true
	}
	p = &private{}
	return p, c.keepLocked(key, p)
}

// take removes and returns the private connections that wait for the next step of a client's sign-in,
// or returns new ones.
func (c *Connection) take(key privateKey, client string) *private {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.private[key]; p != nil && p.client == client {
		delete(c.private, key)
		return p
	}
	return &private{client: client}
}

// keep stores private connections for later requests. It returns false if the client has gone.
func (c *Connection) keep(key privateKey, p *private) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.keepLocked(key, p)
}

func (c *Connection) keepLocked(key privateKey, p *private) bool {
	if c.closed {
		return false
	}
	if replaced := c.private[key]; replaced != nil {
		replaced.close()
	}
	if c.private == nil {
		c.private = map[privateKey]*private{}
	}
	c.private[key] = p
	c.hasPrivate.Store(true)
	return true
}

// private contains the connections of one client to one server. It has a single pool for all methods,
// because all steps of a sign-in must use the same connection.
type private struct {
	client string // the client's address behind another proxy

	mu         sync.Mutex
	task       *task // nil before the first request, and for a server outside the cluster
	transports [protocols]*http.Transport
	closed     bool
}

// token returns the token of the task that the connections lead to, or "".
func (p *private) token() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.task == nil {
		return ""
	}
	return p.task.token
}

func (p *private) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.dropTransports()
}

func (p *private) dropTransports() {
	for _, transport := range p.transports {
		if transport == nil {
			continue
		}
		transport.CloseIdleConnections()
		if p.task != nil {
			p.task.private.Delete(transport)
		}
	}
	clear(p.transports[:])
}

// privateUse is the use of private connections by one request. It implements http.RoundTripper.
type privateUse struct {
	*private
	connection *Connection
	key        privateKey
	kept       bool // the private connections outlive the request
	transport  *http.Transport
}

// usePrivate returns the private connections for a request to a server, or nil if the request can use
// the shared ones. The caller must end the use after the response.
//
// On the connection of a single client, all requests after the credentials use private connections. On
// that of a proxy, nothing identifies the client of a request without credentials: even an address can
// belong to many people. There, a private connection lasts only until the sign-in has ended.
func (x *exchange) usePrivate(r *http.Request, server any) *privateUse {
	credentials := slices.ContainsFunc(r.Header["Authorization"], signsInConnection) ||
		slices.ContainsFunc(r.Header["Proxy-Authorization"], signsInConnection)
	c, _ := r.Context().Value(connectionKey{}).(*Connection)
	if !credentials && (c == nil || !c.hasPrivate.Load()) {
		return nil
	}
	if c == nil {
		c = &Connection{closed: true}
	}
	h := x.incoming.Header
	proxied := x.client.proxied || h["X-Forwarded-For"] != nil || h["Forwarded"] != nil || h["Via"] != nil
	use := &privateUse{connection: c, key: privateKey{server, proxied}}
	switch {
	case !proxied:
		use.private, use.kept = c.find(use.key, credentials)
	case credentials:
		use.private = c.take(use.key, x.client.name)
	}
	if use.private == nil {
		return nil
	}
	return use
}

// through chooses the connections for the next call of RoundTrip. It closes those to another task.
func (u *privateUse) through(t *task, p protocol, create func() *http.Transport) http.RoundTripper {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.task != t {
		u.dropTransports()
		u.task = t
	}
	if u.transport = u.transports[p]; u.transport != nil {
		return u
	}
	if u.transport = create(); !u.closed {
		u.transports[p] = u.transport
		if t != nil {
			t.private.Store(u.transport, nil)
		}
	}
	return u
}

// RoundTrip implements http.RoundTripper.
func (u *privateUse) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := u.transport.RoundTrip(r)
	if err != nil || !continuesSignIn(response) {
		return response, err
	}
	// The next step needs this connection, so it must be idle before the client sees the challenge,
	// and must stay open if an error page replaces the body. The next Read repeats an error.
	if body := response.Body; body != http.NoBody {
		start, _ := io.ReadAll(io.LimitReader(body, maxChallenge))
		response.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(start), body), body}
	}
	if u.key.proxied {
		u.kept = u.connection.keep(u.key, u.private)
	}
	return response, nil
}

// maxChallenge limits how many bytes of a challenge's body are read in advance.
const maxChallenge = 64 << 10

// end closes the connections that no later request may use. u may be nil.
func (u *privateUse) end() {
	if u == nil {
		return
	}
	if !u.kept {
		u.close()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.transport != nil && !slices.Contains(u.transports[:], u.transport) {
		u.transport.CloseIdleConnections() // the request still used a connection when it was dropped
	}
}

// signsInConnection reports whether credentials or a challenge begin with a scheme that signs in the
// connection. Windows also has the schemes Nego2 and Kerberos. Case does not matter (RFC 9110,
// section 11.1).
func signsInConnection(value string) bool {
	return hasPrefixFold(value, "NTLM") || hasPrefixFold(value, "Nego") || hasPrefixFold(value, "Kerberos")
}

// continuesSignIn reports whether a response has a challenge with data, which the client must answer on
// the same connection (RFC 4559, section 5).
func continuesSignIn(response *http.Response) bool {
	var challenges []string
	switch response.StatusCode {
	case http.StatusUnauthorized:
		challenges = response.Header["Www-Authenticate"]
	case http.StatusProxyAuthRequired:
		challenges = response.Header["Proxy-Authenticate"]
	}
	for challenge := range strings.SplitSeq(strings.Join(challenges, ","), ",") {
		if words := strings.Fields(challenge); len(words) > 1 && signsInConnection(words[0]) {
			return true
		}
	}
	return false
}
