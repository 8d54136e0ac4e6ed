package webui

import (
	"embed"
	"io/fs"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path"
	"strings"
)

// The folder always contains placeholder.html, so that the programs compile without the page.
//
//go:embed dist
var dist embed.FS

// apiPath is where the page calls the API: the path of the RPC follows.
const apiPath = "/api"

// policy lets the page load only its own files. Components set sizes and colours as inline styles.
const policy = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; frame-ancestors 'none'; base-uri 'none'; form-action 'none'"

// Handler returns the handler of the page. The transport sends calls to the managers at the base
// address, which has no path.
func Handler(transport http.RoundTripper, base *url.URL) http.Handler {
	mux := http.NewServeMux()
	mux.Handle(apiPath+"/", http.StripPrefix(apiPath, &api{transport: transport, base: base, proxy: &httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(base)
			r.Out.Header.Del("Cookie")
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = w.Write(failure(err)) // the page may be closed
		},
	}}))
	mux.HandleFunc("/", servePage)
	return Protect(mux)
}

// Protect returns a handler that refuses changes by other sites, which could otherwise make calls
// in the user's name, and limits what the pages of the handler `next` can load.
func Protect(next http.Handler) http.Handler {
	protected := http.NewCrossOriginProtection().Handler(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		protected.ServeHTTP(w, r)
	})
}

// servePage serves the embedded files. All other paths are views of the page.
func servePage(w http.ResponseWriter, r *http.Request) {
	name := path.Join("dist", path.Clean(r.URL.Path))
	if info, err := fs.Stat(dist, name); err != nil || info.IsDir() {
		name = "dist/index.html"
		if _, err := fs.Stat(dist, name); err != nil {
			name = "dist/placeholder.html"
		}
	}
	if strings.HasPrefix(name, "dist/assets/") { // the names contain a digest of the content
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	} else {
		w.Header().Set("Cache-Control", "no-cache")
	}
	http.ServeFileFS(w, r, dist, name)
}

// api forwards the page's calls.
type api struct {
	transport http.RoundTripper
	base      *url.URL
	proxy     http.Handler
}

func (a *api) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != "" {
		a.serveStream(w, r)
		return
	}
	if r.Method == http.MethodPost && r.URL.Path == composePath {
		serveCompose(w, r)
		return
	}
	a.proxy.ServeHTTP(w, r)
}
