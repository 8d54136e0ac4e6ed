package specs

import (
	"iter"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RouteSecretIDs iterates over the ids of the secrets and configs that the routes of a service use. It
// can yield an id several times.
func RouteSecretIDs(spec *warrenv1.ServiceSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		for name := range RouteSecrets(spec) {
			if !yield(SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name)) {
				return
			}
		}
		for name := range RouteConfigs(spec) {
			if !yield(SecretID(warrenv1.SecretKind_SECRET_KIND_CONFIG, name)) {
				return
			}
		}
	}
}

// RouteConfigs iterates over the names of the configs with the error pages of a service's routes.
func RouteConfigs(spec *warrenv1.ServiceSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, r := range spec.GetRoutes() {
			for _, page := range r.GetErrorPages() {
				if page.GetConfig() != "" && !yield(page.GetConfig()) {
					return
				}
			}
		}
	}
}

// RouteBackends iterates over the services that warren-ingress calls for a route: its auth service, and
// the services with its error pages.
func RouteBackends(r *warrenv1.Route) iter.Seq[*warrenv1.RouteBackend] {
	return func(yield func(*warrenv1.RouteBackend) bool) {
		if b := r.GetForwardAuth().GetBackend(); b != nil && !yield(b) {
			return
		}
		for _, page := range r.GetErrorPages() {
			if b := page.GetBackend(); b != nil && !yield(b) {
				return
			}
		}
	}
}

// BackendText returns a backend in the form SERVICE[:PORT]/PATH.
func BackendText(b *warrenv1.RouteBackend) string {
	text := b.GetService()
	if b.GetHttps() {
		text = "https://" + text
	}
	if b.GetPort() != 0 {
		text += ":" + strconv.FormatUint(uint64(b.GetPort()), 10)
	}
	return text + b.GetPath()
}

// RedirectURL parses Redirect.to. The scheme of the result is empty if the text has none.
func RedirectURL(to string) (*url.URL, error) {
	if !strings.Contains(to, "://") {
		to = "//" + to
	}
	return url.Parse(to)
}

// ParseStatuses parses an element of ErrorPage.statuses, such as 404 or 500-599.
func ParseStatuses(text string) (low, high int, ok bool) {
	first, last, isRange := strings.Cut(text, "-")
	if !isRange {
		last = first
	}
	low, badLow := strconv.Atoi(first)
	high, badHigh := strconv.Atoi(last)
	return low, high, badLow == nil && badHigh == nil && 400 <= low && low <= high && high <= 599
}

// CheckMaintenance returns the values of a maintenance page that cannot work.
func CheckMaintenance(m *warrenv1.Maintenance) []reason.Problem {
	c := &checker{}
	c.clientRanges("maintenance.allow", m.GetAllow())
	if strings.ContainsFunc(m.GetMessage(), func(r rune) bool { return isControl(r) && r != '\n' }) {
		c.add("maintenance", "maintenance.message", "the message contains a control character: remove it")
	}
	return c.problems
}

// clientRanges checks a list of addresses and ranges of addresses.
func (c *checker) clientRanges(field string, ranges []string) {
	for i, text := range ranges {
		addr, err := netip.ParseAddr(text)
		if _, isRange := netip.ParsePrefix(text); isRange != nil && (err != nil || addr.Zone() != "") {
			c.add("route.allow", element(field, i),
				"%q is not an address or a range of addresses: write for example 192.0.2.0/24 or 2001:db8::1", texts.Shorten(text, 80))
		}
	}
}

// routeOptions checks the forward auth, the redirect and the error pages of a route.
func (c *checker) routeOptions(at string, r *warrenv1.Route) {
	if r.GetGuard() != nil {
		c.add("route", at+".guard", "only the managers set this field: remove it")
	}
	if auth := r.GetForwardAuth(); auth != nil {
		if auth.GetBackend() == nil && auth.GetUrl() == "" && len(auth.GetMiddlewares()) == 0 {
			c.add("route.forward_auth", at+".forward_auth",
				"the route %s names no auth service: add for example forward-auth=authelia:9091/api/authz/forward-auth", RouteAddress(r))
		}
		c.forwardAuth(at+".forward_auth", auth)
	}
	if r.GetRedirect() != nil {
		c.redirect(at+".redirect.to", r)
	}
	for i, page := range r.GetErrorPages() {
		field := element(at+".error_pages", i)
		if (page.GetConfig() == "") == (page.GetBackend() == nil) {
			c.add("route.error_page", field, "an error page comes from a config or from a service: name one of them")
		}
		c.backend(field+".backend", page.GetBackend())
		for _, text := range page.GetStatuses() {
			if _, _, ok := ParseStatuses(text); !ok {
				c.add("route.error_page", field+".statuses", "%q is not the status of an error: write for example 404 or 500-599", text)
			}
		}
	}
}

// sharedAuths checks the middlewares that a service defines for the routes of other stacks.
func (c *checker) sharedAuths(spec *warrenv1.ServiceSpec) {
	for i, shared := range spec.GetSharedAuths() {
		at := element("shared_auths", i)
		if len(shared.GetAuth().GetMiddlewares()) > 0 {
			c.add("route.forward_auth", at+".auth.middlewares", "the middleware %s cannot contain others: remove them", shared.GetName())
		}
		c.forwardAuth(at+".auth", shared.GetAuth())
	}
}

// ownHeaders are the headers that describe a request or its client. Only the proxy sets them.
var ownHeaders = []string{"host", "forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"}

func (c *checker) forwardAuth(at string, auth *warrenv1.ForwardAuth) {
	c.backend(at+".backend", auth.GetBackend())
	if text := auth.GetUrl(); text != "" {
		switch u, err := url.Parse(text); {
		case err == nil && u.User != nil:
			c.add("route.forward_auth", at+".url", "the URL of an auth service cannot contain a user or a password: remove them")
		case err != nil || !isWebURL(u) || !strings.HasPrefix(u.Path, "/") || u.Fragment != "":
			c.add("route.forward_auth", at+".url",
				"%q is not a URL with a path, such as https://auth.example.com/api/authz/forward-auth", texts.Shorten(text, 80))
		}
	}
	if text := auth.GetSignIn(); text != "" && !isRequestPath(text) {
		if u, err := url.Parse(text); err != nil || !isWebURL(u) || strings.Contains(u.Host, "{") {
			c.add("route.forward_auth", at+".sign_in",
				"%q is not a URL or a path, such as /oauth2/start?rd={url}", texts.Shorten(text, 80))
		}
	}
	for i, text := range auth.GetHeaders() {
		name, isPrefix := strings.CutSuffix(strings.ToLower(text), "*")
		matches := func(other string) bool { return other == name || isPrefix && strings.HasPrefix(other, name) }
		switch field, said := element(at+".headers", i), texts.Shorten(text, 80); {
		case !headerName.MatchString(name) || strings.Contains(name, "*"):
			c.add("route.header", field, "%q is not the name of a header, such as Remote-User or X-Auth-Request-*", said)
		case slices.ContainsFunc(connectionHeaders, matches), !isPrefix && slices.Contains(ownHeaders, name):
			c.add("route.header", field, "an auth service cannot set the header %s: remove it", said)
		}
	}
}

func isWebURL(u *url.URL) bool {
	return (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" && u.User == nil
}

// isRequestPath reports whether a text is a path with an optional query, as it stands in a request.
func isRequestPath(text string) bool {
	_, err := url.ParseRequestURI(text)
	return err == nil && strings.HasPrefix(text, "/") && !strings.HasPrefix(text, "//") && !strings.ContainsAny(text, " #")
}

func (c *checker) backend(at string, b *warrenv1.RouteBackend) {
	if b != nil && !isRequestPath(b.GetPath()) {
		// There is no default: many auth services answer all requests for / with their start page and
		// the status 200, which would let every client pass.
		c.add("route.backend", at+".path", "%q needs the path at which the service answers, such as %s/api/authz/forward-auth",
			texts.Shorten(BackendText(b), 80), b.GetService())
	}
}

func (c *checker) redirect(field string, r *warrenv1.Route) {
	to := r.GetRedirect().GetTo()
	u, err := RedirectURL(to)
	switch said := texts.Shorten(to, 80); {
	case to == "":
		c.add("route.redirect", field, "the route %s names no target of its redirect: add for example redirect=example.com", RouteAddress(r))
	case err != nil || u.Scheme != "" && !isWebURL(u) || u.User != nil ||
		!routeHostName().MatchString(u.Hostname()) || strings.HasPrefix(u.Host, "*"):
		c.add("route.redirect", field, "%q is not a host name in lower case, such as example.com or https://example.com/shop", said)
	case strings.ContainsAny(to, "?#"):
		c.add("route.redirect", field, "%q: a redirect keeps the query of the request: remove the part that begins with ? or #", said)
	}
}
