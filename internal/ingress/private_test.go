package ingress

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// A client with NTLM keeps a connection to the task for itself, until its own connection ends.
func TestPrivateConnectionFollowsClient(t *testing.T) {
	t.Parallel()
	ended := make(chan struct{}, 3)
	p := startShop(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hijack" { // to see the end of the connection
			conn, _, _ := http.NewResponseController(w).Hijack()
			_, _ = io.WriteString(conn, "HTTP/1.1 204 No Content\r\n\r\n")
			_, _ = io.Copy(io.Discard, conn)
			conn.Close()
			ended <- struct{}{}
			return
		}
		_, _ = io.WriteString(w, r.RemoteAddr)
	})
	for version, newClient := range map[string]func() *http.Client{
		"HTTP/1.1": func() *http.Client { return tcpClient(p, false) },
		"HTTP/2.0": func() *http.Client { return tcpClient(p, true) },
		"HTTP/3.0": func() *http.Client {
			return &http.Client{Transport: &http3.Transport{
				TLSClientConfig: shopTLS(),
				Dial: func(ctx context.Context, _ string, c *tls.Config, q *quic.Config) (*quic.Conn, error) {
					return quic.DialAddr(ctx, p.https, c, q)
				},
			}}
		},
	} {
		ann, eve := newClient(), newClient()
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://shop.internal/", nil)
		r.Header.Set("Authorization", "NTLM ann")
		response, err := ann.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		signedIn, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if _, used := get(t, eve, r.URL.String()); used == string(signedIn) {
			t.Errorf("%s: another client has used the connection", version)
		}
		if got, used := get(t, ann, r.URL.String()); used != string(signedIn) || got.Proto != version {
			t.Errorf("%s: the next request came over %s from %s, not from %s", version, got.Proto, used, signedIn)
		}
		get(t, ann, "https://shop.internal/hijack")
		ann.CloseIdleConnections()
		eve.CloseIdleConnections()
		select {
		case <-ended:
		case <-time.After(30 * time.Second): // less than the limit for idle connections
			t.Fatalf("%s: the connection to the task has outlived the client", version)
		}
	}
	kill(t, p.pid, syscall.SIGTERM)
	p.await(t, "ended")
}

func tcpClient(p *process, http2 bool) *http.Client {
	return &http.Client{Transport: &http.Transport{
		TLSClientConfig: shopTLS(), ForceAttemptHTTP2: http2,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, p.https)
		},
	}}
}
