package requests

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// SecretIDOf returns the id of the secret or config that a task uses.
func SecretIDOf(u *warrenv1.SecretUse) string { return specs.SecretID(u.GetKind(), u.GetName()) }

// VersionOf returns the version of a secret with the given number, or nil.
func VersionOf(s *warrenv1.Secret, number uint64) *warrenv1.SecretVersion {
	for _, v := range s.GetVersions() {
		if v.GetNumber() == number {
			return v
		}
	}
	return nil
}

// HasSecrets reports whether the cluster still has the secrets and configs that the template of an
// earlier revision uses. Users can delete them when the service has another revision.
func HasSecrets(s state.Snapshot, task *warrenv1.TaskSpec) bool {
	return !slices.ContainsFunc(task.GetContainer().GetSecrets(), func(u *warrenv1.SecretUse) bool {
		secret := s.Secret(SecretIDOf(u))
		return secret == nil || u.GetVersion() != 0 && VersionOf(secret, u.GetVersion()) == nil
	})
}

// SchedulesUsing returns the names of the schedules whose runs use a secret or a config.
func SchedulesUsing(s state.Snapshot, id string) []string {
	var names []string
	for schedule := range s.Schedules() {
		if needsSecret(schedule.GetSpec(), id) {
			names = append(names, schedule.GetSpec().GetName())
		}
	}
	return names
}

// routesUseSecret reports whether a route of a service uses a secret.
func routesUseSecret(spec *warrenv1.ServiceSpec, id string) bool {
	for used := range specs.RouteSecretIDs(spec) {
		if used == id {
			return true
		}
	}
	return false
}

// RoutesUsing returns the names of the services whose routes use a secret.
func RoutesUsing(s state.Snapshot, id string) []string {
	var names []string
	for service := range s.ServicesFrom("") {
		if routesUseSecret(service.GetSpec(), id) {
			names = append(names, service.GetSpec().GetName())
		}
	}
	return names
}

// ServicesUsing returns the names of the services that use a secret or a config. This includes
// services that are being removed, because their tasks may still be running.
func ServicesUsing(s state.Snapshot, id string) []string {
	var names []string
	for service := range s.ServicesFrom("") {
		if specs.UsesSecret(service.GetSpec().GetTask(), id) || routesUseSecret(service.GetSpec(), id) {
			names = append(names, service.GetSpec().GetName())
		}
	}
	return names
}

// ServicesStillUsing returns the names of the services for which a secret must be kept, even if
// their current specs do not use it. Either a task of the service uses the secret, or a running
// rollout can return to a revision that uses it.
func ServicesStillUsing(s state.Snapshot, id string) []string {
	return ServicesWithTasks(s, func(_ *warrenv1.Service, _ uint32, task *warrenv1.TaskSpec) bool { return specs.UsesSecret(task, id) })
}

// LastVersion returns the number after which the next version of a secret is numbered, or 0. The
// secret may not exist.
func LastVersion(s state.Snapshot, id string) uint64 {
	if secret := s.Secret(id); secret != nil {
		return specs.CurrentVersion(secret).GetNumber()
	}
	return lastUsedVersion(s, id)
}

// NextVersion returns the number of the version that follows the version `last`. It skips the
// numbers of uploaded values.
func NextVersion(s state.Snapshot, id string, last uint64) uint64 {
	next := last + 1
	for s.SecretData(state.SecretDataID(id, next)) != nil {
		next++
	}
	return next
}

// lastUsedVersion returns the highest version of a secret that a stored revision or the deploy of a
// stack uses, or 0. If a secret is deleted and created again, its first version must have a higher
// number. Otherwise an old revision would receive the value of the new secret.
func lastUsedVersion(s state.Snapshot, id string) (last uint64) {
	for service := range s.Services() {
		for r := range s.Revisions(service.GetMeta().GetId()) {
			for _, u := range r.GetTask().GetContainer().GetSecrets() {
				if SecretIDOf(u) == id {
					last = max(last, u.GetVersion())
				}
			}
		}
	}
	for stack := range s.Stacks() {
		for d := range s.StackDeploys(stack.GetMeta().GetId()) {
			for v := range specs.StackSecrets(d.GetSpec()) {
				if v.ID == id {
					last = max(last, v.Version)
				}
			}
		}
	}
	return last
}
