package requests

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkSettingSecrets refuses a change by somebody who is not an administrator, if it concerns a secret
// that the cluster's settings name. `before` and `after` are the states around the request. Package
// admission keeps these secrets from services, whoever asks.
func checkSettingSecrets(before, after state.Snapshot, change state.Change) error {
	switch o := cmp.Or(change.After, change.Before).(type) {
	case *warrenv1.Secret: // labels count too: they can give the secret to a stack
		setting := before.SettingOf(o.GetMeta().GetId())
		if setting == nil && change.After != nil {
			setting = after.SettingOf(o.GetMeta().GetId())
		}
		if setting != nil && !sameContent(change.Before, change.After) {
			return refusal.Errorf(refusal.Forbidden, "secret %s belongs to %s: only an admin can create or change it",
				o.GetSpec().GetName(), setting.Name)
		}
	case *warrenv1.Schedule: // a backup sends a part of its credentials to a server that the caller chooses
		old, _ := change.Before.(*warrenv1.Schedule)
		for id := range specs.BackupSecrets(o.GetSpec()) {
			if setting := after.SettingOf(id); setting != nil && !needsSecret(old.GetSpec(), id) {
				return refusal.Errorf(refusal.Forbidden, "%s belongs to %s: choose another secret for the backups",
					strings.Replace(id, "/", " ", 1), setting.Name)
			}
		}
	}
	return nil
}

// SecretUsers returns the services and schedules that can read a secret, such as "service web".
func SecretUsers(s state.Snapshot, id string) (users []string) {
	services := slices.Concat(ServicesUsing(s, id), ServicesStillUsing(s, id))
	slices.Sort(services)
	for _, name := range slices.Compact(services) {
		users = append(users, "service "+name)
	}
	for _, name := range SchedulesUsing(s, id) {
		users = append(users, "schedule "+name)
	}
	return users
}
