package retention

import (
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// isSecretKey reports whether a key is the id of a secret or a config.
func isSecretKey(key string) bool {
	return slices.ContainsFunc(specs.SecretKinds, func(kind warrenv1.SecretKind) bool {
		return strings.HasPrefix(key, specs.SecretID(kind, ""))
	})
}

// secretsOf iterates over the ids of the secrets and configs that a template uses.
func secretsOf(task *warrenv1.TaskSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, u := range task.GetContainer().GetSecrets() {
			if !yield(specs.SecretID(u.GetKind(), u.GetName())) {
				return
			}
		}
	}
}

// decideSecret deletes the values of a secret that nothing needs. It returns the time at which the
// next uploaded value expires.
func decideSecret(s state.Snapshot, id string, now time.Time) (*state.Transaction, time.Time) {
	transaction, secret := state.New(now), s.Secret(id)
	wake := deleteUploads(s, id, transaction, now)
	if old := oldVersions(s, secret, id); len(old) > 0 {
		for _, v := range old {
			if data := s.SecretData(state.SecretDataID(id, v.GetNumber())); data != nil {
				transaction.Delete(data)
			}
		}
		state.Update(transaction, secret, func(after *warrenv1.Secret) {
			after.Versions = slices.DeleteFunc(after.GetVersions(), func(v *warrenv1.SecretVersion) bool {
				return slices.ContainsFunc(old, func(gone *warrenv1.SecretVersion) bool { return gone.GetNumber() == v.GetNumber() })
			})
		})
	} else if transaction.Len() > 0 && secret != nil {
		transaction.Check(secret) // refuse the transaction if a deploy uses one of the values now
	}
	return transaction, wake
}

// deleteUploads deletes the uploaded values of a secret that no deploy can use any more: those that
// have expired, and those that were uploaded before the current version. It returns the time at which
// the next value expires.
func deleteUploads(s state.Snapshot, id string, transaction *state.Transaction, now time.Time) (wake time.Time) {
	current := specs.CurrentVersion(s.Secret(id)).GetNumber()
	for number, data := range s.Uploads(id) {
		expires := data.GetMeta().GetCreatedAt().AsTime().Add(state.UploadLife)
		switch {
		case number > current && now.Before(expires):
			wake = times.Earlier(wake, expires)
		case transaction.Len() < state.MaxOperations/2:
			transaction.Delete(data)
		default:
			wake = now // the next decision deletes the rest
		}
	}
	return wake
}

// oldVersions returns the versions of a secret that neither a stored revision, nor the next run of a
// schedule, nor a kept deploy of a stack needs. The current version is always needed.
func oldVersions(s state.Snapshot, secret *warrenv1.Secret, id string) (old []*warrenv1.SecretVersion) {
	if len(secret.GetVersions()) < 2 {
		return nil
	}
	needed := map[uint64]bool{specs.CurrentVersion(secret).GetNumber(): true}
	for service := range s.Services() {
		for r := range s.Revisions(service.GetMeta().GetId()) {
			for _, u := range r.GetTask().GetContainer().GetSecrets() {
				if specs.SecretID(u.GetKind(), u.GetName()) == id {
					needed[u.GetVersion()] = true
				}
			}
		}
	}
	for schedule := range s.Schedules() {
		for _, u := range schedule.GetSpec().GetJob().GetTask().GetContainer().GetSecrets() {
			if specs.SecretID(u.GetKind(), u.GetName()) == id {
				needed[u.GetVersion()] = true
			}
		}
	}
	for stack := range s.Stacks() {
		for d := range s.StackDeploys(stack.GetMeta().GetId()) {
			for v := range specs.StackSecrets(d.GetSpec()) {
				if v.ID == id {
					needed[v.Version] = true
				}
			}
		}
	}
	for _, v := range secret.GetVersions() {
		if !needed[v.GetNumber()] && len(old) < state.MaxOperations/2-1 {
			old = append(old, v)
		}
	}
	return old
}
