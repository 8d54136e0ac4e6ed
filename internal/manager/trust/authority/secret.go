package authority

import (
	"fmt"

	"github.com/cuemby/warren/internal/manager/state"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// SealSecret encrypts one version of a secret's value, so that the state can store it. The result
// belongs to this secret and this version: if somebody exchanges the stored values of two secrets,
// OpenSecret fails.
func (a *Authority) SealSecret(secretID string, version uint64, value []byte) (*statev1.SecretData, error) {
	id := state.SecretDataID(secretID, version)
	k, ok := a.ClusterKey()
	if !ok {
		return nil, errNoKey
	}
	sealed, err := k.Seal(id, value)
	if err != nil {
		return nil, fmt.Errorf("encrypt the value of %s: %w", id, err)
	}
	return &statev1.SecretData{Meta: &warrenv1.Meta{Id: id}, Sealed: sealed}, nil
}

// OpenSecret decrypts one version of a secret's value. It fails if the state does not contain this
// version.
func (a *Authority) OpenSecret(s state.Snapshot, secretID string, version uint64) ([]byte, error) {
	id := state.SecretDataID(secretID, version)
	data := s.SecretData(id)
	if data == nil {
		return nil, fmt.Errorf("decrypt the value of %s: this version does not exist any more", id)
	}
	k, ok := a.ClusterKey()
	if !ok {
		return nil, errNoKey
	}
	value, err := k.Open(id, data.GetSealed())
	if err != nil {
		return nil, fmt.Errorf("decrypt the value of %s: %w", id, err)
	}
	return value, nil
}
