package dashboard_test

import (
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/coder/websocket"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/identityprovider"
	"github.com/cuemby/warren/test/simcluster"
)

const (
	viewer   = warrenv1.Role_ROLE_VIEWER
	operator = warrenv1.Role_ROLE_OPERATOR

	host       = "ops.example.com"
	getCluster = "/api/warren.v1.ClusterService/GetCluster"
)

// team is a cluster with a dashboard, and an identity provider that knows one person, anna.
type team struct {
	*testing.T
	cluster  *simcluster.Cluster
	provider *identityprovider.Provider
}

func newTeam(t *testing.T, roles map[string]warrenv1.Role) *team {
	t.Helper()
	server := httptest.NewUnstartedServer(nil)
	issuer := "http://" + server.Listener.Addr().String()
	provider, err := identityprovider.New(issuer)
	if err != nil {
		t.Fatal(err)
	}
	server.Config.Handler = provider
	server.Start()
	t.Cleanup(server.Close)
	provider.Set("anna", "ops")
	all := &team{t, simcluster.Start(t), provider}
	all.configure(identityprovider.ClientSecret, func(d *warrenv1.DashboardSettings) {
		d.Host, d.Issuer, d.ClientId, d.Roles = host, issuer, identityprovider.ClientID, roles
	})
	return all
}

func (t *team) spec() *warrenv1.ClusterSpec {
	t.Helper()
	res, err := t.cluster.Client.Cluster.GetCluster(t.Context(), &warrenv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return proto.CloneOf(res.GetCluster().GetSpec())
}

// configure changes the settings of the dashboard. The client secret stays if `secret` is empty.
func (t *team) configure(secret string, change func(*warrenv1.DashboardSettings)) {
	t.Helper()
	spec := t.spec()
	if spec.Dashboard == nil {
		spec.Dashboard = &warrenv1.DashboardSettings{}
	}
	change(spec.Dashboard)
	if _, err := t.cluster.Client.Cluster.UpdateCluster(t.Context(), &warrenv1.UpdateClusterRequest{Spec: spec, OidcClientSecret: []byte(secret)}); err != nil {
		t.Fatal(err)
	}
}

// browser returns a client that keeps cookies, and finds the manager under every host name.
func (t *team) browser() *http.Client {
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	client := t.cluster.HTTPS(t, nil)
	client.Jar = jar
	return client
}

// answer is a response whose body was read.
type answer struct {
	*http.Response
	text string
}

func (t *team) send(c *http.Client, r *http.Request) answer {
	t.Helper()
	res, err := c.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer{res, string(text)}
}

// open opens an address as a person does.
func (t *team) open(c *http.Client, address string) answer {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
	if err != nil {
		t.Fatal(err)
	}
	return t.send(c, r)
}

// call makes a call as the page does, with additional headers.
func (t *team) call(c *http.Client, path, body string, header http.Header) answer {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+host+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	maps.Copy(r.Header, header)
	return t.send(c, r)
}

func (t *team) expect(what string, got answer, status int, texts ...string) {
	t.Helper()
	if got.StatusCode != status {
		t.Errorf("%s: got %s, want %d:\n%s", what, got.Status, status, got.text)
	}
	for _, text := range texts {
		if !strings.Contains(got.text, text) {
			t.Errorf("%s: %q is missing in:\n%s", what, text, got.text)
		}
	}
}

func TestSessionFollowsRoles(t *testing.T) {
	c := newTeam(t, nil)
	anna := c.browser()
	c.expect("no group has a role", c.open(anna, "https://"+host), http.StatusForbidden, "anna has no role", "warrenctl cluster update --oidc-role")
	c.expect("no session", c.call(anna, getCluster, "{}", nil), http.StatusUnauthorized)

	c.configure("", func(d *warrenv1.DashboardSettings) { d.Roles = map[string]warrenv1.Role{"ops": viewer} })
	c.expect("a viewer", c.open(anna, "https://"+host), http.StatusOK)
	c.expect("a viewer reads", c.call(anna, getCluster, "{}", nil), http.StatusOK, host)
	create := func() answer {
		return c.call(anna, "/api/warren.v1.NetworkService/CreateNetwork", `{"spec":{"name":"blue"}}`, nil)
	}
	c.expect("a viewer changes something", create(), http.StatusForbidden)
	c.configure("", func(d *warrenv1.DashboardSettings) { d.Roles["ops"] = operator })
	c.expect("the group has become operator", create(), http.StatusOK)
	c.configure("", func(d *warrenv1.DashboardSettings) { delete(d.Roles, "ops") })
	c.expect("the group has lost its role", c.call(anna, getCluster, "{}", nil), http.StatusUnauthorized)
}

// Open pages also end when an administrator ends all sessions, or takes the role from a group.
func TestStreamEndsWithSession(t *testing.T) {
	for what, change := range map[string]func(*team){
		"role":          func(c *team) { c.configure("", func(d *warrenv1.DashboardSettings) { d.Roles["ops"] = operator }) },
		"client secret": func(c *team) { c.configure(identityprovider.ClientSecret, func(*warrenv1.DashboardSettings) {}) },
	} {
		t.Run(what, func(t *testing.T) {
			c := newTeam(t, map[string]warrenv1.Role{"ops": viewer})
			anna := c.browser()
			c.expect("sign in", c.open(anna, "https://"+host), http.StatusOK)
			socket, _, err := websocket.Dial(t.Context(), "wss://"+host+"/api/warren.v1.OverviewService/WatchOverview", &websocket.DialOptions{HTTPClient: anna}) //nolint:bodyclose // Dial does it
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = socket.CloseNow() }()
			socket.SetReadLimit(-1)
			if err := socket.Write(t.Context(), websocket.MessageBinary, nil); err != nil {
				t.Fatal(err)
			}
			if kind, text, err := socket.Read(t.Context()); err != nil || kind != websocket.MessageBinary {
				t.Fatalf("no first message: %q, %v", text, err)
			}
			change(c)
			if err := c.cluster.Join(t.Context(), "m1"); err != nil { // the page would show this
				t.Fatal(err)
			}
			for {
				kind, text, err := socket.Read(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if kind == websocket.MessageText {
					if !strings.Contains(string(text), "unauthenticated") {
						t.Errorf("the stream ended with %s", text)
					}
					break
				}
				if strings.Contains(string(text), "m1") {
					t.Fatal("the page has received the new node")
				}
			}
		})
	}
}

func TestStreamWithoutSignInAcceptsOnlySmallMessages(t *testing.T) {
	c := newTeam(t, map[string]warrenv1.Role{"ops": viewer})
	address := "wss://" + host + "/api/warren.v1.OverviewService/WatchOverview"
	socket, _, err := websocket.Dial(t.Context(), address, &websocket.DialOptions{HTTPClient: c.browser()}) //nolint:bodyclose // Dial does it
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = socket.CloseNow() }()
	if err := socket.Write(t.Context(), websocket.MessageBinary, make([]byte, 17<<10)); err != nil {
		t.Fatal(err)
	}
	if _, text, err := socket.Read(t.Context()); websocket.CloseStatus(err) != websocket.StatusMessageTooBig {
		t.Errorf("got %q and %v, want the status that the message is too big", text, err)
	}
}

func TestSessionCookies(t *testing.T) {
	c := newTeam(t, map[string]warrenv1.Role{"ops": viewer})
	anna, found := c.browser(), map[string]bool{}
	anna.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		for _, cookie := range r.Response.Cookies() {
			name := strings.TrimRight(cookie.Name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567")
			found[name] = true
			if !strings.HasPrefix(name, "__Host-") || !cookie.Secure || cookie.Path != "/" || cookie.Domain != "" || cookie.SameSite != http.SameSiteLaxMode ||
				!cookie.HttpOnly && name != "__Host-warren-user" && cookie.MaxAge > 0 {
				t.Errorf("unsafe cookie: %s", cookie)
			}
			if strings.Contains(cookie.Value, "ops") {
				t.Errorf("the cookie is not encrypted: %s", cookie)
			}
		}
		return nil
	}
	c.expect("sign in", c.open(anna, "https://"+host), http.StatusOK)
	if len(found) != 3 {
		t.Errorf("found the cookies %v", found)
	}
	c.expect("session at another host", c.open(anna, "https://m1"), http.StatusForbidden, "Your browser has shown no certificate")
	other := c.browser()
	session := http.Header{}
	for _, cookie := range anna.Jar.Cookies(&url.URL{Scheme: "https", Host: host}) {
		session.Add("Cookie", cookie.Name+"="+cookie.Value)
	}
	c.expect("a copied session", c.call(other, getCluster, "{}", session), http.StatusOK)
	swapped := http.Header{"Cookie": {strings.Replace(strings.Join(session["Cookie"], "; "), "__Host-warren-session=", "__Host-warren-session=A", 1)}}
	c.expect("a changed session", c.call(other, getCluster, "{}", swapped), http.StatusUnauthorized)
}

func TestOtherSitesCannotUseSession(t *testing.T) {
	c := newTeam(t, map[string]warrenv1.Role{"ops": operator})
	anna := c.browser()
	c.expect("sign in", c.open(anna, "https://"+host), http.StatusOK)
	const other = "https://blog.example.com"
	for _, header := range []http.Header{{"Origin": {other}}, {"Sec-Fetch-Site": {"same-site"}}, {"Sec-Fetch-Site": {"cross-site"}}} {
		c.expect("a call from another site", c.call(anna, getCluster, "{}", header), http.StatusForbidden)
		c.expect("a sign-out from another site", c.call(anna, "/sign-out", "", header), http.StatusForbidden)
	}
	_, res, err := websocket.Dial(t.Context(), "wss://"+host+"/api/warren.v1.OverviewService/WatchOverview", //nolint:bodyclose // Dial does it
		&websocket.DialOptions{HTTPClient: anna, HTTPHeader: http.Header{"Origin": {other}}})
	if err == nil || res.StatusCode != http.StatusForbidden {
		t.Errorf("another site has opened a WebSocket: %v, %v", res, err)
	}
	c.expect("a link to the sign-out", c.open(anna, "https://"+host+"/sign-out"), http.StatusOK)
	c.expect("the session continues", c.call(anna, getCluster, "{}", nil), http.StatusOK)
	c.expect("sign out", c.call(anna, "/sign-out", "", nil), http.StatusOK, "You have signed out")
	c.expect("no session", c.call(anna, getCluster, "{}", nil), http.StatusUnauthorized)
}

func TestSignInReturnsToView(t *testing.T) {
	c := newTeam(t, map[string]warrenv1.Role{"ops": viewer})
	for path, want := range map[string]string{
		"/services/web?tab=logs&q=a%26b":  "/services/web?tab=logs&q=a%26b",
		"//evil.example.com/":             "/evil.example.com",
		"/%2Fevil.example.com":            "/evil.example.com",
		`/%5Cevil.example.com`:            "/%5Cevil.example.com",
		"/x?" + strings.Repeat("a", 5000): "/",
	} {
		got := c.open(c.browser(), "https://"+host+path)
		if got.StatusCode != http.StatusOK || got.Request.URL.String() != "https://"+host+want {
			t.Errorf("%s leads to %s: %s", path, got.Request.URL, got.Status)
		}
	}
}

// Somebody who sends a link with an own code must not sign others in.
func TestSignInOnlyInSameBrowser(t *testing.T) {
	c := newTeam(t, map[string]warrenv1.Role{"ops": viewer})
	anna, link := c.browser(), ""
	anna.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		if r.URL.Path == "/sign-in/callback" {
			link = r.URL.String()
			return http.ErrUseLastResponse
		}
		return nil
	}
	c.open(anna, "https://"+host)
	c.expect("another browser", c.open(c.browser(), link), http.StatusBadRequest, "began in another browser")
	c.expect("no code", c.open(anna, "https://"+host+"/sign-in/callback"), http.StatusBadRequest)
	anna.CheckRedirect = nil
	c.expect("the same browser", c.open(anna, link), http.StatusOK)
	c.expect("the same link again", c.open(anna, link), http.StatusBadRequest)
}

func TestUntrustedTokens(t *testing.T) {
	c := newTeam(t, map[string]warrenv1.Role{"ops": viewer})
	for claim, value := range map[string]any{"nonce": "of another sign-in", "aud": "another client", "iss": "https://id.example.com", "exp": 1, "sub": ""} {
		c.provider.SetClaims("anna", map[string]any{"groups": []string{"ops"}, claim: value})
		anna := c.browser()
		c.expect("wrong "+claim, c.open(anna, "https://"+host), http.StatusBadGateway, "You cannot sign in at the moment")
		c.expect("no session", c.call(anna, getCluster, "{}", nil), http.StatusUnauthorized)
	}
}

func TestGroupClaims(t *testing.T) {
	const mail = "anna@example.com"
	c := newTeam(t, map[string]warrenv1.Role{"ops": viewer, mail: viewer})
	for _, test := range []struct {
		what, claim     string
		token, userInfo map[string]any
		status          int
	}{
		{"list", "", map[string]any{"groups": []string{"x", "ops"}}, nil, http.StatusOK},
		{"text", "", map[string]any{"groups": "ops"}, nil, http.StatusOK},
		{"not in the ID token", "", nil, map[string]any{"groups": []string{"ops"}}, http.StatusOK},
		{"about another person", "", nil, map[string]any{"groups": []string{"ops"}, "sub": "vera"}, http.StatusBadGateway},
		{"none", "", nil, nil, http.StatusForbidden},
		{"other claim", "roles", map[string]any{"roles": []string{"ops"}}, nil, http.StatusOK},
		{"the wrong claim", "roles", map[string]any{"groups": []string{"ops"}}, nil, http.StatusForbidden},
		{"verified address", "email", map[string]any{"email": mail, "email_verified": true}, nil, http.StatusOK},
		{"unverified address", "email", map[string]any{"email": mail, "email_verified": false}, nil, http.StatusForbidden},
		{"address of unknown state", "email", map[string]any{"email": mail}, nil, http.StatusForbidden},
	} {
		c.configure("", func(d *warrenv1.DashboardSettings) { d.GroupsClaim = test.claim })
		c.provider.SetClaims("anna", test.token)
		c.provider.SetDetails("anna", test.userInfo)
		c.expect(test.what, c.open(c.browser(), "https://"+host), test.status)
	}
}

// Names and groups come from the identity provider, where people may choose them.
func TestNamesStayText(t *testing.T) {
	c := newTeam(t, nil)
	c.provider.SetClaims("anna", map[string]any{"preferred_username": "<script>alert(1)</script>", "groups": []string{"x'; reboot; '"}})
	got := c.open(c.browser(), "https://"+host)
	c.expect("no role", got, http.StatusForbidden, "&lt;script&gt;", `--oidc-role &#39;x&#39;\&#39;&#39;; reboot; &#39;\&#39;&#39;=viewer&#39;`)
	if strings.Contains(got.text, "<script") {
		t.Errorf("the page contains a script:\n%s", got.text)
	}
}

func TestClientSecretStaysSecret(t *testing.T) {
	c := newTeam(t, map[string]warrenv1.Role{"ops": warrenv1.Role_ROLE_ADMIN})
	anna := c.browser()
	c.expect("sign in", c.open(anna, "https://"+host), http.StatusOK)
	for _, path := range []string{getCluster, "/api/warren.v1.SecretService/ListSecrets"} {
		got := c.call(anna, path, "{}", nil)
		c.expect(path, got, http.StatusOK)
		if strings.Contains(got.text, identityprovider.ClientSecret) {
			t.Errorf("%s returns the client secret", path)
		}
	}

	// Whoever may change the settings must not send the secret to another server.
	spec := c.spec()
	spec.Dashboard.Issuer = "https://id.example.com"
	text, err := protojson.Marshal(&warrenv1.UpdateClusterRequest{Spec: spec})
	if err != nil {
		t.Fatal(err)
	}
	c.expect("another provider", c.call(anna, "/api/warren.v1.ClusterService/UpdateCluster", string(text), nil), http.StatusBadRequest, "client secret")

	c.configure("wrong", func(*warrenv1.DashboardSettings) {})
	got := c.open(c.browser(), "https://"+host)
	c.expect("wrong secret", got, http.StatusBadGateway)
	if strings.Contains(got.text, "wrong") || strings.Contains(got.text, "invalid") {
		t.Errorf("people see details of the fault:\n%s", got.text)
	}
}

func TestDashboardTurnedOff(t *testing.T) {
	c := newTeam(t, map[string]warrenv1.Role{"ops": viewer})
	anna := c.browser()
	c.expect("sign in", c.open(anna, "https://"+host), http.StatusOK)
	spec := c.spec()
	spec.Dashboard = nil
	if _, err := c.cluster.Client.Cluster.UpdateCluster(t.Context(), &warrenv1.UpdateClusterRequest{Spec: spec}); err != nil {
		t.Fatal(err)
	}
	c.expect("turned off", c.open(anna, "https://"+host), http.StatusForbidden, "Your browser has shown no certificate")
	secrets, err := c.cluster.Client.Secrets.ListSecrets(t.Context(), &warrenv1.ListSecretsRequest{})
	if text, _ := json.Marshal(secrets); err != nil || strings.Contains(string(text), "dashboard") {
		t.Errorf("the client secret still exists: %s, %v", text, err)
	}
}

// Tasks have the rights of the user whom their revision names.
func TestPersonNamedRootIsNotRoot(t *testing.T) {
	c := newTeam(t, map[string]warrenv1.Role{"ops": operator})
	c.provider.SetClaims("anna", map[string]any{"preferred_username": "root", "groups": []string{"ops"}})
	anna := c.browser()
	c.expect("sign in", c.open(anna, "https://"+host), http.StatusOK)
	const service = `{"spec":{"name":"tool","replicated":{"replicas":1},"task":{"container":{"image":"app:1"}}}}`
	c.expect("create", c.call(anna, "/api/warren.v1.ServiceService/CreateService", service, nil), http.StatusOK, `"oidc:root"`)
}
