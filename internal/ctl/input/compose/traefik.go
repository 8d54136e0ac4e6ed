package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// TraefikLabels contains the labels of Traefik that become routes, and labels that routes do not
// need. In the path, * stands for any name. A path also means all labels below it.
// https://doc.traefik.io/traefik/reference/routing-configuration/other-providers/docker/ describes
// the labels, and https://doc.traefik.io/traefik/v1.7/configuration/backends/docker/ those of
// version 1.
var TraefikLabels = []Key{
	{Path: "traefik.enable", Text: "false: the other labels have no effect"},
	{Path: "traefik.http.routers.*.rule", Text: "Host, PathPrefix, ClientIP, and HostRegexp for all names below a domain, combined with and, or, and parentheses"},
	{Path: "traefik.http.routers.*.entrypoints", Text: "names that contain secure, https, tls or 443 stand for HTTPS, and all others for plain HTTP. If all names are like internal, private, vpn, admin or metrics, the route is left out"},
	{Path: "traefik.http.routers.*.tls.options", Text: "only default: the route is left out otherwise"},
	{Path: "traefik.http.routers.*.tls", Text: "HTTPS. Warren obtains the certificate"},
	{Path: "traefik.http.routers.*.middlewares", Text: "middlewares that a service of the same stack defines, and forward auth that another stack defines"},
	{Path: "traefik.http.routers.*.service"},
	{Path: "traefik.http.services.*.loadbalancer.server.port"},
	{Path: "traefik.http.services.*.loadbalancer.server.scheme", Text: "http, https or h2c"},
	{Path: "traefik.http.services.*.loadbalancer.sticky", Text: "the name of the cookie has no effect"},
	{Path: "traefik.http.middlewares.*.basicauth.users"},
	{Path: "traefik.http.middlewares.*.basicauth.removeheader"},
	{Path: "traefik.http.middlewares.*.buffering.maxrequestbodybytes"},
	{Path: "traefik.http.middlewares.*.chain.middlewares"},
	{Path: "traefik.http.middlewares.*.errors", Text: "a service of the same stack has the pages, or the query begins with /oauth2/"},
	{Path: "traefik.http.middlewares.*.forwardauth.address", Text: "a service or a URL"},
	{Path: "traefik.http.middlewares.*.forwardauth.authresponseheaders"},
	{Path: "traefik.http.middlewares.*.forwardauth.authresponseheadersregex", Text: "the beginning of names, such as ^X-Auth-"},
	{Path: "traefik.http.middlewares.*.forwardauth.authsigninurl"},
	{Path: "traefik.http.middlewares.*.headers.customrequestheaders"},
	{Path: "traefik.http.middlewares.*.headers.customresponseheaders"},
	{Path: "traefik.http.middlewares.*.headers.sslredirect"},
	{Path: "traefik.http.middlewares.*.headers.stsseconds"},
	{Path: "traefik.http.middlewares.*.headers.stsincludesubdomains"},
	{Path: "traefik.http.middlewares.*.headers.stspreload"},
	{Path: "traefik.http.middlewares.*.ipallowlist.sourcerange"},
	{Path: "traefik.http.middlewares.*.ipwhitelist.sourcerange"},
	{Path: "traefik.http.middlewares.*.redirectregex", Text: "if it sends all requests of a route to one address, with their paths and queries"},
	{Path: "traefik.http.middlewares.*.redirectscheme", Text: "from HTTP to HTTPS"},
	{Path: "traefik.http.middlewares.*.replacepathregex", Text: "only if it removes the path of the rule: the route is left out otherwise"},
	{Path: "traefik.http.middlewares.*.stripprefix.prefixes", Text: "the path of the rule"},
	{Path: "traefik.http.middlewares.*.stripprefixregex.regex", Text: "the path of the rule"},
	{Path: "traefik.port"}, // the first label of version 1
	{Path: "traefik.protocol"},
	{Path: "traefik.frontend.rule", Text: "Host, PathPrefix, PathPrefixStrip, HostRegexp for all names below a domain, and ReplacePathRegex that removes the path of the rule"},
	{Path: "traefik.frontend.entrypoints"},
	{Path: "traefik.frontend.redirect.entrypoint"},
	{Path: "traefik.frontend.redirect.regex"},
	{Path: "traefik.frontend.redirect.replacement"},
	{Path: "traefik.frontend.redirect.permanent"},
	{Path: "traefik.frontend.auth.basic"},
	{Path: "traefik.frontend.auth.forward.address"},
	{Path: "traefik.frontend.auth.forward.authresponseheaders"},
	{Path: "traefik.frontend.whitelist.sourcerange"},
	{Path: "traefik.backend.loadbalancer.sticky"},
	{Path: "traefik.backend.loadbalancer.stickiness"},

	{Path: "traefik.http.routers.*.priority", Use: Ignored, Text: "the longest path has precedence, but a protected router keeps its requests"},
	{Path: "traefik.http.routers.*.rulesyntax", Use: Ignored, Text: "both versions of the syntax are known"},
	{Path: "traefik.http.routers.*.observability", Use: Ignored, Text: "all routes have an access log and metrics"},
	{Path: "traefik.http.services.*.loadbalancer.passhostheader", Use: Ignored, Text: "tasks always receive the host name of the request"},
	{Path: "traefik.http.services.*.loadbalancer.healthcheck", Use: Ignored, Text: "the key healthcheck of the service decides which tasks receive requests"},
	{Path: "traefik.http.services.*.loadbalancer.responseforwarding", Use: Ignored, Text: "answers are forwarded at once"},
	{Path: "traefik.http.services.*.loadbalancer.serverstransport", Use: Ignored, Text: "certificates of tasks are not checked"},
	{Path: "traefik.http.middlewares.*.basicauth.realm", Use: Ignored, Text: "it is only a text in the client's dialog"},
	{Path: "traefik.http.middlewares.*.compress", Use: Ignored, Text: "answers are always compressed if the client accepts it"},
	{Path: "traefik.http.middlewares.*.forwardauth.trustforwardheader", Use: Ignored, Text: "only trusted proxies can name the client"},
	{Path: "traefik.http.middlewares.*.forwardauth.authrequestheaders", Use: Ignored, Text: "the auth service receives all headers"},
	{Path: "traefik.http.middlewares.*.forwardauth.addauthcookiestoresponse", Use: Ignored, Text: "clients receive all cookies of the auth service"},
	{Path: "traefik.http.middlewares.*.forwardauth.preservelocationheader", Use: Ignored, Text: "redirects stay as they are"},
	{Path: "traefik.http.middlewares.*.forwardauth.maxresponsebodysize", Use: Ignored, Text: "the limit is 1 MiB"},
	{Path: "traefik.http.middlewares.*.retry", Use: Ignored, Text: "a request that has reached no task is always tried again"},
	{Path: "traefik.docker", Use: Ignored, Text: "requests reach the tasks on every network"},
	{Path: "traefik.swarm", Use: Ignored, Text: "requests reach the tasks on every network"},
	{Path: "traefik.constraint-label", Use: Ignored, Text: "all nodes with warren-ingress have all routes"},
	{Path: "traefik.tags", Use: Ignored, Text: "all nodes with warren-ingress have all routes"},
	{Path: "traefik.domain", Use: Ignored, Text: "the rule contains the whole host name"},
	{Path: "traefik.weight", Use: Ignored, Text: "all tasks receive the same number of requests"},
	{Path: "traefik.backend", Use: Ignored, Text: "the route leads to its own service"},
	{Path: "traefik.frontend.auth.forward.trustforwardheader", Use: Ignored, Text: "only trusted proxies can name the client"},
	{Path: "traefik.frontend.passhostheader", Use: Ignored, Text: "tasks always receive the host name of the request"},
	{Path: "traefik.frontend.priority", Use: Ignored, Text: "the longest path has precedence"},
}

func init() {
	for _, name := range slices.Sorted(maps.Keys(securityHeaders)) {
		TraefikLabels = append(TraefikLabels, Key{Path: "traefik.http.middlewares.*.headers." + name})
	}
}

// securityHeaders contains the settings of Traefik that add a fixed response header, in the form
// NAME:VALUE. If VALUE is missing, it is the value of the setting.
var securityHeaders = map[string]string{
	"framedeny":               "X-Frame-Options:DENY",
	"customframeoptionsvalue": "X-Frame-Options:",
	"contenttypenosniff":      "X-Content-Type-Options:nosniff",
	"browserxssfilter":        "X-XSS-Protection:1; mode=block",
	"referrerpolicy":          "Referrer-Policy:",
	"permissionspolicy":       "Permissions-Policy:",
	"contentsecuritypolicy":   "Content-Security-Policy:",
}

// traefikLabel is a label of Traefik.
type traefikLabel struct {
	name  string // as in the file
	value string
}

// traefikLabels contains labels by their name in lower case, because Traefik ignores the case. Names
// have the form of version 2 and 3.
type traefikLabels map[string]traefikLabel

// value returns the value of the label with this name, or an empty string.
func (l traefikLabels) value(name ...string) string { return l[strings.Join(name, ".")].value }

// on reports whether the label with this name is true.
func (l traefikLabels) on(name ...string) bool {
	on, err := strconv.ParseBool(l.value(name...))
	return err == nil && on
}

// names returns the names directly below a path, sorted.
func (l traefikLabels) names(path string) []string {
	found := map[string]bool{}
	for label := range l {
		if rest, ok := strings.CutPrefix(label, path+"."); ok {
			name, _, _ := strings.Cut(rest, ".")
			found[name] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// written returns the name that the first label directly below a path has in the file, or "".
func (l traefikLabels) written(path string) string {
	for _, name := range l.names(path) {
		return l[path+"."+name].name
	}
	return ""
}

// below reports whether there is the label with this path or a label below it.
func (l traefikLabels) below(path string) bool {
	_, ok := l[path]
	return ok || len(l.names(path)) > 0
}

// traefikLabelsOf returns the labels of a service. Traefik reads deploy.labels in a Swarm, and
// labels with Docker alone.
func traefikLabelsOf(from *types.ServiceConfig) traefikLabels {
	found := traefikLabels{}
	add := func(labels types.Labels) {
		for name, value := range labels {
			if lower := strings.ToLower(name); strings.HasPrefix(lower, "traefik.") {
				found[lower] = traefikLabel{name, strings.TrimSpace(value)}
			}
		}
	}
	add(from.Labels)
	if from.Deploy != nil {
		add(from.Deploy.Labels)
	}
	return found
}

// traefikRoute is a route that one or several routers of Traefik describe.
type traefikRoute struct {
	*warrenv1.Route
	at Position
	// These fields contain how the routers can be reached.
	plain, secure, redirects bool
	// redirectsOnly is set if Traefik redirects all requests to HTTPS, so that none reaches the tasks.
	redirectsOnly bool
	// rewritten is an error if Traefik changes the paths of requests in a way that routes cannot.
	rewritten error
	// kept is a path that Traefik removes only from some requests of the route, which keep it.
	kept string
	// signIn is the sign-in page of oauth2-proxy, from a middleware of the type errors.
	signIn string
	// redirectStrips is set if the redirect removes the path of the route.
	redirectStrips bool
	// redirectFirst is set if the redirect precedes all middlewares that refuse clients.
	redirectFirst bool
	// priority is the highest priority of its routers.
	priority traefikPriority
}

// traefik converts the labels of Traefik to routes. A route is left out if it could otherwise receive
// requests that Traefik refuses, for example because a middleware asks for a password in a way that
// routes do not have. The same applies if clients could reach paths that Traefik hides.
func (s *serviceConverter) traefik() {
	given := traefikLabelsOf(s.from)
	if len(given) == 0 || specs.IsJob(s.spec) {
		return
	}
	if enable := given.value("traefik.enable"); (enable != "" || s.onlyEnabled) && !given.on("traefik.enable") {
		return
	}
	if namesProvider(s.from.NetworkMode) {
		_, provider, _ := strings.Cut(s.from.NetworkMode, ":")
		s.note(s.labelAt("traefik."), "traefik",
			"service %s: its Traefik labels have no effect, because it uses the network of %s: move them to that service", s.key, provider)
		return
	}
	if !specs.OnOverlay(s.spec.GetTask()) {
		s.note(s.labelAt("traefik."), "traefik", "service %s: its Traefik labels have no effect, because its tasks are not on a network of the cluster", s.key)
		return
	}
	for _, key := range []string{"basicauth.users", "auth.basic"} {
		if s.incompleteHash(s.at.at("labels"), key) || s.incompleteHash(s.at.at("deploy", "labels"), key) {
			return
		}
	}
	s.unknownTraefikLabels(given)
	noted := len(s.notes)
	labels := given.current()
	found := map[string]*traefikRoute{}
	var order []string
	var protected []requests
	routers := labels.names("traefik.http.routers")
	all := middlewares{own: labels, shared: s.middlewares, servers: s.servers, converted: map[string]bool{}}
	if label := all.strayProtection(); label != "" {
		s.note(s.labelAt(label), label, "service %s: it has no route, because %s perhaps protects it: "+
			"correct the label, or write what you need below x-warren.routes", s.key, label)
		return
	}
	var guards []guard
	for _, name := range routers {
		protected = append(protected, s.router(all, name, &guards, func(r *traefikRoute) *traefikRoute {
			address := specs.RouteAddress(r.Route)
			if found[address] == nil {
				found[address], order = r, append(order, address)
			}
			return found[address]
		})...)
	}
	wanted := given.on("traefik.enable") || given.below("traefik.port") || given.below("traefik.http.services")
	if len(routers) == 0 && wanted && !given.below("traefik.tcp") && !given.below("traefik.udp") && !s.hasErrorPages() {
		s.note(s.labelAt("traefik."), "traefik", "service %s: its Traefik labels contain no host name: write for example x-warren: {routes: [%[1]s.example.com]}", s.key)
	}
	for _, label := range slices.Sorted(maps.Keys(all.converted)) {
		if !all.converted[label] {
			s.note(s.labelAt(label), label, "service %s: routes cannot do what %s does, so it has no effect", s.key, label)
		}
	}
	slices.Sort(order)
	for _, address := range order {
		r := found[address]
		if r.redirectsOnly {
			continue // if there is a router for HTTPS, it has its own route or note
		}
		if at := slices.IndexFunc(protected, r.receives); at >= 0 {
			if p := protected[at]; p.other != "" || p.address() != address { // the other notes explain the rest
				s.note(r.at, "traefik", "service %s: %s has no route, because it would also receive requests for %s that Traefik protects: write what you need below x-warren.routes", s.key, address, p.address())
			}
			continue
		}
		if r.open() && !s.passesGuards(r, guards) {
			continue
		}
		switch {
		case r.redirects || r.secure && !r.plain: // the default
		case r.secure:
			r.Scheme = warrenv1.RouteScheme_ROUTE_SCHEME_BOTH
		default:
			r.Scheme = warrenv1.RouteScheme_ROUTE_SCHEME_HTTP
		}
		s.route(r.at, r.Route)
	}
	if len(order) > 0 && len(s.spec.GetRoutes()) == 0 && len(s.notes) == noted {
		s.note(s.labelAt("traefik."), "traefik", "service %s: it has no route, because its Traefik labels only redirect requests to HTTPS: write what you need below x-warren.routes", s.key)
	}
}

// labelAt returns the position of a label of the service.
func (s *serviceConverter) labelAt(name string) Position {
	for _, list := range []*entry{s.at.at("deploy", "labels"), s.at.at("labels")} {
		if at := list.item(name); list != nil && at != list.Position {
			return at
		}
	}
	return s.at.near("deploy", "labels")
}

// unknownTraefikLabels reports the labels that have no effect in Warren.
func (s *serviceConverter) unknownTraefikLabels(labels traefikLabels) {
	var unknown []string
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		if !slices.ContainsFunc(TraefikLabels, func(k Key) bool { return isTraefikLabel(name, k.Path) }) {
			unknown = append(unknown, labels[name].name)
		}
	}
	if unknown != nil {
		s.note(s.labelAt(unknown[0]), unknown[0], "service %s: these Traefik labels have no effect in Warren: %s", s.key, strings.Join(unknown, ", "))
	}
}

// isTraefikLabel reports whether a label has a path of TraefikLabels, or is below it.
func isTraefikLabel(name, path string) bool {
	parts, pattern := strings.Split(name, "."), strings.Split(path, ".")
	if segment := segmentOf(parts); segment != "" { // traefik.SEGMENT.port is traefik.port of a segment
		parts = slices.Delete(parts, 1, 2)
	}
	return len(parts) >= len(pattern) && matches(pattern, parts[:len(pattern)])
}

// router adds the routes of one router of Traefik. The function `add` returns the route with the same
// host and path that another router has described, or the given one. The result contains the requests
// that Traefik protects and that get no route: no other route may receive them. Often, for example,
// one router asks for a password, and another one for the same host redirects plain requests. All
// requests that the router protects are added to `guards`.
func (s *serviceConverter) router(all middlewares, name string, guards *[]guard, add func(*traefikRoute) *traefikRoute) (protected []requests) {
	labels, path := all.own, "traefik.http.routers."+name
	rule := labels[path+".rule"]
	at := s.labelAt(rule.name)
	leaveOut := func(what, format string, args ...any) {
		s.note(at, rule.name, "service %s: %s has no route, because %s: write what you need below x-warren.routes", s.key, what, fmt.Sprintf(format, args...))
	}
	if rule.value == "" {
		leaveOut("the Traefik router "+name, "the label %s.rule is missing", path)
		return nil
	}
	parse := parseRule
	if strings.HasPrefix(name, frontendName) {
		parse = parseFrontendRule
	}
	names, priority := s.middlewareNames(labels, path), priorityOf(labels, path)
	protects := all.protect(names)
	alternatives, err := parse(rule.value)
	switch {
	case errors.Is(err, errTooComplex):
		leaveOut(rule.value, "%s", err)
		if protects {
			return []requests{{other: rule.value}}
		}
		return nil
	case err != nil:
		s.wrong(at, "%s is not a rule of Traefik: %s", rule.name, err)
		return nil
	case len(alternatives) == 0:
		leaveOut(rule.value, "no request can meet all conditions")
		return nil
	}
	template := &traefikRoute{Route: &warrenv1.Route{}, at: at}
	if err := template.server(labels, labels.value(path, "service")); err != nil {
		leaveOut(rule.value, "%s", err)
		if protects {
			return alternatives
		}
		return nil
	}
	if options := labels.value(path, "tls.options"); options != "" && !strings.HasPrefix(options, "default") {
		leaveOut(rule.value, "%s.tls.options can ask clients for certificates", path)
		return alternatives
	}
	if points := listOf(labels.value(path, "entrypoints")); points != nil && !slices.ContainsFunc(points, func(p string) bool { return !privateEntryPoint.MatchString(p) }) {
		leaveOut(rule.value, "perhaps not all clients can reach the entry point %s", strings.Join(points, ", "))
		return nil
	}
	template.entryPoints(labels.value(path, "entrypoints"), labels.below(path+".tls") && labels.value(path, "tls") != "false")
	without := func(r requests) {
		if protects {
			protected = append(protected, r)
		}
	}
	for _, r := range alternatives {
		if protects {
			*guards = append(*guards, guard{r, priority})
		}
		switch {
		case r.isOutpostOfAllHosts():
			continue
		case r.other != "":
			leaveOut(rule.value, "routes cannot check %s", r.other)
			without(r)
			continue
		case r.host == "":
			leaveOut(rule.value, "it names no host")
			without(r)
			continue
		case r.exact && r.path != "/" && slices.ContainsFunc(alternatives, func(b requests) bool {
			return b.host == r.host && !b.exact && strings.HasPrefix(r.path+"/", b.path)
		}):
			continue // the other alternative includes this path
		case r.exact:
			leaveOut(rule.value, "a route always includes all paths below %s", r.path)
			without(r)
			continue
		}
		to := &warrenv1.Route{Port: template.Port, Protocol: template.Protocol, Sticky: template.Sticky}
		_, err := specflags.RouteHost(r.host)
		if err == nil {
			err = specflags.SetRouteAddress(to, r.host+"/"+strings.TrimPrefix(r.path, "/"))
		}
		if err != nil {
			leaveOut(rule.value, "%s", err)
			without(r)
			continue
		}
		to.Port = template.Port
		route := &traefikRoute{Route: to, at: at, plain: template.plain, secure: template.secure, priority: priority}
		for _, client := range r.clients {
			if err := specflags.SetRouteOption(to, "allow", client, true); err != nil {
				s.wrong(at, "%s: %s", rule.name, err)
			}
		}
		err = route.use(all, names, 0)
		if err == nil {
			err = cmp.Or(route.rewritten, s.leaveOutUnsupported(route))
		}
		if err != nil {
			leaveOut(specs.RouteAddress(to), "%s", err)
			without(r)
			continue
		}
		if route.kept != "" {
			s.note(at, rule.name, "service %s: Traefik removes %s from requests for %s, and the route does not: write what you need below x-warren.routes", s.key, route.kept, specs.RouteAddress(to))
		}
		route.finishAuth()
		if route.GetRedirect() != nil {
			route.StripPath = route.redirectStrips
		}
		if route.redirectFirst { // no request reaches the later middlewares
			route.ForwardAuth, route.AuthUsers, route.Allow = nil, nil, nil
		}
		route.redirectsOnly = route.redirects && !route.secure && route.GetRedirect() == nil
		add(route).merge(route)
	}
	return protected
}

// middlewareNames returns the names of the middlewares of a router, and of its entry points.
func (c *converter) middlewareNames(labels traefikLabels, path string) []string {
	names, points := listOf(labels.value(path, "middlewares")), listOf(strings.ToLower(labels.value(path, "entrypoints")))
	for _, point := range slices.Sorted(maps.Keys(c.entryPoints)) {
		if points != nil && !slices.Contains(points, point) {
			continue
		}
		for _, name := range c.entryPoints[point] {
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// listOf splits a comma-separated value.
func listOf(text string) (all []string) {
	for item := range strings.SplitSeq(text, ",") {
		if item = strings.TrimSpace(item); item != "" {
			all = append(all, item)
		}
	}
	return all
}

// server sets what the labels of the router's service say. Without a name, the router uses the only
// service in the labels.
func (r *traefikRoute) server(labels traefikLabels, name string) error {
	services := labels.names("traefik.http.services")
	name, provider, _ := strings.Cut(strings.ToLower(name), "@")
	switch {
	case provider == "internal":
		return fmt.Errorf("%s@internal is a part of Traefik", name)
	case name == "" && len(services) == 1:
		name = services[0]
	case name == "" && len(services) > 1:
		return errors.New("the labels define several Traefik services, and the router names none of them")
	case name != "" && !slices.Contains(services, name):
		return fmt.Errorf("the labels do not define the Traefik service %s", name)
	}
	path := "traefik.http.services." + name + ".loadbalancer"
	if port := labels[path+".server.port"]; port.value != "" {
		number, err := strconv.ParseUint(port.value, 10, 16)
		if err != nil || number == 0 {
			return fmt.Errorf("%s is %q, which is not a port", port.name, port.value)
		}
		r.Port = uint32(number)
	}
	switch scheme := strings.ToLower(labels.value(path, "server.scheme")); scheme {
	case "", "http":
	case "https":
		r.Protocol = warrenv1.TaskProtocol_TASK_PROTOCOL_HTTPS
	case "h2c":
		r.Protocol = warrenv1.TaskProtocol_TASK_PROTOCOL_H2C
	default:
		return fmt.Errorf("the protocol %s of the tasks is not known", scheme)
	}
	r.Sticky = labels.below(path+".sticky") && labels.value(path, "sticky") != "false" && labels.value(path, "sticky.cookie") != "false"
	return nil
}

// secureEntryPoint matches names of entry points for HTTPS. Traefik's own configuration defines the
// entry points, so that the labels contain only names.
var secureEntryPoint = regexp.MustCompile(`(?i)secure|https|tls|ssl|443`)

// privateEntryPoint matches names of entry points that are probably not open to all clients. A route
// is always open on the ports 80 and 443.
var privateEntryPoint = regexp.MustCompile(`(?i)internal|intranet|private|vpn|admin|metrics|^traefik$`)

// entryPoints sets how clients can reach the router. A router with TLS never receives plain requests.
func (r *traefikRoute) entryPoints(names string, tls bool) {
	for _, name := range listOf(names) {
		if secureEntryPoint.MatchString(name) {
			r.secure = true
		} else {
			r.plain = true
		}
	}
	if tls {
		r.plain, r.secure = false, true
	} else if !r.plain && !r.secure { // all entry points
		r.plain, r.secure = true, true
	}
}

// receives reports whether the route would receive requests of b if they had no route of their own.
func (r *traefikRoute) receives(b requests) bool {
	domain, wildcard := strings.CutPrefix(r.GetHost(), "*")
	host := b.host == "" || b.host == r.GetHost() || wildcard && strings.HasSuffix(b.host, domain)
	return host && strings.HasPrefix(strings.TrimRight("/"+strings.Trim(b.path, "/"), "/")+"/", r.GetPath()+"/")
}

// merge adds what another router says about the same route: often one router is for HTTPS, and
// another one redirects plain requests.
func (r *traefikRoute) merge(other *traefikRoute) {
	if r == other {
		return
	}
	redirect := r.GetRedirect()
	if other.secure && !r.secure || other.secure == r.secure && redirect == nil { // the router for HTTPS decides
		redirect = other.GetRedirect()
	}
	// If only the plain requests went to another host, they must not reach the tasks now.
	r.redirects = r.redirects || redirect == nil && (r.GetRedirect() != nil || other.GetRedirect() != nil)
	auth := cmp.Or(r.GetForwardAuth(), other.GetForwardAuth())
	r.ForwardAuth, r.Redirect = nil, nil // their options must not be mixed
	defer func() { r.ForwardAuth, r.Redirect = auth, redirect }()
	r.plain, r.secure, r.redirects = r.plain || other.plain, r.secure || other.secure, r.redirects || other.redirects
	if other.priority.value > r.priority.value {
		r.priority = other.priority
	}
	r.redirectsOnly = r.redirectsOnly && other.redirectsOnly
	for _, o := range specflags.RouteOptions {
		o.Copy(other.Route, r.Route)
	}
	if r.Port == 0 {
		r.Port = other.Port
	}
}

// traefikImage matches the images of Traefik.
var traefikImage = regexp.MustCompile(`(^|/)traefik([:@]|$)`)

// acmeEmail matches the address in Traefik's arguments that the CA writes to.
var acmeEmail = regexp.MustCompile(`(?i)acme\.email=([^\s"']+)`)

// trustedIPs matches the load balancers in Traefik's arguments.
var trustedIPs = regexp.MustCompile(`(?i)forwardedheaders\.trustedips=([^\s"']+)`)

// entryPointMiddlewares matches the middlewares of an entry point in Traefik's arguments.
var entryPointMiddlewares = regexp.MustCompile(`(?i)entrypoints\.([^.\s]+)\.http\.middlewares=([^\s"']+)`)

// proxies leaves out the services that run Traefik with Docker's API, because this API does not know
// Warren's containers, and warren-ingress has the routes. It also collects the middlewares that the
// labels of any service define, because all routers can use them.
func (c *converter) proxies(project *types.Project) {
	c.middlewares, c.entryPoints, c.servers = traefikLabels{}, map[string][]string{}, map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(project.Services)) {
		service := project.Services[key]
		labels := traefikLabelsOf(&service)
		c.addServers(key, labels)
		for name, label := range labels {
			if strings.HasPrefix(name, middlewarePath) {
				c.middlewares[name] = label
			}
		}
		arguments := strings.Join(service.Command, " ")
		usesDocker := strings.Contains(strings.ToLower(arguments), "docker") || strings.Contains(strings.ToLower(arguments), "providers.swarm") ||
			slices.ContainsFunc(service.Volumes, func(v types.ServiceVolumeConfig) bool { return specs.IsDockerSocket(v.Source) })
		if !traefikImage.MatchString(service.Image) {
			continue
		}
		options := arguments + " " + traefikVariables(service.Environment)
		for _, m := range entryPointMiddlewares.FindAllStringSubmatch(options, -1) {
			point := strings.ToLower(m[1])
			c.entryPoints[point] = append(c.entryPoints[point], listOf(m[2])...)
		}
		if !usesDocker {
			continue
		}
		c.leftOut[key] = true
		c.onlyEnabled = c.onlyEnabled || strings.Contains(strings.ToLower(arguments), "exposedbydefault=false")
		text := fmt.Sprintf("the service %s is left out: the Traefik labels of the other services become routes of Warren, so Traefik is not needed. Install the package warren-ingress on the nodes to which the host names point", key)
		settings := ""
		if email := acmeEmail.FindStringSubmatch(arguments); email != nil {
			settings += " --acme-email " + email[1]
		}
		if proxies := trustedIPs.FindStringSubmatch(arguments); proxies != nil {
			settings += " --trusted-proxies " + proxies[1]
		}
		if settings != "" {
			text += ", and run `warrenctl cluster update" + settings + "`"
		}
		if !strings.Contains(strings.ToLower(options), "entrypoints") {
			text += ". Warren does not read Traefik's configuration file: if its entry points have middlewares " +
				"that protect the sites, add these middlewares to the labels of each router"
		}
		c.note(c.root.near("services", key), key, "%s", text)
	}
}

// traefikVariables returns the options that Traefik reads from its environment, in the form of arguments.
func traefikVariables(environment types.MappingWithEquals) string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(environment)) {
		if option, is := strings.CutPrefix(name, "TRAEFIK_"); is && environment[name] != nil {
			all = append(all, "--"+strings.ReplaceAll(option, "_", ".")+"="+strings.ReplaceAll(*environment[name], " ", ""))
		}
	}
	return strings.Join(all, " ")
}
