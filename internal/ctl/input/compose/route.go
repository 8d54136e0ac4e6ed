package compose

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// routesKey is the key below x-warren with the routes of a service.
const routesKey = "routes"

// routes adds the routes of a service. If x-warren has no routes, they come from Traefik's labels.
func (s *serviceConverter) routes() {
	extension, _ := s.from.Extensions["x-warren"].(map[string]any)
	value, ok := extension[routesKey]
	if !ok {
		if _, flag := extension["route"]; !flag {
			s.traefik()
		}
		return
	}
	at := s.at.at("x-warren", routesKey)
	list, ok := value.([]any)
	if !ok && value != nil {
		list = []any{value}
	}
	for i, item := range list {
		e := at
		if at != nil && i < len(at.items) {
			e = at.items[i]
		}
		if s.incompleteHash(e, "auth-user") {
			continue
		}
		route, key, err := routeOf(item)
		if err != nil {
			s.wrong(e.near(key), "x-warren.routes: %s", err)
			continue
		}
		s.route(e.near(), route)
	}
}

func (s *serviceConverter) route(at Position, r *warrenv1.Route) {
	s.stack.fields[fmt.Sprintf("%s.routes[%d]", s.path, len(s.spec.Routes))] = at
	s.spec.Routes = append(s.spec.Routes, r)
}

// incompleteHash reports a password hash that has lost a part, because Compose replaces $apr1 as a
// variable. The parameter `key` is a part of the key or the text that contains such hashes.
func (s *serviceConverter) incompleteHash(e *entry, key string) bool {
	if e == nil {
		return false
	}
	for name, child := range e.keys {
		if strings.Contains(strings.ToLower(name), key) && s.incompleteHash(child, "") {
			return true
		}
	}
	if slices.ContainsFunc(e.items, func(item *entry) bool { return s.incompleteHash(item, key) }) {
		return true
	}
	variable := s.unset[e.Position]
	if !e.isScalar() || variable == "" || strings.HasPrefix(variable, "${") || !strings.Contains(strings.ToLower(e.text()), key) {
		return false
	}
	s.wrong(e.Position, "a password hash has lost a part, because a dollar sign begins a variable: write $$ for each dollar sign")
	return true
}

// routeSecrets replaces the short names of secrets that the files declare by their full names, such as
// users by shop_users, as for the secrets of containers. Other names are those of secrets in the
// cluster.
func (s *serviceConverter) routeSecrets() {
	for _, r := range s.spec.GetRoutes() {
		for _, name := range []*string{&r.AuthSecret, &r.CertificateSecret} {
			if declared, ok := s.stack.project.Secrets[*name]; ok {
				*name = declared.Name
			}
		}
	}
}

// routeOf converts a route: a text as in --route, or a mapping with the keys host, path and port, and
// with the options of --route. If a key is wrong, the function also returns this key.
func routeOf(value any) (r *warrenv1.Route, key string, err error) {
	fields, ok := value.(map[string]any)
	if !ok {
		r, err = specflags.ParseRoute(fmt.Sprint(value))
		return r, "", err
	}
	if fields["host"] == nil {
		return nil, "", errors.New("host is missing: write for example host: shop.example.com")
	}
	address := fmt.Sprint(fields["host"])
	if path := fields["path"]; path != nil {
		address = strings.TrimSuffix(address, "/") + "/" + strings.TrimPrefix(fmt.Sprint(path), "/")
	}
	if port := fields["port"]; port != nil {
		address += "=" + fmt.Sprint(port)
	}
	r = &warrenv1.Route{}
	if err := specflags.SetRouteAddress(r, address); err != nil {
		return nil, "host", err
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if key == "host" || key == "path" || key == "port" {
			continue
		}
		for _, text := range textsOf(fields[key]) {
			if err := specflags.SetRouteOption(r, key, text, true); err != nil {
				return nil, key, err
			}
		}
	}
	return r, "", specflags.CheckRouteOptions(r)
}

// textsOf returns the values of an option of a route. Headers can be a mapping.
func textsOf(value any) (all []string) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			all = append(all, fmt.Sprint(item))
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			text := ""
			if v[name] != nil {
				text = fmt.Sprint(v[name])
			}
			all = append(all, name+":"+text)
		}
	case nil:
		all = []string{""}
	default:
		all = []string{fmt.Sprint(v)}
	}
	return all
}

// sharedRoutes reports routes that several services have, because each request can go to only one
// service. specs.Check reports those that one service has twice.
func (c *converter) sharedRoutes() {
	owners := map[string]string{}
	for i, service := range c.stack.Spec.GetServices() {
		for n, r := range service.GetRoutes() {
			address := specs.RouteAddress(r)
			if owner, taken := owners[address]; taken && owner != service.GetName() {
				c.problem(c.stack.Position(fmt.Sprintf("spec.services[%d].routes[%d]", i, n)),
					"the services %s and %s both have a route for %s: remove one of them, or give one of them a path", owner, service.GetName(), address)
				continue
			}
			owners[address] = service.GetName()
		}
	}
}
