package certificates

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cuemby/warren/test/memorycap"
)

func TestEndlessAnswerOfACMEServerIsRefused(t *testing.T) {
	memorycap.Run(t, 128<<20, func(t *testing.T) {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			for zeros, err := make([]byte, 64<<10), error(nil); err == nil; {
				_, err = w.Write(zeros)
			}
		}))
		defer server.Close()
		_, err := newACMEAuthority(nil, server.URL).client.GetDirectory(t.Context())
		if err == nil || !strings.Contains(err.Error(), "the limit is 1 MiB") {
			t.Errorf("got %v, want an error that names the limit", err)
		}
	})
}
