package state

import (
	"iter"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Setting is a setting of the cluster that names a secret.
type Setting struct {
	// Name describes the setting to users, such as "the alert receiver ops".
	Name string
	// Removal is the command that removes the setting and its secret.
	Removal string
}

// SettingOf returns the setting of the cluster that names the secret with this id, or nil. The secret
// need not exist. Only administrators may create or change such a secret, nobody may delete it, and no
// service may begin to use it. The key for ACME is a shared file, which no request can name.
func (s Snapshot) SettingOf(secretID string) *Setting {
	for r := range s.ReceiversOf(secretID) {
		return &Setting{"the alert receiver " + r.GetName(), "warrenctl alert rm " + r.GetName()}
	}
	if s.Cluster().GetSpec().GetDashboard() == nil || secretID != specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, specs.DashboardSecret) {
		return nil
	}
	if secret := s.Secret(secretID); secret != nil && !secret.GetSpec().GetForBackups() {
		return nil // services had a secret with this name first, and the sign-in ignores it
	}
	return &Setting{"the sign-in of the dashboard", "warrenctl cluster update --dashboard-host ''"}
}

// ReceiversOf iterates over the receivers of alerts that name the secret with this id.
func (s Snapshot) ReceiversOf(secretID string) iter.Seq[*warrenv1.AlertReceiver] {
	return func(yield func(*warrenv1.AlertReceiver) bool) {
		for _, r := range s.Cluster().GetSpec().GetAlerts() {
			if specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, r.GetSecret()) == secretID && !yield(r) {
				return
			}
		}
	}
}
