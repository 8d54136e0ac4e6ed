package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// sharedAuth matches the names of middlewares that another stack probably defines as forward auth. The
// managers look them up, and the route refuses all requests if they find nothing.
var sharedAuth = regexp.MustCompile(
	`authelia|authentik|oauth|oidc|(^|[-_])sso($|[-_])|forward.?auth|tinyauth|voidauth|keycloak|vouch|^(chain.)?auth(.chain)?$`)

// headerPattern matches the regular expressions for one header, or for all headers with one beginning.
var headerPattern = regexp.MustCompile(`^(?:\(\?i\))?\^([A-Za-z0-9-]+)(\$|\.[*+]\$?)?$`)

var errTwoAuths = errors.New("a route has one auth service")

// useSharedAuth lets the route use the forward auth that another stack defines.
func (r *traefikRoute) useSharedAuth(name string) error {
	if auth := r.GetForwardAuth(); auth != nil && auth.GetMiddlewares() == nil {
		return errTwoAuths
	}
	return specflags.SetRouteOption(r.Route, "middleware", name, true)
}

// forwardAuth applies a middleware of the type forwardauth, whose labels begin with the path.
func (r *traefikRoute) forwardAuth(labels traefikLabels, path string) error {
	if !labels.below(path) {
		return nil
	}
	if labels.on(path, "forwardbody") || labels.on(path, "preserverequestmethod") {
		return errors.New("routes ask an auth service with the method GET, and without the body")
	}
	address := labels.value(path, "address")
	if _, host, _ := strings.Cut(address, "://"); !strings.Contains(host, "/") {
		before, query, hasQuery := strings.Cut(address, "?")
		if address = before + "/"; hasQuery {
			address += "?" + query
		}
	}
	options := [][2]string{{"forward-auth", address}}
	for _, name := range listOf(labels.value(path, "authresponseheaders")) {
		options = append(options, [2]string{"forward-auth-header", name})
	}
	if expression := labels.value(path, "authresponseheadersregex"); expression != "" {
		m := headerPattern.FindStringSubmatch(expression)
		if m == nil {
			return fmt.Errorf("routes cannot select headers by the regular expression %s", expression)
		}
		if m[2] != "$" {
			m[1] += "*"
		}
		options = append(options, [2]string{"forward-auth-header", m[1]})
	}
	if signIn := labels.value(path, "authsigninurl"); signIn != "" {
		options = append(options, [2]string{"sign-in", signIn})
	}
	own, err := routeWith(options...)
	if err != nil {
		return err
	}
	if r.GetForwardAuth() != nil && !proto.Equal(r.GetForwardAuth(), own.GetForwardAuth()) {
		return errTwoAuths
	}
	r.ForwardAuth = own.GetForwardAuth()
	return nil
}

// routeWith returns a route with these options, or an error if the managers would refuse one of them.
func routeWith(options ...[2]string) (*warrenv1.Route, error) {
	r := &warrenv1.Route{Host: "example.com"}
	for _, o := range options {
		if err := specflags.SetRouteOption(r, o[0], o[1], true); err != nil {
			return nil, err
		}
	}
	for _, p := range specs.CheckRoutes([]*warrenv1.Route{r}) {
		return nil, errors.New(p.Message)
	}
	return r, nil
}

// errorPages applies a middleware of the type errors, and reports whether this was possible. With
// oauth2-proxy, such a middleware shows the sign-in page for the status 401.
func (r *traefikRoute) errorPages(all middlewares, labels traefikLabels, path string) bool {
	statuses, query := listOf(labels.value(path, "status")), cmp.Or(labels.value(path, "query"), "/")
	unauthorized := slices.ContainsFunc(statuses, func(text string) bool {
		low, high, ok := specs.ParseStatuses(text)
		return ok && low <= http.StatusUnauthorized && http.StatusUnauthorized <= high
	})
	if unauthorized && strings.HasPrefix(query, "/oauth2/") {
		r.signIn = query
		return true
	}
	name, _, _ := strings.Cut(strings.ToLower(labels.value(path, "service")), "@")
	server, known := all.servers[name]
	if !known || statuses == nil {
		return false
	}
	own, err := routeWith([2]string{"error-page", strings.Join(statuses, "+") + ":" + server + "/" + strings.TrimPrefix(query, "/")})
	if err == nil {
		r.ErrorPages = append(r.ErrorPages, own.GetErrorPages()...)
	}
	return err == nil
}

// hasErrorPages reports whether a middleware of the type errors gets its pages from this service.
func (s *serviceConverter) hasErrorPages() bool {
	for name, label := range s.middlewares {
		server, _, _ := strings.Cut(strings.ToLower(label.value), "@")
		if service, _, _ := strings.Cut(s.servers[server], ":"); strings.HasSuffix(name, ".errors.service") && service == s.services[s.key] {
			return true
		}
	}
	return false
}

// finishAuth adds the sign-in page of a middleware of the type errors, which can precede the forward auth.
func (r *traefikRoute) finishAuth() {
	if auth := r.GetForwardAuth(); auth != nil {
		auth.SignIn = cmp.Or(auth.GetSignIn(), r.signIn)
	}
}

// leaveOutUnsupported removes what the cluster cannot have yet from a route, so that these labels have the
// same result as with the version that the cluster still runs. It returns an error if the route needs
// forward auth, because it must not exist without.
func (s *serviceConverter) leaveOutUnsupported(r *traefikRoute) error {
	const why = "the cluster is not upgraded completely"
	switch supports := s.options.Supports; {
	case supports == nil:
	case !supports(&warrenv1.Route{ForwardAuth: r.GetForwardAuth()}):
		return errors.New("it needs forward auth, and " + why)
	case !supports(&warrenv1.Route{Redirect: r.GetRedirect(), ErrorPages: r.GetErrorPages()}):
		s.note(r.at, "traefik", "service %s: %s has no redirect and no error pages, because %s", s.key, specs.RouteAddress(r.Route), why)
		r.Redirect, r.ErrorPages, r.redirectFirst = nil, nil, false
	}
	return nil
}

// isOutpostOfAllHosts reports whether a Traefik rule matches the path of Authentik's outpost on all
// hosts, or on a wildcard host. Such a rule is not needed: routes that use Authentik already
// forward this path to the outpost.
func (r requests) isOutpostOfAllHosts() bool {
	return strings.Trim(r.path, "/") == "outpost.goauthentik.io" && (r.host == "" || strings.HasPrefix(r.host, "*"))
}

// addServers records the Traefik services of a service of the files, as SERVICE[:PORT].
func (c *converter) addServers(key string, labels traefikLabels) {
	for _, name := range []string{key, key + "-" + c.stack.Name, c.stack.Name + "-" + key} { // the names without labels
		if name = strings.ToLower(name); c.servers[name] == "" {
			c.servers[name] = c.services[key]
		}
	}
	for _, name := range labels.names("traefik.http.services") {
		c.servers[name] = strings.TrimSuffix(c.services[key]+":"+labels.value("traefik.http.services", name, "loadbalancer.server.port"), ":")
	}
}

// routeBackends completes the services that routes call. It runs when all services are converted.
func (c *converter) routeBackends() {
	services := c.stack.Spec.GetServices()
	for _, service := range services {
		for _, r := range service.GetRoutes() {
			c.completeAuth(r.GetForwardAuth())
			for _, page := range r.GetErrorPages() {
				c.completeBackend(page.GetBackend())
				if declared, ok := c.stack.project.Configs[page.GetConfig()]; ok {
					page.Config = declared.Name
				}
			}
		}
	}
	for _, name := range c.middlewares.names(strings.TrimSuffix(middlewarePath, ".")) {
		auth := c.sharedAuth(name)
		// Any service can carry the definition, but it should disappear with the auth service.
		at := slices.IndexFunc(services, func(s *warrenv1.ServiceSpec) bool { return s.GetName() == auth.GetBackend().GetService() })
		if at < 0 {
			at = slices.IndexFunc(services, func(s *warrenv1.ServiceSpec) bool { return !specs.IsJob(s) })
		}
		if auth != nil && at >= 0 && len(services[at].GetSharedAuths()) < mostSharedAuths {
			services[at].SharedAuths = append(services[at].SharedAuths, &warrenv1.SharedAuth{Name: name, Auth: auth})
		}
	}
}

// mostSharedAuths is the limit of ServiceSpec.shared_auths.
const mostSharedAuths = 32

// sharedAuth returns the forward auth of a middleware for the routes of other stacks. It returns nil if
// the middleware has none, or also restricts clients in another way, which these routes would lack.
func (c *converter) sharedAuth(name string) *warrenv1.ForwardAuth {
	r := &traefikRoute{Route: &warrenv1.Route{}}
	err := r.use(middlewares{shared: c.middlewares, servers: c.servers, converted: map[string]bool{}}, []string{name}, 0)
	if err != nil || r.rewritten != nil || r.GetAuthUsers() != nil || r.GetAllow() != nil || r.GetForwardAuth().GetMiddlewares() != nil {
		return nil
	}
	if r.ForwardAuth == nil && r.signIn != "" {
		r.ForwardAuth = &warrenv1.ForwardAuth{}
	}
	r.finishAuth()
	c.completeAuth(r.GetForwardAuth())
	return r.GetForwardAuth()
}

// completeAuth finds the auth service among the services of the files.
func (c *converter) completeAuth(auth *warrenv1.ForwardAuth) {
	if auth.GetUrl() != "" {
		auth.Backend = specs.BackendOfURL(slices.Values(c.stack.Spec.GetServices()), auth.GetUrl())
	}
	c.completeBackend(auth.GetBackend())
}

// completeBackend replaces the name of a service in the files, or of its container, by its full name.
func (c *converter) completeBackend(b *warrenv1.RouteBackend) {
	if b == nil {
		return
	}
	for _, key := range slices.Sorted(maps.Keys(c.services)) {
		service := c.stack.project.Services[key]
		if slices.ContainsFunc([]string{key, service.ContainerName, service.Hostname}, func(name string) bool {
			return strings.EqualFold(name, b.GetService())
		}) {
			b.Service = c.services[key]
			return
		}
	}
}
