package api

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/cuemby/warren/internal/trust/caller"
)

func TestRequestsOfOtherSitesAreRefused(t *testing.T) {
	handler := refuseOtherSites(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for name, c := range map[string]struct {
		header http.Header
		want   int
	}{
		"a client":         {http.Header{}, http.StatusOK},
		"a typed address":  {http.Header{"Sec-Fetch-Site": {"none"}}, http.StatusOK},
		"the dashboard":    {http.Header{"Sec-Fetch-Site": {"same-origin"}, "Origin": {"https://m1:7420"}}, http.StatusOK},
		"a tool in a task": {http.Header{"Origin": {"http://portainer:9000"}, caller.TaskHeader: {"t1"}}, http.StatusOK},
		"another site":     {http.Header{"Sec-Fetch-Site": {"cross-site"}}, http.StatusForbidden},
		"another port":     {http.Header{"Sec-Fetch-Site": {"same-site"}, "Origin": {"https://m1"}}, http.StatusForbidden},
		"an old browser":   {http.Header{"Origin": {"https://example.com"}}, http.StatusForbidden},
	} {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			r := httptest.NewRequestWithContext(t.Context(), method, "https://m1:7420/v1.47/services/create", nil)
			r.Header = c.header
			w := httptest.NewRecorder()
			if handler.ServeHTTP(w, r); w.Code != c.want {
				t.Errorf("%s of %s: status %d, want %d", method, name, w.Code, c.want)
			}
		}
	}
}
