package admission

import (
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkPrivileged refuses a service with privileged containers if the cluster forbids them. The
// argument `before` is the stored spec, or nil for a new service. Services that existed before the
// cluster forbade privileged containers keep running. Their only allowed changes are a lower number
// of replicas and other versions of their secrets and configs: it must remain possible to replace a
// password.
func checkPrivileged(s state.Snapshot, before, spec *warrenv1.ServiceSpec) error {
	field := specs.PrivilegedField(spec.GetTask())
	if !s.Cluster().GetSpec().GetForbidPrivileged() || field == "" {
		return nil
	}
	if before != nil {
		was, same := withoutSecretVersions(before), withoutSecretVersions(spec)
		if r := same.GetReplicated(); r != nil {
			r.Replicas = max(r.GetReplicas(), was.GetReplicated().GetReplicas())
		}
		if proto.Equal(was, same) {
			return nil
		}
	}
	var broken problems
	broken.add("privileged", field,
		"this cluster forbids privileged containers: give the program only what it needs (--cap-add, --device; in Compose files cap_add, devices), or let an admin allow them with `warrenctl cluster update --privileged on`")
	return broken.err()
}

// withoutSecretVersions returns a copy of a spec without the versions of secrets and configs.
func withoutSecretVersions(spec *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	spec = proto.CloneOf(spec)
	for _, u := range spec.GetTask().GetContainer().GetSecrets() {
		u.Version = 0
	}
	return spec
}
