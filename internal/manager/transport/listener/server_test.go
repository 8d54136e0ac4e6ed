package listener

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// endlessBody is the body of a request. When half a megabyte was sent, endlessBody closes the
// channel `half`.
type endlessBody struct {
	read int
	half chan struct{}
}

func (b *endlessBody) Read(p []byte) (int, error) {
	if b.read >= 512<<10 && b.half != nil {
		close(b.half)
		b.half = nil
	}
	b.read += len(p)
	return len(p), nil
}

func TestStalledCallsDoNotDelayOtherCalls(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "manager.sock")
	s := New(Options{DataDir: t.TempDir(), Socket: socket, Logger: slog.New(slog.DiscardHandler)})
	stalled := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	if err := s.Open(t.Context(), stalled); err != nil {
		t.Fatal(err)
	}
	s.Start(func(err error) { t.Error(err) })
	var dials atomic.Int32
	transport := &http.Transport{Protocols: new(http.Protocols), DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		dials.Add(1)
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	ctx, cancel := context.WithCancel(t.Context())
	var calls sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		calls.Wait()
		transport.CloseIdleConnections()
		s.Close()
	})
	for n := range 8 {
		half := make(chan struct{})
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://manager/", &endlessBody{half: half})
		if err != nil {
			t.Fatal(err)
		}
		calls.Go(func() {
			if res, err := transport.RoundTrip(req); err == nil {
				res.Body.Close()
			}
		})
		select {
		case <-half:
		case <-time.After(10 * time.Second):
			t.Fatalf("%d calls whose data nobody reads stop the next one", n)
		}
	}
	if n := dials.Load(); n != 1 {
		t.Errorf("the calls used %d connections, want 1", n)
	}
}
