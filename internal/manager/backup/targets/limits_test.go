package targets

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cuemby/warren/test/memorycap"
)

func TestEndlessListOfS3ServerIsRefused(t *testing.T) {
	file := "<Contents><Key>" + strings.Repeat("x", 1000) + "</Key></Contents>"
	for want, files := range map[string]int{"the limit is 2 MiB": 1 << 30, "the limit is 32 MiB": 1000} {
		t.Run(want, func(t *testing.T) {
			memorycap.Run(t, 128<<20, func(t *testing.T) {
				server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					_, err := io.WriteString(w, "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>x"+
						r.FormValue("continuation-token")+"</NextContinuationToken>")
					for i := 0; i < files && err == nil; i++ {
						_, err = io.WriteString(w, file)
					}
					io.WriteString(w, "</ListBucketResult>")
				}))
				defer server.Close()
				b := connect3(t, server.URL, "backups", s3Region, s3Password)
				defer b.Close()
				if _, err := b.List(t.Context(), ""); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want an error with %q", err, want)
				}
			})
		})
	}
}
