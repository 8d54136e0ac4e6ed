package dashboard

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/rpc/inprocess"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	page "github.com/cuemby/warren/internal/webui"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// anonymousTime limits requests of people who have not signed in. The manager answers only a few of
// them at the same time, and an open WebSocket must not keep the others out.
const anonymousTime = 10 * time.Second

// anonymousBytes limits a message on their WebSockets. The first request of a page is smaller.
const anonymousBytes = 16 << 10

// Options configures a Handler. All fields are required.
type Options struct {
	Store     *state.Store
	Authority *authority.Authority
	// API answers the calls of the page. The context of each request contains the caller.
	API http.Handler
	// Record records who has signed in, or why not. ctx contains the person.
	Record func(ctx context.Context, began time.Time, err error)
	Logger *slog.Logger
}

// Handler serves the dashboard. An earlier handler must identify the caller: see Identify.
type Handler struct {
	Options
	page     http.Handler
	provider provider
}

// New returns a Handler.
func New(o Options) *Handler {
	return &Handler{
		Options: o, provider: provider{client: newProviderClient(o.Store)},
		page: page.Handler(inprocess.Transport{Handler: o.API, Logger: o.Logger}, &url.URL{Scheme: "https", Host: "manager"}),
	}
}

// Serves reports whether a request is for the dashboard. On the unix socket there is none.
//
// warren-ingress may forward requests from the whole internet, and sets X-Forwarded-For in all of
// them. They are for the dashboard even if their path belongs to the API, because programs connect
// to the managers directly. Requests that an agent forwards for a container are for Docker's API.
func Serves(r *http.Request) bool {
	if r.TLS == nil {
		return false
	}
	if r.Header.Get("X-Forwarded-For") != "" {
		return true
	}
	return r.Header.Get(caller.TaskHeader) == "" && !slices.ContainsFunc(programPaths, func(start string) bool { return strings.HasPrefix(r.URL.Path, start) })
}

// programPaths are the starts of the paths that programs use: protobuf packages, Go's profiles,
// Docker's API, and the protocol of image registries.
var programPaths = []string{"/warren.", "/grpc.", "/debug/", "/v1.", "/v2/", "/version", "/_ping"}

// servesHost reports whether a request is for the host name at which people sign in.
func servesHost(s state.Snapshot, r *http.Request) bool {
	host, name := s.Cluster().GetSpec().GetDashboard().GetHost(), r.Host
	if withoutPort, _, err := net.SplitHostPort(r.Host); err == nil {
		name = withoutPort
	}
	return host != "" && strings.EqualFold(strings.TrimSuffix(name, "."), host)
}

// These are the paths that people without a certificate use. The page has no such views.
const (
	callbackPath  = "/sign-in/callback"
	signOutPath   = "/sign-out"
	signedOutPath = "/signed-out"
)

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	page.Protect(http.HandlerFunc(h.serve)).ServeHTTP(w, r)
}

func (h *Handler) serve(w http.ResponseWriter, r *http.Request) {
	s, who := h.Store.Snapshot(), caller.From(r.Context())
	if servesHost(s, r) && (who.Subject != "" || who.Role == warrenv1.Role_ROLE_ANONYMOUS) {
		switch r.URL.Path {
		case callbackPath:
			h.finish(w, r, s)
			return
		case signOutPath:
			signOut(w, r)
			return
		case signedOutPath:
			show(w, http.StatusOK, message{Title: "You have signed out", Link: "/", Action: "Sign in"})
			return
		}
		if who.Subject == "" {
			switch {
			case opensView(r):
				h.begin(w, r, s)
				return
			// The API refuses streams with a reason that the page shows. But other calls could be
			// those of machines that join the cluster.
			case strings.HasPrefix(r.URL.Path, "/api/") && r.Header.Get("Upgrade") == "":
				http.Error(w, "sign in first", http.StatusUnauthorized)
				return
			}
		}
	} else if !pki.IsUser(who.Role) {
		refuse(w, s, who)
		return
	}
	ctx, ends := r.Context(), who.Expires // streams end with the session, or with the certificate
	if who.Role == warrenv1.Role_ROLE_ANONYMOUS {
		ctx, ends = page.WithReadLimit(ctx, anonymousBytes), time.Now().Add(anonymousTime)
	}
	ctx, cancel := context.WithDeadline(ctx, ends)
	defer cancel()
	h.page.ServeHTTP(w, r.WithContext(ctx))
}

// opensView reports whether a person opens a view of the page. Browsers also load files of the page,
// and icons. Only old browsers do not send Sec-Fetch-Mode.
func opensView(r *http.Request) bool {
	mode := r.Header.Get("Sec-Fetch-Mode")
	return r.Method == http.MethodGet && (mode == "" || mode == "navigate") &&
		!strings.HasPrefix(r.URL.Path, "/api/") && !strings.HasPrefix(r.URL.Path, "/assets/")
}

// refuse explains how to open the dashboard.
func refuse(w http.ResponseWriter, s state.Snapshot, who caller.Caller) {
	m := message{Title: "Your browser has shown no certificate", Text: []string{
		"On a computer where you use warrenctl, write your certificate to a file. NAME is the name of your context. Then import the file into your browser, and restart the browser.",
	}, Command: "warrenctl context export --browser NAME FILE"}
	switch {
	case who.Refused != nil:
		m.Title = "The managers refuse the certificate of your browser"
		m.Text = append([]string{who.Refused.Error() + "."}, m.Text...)
	case who.Role != warrenv1.Role_ROLE_ANONYMOUS:
		m.Title = "This certificate belongs to no user, but to " + who.String()
	}
	if host := s.Cluster().GetSpec().GetDashboard().GetHost(); host != "" {
		m.Link, m.Action = "https://"+host+"/", "Or sign in at "+host
	}
	show(w, http.StatusForbidden, m)
}
