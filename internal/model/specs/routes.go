package specs

import (
	"cmp"
	"iter"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RouteAddress returns the host and the path of a route, such as shop.example.com/v1. They identify
// the route in the whole cluster.
func RouteAddress(r *warrenv1.Route) string {
	return r.GetHost() + strings.TrimRight(r.GetPath(), "/")
}

// NeedsCertificate reports whether clients can use HTTPS for a route.
func NeedsCertificate(r *warrenv1.Route) bool {
	return r.GetScheme() != warrenv1.RouteScheme_ROUTE_SCHEME_HTTP
}

// defaultWebPort is the port of tasks for routes without a port if neither the service nor the image
// names one.
const defaultWebPort = 80

// RoutePort returns the port on which a task receives the requests of a route. `exposed` is the
// lowest TCP port that the task's image exposes, or 0.
func RoutePort(r *warrenv1.Route, spec *warrenv1.ServiceSpec, exposed uint32) uint32 {
	return cmp.Or(specifiedRoutePort(r, spec), exposed, defaultWebPort)
}

// specifiedRoutePort returns the port on which all tasks of a service receive the requests of a
// route. It returns 0 if the port depends on the image.
func specifiedRoutePort(r *warrenv1.Route, spec *warrenv1.ServiceSpec) uint32 {
	if r.GetPort() != 0 {
		return r.GetPort()
	}
	var published []uint32
	for _, p := range Publications(spec) {
		if target := TargetPort(p.PortSpec); target.Protocol == warrenv1.Protocol_PROTOCOL_TCP {
			published = append(published, target.Number)
		}
	}
	return onlyPort(published)
}

// onlyPort returns the port in the list if there is only one, and otherwise 0. The function changes
// the order of the list.
func onlyPort(ports []uint32) uint32 {
	slices.Sort(ports)
	if ports = slices.Compact(ports); len(ports) == 1 {
		return ports[0]
	}
	return 0
}

// DefaultRoutePort returns the port for routes without a port. `published` contains the TCP ports of
// a task that its service publishes, and `exposed` is the same as for RoutePort. The function changes
// the order of `published`.
func DefaultRoutePort(published []uint32, exposed uint32) uint32 {
	return cmp.Or(onlyPort(published), exposed, defaultWebPort)
}

// RouteSecrets iterates over the names of the secrets that the routes of a service use. It can yield
// a name several times.
func RouteSecrets(spec *warrenv1.ServiceSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, r := range spec.GetRoutes() {
			for _, name := range []string{r.GetAuthSecret(), r.GetCertificateSecret()} {
				if name != "" && !yield(name) {
					return
				}
			}
		}
	}
}

// CheckRoutes returns the values of routes that cannot work. The fields of the problems are paths in
// a ServiceSpec, such as routes[2].host.
func CheckRoutes(routes []*warrenv1.Route) []reason.Problem {
	c := &checker{}
	for i, r := range routes {
		at := element("routes", i)
		c.routeHost(at+".host", r.GetHost())
		c.routePath(at, r)
		c.routeCertificate(at, r)
		c.routeClients(at, r)
		c.routeOptions(at, r)
		c.headers(at+".request_headers", r.GetRequestHeaders())
		c.headers(at+".response_headers", r.GetResponseHeaders())
		for _, other := range routes[:i] {
			if RouteAddress(other) == RouteAddress(r) {
				c.add("route", at, "the route %s appears twice: remove one of them", RouteAddress(r))
			}
			if a, b := r.GetCertificateSecret(), other.GetCertificateSecret(); r.GetHost() == other.GetHost() && a != "" && b != "" && a != b {
				c.add("route", at+".certificate_secret", "%s cannot have two certificates, from the secrets %s and %s: use the same one in all routes of the host", r.GetHost(), b, a)
			}
		}
	}
	return c.problems
}

// routes checks the routes of a service, and whether the service can have any.
func (c *checker) routes(spec *warrenv1.ServiceSpec) {
	c.sharedAuths(spec)
	switch {
	case len(spec.GetRoutes()) == 0:
		return
	case IsJob(spec):
		c.add("route", "routes", "a job cannot have routes, because its tasks end: use a service")
	case spec.GetTask().GetSharing().GetNetwork() != "": // see guestNetwork
	case !OnOverlay(spec.GetTask()):
		c.add("route", "routes", "the tasks have no address on the overlay, to which web requests go: remove the routes, or the network mode %s", texts.Enum(spec.GetTask().GetNetwork()))
	}
	c.problems = append(c.problems, CheckRoutes(spec.GetRoutes())...)
}

// routeHostName matches host names in lower case, and IPv4 addresses. The first label can be *.
var routeHostName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(\*\.)?([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?\.)*[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$`)
})

func (c *checker) routeHost(field, host string) {
	said := texts.Shorten(host, 80)
	if _, rest, ok := strings.Cut(host, "://"); ok {
		c.add("route.host", field, "%q begins with a scheme: write %q", said, texts.Shorten(rest, 80))
		return
	}
	name, path, hasPath := strings.Cut(host, "/")
	name, port, hasPort := strings.Cut(name, ":")
	lower := strings.TrimSuffix(strings.ToLower(host), ".")
	switch {
	case len(host) <= 253 && routeHostName().MatchString(host):
	case hasPort && strings.Contains(port, ":"):
		c.add("route.host", field, "%q is an IPv6 address: a route needs a host name", said)
	case hasPort:
		c.add("route.host", field, "%q contains a port: write %q; clients always use the ports 80 and 443, and the port of the tasks is a field of its own", said, name)
	case hasPath:
		c.add("route.host", field, "%q contains a path: write %q, and the path %q", said, name, "/"+path)
	case strings.ContainsFunc(host, func(r rune) bool { return r > 0x7f }):
		c.add("route.host", field, "%q contains letters that host names do not have: write its ASCII form, which begins with xn--", said)
	case routeHostName().MatchString(lower):
		c.add("route.host", field, "%q must be in lower case and without a dot at its end: write %q", said, lower)
	case strings.Contains(strings.TrimPrefix(host, "*."), "*"):
		c.add("route.host", field, "%q: only the whole first part can be *, as in *.example.com", said)
	default:
		c.add("route.host", field, "%q is not a host name, such as shop.example.com", said)
	}
}

func (c *checker) routePath(at string, r *warrenv1.Route) {
	given := r.GetPath()
	said := texts.Shorten(given, 80)
	switch trimmed, wildcard := strings.CutSuffix(given, "*"); {
	case given == "":
		if r.GetStripPath() {
			c.add("route.path", at+".strip_path", "the route %s has no path that could be removed: add a path, or remove strip_path", r.GetHost())
		}
	case !strings.HasPrefix(given, "/"):
		c.add("route.path", at+".path", "%q must begin with a slash: write %q", said, "/"+said)
	case wildcard:
		c.add("route.path", at+".path", "%q: a route also gets all paths below its own: write %q", said, texts.Shorten(strings.TrimRight(trimmed, "/"), 80))
	case strings.ContainsAny(given, "?#") || strings.ContainsFunc(given, func(r rune) bool { return r <= ' ' || r == 0x7f }):
		c.add("route.path", at+".path", "%q is not the path of a URL: it contains ?, #, a space or a control character", said)
	case strings.Contains(given, "//") || slices.ContainsFunc(strings.Split(given, "/"), func(part string) bool { return part == "." || part == ".." }):
		c.add("route.path", at+".path", "%q: no request has this path, because clients shorten it: remove the empty parts, . and ..", said)
	}
}

func (c *checker) routeCertificate(at string, r *warrenv1.Route) {
	switch secret := r.GetCertificateSecret(); {
	case secret != "" && r.GetInternalCa():
		c.add("route.certificate", at+".internal_ca", "the certificate of %s comes from the secret %s or from the internal CA: remove one of them", r.GetHost(), secret)
	case secret != "" && !NeedsCertificate(r):
		c.add("route.certificate", at+".certificate_secret", "%s is plain HTTP, which needs no certificate: remove the secret %s, or allow HTTPS", r.GetHost(), secret)
	case r.GetInternalCa() && !NeedsCertificate(r):
		c.add("route.certificate", at+".internal_ca", "%s is plain HTTP, which needs no certificate: remove internal_ca, or allow HTTPS", r.GetHost())
	}
}

// routeClients checks who may send requests. The messages contain no hashes of passwords.
func (c *checker) routeClients(at string, r *warrenv1.Route) {
	c.clientRanges(at+".allow", r.GetAllow())
	for i, line := range r.GetAuthUsers() {
		name, hash, _ := strings.Cut(line, ":")
		hashed := strings.HasPrefix(hash, "$") || strings.HasPrefix(hash, "{SHA}") || strings.HasPrefix(hash, "{SSHA}")
		if name == "" || !hashed || strings.ContainsFunc(line, isControl) {
			if hash == "" {
				name = "" // it may be a password
			}
			c.add("route.auth_users", element(at+".auth_users", i), "the line of user %q is not USER:HASH: create it with `htpasswd -nB USER`", texts.Shorten(name, 80))
		}
	}
}

func isControl(r rune) bool { return r < ' ' || r == 0x7f }

// headerName matches the names of headers (RFC 9110, 5.6.2: token).
var headerName = regexp.MustCompile("^[!#$%&'*+.^_`|~0-9A-Za-z-]+$")

// connectionHeaders describe one connection or the length of a message. The proxy must set them
// itself.
var connectionHeaders = []string{"connection", "content-length", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade"}

func (c *checker) headers(field string, headers map[string]string) {
	seen := map[string]string{}
	for name, value := range headers {
		lower := strings.ToLower(name)
		switch said := texts.Shorten(name, 80); {
		case !headerName.MatchString(name):
			c.add("route.header", field, "%q is not the name of a header, such as X-Frame-Options", said)
		case slices.Contains(connectionHeaders, lower):
			c.add("route.header", field, "the header %s belongs to a single connection: it cannot be set", said)
		case strings.ContainsFunc(value, func(r rune) bool { return isControl(r) && r != '\t' }):
			c.add("route.header", field, "the value of the header %s contains a line break or another control character: remove it", said)
		case seen[lower] != "":
			c.add("route.header", field, "%s and %s are the same header: remove one of them", min(name, seen[lower]), max(name, seen[lower]))
		}
		seen[lower] = name
	}
}
