package admission

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// assignSecrets checks that the secrets and configs in a spec exist. Some secrets are sent to
// running tasks whenever they have a new version (see specs.FollowsSecret). For all other secrets,
// the returned spec contains a version number: the number that the user has chosen, or else the
// number of the current version. If the service uses a secret that it did not use before, the
// transaction also writes this secret, so that nobody can delete the secret at the same time.
func assignSecrets(s state.Snapshot, t *state.Transaction, before, spec *warrenv1.ServiceSpec) (*warrenv1.ServiceSpec, error) {
	if len(spec.GetTask().GetContainer().GetSecrets()) == 0 {
		return spec, nil
	}
	spec = proto.CloneOf(spec)
	used := map[string]bool{}
	for _, u := range before.GetTask().GetContainer().GetSecrets() {
		used[specs.SecretID(u.GetKind(), u.GetName())] = true
	}
	// The runs of a schedule are new services, but their secrets were accepted with the schedule.
	scheduled := s.Schedule(spec.GetLabels()[specs.ScheduleLabel]).GetSpec().GetJob()
	var broken problems
	for _, u := range spec.GetTask().GetContainer().GetSecrets() {
		id, kind := specs.SecretID(u.GetKind(), u.GetName()), specs.SecretKindName(u.GetKind())
		secret := s.Secret(id)
		if secret == nil {
			broken.add("secrets", "", "%s %s does not exist: create it with `warrenctl %s create %s FILE`", kind, u.GetName(), kind, u.GetName())
			continue
		}
		if !used[id] {
			if isForBackups(s, secret) && !specs.UsesSecret(scheduled.GetTask(), id) {
				broken.add("secrets", "", "%s", onlyForBackups(u.GetName()))
				continue
			}
			used[id] = true
			state.Update(t, secret, func(*warrenv1.Secret) {})
		}
		switch {
		case specs.FollowsSecret(u):
		case u.GetVersion() == 0:
			u.Version = specs.CurrentVersion(secret).GetNumber()
		case !slices.ContainsFunc(secret.GetVersions(), func(v *warrenv1.SecretVersion) bool { return v.GetNumber() == u.GetVersion() }):
			broken.add("secrets", "", "%s %s has no version %d any more: remove the version to use the current one", kind, u.GetName(), u.GetVersion())
		}
	}
	return spec, broken.err()
}

// isForBackups reports whether the managers use a secret for scheduled backups, or for a setting of the
// cluster. Then no other service may receive it: with the passphrase and the keys of the S3 server, an
// operator could read the cluster's keys from a backup.
func isForBackups(s state.Snapshot, secret *warrenv1.Secret) bool {
	if secret.GetSpec().GetForBackups() || s.SettingOf(secret.GetMeta().GetId()) != nil {
		return true
	}
	for schedule := range s.Schedules() {
		for id := range specs.BackupSecrets(schedule.GetSpec()) {
			if id == secret.GetMeta().GetId() {
				return true
			}
		}
	}
	return false
}

func onlyForBackups(name string) string {
	return fmt.Sprintf("secret %s is only for the managers, so services cannot use it: create another secret for this service", name)
}
