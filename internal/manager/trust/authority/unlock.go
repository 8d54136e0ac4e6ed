package authority

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/tokens"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// ErrNoAutolock is returned if the cluster has no unlock key.
var ErrNoAutolock = errors.New("autolock is off, so there is no unlock key: " +
	"turn it on with `warrenctl cluster update --autolock=true`")

const sealedUnlockKey = "unlock key"

// ClusterKey returns the key that was set with SetKey, or false if there is none.
func (a *Authority) ClusterKey() (Key, bool) {
	if k := a.key.Load(); k != nil {
		return *k, true
	}
	return Key{}, false
}

// AddUnlockKey creates an unlock key and stores it, encrypted with the cluster's key, in the
// authority's object `kept`. The caller writes this object to the state.
func AddUnlockKey(kept *statev1.Authority, k Key) (tokens.UnlockKey, error) {
	drawn := tokens.NewUnlockKey()
	sealed, err := k.Seal(sealedUnlockKey, drawn.Secret())
	if err != nil {
		return tokens.UnlockKey{}, fmt.Errorf("create an unlock key: %w", err)
	}
	kept.SealedUnlockKey = sealed
	return drawn, nil
}

// UnlockKeyOf returns the unlock key from an authority's data, or nil if autolock is off.
func UnlockKeyOf(kept *statev1.Authority, k Key) (*tokens.UnlockKey, error) {
	if len(kept.GetSealedUnlockKey()) == 0 {
		return nil, nil
	}
	secret, err := k.Open(sealedUnlockKey, kept.GetSealedUnlockKey())
	if err != nil {
		return nil, err
	}
	key, err := tokens.UnlockKeyOf(secret)
	if err != nil {
		return nil, err
	}
	return &key, nil
}

// Autolock adds a change to a transaction. The change turns autolock on or off. If it turns
// autolock on, it also stores a new unlock key. Autolock adds nothing if autolock already is as
// requested.
func (a *Authority) Autolock(t *state.Transaction, s state.Snapshot, on bool) error {
	kept := s.Authority()
	if kept == nil || on == (len(kept.GetSealedUnlockKey()) > 0) {
		return nil
	}
	if !on {
		state.Update(t, kept, func(after *statev1.Authority) { after.SealedUnlockKey = nil })
		return nil
	}
	k, ok := a.ClusterKey()
	if !ok {
		return errNoKey
	}
	var err error
	state.Update(t, kept, func(after *statev1.Authority) { _, err = AddUnlockKey(after, k) })
	return err
}

// UnlockKey returns the key that unlocks managers. If `rotate` is set, it first replaces this key
// by a new one. It returns ErrNoAutolock if autolock is off.
func (a *Authority) UnlockKey(ctx context.Context, rotate bool) (tokens.UnlockKey, error) {
	for range maxAttempts {
		kept := a.store.Snapshot().Authority()
		k, ok := a.ClusterKey()
		if !ok {
			return tokens.UnlockKey{}, errNoKey
		}
		current, err := UnlockKeyOf(kept, k)
		if err != nil {
			return tokens.UnlockKey{}, err
		}
		if current == nil {
			return tokens.UnlockKey{}, ErrNoAutolock
		}
		if !rotate {
			return *current, nil
		}
		var drawn tokens.UnlockKey
		t := state.New(time.Now())
		state.Update(t, kept, func(after *statev1.Authority) { drawn, err = AddUnlockKey(after, k) })
		if err != nil {
			return tokens.UnlockKey{}, err
		}
		results, err := a.proposer.Propose(ctx, t)
		if err != nil {
			return tokens.UnlockKey{}, err
		}
		if results == nil {
			return drawn, nil
		}
	}
	return tokens.UnlockKey{}, errors.New("the cluster's keys are being changed all the time: try again later")
}

// CheckKey returns an error if k is not the cluster's key that has encrypted the authority's data.
func CheckKey(kept *statev1.Authority, k Key) error {
	if kept == nil {
		return errors.New("the cluster has no certificate authority")
	}
	_, err := k.Open(sealedCAKey, kept.GetSealedKey())
	return err
}
