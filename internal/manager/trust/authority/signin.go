package authority

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// SignInSettings returns a digest of the identity provider, and of the dashboard's registration
// there. When it changes, all people have to sign in again. An administrator who wants this can also
// set the same client secret again.
func SignInSettings(s state.Snapshot) string {
	settings := s.Cluster().GetSpec().GetDashboard()
	secret := s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, specs.DashboardSecret))
	if !secret.GetSpec().GetForBackups() {
		secret = nil // it belongs to services, and operators can change it
	}
	digest := sha256.Sum256(fmt.Appendf(nil, "%q %q %d %d", settings.GetIssuer(), settings.GetClientId(),
		secret.GetMeta().GetCreatedAt().AsTime().UnixNano(), specs.CurrentVersion(secret).GetNumber()))
	return base64.RawURLEncoding.EncodeToString(digest[:16])
}
