//go:build linux

package newerimages

import (
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/registry/registryclient"
)

const roundTrip = 220 * time.Millisecond

// distant forwards connections to a server as if it were far away. It returns its own address, and
// counts the connections.
func distant(t *testing.T, server string, connections *atomic.Int32) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			connections.Add(1)
			go func() {
				time.Sleep(roundTrip) // the handshake of TCP
				if to, err := net.Dial("tcp", server); err == nil {
					go copyLate(to, client)
					copyLate(client, to)
				}
			}()
		}
	}()
	return listener.Addr().String()
}

// copyLate delivers each packet half a round trip after it was sent.
func copyLate(to io.WriteCloser, from io.Reader) {
	type packet struct {
		content []byte
		arrives time.Time
	}
	underway := make(chan packet, 1000)
	go func() {
		defer close(underway)
		for {
			content := make([]byte, 1<<14)
			n, err := from.Read(content)
			underway <- packet{content[:n], time.Now().Add(roundTrip / 2)}
			if err != nil {
				return
			}
		}
	}()
	for p := range underway {
		time.Sleep(time.Until(p.arrives))
		_, _ = to.Write(p.content)
	}
	_ = to.Close()
}

func TestDistantRegistryWithTokenService(t *testing.T) {
	h := newHub(t)
	old := h.pushIndex("app:1.0.0", map[string]string{"amd64": "a"})
	newer := h.pushIndex("app:1.0.1", map[string]string{"amd64": "b"})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/token":
			w.Header().Set("Connection", "close") // a real token service has another host name
			_, _ = io.WriteString(w, `{"token": "t"}`)
		case r.Header.Get("Authorization") != "Bearer t":
			w.Header().Set("WWW-Authenticate", `Bearer realm="https://`+r.Host+`/token",service="hub"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			h.images.ServeHTTP(w, r)
		}
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	roots := filepath.Join(t.TempDir(), "roots.pem")
	if err := os.WriteFile(roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SSL_CERT_FILE", roots)
	var connections atomic.Int32
	host := distant(t, server.Listener.Addr().String(), &connections)

	began := time.Now()
	record := newLeader(t).check(running(host+"/app:1.0.0@"+old, updating(patchLevel)))
	t.Logf("the check took %v and %d connections", time.Since(began), connections.Load())
	if want := []string{host + "/app:1.0.1@" + newer}; !slices.Equal(names(record.GetNewer()), want) {
		t.Errorf("got %v, want %v", record, want)
	}
	// One is the attempt with plain HTTP, which only registries in private networks get.
	if n := connections.Load(); n > 3 {
		t.Errorf("the check has opened %d connections", n)
	}
	repository, err := registryclient.Open(host+"/app", anonymous)
	if err != nil {
		t.Fatal(err)
	}
	defer repository.Close()
	if _, err := repository.Describe(t.Context(), newer); err != nil {
		t.Errorf("as the first question: %v", err)
	}
}
