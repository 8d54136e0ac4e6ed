package api

import (
	"net/http"

	"github.com/cuemby/warren/internal/trust/caller"
)

// refuseOtherSites refuses requests that a page of another site has caused. A browser shows the
// certificate that people have imported for the dashboard to every path of the port, and Docker's API
// accepts a POST with any content type. Other programs do not send these headers.
//
// Reads are refused, too, because some of them change something or open a WebSocket, and no page links
// to the paths of programs.
func refuseOtherSites(next http.Handler) http.Handler {
	protection := http.NewCrossOriginProtection()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asChange := *r
		asChange.Method = http.MethodPost
		// Tools such as Portainer pass the headers of their users' browsers on to a socket.
		if r.TLS != nil && r.Header.Get(caller.TaskHeader) == "" && protection.Check(&asChange) != nil {
			http.Error(w, "a page of another site must not call the managers", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}
