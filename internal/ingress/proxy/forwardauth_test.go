package proxy

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// taskView is what a task has received.
type taskView struct {
	Method, Host, URI string
	Header, Trailer   http.Header
	Body              int64
}

func describeRequest(w http.ResponseWriter, r *http.Request) {
	size, _ := io.Copy(io.Discard, r.Body)
	_ = json.NewEncoder(w).Encode(taskView{r.Method, r.Host, r.RequestURI, r.Header, r.Trailer, size})
}

// reply is what a client has received.
type reply struct {
	status int
	header http.Header
	body   string
}

func (r reply) task(t *testing.T) (got taskView) {
	t.Helper()
	if err := json.Unmarshal([]byte(r.body), &got); err != nil {
		t.Fatalf("no task has answered: %d %s", r.status, r.body)
	}
	return got
}

// fetch sends a request over HTTP/2 with TLS. `headers` are names and values in turn.
func (in *ingress) fetch(t *testing.T, method, hostAndPath string, body io.Reader, headers ...string) reply {
	t.Helper()
	host, path, _ := strings.Cut(hostAndPath, "/")
	r, err := http.NewRequestWithContext(t.Context(), method, in.secure.URL+"/"+path, body)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host
	for i := 0; i < len(headers); i += 2 {
		r.Header[headers[i]] = append(r.Header[headers[i]], headers[i+1])
	}
	response, err := in.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	return readReply(t, response)
}

func readReply(t *testing.T, response *http.Response) reply {
	t.Helper()
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return reply{response.StatusCode, response.Header, string(text)}
}

// sendRaw sends the text of a request over HTTP/1.1. The reader has what follows the response's header.
func (in *ingress) sendRaw(t *testing.T, request string) (*http.Response, *bufio.Reader) {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", in.plain.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := io.WriteString(conn, strings.ReplaceAll(request, "\n", "\r\n")); err != nil {
		t.Fatal(err)
	}
	reader := bufio.NewReader(conn)
	response, err := http.ReadResponse(reader, nil)
	if err != nil {
		t.Fatal(err)
	}
	return response, reader
}

// serve runs a service of the stack "s" with one task, or without a task if the handler is nil.
func (in *ingress) serve(t *testing.T, name string, h http.HandlerFunc, routes ...*warrenv1.Route) *warrenv1.WebService {
	t.Helper()
	for _, r := range routes {
		r.Scheme = warrenv1.RouteScheme_ROUTE_SCHEME_BOTH
	}
	web := &warrenv1.WebService{ServiceId: name, ServiceName: name, Stack: "s", Routes: routes}
	if h != nil {
		server, task := startTask(t, name, h)
		task.TaskId = server.URL
		web.Groups = []*warrenv1.WebTaskGroup{webGroup(1, task)}
	}
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{web}})
	return web
}

func authAt(path string, headers ...string) *warrenv1.ForwardAuth {
	return &warrenv1.ForwardAuth{Backend: &warrenv1.RouteBackend{Service: "auth", Stack: "s", Path: path}, Headers: headers}
}

// gate is an auth service that knows the cookie of ann.
func gate(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Cookie") != "session=ann" {
		w.Header().Add("Set-Cookie", "csrf=1")
		http.Redirect(w, r, "https://auth.test/?rd="+url.QueryEscape(r.Header.Get("X-Original-Url")), http.StatusFound)
		return
	}
	w.Header().Set("Remote-User", "ann")
	w.Header().Set("X-Internal", "1")
	w.Header().Add("Set-Cookie", "session=longer")
}

func TestForwardAuthDecides(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "app", describeRequest, &warrenv1.Route{Host: "app.test", ForwardAuth: authAt("/verify")})
	in.serve(t, "auth", gate)

	got := in.fetch(t, http.MethodPost, "app.test/a?b=c", strings.NewReader("data"))
	if got.status != http.StatusFound || got.header.Get("Location") != "https://auth.test/?rd=https%3A%2F%2Fapp.test%2Fa%3Fb%3Dc" ||
		got.header.Get("Set-Cookie") != "csrf=1" || got.header.Get("Cache-Control") != "no-store" {
		t.Errorf("a stranger has received %+v", got)
	}
	const size = 8 << 20
	got = in.fetch(t, http.MethodPut, "app.test/file", strings.NewReader(strings.Repeat("x", size)), "Cookie", "session=ann")
	if task := got.task(t); task.Body != size || task.Header.Get("Remote-User") != "ann" || task.Header["X-Internal"] != nil {
		t.Errorf("the task has received %+v", task)
	}
	if got.header.Get("Set-Cookie") != "session=longer" || got.header.Get("Cache-Control") != "private" {
		t.Errorf("the client has received %v", got.header)
	}
}

func TestClientsCannotSupplyIdentity(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "auth", gate)
	in.serve(t, "app", describeRequest,
		&warrenv1.Route{Host: "app.test", ForwardAuth: authAt("/", "remote-user", "X_Role", "X-Id-*", "Authorization")},
		&warrenv1.Route{Host: "app.test", Path: "/public"}, &warrenv1.Route{Host: "other.test"})
	const forged = "REMOTE-user: evil\nRemote_User: evil\nRemote.User: evil\nRemote-Groups: evil\nX-Role: evil\nx-id-name: evil\nX-Authentik-Uid: evil\n"
	for target, user := range map[string]string{"app.test/": "ann", "app.test/public": "", "other.test/": ""} {
		response, _ := in.sendRaw(t, "POST http://"+target+" HTTP/1.1\nHost: x\nCookie: session=ann\nAuthorization: token\n"+forged+
			"Connection: Remote-User\nTrailer: Remote-User, X-Role\nTransfer-Encoding: chunked\n\n1\nx\n0\n"+forged+"\n")
		got := readReply(t, response)
		task := got.task(t)
		if strings.Contains(got.body, "evil") || task.Header.Get("Remote-User") != user || task.Body != 1 {
			t.Errorf("%s: the task has received %s", target, got.body)
		}
		if kept := task.Header.Get("Authorization") == "token"; kept != (user == "") {
			t.Errorf("%s: the task has received the credentials %q", target, task.Header["Authorization"])
		}
	}
	// The program could read these paths as the protected one.
	in.serve(t, "app", describeRequest, &warrenv1.Route{Host: "app.test"}, &warrenv1.Route{Host: "app.test", Path: "/admin", ForwardAuth: authAt("/")})
	for _, path := range []string{"Admin", "admin;a=b/x", "x/../admin", "/admin", "%61dmin", "admin.json", "/ADMIN%2ephp/x"} {
		if got := in.fetch(t, http.MethodGet, "app.test/"+path, nil); got.status != http.StatusFound {
			t.Errorf("/%s has the status %d", path, got.status)
		}
	}
	in.fetch(t, http.MethodGet, "app.test/administration.html", nil).task(t)
}

func TestAuthServiceReceivesTrueDescription(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "auth", func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		describeRequest(w, r)
	})
	in.serve(t, "app", describeRequest, &warrenv1.Route{Host: "app.test", ForwardAuth: authAt("/verify?a=b")})
	headers := []string{"Authorization", "token", "Content-Type", "application/grpc"}
	for name := range strings.FieldsSeq("X-Forwarded-Host X-Forwarded-Uri X-Forwarded-Method X-Forwarded-For X-Forwarded-Proto X-Forwarded-Prefix " +
		"X-Original-Url X-Original-Uri X-Real-Ip Forwarded X_Forwarded_Uri X-Auth-Request-Redirect If-None-Match") {
		headers = append(headers, name, "evil")
	}
	got := in.fetch(t, http.MethodDelete, "APP.test.:443/public/../admin?c=d", strings.NewReader("data"), headers...)
	auth := got.task(t)
	h := auth.Header.Get
	described := fmt.Sprintln(auth.Method, auth.URI, auth.Body, h("X-Forwarded-Method"), h("X-Forwarded-Proto"), h("X-Forwarded-Host"),
		h("X-Forwarded-Uri"), h("X-Forwarded-For"), h("Authorization"))
	if described != "GET /verify?a=b 0 DELETE https app.test /admin?c=d 127.0.0.1 token\n" || strings.Contains(got.body, "evil") {
		t.Errorf("the auth service has received %s", got.body)
	}
}

func TestForwardAuthGuardsWebSockets(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "auth", gate)
	in.serve(t, "app", func(w http.ResponseWriter, r *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			defer conn.Close()
			fmt.Fprintf(conn, "HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n%s\n", r.Header.Get("Remote-User"))
		}
	}, &warrenv1.Route{Host: "app.test", ForwardAuth: authAt("/")})
	const request = "GET / HTTP/1.1\nHost: app.test\nConnection: Upgrade\nUpgrade: websocket\n"
	if response, _ := in.sendRaw(t, request+"\n"); readReply(t, response).status != http.StatusFound {
		t.Errorf("a stranger has received the status %d", response.StatusCode)
	}
	// httptest has no WebSockets over HTTP/2, so the test calls the proxy like Go's HTTP/2 server.
	connect, recorded := httptest.NewRequestWithContext(t.Context(), http.MethodConnect, "/socket", strings.NewReader("x")), httptest.NewRecorder()
	connect.Proto, connect.ProtoMajor, connect.ProtoMinor, connect.Host, connect.URL.Path = "HTTP/2.0", 2, 0, "app.test", "/socket"
	connect.Header[":protocol"] = []string{"websocket"}
	if in.ServeHTTP(recorded, connect); recorded.Code != http.StatusFound {
		t.Errorf("over HTTP/2, a stranger has received the status %d", recorded.Code)
	}
	response, rest := in.sendRaw(t, request+"Cookie: session=ann\n\n")
	defer response.Body.Close()
	if line, _ := rest.ReadString('\n'); response.StatusCode != http.StatusSwitchingProtocols || line != "ann\n" {
		t.Errorf("the status is %d, and the first message %q", response.StatusCode, line)
	}
}

func TestFailingAuthServiceRefusesRequests(t *testing.T) {
	var passed atomic.Bool
	local := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { passed.Store(true) }))
	t.Cleanup(local.Close)
	otherStack := authAt("/")
	otherStack.Backend.Stack = "other"
	for name, c := range map[string]struct {
		auth    *warrenv1.ForwardAuth
		handler http.HandlerFunc
		want    string // the kind of the report
	}{
		"no task":                {authAt("/"), nil, "SLOW"},
		"name in another stack":  {otherStack, gate, "SLOW"},
		"unknown middleware":     {&warrenv1.ForwardAuth{Middlewares: []string{"sso"}}, gate, "UNREACHABLE"},
		"crash":                  {authAt("/"), func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, "UNREACHABLE"},
		"slow":                   {authAt("/"), func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, "SLOW"},
		"error":                  {authAt("/"), func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "db at 10.0.0.1", http.StatusBadGateway) }, "STATUS"},
		"URL on the node itself": {&warrenv1.ForwardAuth{Url: local.URL + "/"}, gate, "FORBIDDEN_ADDRESS"},
		"URL of a route":         {&warrenv1.ForwardAuth{Url: "https://app.test/verify"}, gate, "FORBIDDEN_ADDRESS"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in, reports := newIngress(t), make(chan []*warrenv1.AuthFailure, 10)
			in.authFailures.report = func(all []*warrenv1.AuthFailure) { reports <- all }
			if c.want == "SLOW" {
				in.authTimeout = 50 * time.Millisecond
			}
			in.serve(t, "auth", c.handler)
			in.serve(t, "app", func(http.ResponseWriter, *http.Request) { passed.Store(true) }, &warrenv1.Route{Host: "app.test", ForwardAuth: c.auth})
			for range minAuthFailures {
				got := in.fetch(t, http.MethodGet, "app.test/", nil, "Cookie", "session=ann")
				if got.status != http.StatusServiceUnavailable || passed.Load() || strings.Contains(got.body, "10.0") {
					t.Fatalf("the client has received %+v", got)
				}
			}
			if all := <-reports; len(all) != 1 || all[0].GetServiceId() != "app" || !strings.HasSuffix(all[0].GetKind().String(), c.want) {
				t.Errorf("the report is %v", all)
			}
			in.Apply(&warrenv1.IngressUpdate{RemovedServices: []string{"app"}})
			if all := <-reports; len(all) != 0 || len(in.updates.backends.targets) != 0 {
				t.Errorf("after the removal, the report is %v, and the backends are %v", all, in.updates.backends.targets)
			}
		})
	}
}

func TestForwardAuthByURL(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(gate))
	defer server.Close()
	in := newIngress(t)
	in.outside = server.Client().Transport.(*http.Transport) // it may connect to the loopback interface
	in.serve(t, "app", describeRequest, &warrenv1.Route{Host: "app.test", ForwardAuth: &warrenv1.ForwardAuth{Url: server.URL + "/verify"}})
	if task := in.fetch(t, http.MethodGet, "app.test/", nil, "Cookie", "session=ann").task(t); task.Header.Get("Remote-User") != "ann" {
		t.Errorf("the task has received %+v", task)
	}
}

func TestAuthServiceAsksForProxyCredentials(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "app", describeRequest, &warrenv1.Route{Host: "app.test", ForwardAuth: authAt("/verify")})
	in.serve(t, "auth", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Proxy-Authenticate", `Basic realm="a"`)
		w.WriteHeader(http.StatusProxyAuthRequired)
	})
	got := in.fetch(t, http.MethodGet, "app.test/", nil)
	if got.status != http.StatusProxyAuthRequired || got.header.Get("Proxy-Authenticate") != `Basic realm="a"` {
		t.Errorf("the client has received %+v", got)
	}
}

func TestSignInPage(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "auth", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/oauth2/auth" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = io.WriteString(w, r.RequestURI)
	})
	page, elsewhere := authAt("/oauth2/auth"), authAt("/oauth2/auth")
	page.SignIn, elsewhere.SignIn = "/oauth2/sign_in?rd={url}", "https://auth.test/?rd={url}"
	in.serve(t, "app", describeRequest, &warrenv1.Route{Host: "a.test", ForwardAuth: page}, &warrenv1.Route{Host: "b.test", ForwardAuth: elsewhere})
	for request, want := range map[[2]string]string{
		{"a.test/x", "text/html"}: "401 /oauth2/sign_in?rd=https%3A%2F%2Fa.test%2Fx",
		{"b.test/x", "text/html"}: "302 https://auth.test/?rd=https%3A%2F%2Fb.test%2Fx",
		{"a.test/x", "*/*"}:       "401 /oauth2/auth",
	} {
		r := in.fetch(t, http.MethodGet, request[0], nil, "Accept", request[1])
		if got := fmt.Sprint(r.status, " ", r.header.Get("Location"), r.body); got != want {
			t.Errorf("%v: got %s, want %s", request, got, want)
		}
	}
}

func TestOutpostPathLeadsToAuthentik(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "auth", func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "outpost "+r.Host+r.URL.Path) })
	auth := authAt("/outpost.goauthentik.io/auth/traefik")
	in.serve(t, "app", name("app"), &warrenv1.Route{Host: "a.test", Path: "/app", ForwardAuth: auth},
		&warrenv1.Route{Host: "b.test", Path: "/outpost.goauthentik.io", ForwardAuth: auth}, &warrenv1.Route{Host: "c.test", ForwardAuth: auth})
	in.serve(t, "own", name("own"), &warrenv1.Route{Host: "c.test", Path: "/outpost.goauthentik.io"})
	for target, want := range map[string]string{
		"a.test/outpost.goauthentik.io/callback": "outpost a.test/outpost.goauthentik.io/callback",
		"b.test/outpost.goauthentik.io/callback": "outpost b.test/outpost.goauthentik.io/callback",
		"c.test/outpost.goauthentik.io/callback": "own",
		"c.test/outpost.goauthentik.io/../api":   "app",
	} {
		if got := in.fetch(t, http.MethodGet, target, nil).body; got != want {
			t.Errorf("%s: got %q, want %q", target, got, want)
		}
	}
}
