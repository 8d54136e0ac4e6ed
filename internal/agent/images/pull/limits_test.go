package pull

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// limitedRegistry is a registry that answers each request with status and header.
type limitedRegistry struct {
	*httptest.Server
	requests atomic.Int32
	mu       sync.Mutex
	status   int // 0: accept requests
	header   http.Header
}

func startLimited(t *testing.T) *limitedRegistry {
	t.Helper()
	r := &limitedRegistry{}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		r.requests.Add(1)
		r.mu.Lock()
		defer r.mu.Unlock()
		maps.Copy(w.Header(), r.header)
		if r.status != 0 {
			w.WriteHeader(r.status)
		}
	}))
	t.Cleanup(r.Close)
	return r
}

func (r *limitedRegistry) answer(status int, header ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status, r.header = status, http.Header{}
	for i := 0; i < len(header); i += 2 {
		r.header.Set(header[i], header[i+1])
	}
}

// testClock is a clock that only the test moves.
type testClock struct {
	mu  sync.Mutex
	now time.Time
}

func (c *testClock) read() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

func (c *testClock) advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
}

func get(l *limits, url string) error {
	request, err := http.NewRequest(http.MethodHead, url, http.NoBody)
	if err != nil {
		return err
	}
	response, err := l.send(request, http.DefaultTransport)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

func TestRegistryRetryAfterHeader(t *testing.T) {
	start := time.Date(2026, 12, 1, 10, 0, 0, 0, time.UTC)
	for _, test := range []struct {
		name    string
		status  int
		headers []string
		wait    time.Duration // 0: not refused
	}{
		{"seconds", 429, []string{"Retry-After", "90"}, 90 * time.Second},
		{"date by the clock of the registry", 429, []string{"Date", "Tue, 01 Dec 2026 08:00:00 GMT", "Retry-After", "Tue, 01 Dec 2026 08:02:00 GMT"}, 2 * time.Minute},
		{"past date", 429, []string{"Date", "Tue, 01 Dec 2026 08:00:00 GMT", "Retry-After", "Tue, 01 Dec 2026 07:00:00 GMT"}, time.Second},
		{"none", 429, nil, firstWait},
		{"unreadable", 429, []string{"Retry-After", "880.092µs"}, firstWait},
		{"zero", 429, []string{"Retry-After", "0"}, time.Second},
		{"too long", 429, []string{"Retry-After", "4000000"}, longestWait},
		{"overloaded", 503, []string{"Retry-After", "20"}, 20 * time.Second},
		{"broken", 503, nil, 0},
		{"not found", 404, []string{"Retry-After", "20"}, 0},
	} {
		clock := &testClock{now: start}
		registry, l := startLimited(t), newLimits(clock.read)
		registry.answer(test.status, test.headers...)
		err := get(l, registry.URL)
		limited, is := errors.AsType[*LimitedError](err)
		if is != (test.wait != 0) || is && (!limited.Until.Equal(start.Add(test.wait)) || limited.Status != test.status) {
			t.Errorf("%s: got %v, want a wait of %v", test.name, err, test.wait)
			continue
		}
		if !is {
			continue
		}
		registry.answer(0)
		clock.advance(test.wait - time.Millisecond)
		if err := get(l, registry.URL); err == nil || registry.requests.Load() != 1 {
			t.Errorf("%s: the registry received a request too early, %v", test.name, err)
		}
		clock.advance(time.Millisecond)
		if err := get(l, registry.URL); err != nil {
			t.Errorf("%s: after the wait: %v", test.name, err)
		}
	}
}

// A registry that still refuses requests receives only one, however many pulls wait for it.
func TestRateLimitedRegistryReceivesOneRequest(t *testing.T) {
	clock := &testClock{now: time.Now()}
	registry, l := startLimited(t), newLimits(clock.read)
	registry.answer(http.StatusTooManyRequests, "Retry-After", "60")
	other := startLimited(t)
	all := func() (refused int32) {
		var count atomic.Int32
		var waiting sync.WaitGroup
		for range 100 {
			waiting.Go(func() {
				if get(l, registry.URL) != nil {
					count.Add(1)
				}
			})
		}
		waiting.Wait()
		return count.Load()
	}
	if err := get(l, registry.URL); err == nil {
		t.Fatal("the registry accepted the request")
	}
	for round := range int32(3) {
		if refused := all(); refused != 100 || registry.requests.Load() != 1+round {
			t.Fatalf("round %d: %d refused, %d requests", round, refused, registry.requests.Load())
		}
		clock.advance(time.Minute)
		if round < 2 {
			if err := get(l, registry.URL); err == nil {
				t.Fatal("the registry accepted the request")
			}
		}
	}
	if err := get(l, other.URL); err != nil {
		t.Errorf("another registry: %v", err)
	}
	registry.answer(0)
	if refused := all(); refused != 0 || len(l.hosts) != 0 {
		t.Errorf("after the limit: %d refused, queues %v", refused, l.hosts)
	}
}

func TestRateLimitErrorText(t *testing.T) {
	err := &LimitedError{Host: "registry.example", Status: 429, Until: time.Date(2026, 12, 1, 10, 30, 0, 0, time.UTC)}
	if want := "registry.example refuses requests of this node until 10:30:00 UTC: 429 Too Many Requests"; fmt.Sprint(err) != want || strings.Contains(want, "\n") {
		t.Errorf("got %v", err)
	}
}
