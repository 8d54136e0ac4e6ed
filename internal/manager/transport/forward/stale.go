package forward

import (
	"context"
	"net/http"
	"time"
)

type staleKey struct{}

// Stale reports whether this manager answers a call from its own state because there is no leader.
func Stale(ctx context.Context) bool {
	stale, _ := ctx.Value(staleKey{}).(bool)
	return stale
}

// serveStale answers a read from this manager's own state and marks the answer as stale.
func (f *Forwarder) serveStale(w http.ResponseWriter, r *http.Request, b body) {
	leader, _ := f.cluster.Leader()
	w.Header().Set(StaleHeader, "true")
	w.Header().Set(LeaderlessHeader, leader.Since.UTC().Format(time.RFC3339))
	f.handler.ServeHTTP(w, b.attach(r.WithContext(context.WithValue(r.Context(), staleKey{}, true))))
}
