package caller

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	agent   = warrenv1.Role_ROLE_AGENT
	manager = warrenv1.Role_ROLE_MANAGER
	admin   = warrenv1.Role_ROLE_ADMIN
	nobody  = warrenv1.Role_ROLE_ANONYMOUS
)

func newCA(t *testing.T) *pki.CA {
	t.Helper()
	ca, err := pki.NewCA("c1", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func credentials(t *testing.T, ca *pki.CA, role warrenv1.Role, name string, life time.Duration, roots ...[]byte) *pki.Credentials {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, err := ca.Issue(&key.PublicKey, pki.Identity{Cluster: "c1", Role: role, Name: name}, life, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c, err := pki.New(key, der, append([][]byte{ca.Certificate.Raw}, roots...), nil)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// server is a TLS server that answers every request, and stores the caller of the latest request.
type server struct {
	*httptest.Server
	holder *pki.Holder
	seen   Caller
}

func serve(t *testing.T, mine *pki.Credentials) *server {
	t.Helper()
	s := &server{holder: pki.NewHolder(mine)}
	s.Server = httptest.NewUnstartedServer(Identify(s.holder, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { s.seen = From(r.Context()) })))
	s.Config.ConnContext, s.Config.ErrorLog = Connected, nil
	s.TLS = s.holder.ServerConfig()
	s.EnableHTTP2 = true
	s.StartTLS()
	t.Cleanup(s.Close)
	return s
}

// client returns an HTTP client that uses these credentials, and accepts the certificate of any
// server.
func client(t *testing.T, c *pki.Credentials) *http.Client {
	t.Helper()
	config := &tls.Config{InsecureSkipVerify: true}
	if c != nil {
		config.GetClientCertificate = pki.NewHolder(c).ClientConfig().GetClientCertificate
	}
	transport := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// call sends a request and returns the caller that the server has identified.
func (s *server) call(t *testing.T, c *http.Client, edits ...func(http.Header)) Caller {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, edit := range edits {
		edit(req.Header)
	}
	res, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	io.Copy(io.Discard, res.Body)
	res.Body.Close()
	return s.seen
}

func TestIdentifyCallerByCertificate(t *testing.T) {
	ca := newCA(t)
	s := serve(t, credentials(t, ca, manager, "m1", time.Hour))
	mine := credentials(t, ca, agent, "a1", time.Hour)
	got := s.call(t, client(t, mine))
	if got.Role != agent || got.Name != "a1" || got.Local || got.Addr == "" || got.Via != "" || got.Refused != nil ||
		got.Issuer != pki.Digest(ca.Certificate) || !got.Expires.Equal(mine.NotAfter()) || string(got.Key) != string(pki.KeyDigest(mine.Certificate())) {
		t.Errorf("identified as %+v", got)
	}
	if got.String() != "agent a1" {
		t.Errorf("called %q", got)
	}
}

func TestCallerWithInvalidCertificateIsAnonymous(t *testing.T) {
	ca := newCA(t)
	s := serve(t, credentials(t, ca, manager, "m1", time.Hour))
	for _, c := range []struct {
		name  string
		shows *pki.Credentials
		why   error
	}{
		{"nothing", nil, nil},
		{"certificate of another CA", credentials(t, newCA(t), admin, "root", time.Hour), pki.ErrForeign},
		{"expired certificate", credentials(t, ca, admin, "root", -time.Minute), pki.ErrExpired},
	} {
		got := s.call(t, client(t, c.shows))
		if got.Role != nobody || got.Name != "" || !errors.Is(got.Refused, c.why) || (c.why == nil) != (got.Refused == nil) {
			t.Errorf("a caller with %s is identified as %+v", c.name, got)
		}
	}
}

// The CA is replaced while a connection is open, for example because the CA's key was stolen. Then
// the old certificate of the caller must no longer be accepted on this connection.
func TestCallerLosesAccessAfterCARemoved(t *testing.T) {
	old, next := newCA(t), newCA(t)
	s := serve(t, credentials(t, next, manager, "m1", time.Hour, old.Certificate.Raw))
	c := client(t, credentials(t, old, agent, "a1", time.Hour))
	if got := s.call(t, c); got.Name != "a1" || got.Issuer != pki.Digest(old.Certificate) {
		t.Fatalf("with the first CA: %+v", got)
	}
	s.holder.Set(credentials(t, next, manager, "m1", time.Hour))
	if got := s.call(t, c); got.Role != nobody || !errors.Is(got.Refused, pki.ErrForeign) {
		t.Errorf("after the CA was replaced: %+v", got)
	}
	// If the server trusts the old CA again, it also accepts the caller's certificate again, on the
	// same connection.
	s.holder.Set(credentials(t, next, manager, "m1", time.Hour, old.Certificate.Raw))
	if got := s.call(t, c); got.Name != "a1" {
		t.Errorf("with a certificate of the new CA: %+v", got)
	}
}

func TestCallerLosesAccessAfterCertificateExpires(t *testing.T) {
	ca := newCA(t)
	mine := credentials(t, ca, manager, "m1", time.Hour)
	shown := credentials(t, ca, agent, "a1", time.Minute)
	near, far := net.Pipe()
	defer near.Close()
	c := &connection{conn: far}
	state := &tls.ConnectionState{PeerCertificates: append([]*x509.Certificate{shown.Certificate()}, shown.Roots()...)}
	now := time.Now()
	if got := c.identify(mine, state, now); got.Name != "a1" {
		t.Fatalf("before the certificate expires: %+v", got)
	}
	got := c.identify(mine, state, now.Add(time.Hour))
	if got.Role != nobody || !errors.Is(got.Refused, pki.ErrExpired) || got.ExpiredNode != "a1" || string(got.Key) != string(pki.KeyDigest(shown.Certificate())) {
		t.Errorf("an hour later: %+v", got)
	}
	// The server's clock was an hour ahead and has been corrected, so the certificate is valid
	// again.
	if got := c.identify(mine, state, now); got.Name != "a1" {
		t.Errorf("after the clock was set back: %+v", got)
	}
}

func TestCallerAcceptedWhenCertificateBecomesValid(t *testing.T) {
	ca := newCA(t)
	mine, shown := credentials(t, ca, manager, "m1", 24*time.Hour), credentials(t, ca, agent, "a1", 24*time.Hour)
	near, far := net.Pipe()
	defer near.Close()
	c := &connection{conn: far}
	state := &tls.ConnectionState{PeerCertificates: append([]*x509.Certificate{shown.Certificate()}, shown.Roots()...)}
	now := time.Now()
	if got := c.identify(mine, state, now.Add(-2*time.Hour)); !errors.Is(got.Refused, pki.ErrNotYetValid) {
		t.Errorf("before the certificate is valid: %+v", got)
	}
	if got := c.identify(mine, state, now); got.Name != "a1" {
		t.Errorf("when the certificate is valid: %+v", got)
	}
}

func TestForwardedCallerAcceptedOnlyFromManagers(t *testing.T) {
	ca := newCA(t)
	s := serve(t, credentials(t, ca, manager, "m1", time.Hour))
	root := Caller{Role: admin, Name: "root", Local: true}
	claim := func(h http.Header) { Forward(h, root) }
	if got := s.call(t, client(t, credentials(t, ca, manager, "m2", time.Hour)), claim); got.Role != admin || !got.Local || got.Via != "m2" {
		t.Errorf("the caller behind a manager is %+v", got)
	}
	for _, c := range []struct {
		shows *pki.Credentials
		role  warrenv1.Role
	}{
		{nil, nobody},
		{credentials(t, ca, agent, "a1", time.Hour), agent},
		{credentials(t, ca, admin, "ann", time.Hour), admin},
		{credentials(t, ca, manager, "m2", -time.Minute), nobody},
		{credentials(t, newCA(t), manager, "m2", time.Hour), nobody},
	} {
		if got := s.call(t, client(t, c.shows), claim); got.Role != c.role || got.Local || got.Via != "" || got.Name == "root" {
			t.Errorf("a %s that claims to be root is %+v", pki.RoleName(c.role), got)
		}
	}
}

func TestForwardedCallReplacesCallerHeader(t *testing.T) {
	h := http.Header{}
	h.Add("Warren-Caller", "claimed")
	h.Add("warren-caller", "claimed again")
	Forward(h, Caller{Role: agent, Name: "a1"})
	if got := h.Values(header); len(got) != 1 {
		t.Errorf("the header is %v", got)
	}
	if got, ok := forwardedCaller(h, "m2"); !ok || got.Name != "a1" || got.Role != agent {
		t.Errorf("received as %+v", got)
	}
}

func TestForwardedCallerRoundTrip(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		sent := Caller{
			Role: rapid.SampledFrom([]warrenv1.Role{agent, manager, admin, warrenv1.Role_ROLE_VIEWER, warrenv1.Role_ROLE_OPERATOR}).Draw(rt, "role"),
			Name: rapid.StringN(1, 60, 200).Draw(rt, "name"), Local: rapid.Bool().Draw(rt, "local"), Addr: rapid.StringN(0, 50, 200).Draw(rt, "addr"),
			Key: rapid.SliceOfN(rapid.Byte(), 1, 32).Draw(rt, "key"), Issuer: rapid.StringN(0, 52, 200).Draw(rt, "issuer"),
			Expires: time.Unix(rapid.Int64Range(0, 1e10).Draw(rt, "expires"), 0).UTC(),
			Subject: rapid.StringN(0, 50, 200).Draw(rt, "subject"), Group: rapid.StringN(0, 50, 200).Draw(rt, "group"), SignIn: rapid.StringN(0, 50, 200).Draw(rt, "sign-in"),
		}
		h := http.Header{}
		Forward(h, sent)
		got, ok := forwardedCaller(h, "m2")
		sent.Via = "m2"
		if !ok || got.Role != sent.Role || got.Name != sent.Name || got.Local != sent.Local || got.Addr != sent.Addr ||
			string(got.Key) != string(sent.Key) || got.Issuer != sent.Issuer || !got.Expires.Equal(sent.Expires) || got.Via != sent.Via ||
			got.Subject != sent.Subject || got.Group != sent.Group || got.SignIn != sent.SignIn {
			rt.Fatalf("sent %+v, got %+v", sent, got)
		}
	})
}

func TestForwardedCallerKeepsRefusalReason(t *testing.T) {
	for _, why := range []error{nil, pki.ErrExpired, pki.ErrNotYetValid, pki.ErrForeign, pki.ErrPinned, pki.ErrNone, errors.New("strange"), errors.New(strings.Repeat("x", 1<<20))} {
		h := http.Header{}
		Forward(h, Caller{Role: nobody, Refused: why, Addr: "10.0.0.1:5", ExpiredNode: "a1", Key: []byte("key")})
		got, ok := forwardedCaller(h, "m2")
		if !ok || got.Role != nobody || got.Addr != "10.0.0.1:5" || got.ExpiredNode != "a1" || string(got.Key) != "key" || (got.Refused == nil) != (why == nil) {
			t.Errorf("%v: received as %+v", why, got)
			continue
		}
		if why == nil {
			continue
		}
		if len(why.Error()) < maxReason && got.Refused.Error() != why.Error() {
			t.Errorf("%v: the reason is %q", why, got.Refused)
		}
		for _, kind := range kinds {
			if errors.Is(why, kind) != errors.Is(got.Refused, kind) {
				t.Errorf("%v: kind %v is missing or invented", why, kind)
			}
		}
	}
}

func TestCallerWithMalformedForwardHeaderIsAnonymous(t *testing.T) {
	text := func(v any) string {
		t.Helper()
		b, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		return base64.StdEncoding.EncodeToString(b)
	}
	for name, value := range map[string]string{
		"invalid base64": "{}", "invalid JSON": base64.StdEncoding.EncodeToString([]byte("{")), "missing role": text(forwarded{Name: "a"}),
		"unknown role": text(forwarded{Role: "god", Name: "a"}), "missing name": text(forwarded{Role: "admin", Local: true}),
		"too long": text(forwarded{Role: "admin", Name: strings.Repeat("a", maxHeader)}),
	} {
		if got, ok := forwardedCaller(http.Header{header: {value}}, "m2"); !ok || got.Role != nobody || got.Local || got.Via != "m2" {
			t.Errorf("%s: %+v, %v", name, got, ok)
		}
	}
	if got, ok := forwardedCaller(http.Header{}, "m2"); ok {
		t.Errorf("an empty header is read as %+v", got)
	}
}

func FuzzForwardedHeader(f *testing.F) {
	h := http.Header{}
	Forward(h, Caller{Role: admin, Name: "root", Local: true, Key: []byte{1}, Expires: time.Unix(1e9, 0)})
	f.Add(h.Get(header))
	Forward(h, Caller{Role: nobody, Refused: pki.ErrExpired})
	f.Add(h.Get(header))
	f.Fuzz(func(t *testing.T, value string) {
		got, ok := forwardedCaller(http.Header{header: {value}}, "m2")
		if ok == (value == "") || ok && got.Via != "m2" {
			t.Errorf("%q: %+v, %v", value, got, ok)
		}
		if ok && got.Role != nobody && (pki.RoleName(got.Role) == "" || got.Name == "") {
			t.Errorf("%q is read as a caller without a role or a name: %+v", value, got)
		}
	})
}

func TestIdentifyCallerOnUnixSocket(t *testing.T) {
	dir, err := os.MkdirTemp("", "caller") //nolint:usetesting // short: a socket's path has a hundred characters at most
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", filepath.Join(dir, "s"))
	if err != nil {
		t.Fatal(err)
	}
	seen := make(chan Caller, 1)
	s := &http.Server{ConnContext: Connected, Handler: Identify(pki.NewHolder(nil), http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		seen <- From(r.Context())
	}))}
	go s.Serve(l)
	t.Cleanup(func() { s.Close() })
	c := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(dir, "s"))
	}}}
	t.Cleanup(c.CloseIdleConnections)
	for range 2 {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://manager", nil)
		if err != nil {
			t.Fatal(err)
		}
		Forward(req.Header, Caller{Role: manager, Name: "m2"}) // the server ignores this header
		res, err := c.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, res.Body)
		res.Body.Close()
		if got := <-seen; got.Role != admin || !got.Local || got.Name == "" || got.Via != "" || !strings.HasSuffix(got.String(), "on the unix socket") {
			t.Errorf("identified as %+v", got)
		}
	}
}

func TestUnidentifiedCallerIsAnonymous(t *testing.T) {
	if got := From(t.Context()); got.Role != nobody {
		t.Errorf("%+v", got)
	}
	if got := identify(pki.NewHolder(nil), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)); got.Role != nobody {
		t.Errorf("%+v", got)
	}
}
