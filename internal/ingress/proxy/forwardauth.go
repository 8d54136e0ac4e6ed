package proxy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// authTimeout is how long a request waits for the decision of an auth service.
const authTimeout = 10 * time.Second

var (
	errAuthTimeout = errors.New("it did not answer in time")
	errAuthUnknown = errors.New("no service defines it")
	errOwnAddress  = errors.New("its URL leads to this node, or to a route of the cluster")
)

// forwardAuth is a warrenv1.ForwardAuth, prepared for requests.
type forwardAuth struct {
	spec    *warrenv1.ForwardAuth
	service string   // the id of the service with the route
	backend *backend // nil if the auth service is outside the cluster, or unknown
	url     *url.URL // nil: none
	headers headerSet
	health  authHealth
}

func newForwardAuth(service string, spec *warrenv1.ForwardAuth, all *backends) *forwardAuth {
	a := &forwardAuth{spec: spec, service: service, headers: newHeaderSet(spec.GetHeaders())}
	if len(a.headers) == 0 {
		a.headers = usualIdentity
	}
	if spec.GetBackend() != nil {
		a.backend = all.use(spec.GetBackend())
	}
	if u, err := url.Parse(spec.GetUrl()); err == nil && u.Host != "" {
		a.url = u
	}
	return a
}

// forwardAuthorize reports whether the auth services let the request pass. If not, it answers the
// request. It asks the auth service of the request's route, and those of x.others: the routes that
// would match if a task interpreted the path differently.
func (x *exchange) forwardAuthorize(r *http.Request) bool {
	if x.route.identity != nil {
		x.route.identity.removeFrom(r.Header)
		r.Trailer = nil // some servers merge trailers into the headers
	}
	var asked []*warrenv1.ForwardAuth
	for _, other := range x.others {
		auth := other.auth
		if auth == nil || x.route.auth != nil && proto.Equal(auth.spec, x.route.auth.spec) || slices.Contains(asked, auth.spec) {
			continue
		}
		if asked = append(asked, auth.spec); x.ask(auth, r) == nil {
			return false
		}
	}
	auth := x.route.auth
	if auth == nil {
		return true
	}
	granted := x.ask(auth, r)
	if granted == nil {
		return false
	}
	// `prepare` adds the identity headers later. If they were added to r now, the client could have
	// them removed as hop-by-hop headers, by listing them in Connection.
	auth.headers.removeFrom(r.Header)
	x.identity = http.Header{}
	for name, values := range granted.header {
		if auth.headers.has(name) && name != "Set-Cookie" {
			x.identity[name] = values
		}
	}
	if cookies := granted.header["Set-Cookie"]; cookies != nil { // such as a session that was extended
		x.header()["Set-Cookie"] = cookies
		x.header().Add("Cache-Control", "private") // a CDN must not give the cookie to other clients
	}
	return true
}

// ask returns the answer of an auth service if it lets the request pass. Otherwise, it answers the
// request and returns nil.
func (x *exchange) ask(auth *forwardAuth, r *http.Request) *answer {
	ctx, cancel := context.WithTimeoutCause(r.Context(), x.proxy.authTimeout, errAuthTimeout)
	defer cancel()
	decision, err := x.callAuth(ctx, auth, r, "")
	if err == nil && decision.status == http.StatusUnauthorized && auth.spec.GetSignIn() != "" && acceptsHTML(r) {
		if decision, err = x.signIn(ctx, auth, r); err == nil && decision.succeeded() {
			decision.status = http.StatusUnauthorized // it is a form, and not the requested page
		}
	}
	switch {
	case err != nil && r.Context().Err() != nil:
		x.failWith(context.Canceled)
		return nil
	case err != nil:
		x.proxy.authFailures.add(auth, err)
		x.request.Problem = "the auth service of the route has failed: " + err.Error()
		x.fail(http.StatusServiceUnavailable)
		return nil
	}
	x.proxy.authFailures.end(auth)
	if decision.succeeded() {
		return decision
	}
	copyEndToEnd(x.header(), decision.header)
	if challenges := decision.header["Proxy-Authenticate"]; challenges != nil {
		x.header()["Proxy-Authenticate"] = challenges // the status 407 needs it (RFC 9110, section 15.5.8)
	}
	x.uncached = true // the answer depends on the client
	x.writeBody(decision.status, decision.body)
	return nil
}

// signIn returns the answer for a browser whose user has not signed in.
func (x *exchange) signIn(ctx context.Context, auth *forwardAuth, r *http.Request) (*answer, error) {
	to := x.withURL(auth.spec.GetSignIn(), r)
	if strings.HasPrefix(to, "/") {
		return x.callAuth(ctx, auth, r, to)
	}
	return &answer{status: http.StatusFound, header: http.Header{"Location": {to}}}, nil
}

// callAuth sends the description of a request to an auth service. An empty path means the usual one.
func (x *exchange) callAuth(ctx context.Context, auth *forwardAuth, r *http.Request, path string) (a *answer, err error) {
	header := x.authHeader(r)
	switch {
	case auth.backend != nil:
		host := clientHost(r)
		if auth.url != nil {
			host = auth.url.Host
		}
		if path == "" {
			path = auth.backend.path
		}
		a, err = x.call(ctx, auth.backend, host, path, header)
	case auth.url != nil:
		a, err = x.callURL(ctx, auth, path, header)
	default:
		err = errAuthUnknown
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err == nil && a.status >= http.StatusInternalServerError: // its page could show details of the failure
		return nil, authStatusError(a.status)
	}
	return a, err
}

// authStatusError means that an auth service has answered with a status of 500 or more.
type authStatusError int

func (e authStatusError) Error() string { return "it answered with the status " + strconv.Itoa(int(e)) }

// callURL sends a GET request to an auth service outside the cluster.
func (x *exchange) callURL(ctx context.Context, auth *forwardAuth, path string, header http.Header) (*answer, error) {
	address := auth.url
	if path != "" {
		var err error
		if address, err = address.Parse(path); err != nil {
			return nil, err
		}
	}
	// Refuse a URL that matches a route of this proxy. The proxy would replace the X-Forwarded-*
	// headers, so the auth service would check its own URL instead of the client's. The managers
	// resolve such a URL to a service, but only if the route already exists when they do so.
	if x.hosts.find(address.Host, address.Path) != nil {
		return nil, errOwnAddress
	}
	r, transport := newGet(ctx, address, address.Host, header), http.RoundTripper(x.proxy.outside)
	if private := x.usePrivate(r, auth); private != nil {
		defer private.end()
		transport = private.through(nil, https, x.proxy.outside.Clone)
	}
	response, err := transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	return readAnswer(response)
}

// newOutsideTransport returns the transport for auth services outside the cluster. It refuses
// loopback, link-local and multicast addresses, which tasks cannot reach either. Processes that
// listen only on the node's loopback interface, and the metadata services of clouds, rely on being
// unreachable.
func newOutsideTransport() *http.Transport {
	outside := dialer
	outside.Timeout = authTimeout // includes the name lookup
	outside.Control = func(_, address string, _ syscall.RawConn) error {
		if to, err := netip.ParseAddrPort(address); err != nil || !isOutside(to.Addr()) {
			return fmt.Errorf("%w: %s", errOwnAddress, address)
		}
		return nil
	}
	return &http.Transport{
		DialContext: outside.DialContext, DisableCompression: true, ForceAttemptHTTP2: true,
		MaxIdleConnsPerHost: maxIdle, IdleConnTimeout: idleTime, TLSHandshakeTimeout: authTimeout,
	}
}

// isOutside reports whether an address is neither a loopback, link-local nor multicast address.
func isOutside(address netip.Addr) bool { return address.Unmap().IsGlobalUnicast() }

// authHeader returns the header of the request to an auth service. It contains the credentials of the
// client. All headers that describe the request come from the proxy, because the auth service trusts them.
func (x *exchange) authHeader(r *http.Request) http.Header {
	h := make(http.Header, len(r.Header)+8)
	copyEndToEnd(h, r.Header)
	usualIdentity.removeFrom(h)
	maps.DeleteFunc(h, func(name string, _ []string) bool {
		switch name {
		case "Forwarded", "X-Rewrite-Url", "Accept-Encoding", "Expect", "Range", ":protocol":
			return true
		}
		// The request has no body, and the answer must not depend on the client's cache.
		return slices.ContainsFunc([]string{"X-Forwarded-", "X-Original-", "Content-", "If-"}, func(prefix string) bool {
			return strings.HasPrefix(name, prefix)
		})
	})
	if credentials := r.Header["Proxy-Authorization"]; credentials != nil { // Authelia accepts passwords in it
		h["Proxy-Authorization"] = credentials
	}
	if h["User-Agent"] == nil {
		h["User-Agent"] = []string{""} // otherwise, Go adds its own
	}
	method := r.Method
	if isWebSocketConnect(r) {
		method = http.MethodGet // as the task receives it
	}
	for name, value := range map[string]string{
		"X-Forwarded-Method": method, "X-Forwarded-Proto": x.client.scheme(), "X-Forwarded-Host": clientHost(r),
		"X-Forwarded-Uri": r.URL.RequestURI(), "X-Forwarded-For": x.client.name, "X-Real-Ip": x.client.name,
		"X-Original-Method": method, "X-Original-Url": x.clientURL(r), "X-Request-Id": x.request.ID,
	} {
		h[name] = []string{value}
	}
	return h
}

// clientHost returns the host of a request in the spelling of its route. The rules of an auth service
// for shop.example.com must also apply to SHOP.example.com., which reaches the same tasks.
func clientHost(r *http.Request) string {
	_, port, _ := net.SplitHostPort(r.Host)
	if number, err := strconv.ParseUint(port, 10, 16); err == nil && number != 80 && number != 443 {
		return net.JoinHostPort(hostName(r.Host), strconv.FormatUint(number, 10))
	}
	return hostName(r.Host)
}

func (x *exchange) clientURL(r *http.Request) string {
	return x.client.scheme() + "://" + clientHost(r) + r.URL.RequestURI()
}

// withURL replaces the placeholder {url} in a text. It does so at most twice, because a client can send a
// very long URL.
func (x *exchange) withURL(text string, r *http.Request) string {
	return strings.Replace(text, "{url}", url.QueryEscape(x.clientURL(r)), 2)
}

// outpostPath is the path below which the outpost of Authentik answers, also on the hosts of the
// applications that it protects: browsers return there from the sign-in page.
const outpostPath = "/outpost.goauthentik.io"

// outpostRoute returns the route that leads from the host of `protected` to the outpost of Authentik. It
// returns nil if `protected` uses another auth service.
func outpostRoute(protected *route) *route {
	if protected.auth == nil || protected.auth.backend == nil || !isBelow(protected.auth.backend.path, outpostPath) {
		return nil
	}
	to := protected.auth.backend.route
	return &route{
		service: protected.service, target: to.target, protocol: to.protocol, implied: true,
		spec: &warrenv1.Route{Host: protected.host, Path: outpostPath}, host: protected.host, path: outpostPath, specPath: protected.specPath,
		redirect: protected.redirect, plainOnly: protected.plainOnly, restricted: protected.restricted, allow: protected.allow,
		identity: protected.identity,
	}
}
