package stackcopy

import (
	"maps"
	"slices"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// host returns the host name that the copy has in place of one of the original, or "".
func (c *Copy) host(name string) string {
	routes := c.GetOpenings().GetRoutes()
	if slices.Contains(slices.Collect(maps.Values(routes)), name) {
		return name
	}
	return routes[name]
}

// routes keeps only the routes that the user has opened, and protects them with the copy's password.
func (d *deploy) routes(spec *warrenv1.ServiceSpec) {
	d.noteIf(len(spec.GetSharedAuths()) > 0, "no middlewares for other stacks")
	var kept []*warrenv1.Route
	for _, r := range spec.GetRoutes() {
		host := d.host(r.GetHost())
		d.noteIf(host == "", "no route for %s (see --route)", r.GetHost())
		d.noteIf(host != "" && r.GetRedirect() != nil, "no redirect to %s", r.GetRedirect().GetTo())
		if host == "" || r.GetRedirect() != nil {
			continue
		}
		if host != r.GetHost() {
			d.noteIf(true, "the route %s instead of %s", host, r.GetHost())
			r.Host, r.CertificateSecret = host, ""
		}
		if users := []string{d.GetRouteUser()}; !d.GetOpenings().GetPublic() || r.GetForwardAuth() != nil {
			d.noteIf(r.GetForwardAuth() != nil, "no auth service")
			d.noteIf(r.GetAuthSecret() != "" || !slices.Equal(r.GetAuthUsers(), users), "the copy's password for %s", host)
			r.ForwardAuth, r.AuthSecret, r.AuthUsers = nil, "", users
		}
		r.AuthSecret = d.secret(warrenv1.SecretKind_SECRET_KIND_SECRET, r.GetAuthSecret())
		r.CertificateSecret = d.secret(warrenv1.SecretKind_SECRET_KIND_SECRET, r.GetCertificateSecret())
		d.noteIf(len(r.GetErrorPages()) > 0, "no error pages")
		r.ErrorPages = nil
		kept = append(kept, r)
	}
	spec.Routes, spec.SharedAuths = kept, nil
}
