package api

import (
	"net/http"
	"time"

	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Limits for calls without a certificate. Anyone can make such calls, but only to request to join
// the cluster. The limits keep the cost for the manager low, even if there are many such callers.
const (
	maxAnonymousCalls = 64               // concurrent calls, for all anonymous callers together
	maxAnonymousBytes = 16 << 10         // maximum size of a call; a request to join is smaller
	anonymousReadTime = 10 * time.Second // time limit for receiving a call
)

// limitAnonymous limits the number, size and duration of anonymous calls.
func limitAnonymous(next http.Handler) http.Handler {
	running := make(chan struct{}, maxAnonymousCalls)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil || caller.From(r.Context()).Role != warrenv1.Role_ROLE_ANONYMOUS {
			next.ServeHTTP(w, r)
			return
		}
		if isCompressed(r) {
			http.Error(w, "a caller without a certificate cannot compress its requests", http.StatusUnsupportedMediaType)
			return
		}
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
		default:
			http.Error(w, "too many callers without a certificate: try again later", http.StatusServiceUnavailable)
			return
		}
		if err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(anonymousReadTime)); err != nil {
			http.Error(w, "the time limit of the call cannot be set", http.StatusInternalServerError)
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxAnonymousBytes)
		next.ServeHTTP(w, r)
	})
}
