package clusterops

import (
	"context"
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/secretops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc/outbound"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkDashboard checks the settings of the dashboard. They are nil if it has no host name.
func checkDashboard(d *warrenv1.DashboardSettings) error {
	if d == nil {
		return nil
	}
	const at = "spec.dashboard."
	var broken []reason.Problem
	if d.GetHost() == "" {
		broken = append(broken, reason.NewProblem("dashboard", "is missing: people sign in at a host name, such as ops.example.com (--dashboard-host)", at+"host"))
	} else {
		for _, p := range specs.CheckRoutes([]*warrenv1.Route{{Host: d.GetHost()}}) {
			broken = append(broken, reason.NewProblem("dashboard", p.Message, at+"host"))
		}
		if strings.HasPrefix(d.GetHost(), "*") {
			broken = append(broken, reason.NewProblem("dashboard", "must be a single host name, such as ops.example.com", at+"host"))
		}
	}
	if d.GetIssuer() == "" {
		broken = append(broken, reason.NewProblem("dashboard", "is missing: name the identity provider at which people sign in (--oidc-issuer)", at+"issuer"))
	} else if !clusterspec.IsSecureURL(d.GetIssuer()) {
		const text = "%q is not the https URL of an identity provider, such as https://id.example.com/realms/main"
		broken = append(broken, reason.NewProblem("dashboard", fmt.Sprintf(text, texts.Shorten(outbound.RedactURL(d.GetIssuer()), 80)), at+"issuer"))
	}
	if d.GetClientId() == "" {
		broken = append(broken, reason.NewProblem("dashboard", "is missing: the identity provider shows it when you register the dashboard there (--oidc-client-id)", at+"client_id"))
	}
	if len(broken) > 0 {
		return refusal.Invalid(broken...)
	}
	return nil
}

// writeDashboard checks that no service has the host name of the dashboard, and stores the
// dashboard's password at the identity provider. The password is empty if the request has none.
func writeDashboard(ctx context.Context, a *authority.Authority, s state.Snapshot, t *state.Transaction, after *warrenv1.DashboardSettings, password []byte) error {
	before := s.Cluster().GetSpec().GetDashboard()
	if after.GetHost() != before.GetHost() {
		if err := admission.FreeForDashboard(s, after.GetHost()); err != nil {
			return err
		}
	}
	spec := &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_SECRET, Name: specs.DashboardSecret, ForBackups: true}
	stored := s.Secret(specs.SecretID(spec.GetKind(), spec.GetName()))
	foreign := stored != nil && !stored.GetSpec().GetForBackups()
	users := requests.SecretUsers(s, stored.GetMeta().GetId())
	switch {
	case after == nil && len(password) > 0:
		return refusal.InvalidField("oidc_client_secret", "needs the settings of the identity provider in spec.dashboard")
	case len(password) > 0 && foreign:
		return refusal.Errorf(refusal.Exists, "the secret %s belongs to your services, but the dashboard needs this name: create it with another name, and then delete it", specs.DashboardSecret)
	case before == nil && after != nil && !foreign && len(users) > 0: // their owners would get the password
		return refusal.Errorf(refusal.Exists, "the dashboard needs the secret %s, which %s uses: give it another secret first", specs.DashboardSecret, users[0])
	case before == nil && after != nil && !foreign && stored != nil: // an operator may have chosen its value
	case len(password) == 0 && (before == nil || stored == nil || foreign || after.GetIssuer() == before.GetIssuer() && after.GetClientId() == before.GetClientId()):
		return nil
	case len(password) == 0 && after != nil: // another provider must not receive the old password
		return refusal.InvalidField("oidc_client_secret", "is missing: the identity provider or the client has changed, so give the client secret again (--oidc-client-secret-file)")
	}
	return secretops.Replace(ctx, a, s, t, spec, password)
}
