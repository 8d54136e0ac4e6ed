package pull

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// How long the node waits after a registry has refused a request. If the registry names a time in
// Retry-After, the node waits until then, but at least shortestWait and at most longestWait. Some
// registries, such as Docker Hub, name no time. Then the first wait is firstWait, and each further
// wait is twice as long, up to usualWait. usualWait is short, because a login can raise the
// registry's limit at any time.
const (
	shortestWait = time.Second
	firstWait    = 10 * time.Second
	usualWait    = time.Minute
	longestWait  = 6 * time.Hour // the period of Docker Hub's limit
)

// LimitedError is the error of a request to a registry that limits the requests of this node.
type LimitedError struct {
	// Host is the registry, or its server for tokens or layers.
	Host string
	// Status is the status of the last answer: 429, or 503 if the registry is overloaded.
	Status int
	// Until is the earliest time at which the node may send the next request.
	Until time.Time
}

func (e *LimitedError) Error() string {
	return fmt.Sprintf("%s refuses requests of this node until %s: %d %s", e.Host, e.Until.UTC().Format(time.TimeOnly+" MST"), e.Status, http.StatusText(e.Status))
}

// limits makes all pulls of a node respect the limits of registries. After a registry has answered
// 429 Too Many Requests, or 503 with Retry-After, the node sends it no requests until the time that
// the answer names. After that, the node sends one request at a time, until no request waits any
// more. So if the registry refuses again, this costs one request, however many pulls wait.
type limits struct {
	now func() time.Time

	mu    sync.Mutex
	hosts map[string]*limited // registries without a recent refusal are missing
}

// limited describes a registry that has refused a request.
type limited struct {
	until    time.Time
	status   int
	refusals int           // in a row
	turn     chan struct{} // contains a value while a request is being sent
	waiting  int           // requests that wait for their turn
}

func newLimits(now func() time.Time) *limits {
	return &limits{now: now, hosts: make(map[string]*limited)}
}

// send sends a request if the limits of its host allow that. Otherwise it returns a *LimitedError.
func (l *limits) send(request *http.Request, next http.RoundTripper) (*http.Response, error) {
	host := request.URL.Host
	queue, err := l.enter(request.Context(), host)
	if err != nil {
		if request.Body != nil {
			_ = request.Body.Close() // a RoundTripper must close it
		}
		return nil, err
	}
	response, err := next.RoundTrip(request)
	wait, refused := time.Duration(0), false
	if err == nil {
		wait, refused = refusal(response, l.now())
	}
	if refused {
		_ = response.Body.Close()
		err = l.refuse(host, response.StatusCode, wait)
	}
	l.leave(host, queue, err == nil)
	if err != nil {
		return nil, err
	}
	return response, nil
}

// enter waits until the request may be sent. It returns the host's queue, or nil if the host has no
// queue. The caller must pass the queue to the method `leave` after the request.
func (l *limits) enter(ctx context.Context, host string) (*limited, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.hosts[host]
	if h == nil {
		return nil, nil
	}
	if err := l.check(host, h); err != nil {
		return nil, err
	}
	h.waiting++
	l.mu.Unlock()
	var err error
	select {
	case h.turn <- struct{}{}:
	case <-ctx.Done():
		err = ctx.Err()
	}
	l.mu.Lock()
	h.waiting--
	if err != nil {
		return nil, err
	}
	if err := l.check(host, h); err != nil { // an earlier request in the queue was refused
		<-h.turn
		return nil, err
	}
	return h, nil
}

func (l *limits) check(host string, h *limited) error {
	if l.now().Before(h.until) {
		return &LimitedError{Host: host, Status: h.status, Until: h.until}
	}
	return nil
}

// leave records that a request has ended, so that the next request in the host's queue can be sent.
// The parameter `queue` is the result of enter. If the request has succeeded and no other request
// waits, leave removes the queue.
func (l *limits) leave(host string, queue *limited, succeeded bool) {
	if queue == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if succeeded {
		queue.refusals = 0
		if queue.waiting == 0 && l.hosts[host] == queue {
			delete(l.hosts, host)
		}
	}
	<-queue.turn
}

// refuse records that a registry has refused a request, and returns a *LimitedError. The parameter
// `wait` is 0 if the registry has named no time.
func (l *limits) refuse(host string, status int, wait time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.hosts[host]
	if h == nil {
		h = &limited{turn: make(chan struct{}, 1)}
		l.hosts[host] = h
	}
	now := l.now()
	if !now.Before(h.until) { // else the request was sent before the last refusal
		h.refusals++
	}
	if wait == 0 {
		wait = min(firstWait<<min(h.refusals-1, 10), usualWait)
	}
	wait = min(max(wait, shortestWait), longestWait)
	if until := now.Add(wait); until.After(h.until) {
		h.until, h.status = until, status
	}
	return &LimitedError{Host: host, Status: h.status, Until: h.until}
}

// refusal reports whether a registry limits the requests of this node, and how long the node must
// wait. The wait is 0 if the registry has named no time.
func refusal(response *http.Response, now time.Time) (wait time.Duration, refused bool) {
	after := response.Header.Get("Retry-After")
	switch response.StatusCode {
	case http.StatusTooManyRequests:
	case http.StatusServiceUnavailable:
		if after == "" {
			return 0, false
		}
	default:
		return 0, false
	}
	if seconds, err := strconv.ParseUint(after, 10, 32); err == nil {
		return max(time.Duration(seconds)*time.Second, shortestWait), true
	}
	at, err := http.ParseTime(after)
	if err != nil {
		return 0, true
	}
	// Use the registry's clock for both times, because the node's clock may be wrong.
	if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		now = date
	}
	return max(at.Sub(now), shortestWait), true
}
