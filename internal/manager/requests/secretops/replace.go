package secretops

import (
	"context"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Replace stores a secret of the cluster's settings, in place of its earlier values and labels. It
// deletes the secret if the value is empty.
func Replace(ctx context.Context, a *authority.Authority, s state.Snapshot, t *state.Transaction, spec *warrenv1.SecretSpec, value []byte) error {
	id := specs.SecretID(spec.GetKind(), spec.GetName())
	stored := s.Secret(id)
	deleteValues(s, t, stored)
	if len(value) == 0 {
		if stored != nil {
			t.Delete(stored)
		}
		return nil
	}
	next := &warrenv1.Secret{Meta: &warrenv1.Meta{Id: id}, Spec: spec}
	if err := AddVersion(ctx, a, t, next, requests.NextVersion(s, id, requests.LastVersion(s, id)), value); err != nil {
		return err
	}
	if stored == nil {
		t.Create(next)
	} else {
		state.Update(t, stored, func(changed *warrenv1.Secret) { changed.Spec, changed.Versions = spec, next.GetVersions() })
	}
	return nil
}
