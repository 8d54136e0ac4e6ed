package targets

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestReadBackupContinuesAfterLostConnection(t *testing.T) {
	const text = "all files of the volume"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") != "" {
			http.ServeContent(w, r, "", time.Now(), strings.NewReader(text))
			return
		}
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.Header().Set("Content-Length", "23")
		_, _ = io.WriteString(w, text[:9])
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler) // closes the connection
	}))
	defer server.Close()
	b := connect3(t, server.URL, "backups", s3Region, s3Password)
	defer b.Close()
	stored, err := b.Read(t.Context(), "nightly")
	if err != nil {
		t.Fatal(err)
	}
	defer stored.Close()
	if got, err := io.ReadAll(stored); err != nil || string(got) != text {
		t.Errorf("got %q, %v", got, err)
	}
}
