package registryclient

import (
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Limits is what a registry has said about the number of requests that it accepts. The zero value
// is ready to use.
type Limits struct {
	mu         sync.Mutex
	answered   bool
	scarce     bool
	retryAfter time.Duration
}

// Scarce reports whether more than half of the pulls are used that the registry accepts in a
// period, such as 100 in six hours. Docker Hub sends these numbers also with answers to HEAD
// requests, which do not count as pulls (https://docs.docker.com/docker-hub/usage/pulls/).
func (l *Limits) Scarce() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.scarce
}

// RetryAfter returns how long the registry wants to receive no requests, or 0 if it has not said
// it.
func (l *Limits) RetryAfter() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.retryAfter
}

// Answered reports whether any request has received a response, even one with an error status. If so,
// the registry is not down, although the requests for one repository may hang.
func (l *Limits) Answered() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.answered
}

// watched is a transport that reads the limits in all answers that pass it.
type watched struct {
	http.RoundTripper
	limits *Limits
}

// RoundTrip implements http.RoundTripper.
func (w watched) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := w.RoundTripper.RoundTrip(r)
	if err == nil {
		w.limits.read(response)
	}
	return response, err
}

func (l *Limits) read(response *http.Response) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.answered = true
	limit, limited := quota(response.Header.Get("Ratelimit-Limit"))
	left, known := quota(response.Header.Get("Ratelimit-Remaining"))
	if limited && known {
		l.scarce = left < limit/2
	}
	if response.StatusCode != http.StatusTooManyRequests {
		return
	}
	given := response.Header.Get("Retry-After")
	if seconds, err := strconv.Atoi(given); err == nil {
		l.retryAfter = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(given); err == nil {
		l.retryAfter = time.Until(at)
	}
}

// quota parses a number of pulls such as 100;w=21600.
func quota(header string) (int, bool) {
	number, _, _ := strings.Cut(header, ";")
	n, err := strconv.Atoi(strings.TrimSpace(number))
	return n, err == nil
}
