package clusterops

import (
	"context"

	"github.com/cuemby/warren/internal/manager/requests/secretops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// writeEABKey stores the key for external account binding as a shared file of warren-ingress, so that
// users cannot read it. It deletes the key if the spec `after` has no identifier for it. `key` is empty
// if the request contains no key.
func writeEABKey(ctx context.Context, a *authority.Authority, s state.Snapshot, t *state.Transaction, after *warrenv1.AcmeSettings, key []byte) error {
	const kind = warrenv1.SecretKind_SECRET_KIND_SHARED_FILE
	id := specs.SecretID(kind, specs.EABKeyFile)
	stored, before := s.Secret(id), s.Cluster().GetSpec().GetAcme()
	switch {
	case after.GetEabKeyId() == "" && len(key) > 0:
		return refusal.InvalidField("acme_eab_key", "needs the identifier of the key in spec.acme.eab_key_id")
	case after.GetEabKeyId() == "" && stored == nil:
		return nil
	case after.GetEabKeyId() != "" && len(key) == 0:
		if stored == nil || after.GetEabKeyId() != before.GetEabKeyId() {
			return refusal.InvalidField("acme_eab_key", "must contain the HMAC key that belongs to the identifier "+after.GetEabKeyId())
		}
		return nil
	}
	var value []byte
	if len(key) > 0 {
		parsed, err := specs.ParseEABKey(string(key))
		if err != nil {
			return refusal.InvalidField("acme_eab_key", err.Error())
		}
		value = []byte(parsed)
	}
	return secretops.Replace(ctx, a, s, t, &warrenv1.SecretSpec{Kind: kind, Name: specs.EABKeyFile}, value)
}
