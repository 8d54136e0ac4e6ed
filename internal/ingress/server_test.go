package ingress

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"

	"github.com/quic-go/quic-go/http3"
	"golang.org/x/net/http2"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// startShop starts a process with a route for shop.internal, whose task is `handler`. It returns
// when the route has its certificate.
func startShop(t *testing.T, handler http.HandlerFunc) *process {
	t.Helper()
	task := httptest.NewServer(handler)
	t.Cleanup(task.Close)
	tcp := task.Listener.Addr().(*net.TCPAddr)
	a := startAgent(t, &warrenv1.WebService{
		ServiceId: "s1", ServiceName: "shop",
		Routes: []*warrenv1.Route{{Host: "shop.internal", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_BOTH}},
		Groups: []*warrenv1.WebTaskGroup{{Weight: 1, Tasks: []*warrenv1.WebTask{{TaskId: "t1", Address: tcp.IP.String(), DefaultPort: uint32(tcp.Port)}}}},
	})
	p := startProcess(t, a)
	p.pid = p.await(t, "ready")
	<-a.issued
	return p
}

func shopTLS() *tls.Config { return &tls.Config{ServerName: "shop.internal", InsecureSkipVerify: true} }

func TestInvalidRequestsAreRefused(t *testing.T) {
	t.Parallel()
	p := startShop(t, func(w http.ResponseWriter, r *http.Request) {
		for name := range r.Header {
			if strings.ContainsAny(name, "_.") {
				w.WriteHeader(http.StatusTeapot)
			}
		}
	})
	const rest = " / HTTP/1.1\r\nHost: shop.internal\r\n"
	for request, want := range map[string]int{
		strings.Repeat("M", 32) + rest:                                   http.StatusOK,
		strings.Repeat("M", 33) + rest:                                   http.StatusMethodNotAllowed,
		"GET / HTTP/1.1\r\nHost:\r\n":                                    http.StatusBadRequest,
		"GET / HTTP/1.1\r\nHost: ...:80\r\n":                             http.StatusBadRequest,
		"GET / HTTP/1.0\r\n":                                             http.StatusNotFound,
		"GET" + rest + "X_Real_Ip: a\r\nX.Real.Ip: b\r\n":                http.StatusOK,
		"POST" + rest + "X_Real.Ip: a\r\nContent-Length: 0\r\n":          http.StatusOK,
		"GET" + rest + "Cookie: " + strings.Repeat("a", 60<<10) + "\r\n": http.StatusOK,
		"GET" + rest + "Cookie: " + strings.Repeat("a", 70<<10) + "\r\n": http.StatusRequestHeaderFieldsTooLarge,
	} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", p.http)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprint(conn, request, "\r\n")
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("%.90q: status %d, want %d", request, response.StatusCode, want)
		}
	}
}

func TestTLSSettings(t *testing.T) {
	t.Parallel()
	p := startShop(t, func(http.ResponseWriter, *http.Request) {})
	handshake := func(config *tls.Config) (tls.ConnectionState, error) {
		conn, err := (&tls.Dialer{Config: config}).DialContext(t.Context(), "tcp", p.https)
		if err != nil {
			return tls.ConnectionState{}, err
		}
		defer conn.Close()
		return conn.(*tls.Conn).ConnectionState(), nil
	}
	suite := func(id uint16) func(*tls.Config) {
		return func(c *tls.Config) { c.MaxVersion, c.CipherSuites = tls.VersionTLS12, []uint16{id} }
	}
	curve := func(id tls.CurveID) func(*tls.Config) {
		return func(c *tls.Config) { c.CurvePreferences = []tls.CurveID{id} }
	}
	for name, c := range map[string]struct {
		change   func(*tls.Config)
		accepted bool
	}{
		"TLS 1.1":      {func(c *tls.Config) { c.MinVersion, c.MaxVersion = tls.VersionTLS10, tls.VersionTLS11 }, false},
		"AES-128-GCM":  {suite(tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256), true},
		"AES-256-GCM":  {suite(tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384), true},
		"ChaCha20":     {suite(tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256), true},
		"CBC":          {suite(tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA), false},
		"post-quantum": {curve(tls.X25519MLKEM768), true},
		"X25519":       {curve(tls.X25519), true},
		"P-256":        {curve(tls.CurveP256), true},
		"P-521":        {curve(tls.CurveP521), false},
		"unknown host": {func(c *tls.Config) { c.ServerName = "other.internal" }, false},
	} {
		config := shopTLS()
		c.change(config)
		if _, err := handshake(config); (err == nil) != c.accepted {
			t.Errorf("%s: %v, want accepted: %t", name, err, c.accepted)
		}
	}

	config := shopTLS()
	config.NextProtos = []string{"http/1.1", "h2"}
	config.MaxVersion, config.ClientSessionCache = tls.VersionTLS12, tls.NewLRUClientSessionCache(1) // its ticket is part of the handshake
	for _, resumed := range []bool{false, true} {
		if state, err := handshake(config); err != nil || state.NegotiatedProtocol != "h2" || state.DidResume != resumed {
			t.Errorf("protocol %q, resumed: %t, %v", state.NegotiatedProtocol, state.DidResume, err)
		}
	}

	// No certificate was ordered, so the handshake of a CA fails, but not because of its protocol.
	config = shopTLS()
	config.NextProtos = []string{"acme-tls/1"}
	if _, err := handshake(config); err == nil || strings.Contains(err.Error(), "no application protocol") {
		t.Errorf("handshake of a CA: %v", err)
	}
}

// The task knows only WebSockets over HTTP/1.1.
func TestWebSocketOverHTTP2AndHTTP3(t *testing.T) {
	t.Parallel()
	p := startShop(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet || r.Header.Get("Upgrade") != "websocket" || len(r.Header.Get("Sec-Websocket-Key")) != 24 {
			t.Errorf("the task received %s with %v", r.Method, r.Header)
		}
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			panic(err)
		}
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n",
			"Sec-WebSocket-Accept: a\r\nSec-WebSocket-Protocol: chat\r\n\r\n")
		_, _ = io.CopyN(conn, conn, 5)
	})
	//nolint:staticcheck // http.Transport refuses the header :protocol
	h2, h3 := &http2.Transport{TLSClientConfig: shopTLS()}, &http3.Transport{TLSClientConfig: shopTLS()}
	defer h2.CloseIdleConnections() //nolint:staticcheck // see above
	defer h3.Close()
	for _, transport := range []http.RoundTripper{h2, h3} {
		body, client := io.Pipe()
		defer client.Close()
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodConnect, "https://"+p.https+"/socket", body)
		r.Host, r.Proto = "shop.internal", "websocket"
		if transport == h2 {
			r.Header[":protocol"] = []string{"websocket"}
		}
		response, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if h := response.Header; response.StatusCode != http.StatusOK || h.Get("Sec-Websocket-Protocol") != "chat" || h["Sec-Websocket-Accept"] != nil {
			t.Fatalf("%s %s, %v", response.Proto, response.Status, h)
		}
		fmt.Fprint(client, "hello")
		if text, err := io.ReadAll(response.Body); err != nil || string(text) != "hello" {
			t.Errorf("%s: %q, %v", response.Proto, text, err)
		}
	}
}

// Go's HTTP client logs the data that a task sends after its response.
func TestLibrariesLogOnlyAtLevelDebug(t *testing.T) {
	t.Parallel()
	closed := make(chan struct{})
	p := startShop(t, func(w http.ResponseWriter, _ *http.Request) {
		defer close(closed)
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			panic(err)
		}
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 204 No Content\r\n\r\nsurplus")
		_, _ = io.Copy(io.Discard, conn)
	})
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodDelete, "http://"+p.http, nil)
	r.Host, r.Close = "shop.internal", true
	response, err := new(http.Transport).RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	<-closed
	kill(t, p.pid, syscall.SIGTERM)
	if p.await(t, "ended"); strings.Contains(p.sent.String(), "surplus") {
		t.Error("the log has the data of the task")
	}
}
