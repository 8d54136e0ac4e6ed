package pull

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cuemby/warren/internal/registry/registryhosts"
)

func TestPullProgressText(t *testing.T) {
	var reported []string
	var m meter
	m.init(nil, func() time.Duration { return time.Hour }, func(s string) { reported = append(reported, s) })
	layer := imagespec.Descriptor{Digest: "sha256:1", Size: 2_000_000}
	m.counted["sha256:1"], m.total = true, layer.Size
	for range 20 {
		m.add(layer, 100_000)
	}
	if len(reported) != 3 || reported[1] != "pulling 5 % (0.1 of 2.0 MB)" || reported[2] != "unpacking" {
		t.Errorf("%q", reported)
	}
}

// If a registry stops sending in the middle of a layer, the pull ends with an error that says so.
func TestPullEndsIfRegistryStopsSending(t *testing.T) {
	ending := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "1000")
		_, _ = io.WriteString(w, "the first bytes")
		_ = http.NewResponseController(w).Flush()
		<-ending
	}))
	defer server.Close()
	defer close(ending)
	client := New(registryhosts.Access{}, nil)
	client.Silence = 100 * time.Millisecond
	ctx, transfer := client.Begin(t.Context(), nil, nil, func(string) {})
	defer transfer.End()
	fetcher, err := transfer.Resolver(ctx).Fetcher(ctx, server.Listener.Addr().String()+"/app:1")
	if err != nil {
		t.Fatal(err)
	}
	body, err := fetcher.Fetch(ctx, imagespec.Descriptor{Digest: "sha256:1", Size: 1000, MediaType: imagespec.MediaTypeImageLayer})
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	received, err := io.ReadAll(body)
	if string(received) != "the first bytes" || err == nil {
		t.Errorf("got %q, %v", received, err)
	}
	if silent, is := errors.AsType[*SilentError](context.Cause(ctx)); !is || silent.For != client.Silence {
		t.Errorf("the pull ended because of %v", context.Cause(ctx))
	}
}

func TestPullWatchdogExpiresWithoutData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var expired atomic.Bool
		w := newWatchdog(time.Minute, func() { expired.Store(true) })
		check := func(step string, want bool) {
			t.Helper()
			if synctest.Wait(); expired.Load() != want {
				t.Errorf("%s: expired is %t", step, !want)
			}
		}
		time.Sleep(time.Hour)
		check("nobody waits", false)
		w.waits() // a layer that stops
		w.waits() // a layer that arrives slowly
		for range 5 {
			time.Sleep(50 * time.Second)
			w.received(1)
			w.waits()
		}
		check("one layer arrives", false)
		w.received(0)
		time.Sleep(time.Minute)
		check("no layer arrives", true)
	})
}
