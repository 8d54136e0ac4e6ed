package proxy

import (
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// windowsServer signs in connections. The credentials "NTLM hello" and then "NTLM ann" sign in ann, and so
// does "Negotiate ann" alone. It answers with the name of the user.
type windowsServer struct {
	*httptest.Server
	signedOut chan string // the users of closed connections
}

type windowsSession struct {
	sync.Mutex
	greeted bool
	user    string
}

type sessionKey struct{}

func startWindowsServer(t *testing.T, protocol warrenv1.TaskProtocol) *windowsServer {
	s := &windowsServer{signedOut: make(chan string, 100)}
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		session := r.Context().Value(sessionKey{}).(*windowsSession)
		session.Lock()
		defer session.Unlock()
		challenge := "Negotiate, NTLM"
		scheme, token, _ := strings.Cut(cmp.Or(r.Header.Get("Authorization"), r.Header.Get("Proxy-Authorization")), " ")
		switch {
		case session.user != "":
		case token == "hello":
			session.greeted, challenge = true, "NTLM challenge"
		case session.greeted || strings.EqualFold(scheme, "Negotiate"):
			session.user = token
		}
		if w.Header().Set("Remote-User", session.user); session.user == "" {
			w.Header().Set("WWW-Authenticate", challenge)
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = io.WriteString(w, cmp.Or(session.user, "nobody"))
	}))
	var sessions sync.Map
	s.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		session := &windowsSession{}
		sessions.Store(c, session)
		return context.WithValue(ctx, sessionKey{}, session)
	}
	s.Config.ConnState = func(c net.Conn, state http.ConnState) {
		if stored, _ := sessions.Load(c); state == http.StateClosed {
			session := stored.(*windowsSession)
			session.Lock()
			defer session.Unlock()
			if session.user != "" {
				s.signedOut <- session.user
			}
		}
	}
	if s.EnableHTTP2 = protocol == warrenv1.TaskProtocol_TASK_PROTOCOL_HTTPS; s.EnableHTTP2 {
		s.StartTLS()
	} else {
		s.Config.Protocols = new(http.Protocols)
		s.Config.Protocols.SetHTTP1(true)
		s.Config.Protocols.SetUnencryptedHTTP2(true)
		s.Start()
	}
	t.Cleanup(s.Close)
	return s
}

// serveWindows gives the route to a service with these tasks.
func (in *ingress) serveWindows(t *testing.T, route *warrenv1.Route, servers ...*windowsServer) {
	group := webGroup(1)
	for _, s := range servers {
		group.Tasks = append(group.Tasks, webTask(t, s.URL, s.URL))
	}
	route.Host, route.Scheme = "app.test", warrenv1.RouteScheme_ROUTE_SCHEME_BOTH
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "app", Routes: []*warrenv1.Route{route}, Groups: []*warrenv1.WebTaskGroup{group},
	}}})
}

// visitor is a client of app.test with a single connection.
type visitor struct {
	*http.Transport
	t   *testing.T
	url string
}

func (in *ingress) newVisitor(t *testing.T, front *httptest.Server) visitor {
	v := visitor{in.client.Transport.(*http.Transport).Clone(), t, front.URL}
	t.Cleanup(v.CloseIdleConnections)
	return v
}

// expect sends a request, and checks that the answer contains a text. `headers` are names and values.
func (v visitor) expect(want, method string, headers ...string) {
	v.t.Helper()
	r, _ := http.NewRequestWithContext(v.t.Context(), method, v.url, nil)
	r.Host = "app.test"
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	response, err := v.RoundTrip(r)
	if err != nil {
		v.t.Fatal(err)
	}
	if got := readReply(v.t, response); !strings.Contains(got.body, want) {
		v.t.Fatalf("%s with %q: got %d %.200q, want %q", method, headers, got.status, got.body, want)
	}
}

func TestSignedInConnectionServesOneClient(t *testing.T) {
	for _, protocol := range []warrenv1.TaskProtocol{
		warrenv1.TaskProtocol_TASK_PROTOCOL_UNSPECIFIED, warrenv1.TaskProtocol_TASK_PROTOCOL_H2C, warrenv1.TaskProtocol_TASK_PROTOCOL_HTTPS,
	} {
		for _, version := range []string{"HTTP1", "HTTP2"} {
			t.Run(protocol.String()+"/"+version, func(t *testing.T) {
				in := newIngress(t)
				front := map[string]*httptest.Server{"HTTP1": in.plain, "HTTP2": in.secure}[version]
				server := startWindowsServer(t, protocol)
				in.serveWindows(t, &warrenv1.Route{Protocol: protocol}, server)
				ann, bob, eve := in.newVisitor(t, front), in.newVisitor(t, front), in.newVisitor(t, front)

				eve.expect("nobody", "GET")
				ann.expect("nobody", "GET", "Authorization", "NTLM hello")
				eve.expect("nobody", "GET", "Authorization", "NTLM eve")
				bob.expect("bob", "POST", "Authorization", "negotiate bob")
				ann.expect("ann", "POST", "Authorization", "NTLM ann")
				for _, method := range []string{"GET", "POST"} {
					in.newVisitor(t, front).expect("nobody", method)
					eve.expect("nobody", method)
					ann.expect("ann", method)
					bob.expect("bob", method)
				}

				ann.CloseIdleConnections()
				if user := <-server.signedOut; user != "ann" {
					t.Errorf("ann has left, and the connection of %s was closed", user)
				}
				in.serveWindows(t, &warrenv1.Route{Protocol: protocol}, startWindowsServer(t, protocol))
				<-server.signedOut // a withdrawn task need not wait for bob
				bob.expect("nobody", "GET")
			})
		}
	}
}

func TestSignInStaysWithOneTask(t *testing.T) {
	in := newIngress(t)
	in.serveWindows(t, &warrenv1.Route{}, startWindowsServer(t, 0), startWindowsServer(t, 0), startWindowsServer(t, 0))
	ann := in.newVisitor(t, in.plain)
	ann.expect("nobody", "GET", "Authorization", "NTLM hello")
	ann.expect("ann", "GET", "Authorization", "NTLM ann")
	for range 20 {
		ann.expect("ann", "GET")
	}
}

func TestSignInContinuesAfterErrorPage(t *testing.T) {
	in := newIngress(t)
	in.Apply(&warrenv1.IngressUpdate{Files: []*warrenv1.SharedFile{{Name: configPrefix + "page", Content: []byte("sorry")}}})
	pages := []*warrenv1.ErrorPage{{Statuses: []string{"401"}, Config: "page"}}
	in.serveWindows(t, &warrenv1.Route{ErrorPages: pages}, startWindowsServer(t, 0))
	ann := in.newVisitor(t, in.plain)
	ann.expect("sorry", "GET", "Authorization", "NTLM hello", "Accept", "text/html")
	ann.expect("ann", "GET", "Authorization", "NTLM ann")
}

// A load balancer sends the requests of all its clients on the same connection.
func TestSignInBehindProxyLastsForOneRequest(t *testing.T) {
	const from = "X-Forwarded-For"
	for name, trusted := range map[string][]string{"trusted": {"127.0.0.1"}, "unknown": nil} {
		t.Run(name, func(t *testing.T) {
			in := newIngress(t)
			in.Apply(&warrenv1.IngressUpdate{Settings: &warrenv1.IngressSettings{TrustedProxies: trusted}})
			server := startWindowsServer(t, 0)
			in.serveWindows(t, &warrenv1.Route{}, server)
			balancer := in.newVisitor(t, in.plain)
			balancer.expect("nobody", "GET", from, "192.0.2.1", "Authorization", "NTLM hello")
			if trusted != nil {
				balancer.expect("nobody", "GET", from, "192.0.2.2", "Authorization", "NTLM eve")
			}
			balancer.expect("ann", "GET", from, "192.0.2.1", "Authorization", "NTLM ann")
			<-server.signedOut
			balancer.expect("nobody", "GET", from, "192.0.2.1") // a colleague with the same address
			balancer.expect("bob", "GET", from, "192.0.2.1", "Authorization", "Negotiate bob")
			if trusted != nil { // it need not name its clients
				balancer.expect("joe", "GET", "Authorization", "Negotiate joe")
				balancer.expect("nobody", "GET")
			}
		})
	}
}

func TestSignedInConnectionToAuthServiceServesOneClient(t *testing.T) {
	for _, credentials := range []string{"Authorization", "Proxy-Authorization"} {
		for _, where := range []string{"inside", "outside"} {
			t.Run(credentials+"/"+where, func(t *testing.T) {
				in, server := newIngress(t), startWindowsServer(t, 0)
				auth := authAt("/verify")
				if where == "outside" {
					auth = &warrenv1.ForwardAuth{Url: server.URL}
					in.outside = server.Client().Transport.(*http.Transport) // it may connect to the loopback interface
				}
				in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
					ServiceId: "auth", ServiceName: "auth", Stack: "s", Groups: []*warrenv1.WebTaskGroup{webGroup(1, webTask(t, "t", server.URL))},
				}}})
				in.serve(t, "app", describeRequest, &warrenv1.Route{Host: "app.test", ForwardAuth: auth})
				ann := in.newVisitor(t, in.plain)
				ann.expect("nobody", "GET", credentials, "NTLM hello")
				ann.expect(`"Remote-User":["ann"]`, "GET", credentials, "NTLM ann")
				in.newVisitor(t, in.plain).expect("nobody", "GET")
				ann.expect(`"Remote-User":["ann"]`, "GET")
			})
		}
	}
}
