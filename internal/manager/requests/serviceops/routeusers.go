package serviceops

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/htpasswd"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// CheckRouteUsers returns an error if routes of a service ask for users that cannot log in, because
// the hashes of their passwords have another format than those of htpasswd. It ignores users and
// secrets that the routes in `before` already have, except the secrets whose ids are in `changed`:
// such users must not prevent other changes of the service. The function `read` returns the value
// of the secret with an id, or nil if the managers cannot read it.
func CheckRouteUsers(before, spec *warrenv1.ServiceSpec, changed []string, read func(secretID string) []byte) error {
	knownUsers, knownSecrets := map[string]bool{}, map[string]bool{}
	for _, r := range before.GetRoutes() {
		for _, line := range r.GetAuthUsers() {
			knownUsers[line] = true
		}
		if id := userSecret(r); !slices.Contains(changed, id) {
			knownSecrets[id] = true
		}
	}
	var broken []reason.Problem
	for i, r := range spec.GetRoutes() {
		at := fmt.Sprintf("spec.routes[%d]", i)
		for n, line := range r.GetAuthUsers() {
			if knownUsers[line] || checkUsers([]byte(line)) == nil {
				continue
			}
			name, _, _ := strings.Cut(line, ":")
			broken = append(broken, reason.NewProblem("route.auth_users", fmt.Sprintf("the line of user %q has no complete hash of bcrypt, MD5 or SHA: create it with `htpasswd -nB USER`", texts.Shorten(name, 80)),
				fmt.Sprintf("%s.auth_users[%d]", at, n)))
		}
		id := userSecret(r)
		if id == "" || knownSecrets[id] {
			continue
		}
		knownSecrets[id] = true
		if value := read(id); value != nil {
			if err := checkUsers(value); err != nil {
				broken = append(broken, reason.NewProblem("secrets", fmt.Sprintf("secret %s is not a list of users: %s", r.GetAuthSecret(), err), at+".auth_secret"))
			}
		}
	}
	if len(broken) == 0 {
		return nil
	}
	return refusal.Invalid(broken...)
}

// CheckRouteSecret returns an error if a route takes its users or its certificate from a secret,
// and cannot use the secret's new value.
func CheckRouteSecret(s state.Snapshot, secretID string, value []byte) error {
	for service := range s.Services() {
		for _, r := range service.GetSpec().GetRoutes() {
			if userSecret(r) == secretID {
				if err := checkUsers(value); err != nil {
					return refusal.InvalidField("value", fmt.Sprintf("must be a list of users, because the route %s needs them: %s", specs.RouteAddress(r), err))
				}
			}
			if name := r.GetCertificateSecret(); name != "" && specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name) == secretID {
				for _, part := range []string{"CERTIFICATE", "PRIVATE KEY"} {
					if !strings.Contains(texts.Decode(value), part+"-----") {
						return refusal.InvalidField("value", fmt.Sprintf("must contain the certificate and the private key for the route %s in PEM format, but has no %s", specs.RouteAddress(r), strings.ToLower(part)))
					}
				}
			}
		}
	}
	return nil
}

// userSecret returns the id of the secret with the users of a route, or "" if the route has none.
func userSecret(r *warrenv1.Route) string {
	if r.GetAuthSecret() == "" {
		return ""
	}
	return specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, r.GetAuthSecret())
}

// checkUsers returns an error if a value contains no users, or a line that is not in the format of
// htpasswd.
func checkUsers(value []byte) error {
	users, err := htpasswd.Parse(value)
	if err == nil && len(users) == 0 {
		err = errors.New("it names no user: create a line with `htpasswd -nB USER`")
	}
	return err
}

// readSecret returns the current value of a secret, or nil if this manager cannot read it.
func (h *Handler) readSecret(id string) []byte {
	return SecretReader(h.Authority, h.Store.Snapshot())(id)
}
