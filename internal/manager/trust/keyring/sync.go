package keyring

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
)

// If the files cannot be sealed, for example because the disk is full, Run waits before it tries
// again: first for firstRetryWait, and then twice as long after each failure, up to lastRetryWait.
const (
	firstRetryWait = time.Second
	lastRetryWait  = time.Minute
)

// Sync makes the files match a state: it seals them with the state's unlock key, or stores them
// unsealed if there is none.
func (r *Ring) Sync(s state.Snapshot) error {
	trust := s.Authority()
	key, ok := r.ClusterKey()
	if trust == nil || !ok {
		return nil
	}
	unlockKey, err := authority.UnlockKeyOf(trust, key)
	if err != nil {
		return fmt.Errorf("read the unlock key: %w", err)
	}
	return r.Reseal(trust.GetMeta().GetVersion(), unlockKey)
}

// Run calls Sync whenever the state changes, until ctx ends. It runs on every manager, not only on
// the leader.
func (r *Ring) Run(ctx context.Context, store *state.Store, logger *slog.Logger) error {
	snapshot, feed := store.Watch()
	for wait := firstRetryWait; ; {
		var retry <-chan time.Time
		if err := r.Sync(snapshot); err != nil {
			logger.Error("the manager's keys could not be sealed as the cluster requires; trying again", "error", err, "wait", wait)
			retry, wait = time.After(wait), min(2*wait, lastRetryWait)
		} else {
			wait = firstRetryWait
		}
		for before := snapshot.Authority(); retry == nil && snapshot.Authority() == before; {
			batch, err := feed.Next(ctx)
			if err != nil {
				return err
			}
			snapshot = batch.Snapshot
		}
		if retry == nil {
			continue
		}
		select {
		case <-retry:
			snapshot = feed.Take().Snapshot
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
