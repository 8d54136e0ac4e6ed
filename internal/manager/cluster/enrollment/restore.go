package enrollment

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/manager/backup"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Admit implements api.Restorer.
func (e *Enrollment) Admit(_ context.Context, o *warrenv1.RestoreOptions) (self, folder string, err error) {
	if !e.enrolled() {
		return e.o.Identity.ID(), e.o.DataDir, nil
	}
	if !o.GetForce() {
		return "", "", fmt.Errorf("%w: restore the backup on a new manager, or give --force to replace the cluster", consensus.ErrInitialized)
	}
	return "", e.o.DataDir, nil // the restore replaces the manager's identity, so its next id is not known yet
}

// Restore implements api.Restorer.
func (e *Enrollment) Restore(ctx context.Context, o *warrenv1.RestoreOptions, r *backup.Restoration) error {
	if err := e.restore(ctx, o, r); err != nil {
		return err
	}
	// Replace the raft node once more, so that the leader's work, such as the control loops, starts
	// again with the restored state. restore cannot do this itself: Replace waits until the
	// leader's work has ended, and that work may be waiting for the lock that restore holds.
	if err := e.o.Node.Replace(ctx, func() error { return nil }); err != nil {
		return err
	}
	if err := e.awaitLeading(ctx); err != nil {
		return err
	}
	e.o.Logger.Warn("restored: this manager is now the only manager of its cluster", "cluster", r.Header.GetClusterName(), "index", r.Header.GetIndex())
	e.o.Changed()
	return nil
}

func (e *Enrollment) restore(ctx context.Context, o *warrenv1.RestoreOptions, r *backup.Restoration) error {
	e.o.Running.Lock()
	defer e.o.Running.Unlock()
	if e.enrolled() {
		if !o.GetForce() {
			return consensus.ErrInitialized
		}
		if err := e.o.Node.Replace(ctx, e.forget); err != nil {
			return err
		}
	}
	if err := e.setAddresses(ctx, requests.Addresses{Listen: o.GetListenAddr(), Advertise: o.GetAdvertiseAddr()}); err != nil {
		return err
	}
	if err := errors.Join(e.o.Keys.Delete(), e.o.Keys.SaveClusterKey(r.Key)); err != nil {
		return err
	}
	if err := e.bootstrap(ctx); err != nil {
		return err
	}
	from, err := r.State()
	if err != nil {
		return err
	}
	node, err := e.o.Node.Get()
	if err != nil {
		return err
	}
	if err := node.RestoreState(ctx, from); err != nil {
		return err
	}
	e.o.Authority.SetKey(r.Key)
	if err := e.o.Keys.Sync(e.o.Store.Snapshot()); err != nil {
		return err
	}
	return e.o.Certificate.Renew(time.Now())
}
