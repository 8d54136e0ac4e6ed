package proxy

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ingress is a proxy behind two real listeners.
type ingress struct {
	*Proxy
	plain, secure *httptest.Server
	client        *http.Client // of both
	observed      chan *Request
}

func newIngress(t testing.TB) *ingress {
	t.Helper()
	in := &ingress{observed: make(chan *Request, 100_000)}
	in.Proxy = New(Options{Observe: func(r *Request) { in.observed <- r }, Logger: slog.New(slog.DiscardHandler)})
	in.plain, in.secure = newFront(in.Proxy), newFront(in.Proxy)
	in.plain.Start()
	in.secure.EnableHTTP2 = true
	in.secure.StartTLS()
	in.client = in.secure.Client()
	in.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	in.client.Transport.(*http.Transport).MaxIdleConnsPerHost = 100
	t.Cleanup(func() {
		in.Close()
		in.plain.Close()
		in.secure.Close()
	})
	return in
}

// newFront returns a server that gives the proxy the connections of its clients, as warren-ingress does.
func newFront(p *Proxy) *httptest.Server {
	var clients sync.Map
	front := httptest.NewUnstartedServer(p)
	front.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		client := new(Connection)
		clients.Store(c, client)
		return client.Context(ctx)
	}
	front.Config.ConnState = func(c net.Conn, state http.ConnState) {
		if client, ok := clients.Load(c); ok && state == http.StateClosed {
			client.(*Connection).Close()
		}
	}
	return front
}

// get sends a request for a host over plain HTTP and returns the status and the body.
func (in *ingress) get(t testing.TB, host, path string) (int, string) {
	t.Helper()
	return in.do(t, http.MethodGet, host, path, nil)
}

func (in *ingress) do(t testing.TB, method, host, path string, body io.Reader) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, in.plain.URL+path, body)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host
	response, err := in.client.Do(r)
	if err != nil {
		t.Errorf("%s %s%s: %v", method, host, path, err)
		return 0, ""
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Errorf("%s %s%s: %v", method, host, path, err)
	}
	return response.StatusCode, string(text)
}

// startTask starts a server that is a task of a service.
func startTask(t testing.TB, id string, h http.HandlerFunc) (*httptest.Server, *warrenv1.WebTask) {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server, webTask(t, id, server.URL)
}

func webTask(t testing.TB, id, address string) *warrenv1.WebTask {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	if err != nil {
		t.Fatal(err)
	}
	return &warrenv1.WebTask{TaskId: id, Address: u.Hostname(), DefaultPort: uint32(port)}
}

func webGroup(weight uint32, tasks ...*warrenv1.WebTask) *warrenv1.WebTaskGroup {
	return &warrenv1.WebTaskGroup{Weight: weight, Tasks: tasks}
}

// open requests the page / of shop.test, and returns the response before its body has been read.
func (in *ingress) open(t *testing.T) *http.Response {
	t.Helper()
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, in.plain.URL, nil)
	r.Host = "shop.test"
	response, err := in.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// setTasks gives the service `shop`, with a plain route for shop.test, these tasks.
func (in *ingress) setTasks(tasks ...*warrenv1.WebTask) {
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "shop", ServiceName: "shop",
		Routes: []*warrenv1.Route{{Host: "shop.test", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP}},
		Groups: []*warrenv1.WebTaskGroup{webGroup(1, tasks...)},
	}}})
}

// task returns a task of the service `shop`.
func (in *ingress) task(id string) *task {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.updates.services["shop"].tasks[id]
}

func name(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }
}

func TestProxyAppliesRouteOptions(t *testing.T) {
	in := newIngress(t)
	type seen struct {
		Host, URI string
		Header    http.Header
		Body      int
	}
	_, task := startTask(t, "task1", func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("X-Powered-By", "task")
		_ = json.NewEncoder(w).Encode(seen{r.Host, r.RequestURI, r.Header, len(body)})
	})
	both := warrenv1.RouteScheme_ROUTE_SCHEME_BOTH
	secretUsers := "# staff\r\n\r\nanna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\r\n" // secret
	for _, c := range []struct {
		name           string
		route          *warrenv1.Route // the host is shop.test
		secure         bool
		method, path   string // default: GET /
		header         map[string]string
		body           io.Reader
		status         int
		responseHeader map[string]string
		uri            string // that the task receives; default: path
		taskHeader     map[string]string
	}{
		{name: "redirect", route: &warrenv1.Route{}, path: "/a%2Fb?c=d&e", status: 308,
			responseHeader: map[string]string{"Location": "https://shop.test/a%2Fb?c=d&e"}},
		{name: "no redirect with HTTPS", route: &warrenv1.Route{}, secure: true, status: 200,
			taskHeader: map[string]string{"X-Forwarded-Proto": "https", "X-Forwarded-Host": "shop.test", "X-Forwarded-For": "127.0.0.1"}},
		{name: "both schemes", route: &warrenv1.Route{Scheme: both}, status: 200,
			taskHeader: map[string]string{"X-Forwarded-Proto": "http"}},
		{name: "only plain HTTP", route: &warrenv1.Route{Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP}, secure: true, status: 404},
		{name: "client cannot forge forwarded headers", route: &warrenv1.Route{Scheme: both}, status: 200,
			header: map[string]string{"X-Forwarded-For": "192.0.2.1", "X-Forwarded-Proto": "https", "X-Forwarded-Host": "evil.test",
				"X-Real-Ip": "192.0.2.1", "Forwarded": "for=192.0.2.1", "X-Forwarded-Prefix": "/evil", "X-Forwarded-Port": "1",
				"X-Original-URL": "/admin", "X-Rewrite-URL": "/admin"},
			taskHeader: map[string]string{"X-Forwarded-For": "127.0.0.1", "X-Forwarded-Proto": "http", "X-Forwarded-Host": "shop.test",
				"X-Real-Ip": "127.0.0.1", "Forwarded": "", "X-Forwarded-Prefix": "", "X-Forwarded-Port": "",
				"X-Original-URL": "", "X-Rewrite-URL": ""}},
		{name: "request id", route: &warrenv1.Route{Scheme: both}, status: 200,
			header: map[string]string{"X-Request-Id": "abc"}, taskHeader: map[string]string{"X-Request-Id": "abc"}},
		{name: "path", route: &warrenv1.Route{Scheme: both, Path: "/v1"}, path: "/v1/users", status: 200},
		{name: "path ends at a slash", route: &warrenv1.Route{Scheme: both, Path: "/v1"}, path: "/v1beta", status: 404},
		{name: "strip path", route: &warrenv1.Route{Scheme: both, Path: "/v1", StripPath: true}, path: "/v1/a%2Fb?q=/v1", uri: "/a%2Fb?q=/v1", status: 200,
			taskHeader: map[string]string{"X-Forwarded-Prefix": "/v1"}},
		{name: "strip whole path", route: &warrenv1.Route{Scheme: both, Path: "/v1/", StripPath: true}, path: "/v1", uri: "/", status: 200},
		{name: "request headers", route: &warrenv1.Route{Scheme: both, RequestHeaders: map[string]string{"x-env": "{test}", "Cookie": ""}}, status: 200,
			header: map[string]string{"Cookie": "a=b", "X-Env": "client"}, taskHeader: map[string]string{"X-Env": "{test}", "Cookie": ""}},
		{name: "response headers", route: &warrenv1.Route{Scheme: both, ResponseHeaders: map[string]string{"x-powered-by": "", "X-Frame-Options": "DENY"}}, status: 200,
			responseHeader: map[string]string{"X-Powered-By": "", "X-Frame-Options": "DENY"}},
		{name: "auth without login", route: &warrenv1.Route{Scheme: both, AuthSecret: "staff"}, status: 401,
			responseHeader: map[string]string{"WWW-Authenticate": `Basic realm="shop.test", charset="UTF-8"`}},
		{name: "auth from secret", route: &warrenv1.Route{Scheme: both, AuthSecret: "staff"}, status: 200, header: login("anna", "secret")},
		{name: "auth with wrong password", route: &warrenv1.Route{Scheme: both, AuthSecret: "staff"}, status: 401, header: login("anna", "Secret")},
		{name: "auth with unknown user", route: &warrenv1.Route{Scheme: both, AuthSecret: "staff"}, status: 401, header: login("otto", "secret")},
		{name: "auth with missing secret", route: &warrenv1.Route{Scheme: both, AuthSecret: "missing"}, status: 503, header: login("anna", "secret")},
		{name: "auth with certificate as secret", route: &warrenv1.Route{Scheme: both, AuthSecret: "certificate"}, status: 401, header: login("anna", "secret")},
		{name: "auth with inline users", status: 200, header: login("otto", "secret"),
			route: &warrenv1.Route{Scheme: both, AuthUsers: []string{"otto:$apr1$lZL6V/ci$PR6QJXkRFUzdUuaYcwrI//"}}},
		{name: "allowed client", route: &warrenv1.Route{Scheme: both, Allow: []string{"2001:db8::1", "127.0.0.0/8"}}, status: 200},
		{name: "other client", route: &warrenv1.Route{Scheme: both, Allow: []string{"192.0.2.1"}}, status: 403},
		{name: "invalid range allows nobody", route: &warrenv1.Route{Scheme: both, Allow: []string{"localhost"}}, status: 403},
		{name: "largest body", route: &warrenv1.Route{Scheme: both, MaxBodyBytes: 10}, method: "POST", body: strings.NewReader("0123456789"), status: 200},
		{name: "too large body", route: &warrenv1.Route{Scheme: both, MaxBodyBytes: 10}, method: "POST", body: strings.NewReader("0123456789a"), status: 413},
		{name: "too large body without length", route: &warrenv1.Route{Scheme: both, MaxBodyBytes: 10}, method: "POST",
			body: io.MultiReader(strings.NewReader("01234567"), strings.NewReader("89abc")), status: 413},
		{name: "other host", route: &warrenv1.Route{Scheme: both, Host: "other.test"}, status: 404},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.route.Host == "" {
				c.route.Host = "shop.test"
			}
			in.Apply(&warrenv1.IngressUpdate{
				Full: true,
				Files: []*warrenv1.SharedFile{
					{Name: "secret/staff", Content: []byte(secretUsers)},
					{Name: "secret/certificate", Content: []byte("-----BEGIN CERTIFICATE-----\n")},
				},
				Services: []*warrenv1.WebService{{ServiceId: "shop", Routes: []*warrenv1.Route{c.route}, Groups: []*warrenv1.WebTaskGroup{webGroup(1, task)}}},
			})
			server := in.plain.URL
			if c.secure {
				server = in.secure.URL
			}
			if c.path == "" {
				c.path = "/"
			}
			r, err := http.NewRequestWithContext(t.Context(), c.method, server+c.path, c.body)
			if err != nil {
				t.Fatal(err)
			}
			r.Host = "shop.test"
			for name, value := range c.header {
				r.Header.Set(name, value)
			}
			response, err := in.client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			text, err := io.ReadAll(response.Body)
			if err != nil {
				t.Fatal(err)
			}
			if response.StatusCode != c.status {
				t.Errorf("status %d, want %d: %s", response.StatusCode, c.status, text)
			}
			if observed := <-in.observed; observed.Status != c.status || observed.SentBytes != int64(len(text)) || observed.ID == "" || observed.RequestHost != "shop.test" || (observed.Problem != "") != (c.status >= 500) {
				t.Errorf("observed %+v for status %d with %d bytes", observed, c.status, len(text))
			}
			for name, value := range c.responseHeader {
				if got := response.Header.Get(name); got != value {
					t.Errorf("response header %s: %q, want %q", name, got, value)
				}
			}
			if c.status != http.StatusOK {
				if strings.Contains(string(text), "127.0.0.1") || strings.Contains(string(text), "task1") {
					t.Errorf("the page names internal things: %s", text)
				}
				return
			}
			var task seen
			if err := json.Unmarshal(text, &task); err != nil {
				t.Fatal(err)
			}
			if c.uri == "" {
				c.uri = c.path
			}
			if task.Host != "shop.test" || task.URI != c.uri {
				t.Errorf("the task received %s%s, want shop.test%s", task.Host, task.URI, c.uri)
			}
			for name, value := range c.taskHeader {
				if got := strings.Join(task.Header.Values(name), "|"); got != value {
					t.Errorf("the task received %s: %q, want %q", name, got, value)
				}
			}
		})
	}
}

func login(user, password string) map[string]string {
	r := &http.Request{Header: http.Header{}}
	r.SetBasicAuth(user, password)
	return map[string]string{"Authorization": r.Header.Get("Authorization")}
}

func TestStickyCookieKeepsClientOnSameTask(t *testing.T) {
	in := newIngress(t)
	var tasks []*warrenv1.WebTask
	for _, id := range []string{"a", "b", "c", "d"} {
		_, task := startTask(t, id, name(id))
		tasks = append(tasks, task)
	}
	apply := func(tasks ...*warrenv1.WebTask) {
		in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
			ServiceId: "shop", Routes: []*warrenv1.Route{{Host: "shop.test", Sticky: true}},
			Groups: []*warrenv1.WebTaskGroup{webGroup(1, tasks...)},
		}}})
	}
	apply(tasks...)
	var cookie *http.Cookie
	get := func() (string, *http.Cookie) {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, in.secure.URL, nil)
		r.Host = "shop.test"
		if cookie != nil {
			r.AddCookie(&http.Cookie{Name: cookie.Name, Value: cookie.Value})
		}
		response, err := in.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		for _, c := range response.Cookies() {
			return string(text), c
		}
		return string(text), nil
	}
	first, cookie := get()
	if cookie == nil || !cookie.HttpOnly || !cookie.Secure || cookie.SameSite != http.SameSiteLaxMode || cookie.Path != "/" {
		t.Fatalf("cookie %+v", cookie)
	}
	for range 20 {
		if task, again := get(); task != first || again != nil {
			t.Fatalf("task %s with the cookie of %s; new cookie: %v", task, first, again)
		}
	}
	var others []*warrenv1.WebTask
	for _, task := range tasks {
		if task.TaskId != first {
			others = append(others, task)
		}
	}
	apply(others...)
	if task, next := get(); task == first || next == nil || next.Value == cookie.Value {
		t.Errorf("task %s with cookie %v after %s was withdrawn", task, next, first)
	}
}

// Clients that reuse their connections must not notice when tasks are added or withdrawn.
func TestWithdrawingTasksFailsNoRequests(t *testing.T) {
	t.Parallel()
	in := newIngress(t)
	type running struct {
		server    *httptest.Server
		web       *warrenv1.WebTask
		withdrawn atomic.Bool
	}
	var late atomic.Int64
	start := func(id string) *running {
		r := &running{}
		r.server, r.web = startTask(t, id, func(w http.ResponseWriter, _ *http.Request) {
			if r.withdrawn.Load() {
				late.Add(1)
			}
			_, _ = io.WriteString(w, id)
		})
		return r
	}
	tasks := []*running{start("0"), start("1")}
	publish := func() {
		var web []*warrenv1.WebTask
		for _, r := range tasks {
			web = append(web, r.web)
		}
		in.setTasks(web...)
	}
	publish()
	stop := make(chan struct{})
	var clients sync.WaitGroup
	var requests atomic.Int64
	for i := range 8 {
		clients.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				method := []string{http.MethodGet, http.MethodPost}[i%2]
				if status, text := in.do(t, method, "shop.test", "/", nil); status != http.StatusOK {
					t.Errorf("%s: %d %s", method, status, text)
					return
				}
				requests.Add(1)
			}
		})
	}
	for i := range 20 {
		before := requests.Load()
		old := tasks[0]
		known := in.task(old.web.GetTaskId())
		tasks = append(tasks[1:], start(strconv.Itoa(i+2)))
		publish()
		// Requests that had chosen the task before may still arrive.
		for known.running.Load() > 0 {
			<-in.observed
		}
		old.withdrawn.Store(true)
		old.server.Config.SetKeepAlivesEnabled(false)
		_ = old.server.Config.Shutdown(context.Background())
		for requests.Load() < before+20 && !t.Failed() {
			<-in.observed
		}
	}
	close(stop)
	clients.Wait()
	if late.Load() > 0 {
		t.Errorf("%d requests reached withdrawn tasks", late.Load())
	}
}

func TestMovingRouteFailsNoRequests(t *testing.T) {
	t.Parallel()
	in := newIngress(t)
	_, a := startTask(t, "a", name("a"))
	_, b := startTask(t, "b", name("b"))
	move := func(to string) {
		services := []*warrenv1.WebService{{ServiceId: "a", Groups: []*warrenv1.WebTaskGroup{webGroup(1, a)}}, {ServiceId: "b", Groups: []*warrenv1.WebTaskGroup{webGroup(1, b)}}}
		u := &warrenv1.IngressUpdate{}
		for _, s := range services {
			if s.ServiceId == to {
				s.Routes = []*warrenv1.Route{{Host: "shop.test", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP}}
				u.Services = append(u.Services, s)
			} else {
				u.RemovedServices = append(u.RemovedServices, s.ServiceId) // it has no other route
			}
		}
		in.Apply(u)
	}
	move("a")
	stop := make(chan struct{})
	var clients sync.WaitGroup
	for range 4 {
		clients.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if status, text := in.do(t, http.MethodPost, "shop.test", "/", nil); status != http.StatusOK {
					t.Errorf("%d %s", status, text)
					return
				}
			}
		})
	}
	for i := range 100 {
		to := []string{"b", "a"}[i%2]
		move(to)
		if _, got := in.get(t, "shop.test", "/"); got != to {
			t.Errorf("service %s answers after the route has moved to %s", got, to)
		}
	}
	close(stop)
	clients.Wait()
}
