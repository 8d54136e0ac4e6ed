package specs

import (
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// SecretID returns the id of a secret or a config, such as secret/db-password. The id of a registry
// login is the same for all spellings of the registry, such as registry-login/docker.io.
func SecretID(kind warrenv1.SecretKind, name string) string {
	switch kind {
	case warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN:
		return "registry-login/" + RegistryName(name)
	case warrenv1.SecretKind_SECRET_KIND_SHARED_FILE:
		return "shared-file/" + name
	}
	return SecretKindName(kind) + "/" + name
}

// SecretVersion identifies one value of a secret or a config.
type SecretVersion struct {
	ID      string
	Version uint64
}

// VersionFor returns the version of a secret or config that a task receives.
func VersionFor(u *warrenv1.SecretUse, a *warrenv1.Assignment) SecretVersion {
	id := SecretID(u.GetKind(), u.GetName())
	if FollowsSecret(u) {
		return SecretVersion{id, a.GetSecretVersions()[id]}
	}
	return SecretVersion{id, u.GetVersion()}
}

// SecretUsers counts how many tasks of a node use each value of a secret or config. The manager and
// the agent both compute these counts, from the same messages. So the manager knows which values
// the agent already has, and the agent knows which values it can delete.
type SecretUsers struct {
	byTask map[string][]SecretVersion
	count  map[SecretVersion]int
}

// Apply updates the counts after the manager has sent assignments to the node. It returns the
// values that the node's tasks use now and did not use before.
func (u *SecretUsers) Apply(m *warrenv1.Assignments) (fresh []SecretVersion) {
	if m.GetFull() || u.count == nil {
		u.byTask, u.count = map[string][]SecretVersion{}, map[SecretVersion]int{}
	}
	for _, a := range m.GetTasks() {
		id := a.GetTask().GetMeta().GetId()
		before := u.byTask[id]
		delete(u.byTask, id)
		for _, use := range a.GetSpec().GetContainer().GetSecrets() {
			if a.GetTask().GetStatus().GetState() >= warrenv1.TaskState_TASK_STATE_COMPLETE {
				break // a task that has ended never runs again
			}
			v := VersionFor(use, a)
			if u.count[v]++; u.count[v] == 1 {
				fresh = append(fresh, v)
			}
			u.byTask[id] = append(u.byTask[id], v)
		}
		u.release(before)
	}
	for _, id := range m.GetRemoved() {
		u.release(u.byTask[id])
		delete(u.byTask, id)
	}
	return fresh
}

func (u *SecretUsers) release(versions []SecretVersion) {
	for _, v := range versions {
		if u.count[v]--; u.count[v] == 0 {
			delete(u.count, v)
		}
	}
}

// Used reports whether at least one task of the node uses the value.
func (u *SecretUsers) Used(v SecretVersion) bool { return u.count[v] > 0 }
