package dashboard

import (
	"crypto/tls"
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/cuemby/warren/internal/trust/caller"
)

func TestServesPeopleAndNotPrograms(t *testing.T) {
	for _, test := range []struct {
		path   string
		header http.Header
		want   bool
	}{
		{path: "/", want: true},
		{path: "/services", want: true},
		{path: "/v1.41/services"},
		{path: "/info", header: http.Header{caller.TaskHeader: {"abc"}}},
		{path: "/v1.41/services", header: http.Header{"X-Forwarded-For": {"192.0.2.1"}}, want: true},
		{path: "/info", header: http.Header{"X-Forwarded-For": {"192.0.2.1"}, caller.TaskHeader: {"abc"}}, want: true},
	} {
		r := httptest.NewRequest(http.MethodGet, test.path, nil)
		r.TLS = &tls.ConnectionState{}
		maps.Copy(r.Header, test.header)
		if got := Serves(r); got != test.want {
			t.Errorf("%s with %v: got %v, want %v", test.path, test.header, got, test.want)
		}
	}
}
