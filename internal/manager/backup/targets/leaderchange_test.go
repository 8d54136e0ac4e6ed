package targets

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// A leader stops while it checks a backup that it has just uploaded. The next leader finds the
// complete file, and may already be checking it too. If the first leader deleted the file now, the
// next leader would record a backup that does not exist.
func TestStoppedLeaderLeavesCompleteFileInBucket(t *testing.T) {
	var deleted atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Method {
		case http.MethodGet:
			http.ServeContent(w, r, "", time.Now(), strings.NewReader("text"))
		case http.MethodDelete:
			deleted.Store(true)
			w.WriteHeader(http.StatusNoContent)
		}
	}))
	defer server.Close()
	b := connect3(t, server.URL, "backups", s3Region, s3Password)
	defer b.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	err := b.Write(ctx, "nightly", strings.NewReader("text"), nil, func(io.Reader) error {
		stop()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) || deleted.Load() {
		t.Errorf("got %v, deleted: %v", err, deleted.Load())
	}

	// If the check shows that the file is damaged, the leader deletes the file.
	damaged := errors.New("damaged")
	err = b.Write(t.Context(), "nightly", strings.NewReader("text"), nil, func(io.Reader) error { return damaged })
	if !errors.Is(err, damaged) || !deleted.Load() {
		t.Errorf("got %v, deleted: %v", err, deleted.Load())
	}
}
