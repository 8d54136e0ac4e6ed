package proxy

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// headerSet contains names of headers, with hyphens in place of underscores and dots, which CGI does
// not distinguish. A name that ends with * stands for all names that begin so.
type headerSet []string

// usualIdentity contains the headers in which Authelia, Authentik, oauth2-proxy and traefik-forward-auth
// name the user.
var usualIdentity = headerSet{
	"Remote-User", "Remote-Groups", "Remote-Name", "Remote-Email", "X-Authentik-*", "X-Auth-Request-*",
	"X-Forwarded-User", "X-Forwarded-Email", "X-Forwarded-Groups", "X-Forwarded-Preferred-Username", "X-Forwarded-Access-Token",
}

var hyphens = strings.NewReplacer("_", "-", ".", "-")

func newHeaderSet(names []string) (set headerSet) {
	for _, name := range names {
		set = append(set, hyphens.Replace(name))
	}
	return set
}

// identityOf returns the identity headers that the proxy removes from requests to all routes of a
// service, or nil if no route has forward auth. A task cannot know through which route a request
// has come, so it also trusts these headers on its public paths.
func identityOf(routes []*warrenv1.Route) (set headerSet) {
	for _, r := range routes {
		if r.GetForwardAuth() == nil {
			continue
		}
		for _, name := range slices.Concat(usualIdentity, newHeaderSet(r.GetForwardAuth().GetHeaders())) {
			// Clients sign in with these two, and programs check them.
			credentials := strings.EqualFold(name, "Authorization") || strings.EqualFold(name, "Cookie")
			if !credentials && !slices.Contains(set, name) {
				set = append(set, name)
			}
		}
	}
	return set
}

func (s headerSet) has(name string) bool {
	name = hyphens.Replace(name)
	return slices.ContainsFunc(s, func(pattern string) bool {
		if prefix, is := strings.CutSuffix(pattern, "*"); is {
			return hasPrefixFold(name, prefix)
		}
		return strings.EqualFold(name, pattern)
	})
}

func (s headerSet) removeFrom(h http.Header) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return s.has(name) })
}
