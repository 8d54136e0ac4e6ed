package admission

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// resolveRoutes returns a spec whose routes contain the full name and the stack of each service that they
// call, and the settings of the middlewares that they name. `before` is nil for a new service.
func resolveRoutes(s state.Snapshot, before, spec *warrenv1.ServiceSpec) (*warrenv1.ServiceSpec, error) {
	if !slices.ContainsFunc(spec.GetRoutes(), func(r *warrenv1.Route) bool {
		return r.GetForwardAuth() != nil || r.GetRedirect() != nil || len(r.GetErrorPages()) > 0
	}) {
		return spec, nil
	}
	spec = proto.CloneOf(spec)
	r := resolver{Snapshot: s, spec: spec, before: before, untrusted: map[string]bool{}}
	for user := range s.Users() {
		for _, stack := range scope.StacksOf(s, user.GetMeta().GetId()) {
			r.untrusted[stack] = true
		}
	}
	for stack := range s.Stacks() {
		if stack.GetFollow() != nil {
			r.untrusted[stack.GetMeta().GetId()] = true
		}
	}
	var broken problems
	for i, route := range spec.GetRoutes() {
		at := fmt.Sprintf("routes[%d]", i)
		if auth := route.GetForwardAuth(); len(auth.GetMiddlewares()) > 0 {
			route.ForwardAuth = r.middlewares(route)
		} else if auth != nil && !r.auth(auth) {
			r.refuseMissing(&broken, at+".forward_auth", auth.GetBackend())
		}
		if auth := route.GetForwardAuth(); auth.GetUrl() != "" && auth.GetBackend().GetService() == spec.GetName() {
			auth.Backend = nil // a public route of the application has the URL, because the auth service is missing
		}
		if text := route.GetForwardAuth().GetUrl(); isNodeURL(text) {
			broken.add("route.forward_auth", at+".forward_auth.url", "%s is an address of the node itself, which routes may not use: "+
				"run the auth service as a service, and write SERVICE:PORT/PATH", text)
		}
		for _, page := range route.GetErrorPages() {
			if b := page.GetBackend(); b != nil && !r.backend(b) {
				r.refuseMissing(&broken, at+".error_pages", b)
			}
		}
		if r.loops(route) {
			broken.add("route.redirect", at+".redirect.to", "the redirect from %s to %s leads back to %[1]s: choose another target",
				specs.RouteAddress(route), route.GetRedirect().GetTo())
		}
	}
	return spec, broken.err()
}

// isNodeURL reports whether a URL contains an address to which warren-ingress never connects, such as a
// loopback address. warren-ingress also checks the addresses of host names.
func isNodeURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	address, err := netip.ParseAddr(u.Hostname())
	return err == nil && !address.Unmap().IsGlobalUnicast()
}

// resolver finds the services that the routes of one service name.
//
// An auth service decides who may use an application, and receives the cookies of its users. So no user
// of a single stack may become the auth service of another stack by choosing a name. If a stack has such
// users, only the full names of its services lead into it: no alias, URL or middleware.
type resolver struct {
	state.Snapshot
	spec, before *warrenv1.ServiceSpec
	untrusted    map[string]bool // the stacks with users of their own
}

func stackOf(spec *warrenv1.ServiceSpec) string { return spec.GetLabels()[specs.StackLabel] }

// all iterates over the specs of all services as they will be after the change.
func (r resolver) all() iter.Seq[*warrenv1.ServiceSpec] {
	return func(yield func(*warrenv1.ServiceSpec) bool) {
		for service := range r.Services() {
			if spec := service.GetSpec(); spec.GetName() != r.spec.GetName() && !service.GetRemoving() && !yield(spec) {
				return
			}
		}
		yield(r.spec)
	}
}

// trusted iterates over the services that the routes may find by an alias, a URL or a middleware.
func (r resolver) trusted() iter.Seq[*warrenv1.ServiceSpec] {
	return func(yield func(*warrenv1.ServiceSpec) bool) {
		for spec := range r.all() {
			if r.trusts(spec) && !yield(spec) {
				return
			}
		}
	}
}

func (r resolver) trusts(spec *warrenv1.ServiceSpec) bool {
	return stackOf(spec) == stackOf(r.spec) || !r.untrusted[stackOf(spec)]
}

// auth completes the backend of an auth service. It returns false if its service does not exist.
func (r resolver) auth(auth *warrenv1.ForwardAuth) bool {
	if auth.GetUrl() == "" {
		return auth.GetBackend() == nil || r.backend(auth.GetBackend())
	}
	auth.Backend = r.backendOfURL(auth.GetUrl(), auth.GetBackend())
	return true
}

// backendOfURL returns the service that answers for the URL of an auth service, or nil. `given` is the
// backend that the client has found among the services of a deploy, or nil.
func (r resolver) backendOfURL(text string, given *warrenv1.RouteBackend) *warrenv1.RouteBackend {
	u, err := url.Parse(text)
	if err != nil {
		return nil
	}
	stack := stackOf(r.spec)
	owner, route := specs.RouteOfURL(r.all(), u)
	// A deploy adds the routes of its services one after the other, so the state can lack the route of
	// `given`. But the client does not know the routes that other stacks have for a path of the same host.
	if (stackOf(owner) == stack || route.GetPath() == "") && given != nil && r.backend(given) && given.GetStack() == stack && stack != "" {
		return given
	}
	// If an auth service is removed, its URL can lead to a website that answers with the status 200.
	for _, earlier := range r.before.GetRoutes() {
		if auth := earlier.GetForwardAuth(); auth.GetUrl() == text && auth.GetBackend() != nil && !r.hasRoute(auth.GetBackend(), u) {
			return auth.GetBackend()
		}
	}
	if !r.trusts(owner) {
		return nil
	}
	return specs.BackendOfURL(r.all(), text)
}

// hasRoute reports whether the service of a backend exists, and has a route that includes a URL.
func (r resolver) hasRoute(b *warrenv1.RouteBackend, u *url.URL) bool {
	for spec := range r.all() {
		if spec.GetName() == b.GetService() && stackOf(spec) == b.GetStack() {
			return routeOf(spec, u) != nil
		}
	}
	return false
}

// routeOf returns the route of a service that includes a URL, or nil.
func routeOf(spec *warrenv1.ServiceSpec, u *url.URL) *warrenv1.Route {
	_, route := specs.RouteOfURL(slices.Values([]*warrenv1.ServiceSpec{spec}), u)
	return route
}

// backend sets the full name and the stack of a backend. It returns false if the service does not exist.
func (r resolver) backend(b *warrenv1.RouteBackend) bool {
	if found := r.find(b.GetService()); found != nil {
		b.Service, b.Stack = found.GetName(), stackOf(found)
		return true
	}
	b.Stack = stackOf(r.spec)
	if known := r.known(b); known != nil { // the service may return
		b.Stack = known.GetStack()
	}
	return false
}

// known returns the backend with the same service that the routes had before, or nil.
func (r resolver) known(b *warrenv1.RouteBackend) *warrenv1.RouteBackend {
	for _, route := range r.before.GetRoutes() {
		for known := range specs.RouteBackends(route) {
			if known.GetService() == b.GetService() {
				return known
			}
		}
	}
	return nil
}

// refuseMissing refuses a new backend whose service does not exist. A stack may be deployed before the
// stack with its auth service: its routes refuse all requests until then.
func (r resolver) refuseMissing(broken *problems, field string, b *warrenv1.RouteBackend) {
	if stackOf(r.spec) == "" && r.known(b) == nil {
		broken.add("route.backend", field, "service %s does not exist: create it first, or correct its name", b.GetService())
	}
}

// find returns the service with a name or an alias, or nil if there is not exactly one.
func (r resolver) find(name string) *warrenv1.ServiceSpec {
	stack, networks := stackOf(r.spec), slices.Collect(specs.Networks(r.spec))
	var own, named, near []*warrenv1.ServiceSpec
	for spec := range r.trusted() {
		if spec.GetName() == name {
			named = append(named, spec)
		}
		hasAlias := func(n *warrenv1.NetworkAttachment) bool { return slices.Contains(n.GetAliases(), name) }
		if stack != "" && stackOf(spec) == stack && slices.ContainsFunc(spec.GetNetworks(), hasAlias) {
			own = append(own, spec)
		}
		if slices.ContainsFunc(spec.GetNetworks(), func(n *warrenv1.NetworkAttachment) bool {
			return hasAlias(n) && slices.Contains(networks, n.GetNetwork())
		}) {
			near = append(near, spec)
		}
	}
	if spec := r.ServiceByName(name).GetSpec(); named == nil && strings.HasPrefix(name, stackOf(spec)+"_") && spec != nil {
		named = append(named, spec)
	}
	for _, found := range [][]*warrenv1.ServiceSpec{own, named, near} {
		if len(found) == 1 {
			return found[0]
		} else if len(found) > 1 {
			return nil
		}
	}
	return nil
}

// middlewares returns the forward auth of a route that names middlewares. If one of them is unknown or
// ambiguous, the route keeps its earlier settings. A new route then has no auth service, and refuses all
// requests.
func (r resolver) middlewares(route *warrenv1.Route) *warrenv1.ForwardAuth {
	given := route.GetForwardAuth()
	merged, complete := &warrenv1.ForwardAuth{Middlewares: given.GetMiddlewares(), SignIn: given.GetSignIn()}, true
	for _, name := range given.GetMiddlewares() {
		one := r.shared(name)
		asks := one.GetBackend() != nil || one.GetUrl() != ""
		if one == nil || asks && (merged.GetBackend() != nil || merged.GetUrl() != "") { // a route has one auth service
			complete = false
			break
		}
		if merged.SignIn = cmp.Or(one.GetSignIn(), merged.GetSignIn()); asks {
			merged.Backend, merged.Url, merged.Headers = one.GetBackend(), one.GetUrl(), one.GetHeaders()
		}
	}
	if complete {
		return merged
	}
	for _, earlier := range r.before.GetRoutes() {
		if slices.Equal(earlier.GetForwardAuth().GetMiddlewares(), given.GetMiddlewares()) {
			return earlier.GetForwardAuth()
		}
	}
	return &warrenv1.ForwardAuth{Middlewares: given.GetMiddlewares(), SignIn: given.GetSignIn()}
}

// shared returns the settings of a middleware, or nil if no service defines it, or if the definitions
// differ. Those in the stack of the route take precedence.
func (r resolver) shared(name string) *warrenv1.ForwardAuth {
	var own, others []*warrenv1.ForwardAuth
	for spec := range r.trusted() {
		for _, shared := range spec.GetSharedAuths() {
			if shared.GetName() != name {
				continue
			}
			auth := proto.CloneOf(shared.GetAuth())
			resolver{Snapshot: r.Snapshot, spec: spec, before: r.before, untrusted: r.untrusted}.auth(auth)
			if stackOf(spec) == stackOf(r.spec) {
				own = append(own, auth)
			} else {
				others = append(others, auth)
			}
		}
	}
	if own == nil {
		own = others
	}
	if own == nil || slices.ContainsFunc(own, func(other *warrenv1.ForwardAuth) bool { return !proto.Equal(other, own[0]) }) {
		return nil
	}
	return own[0]
}

// loops reports whether the redirect of a route leads back to this route, directly or through others.
func (r resolver) loops(start *warrenv1.Route) bool {
	const most = 8 // warren-ingress refuses longer chains
	at, route := &url.URL{Path: start.GetPath()}, start
	for range most {
		to, err := specs.RedirectURL(route.GetRedirect().GetTo())
		if route.GetRedirect() == nil || err != nil {
			return false
		}
		if at, err = to.Parse(strings.TrimRight(to.EscapedPath(), "/") + specs.PathBehind(route, at)); err != nil {
			return false
		}
		if _, route = specs.RouteOfURL(r.all(), at); route == start {
			return true
		}
	}
	return false
}

// UnknownMiddleware describes a route whose middlewares no service defines.
func UnknownMiddleware(route *warrenv1.Route) (problem, remedy string) {
	problem = fmt.Sprintf("the route %s refuses all requests, because it has no definition of the middleware %s",
		specs.RouteAddress(route), strings.Join(route.GetForwardAuth().GetMiddlewares(), ", "))
	return problem, "deploy the stack whose labels define it as forward auth, and then this stack again. If several stacks define it, " +
		"or that stack has users of its own, name the auth service below x-warren.routes, as forward-auth: STACK_SERVICE:PORT/PATH"
}
