package mirrordaemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"time"

	"github.com/cuemby/warren/internal/mirrordaemon/drbd"
	"github.com/cuemby/warren/internal/mirrordaemon/storage"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/reconcile"
)

// perform performs an action, or starts it in the background.
func (v *volume) perform(ctx context.Context, action reconcile.Action, o *observation) {
	if v.failure == nil || v.failure.action != action {
		v.log.Info("next action", "action", string(action), "version", max(o.Stored.Version, v.wanted.Record.Version))
	}
	v.waitingSince = time.Time{}
	switch {
	case action == reconcile.Store:
		w := v.wanted
		v.save(ctx, func(s *storage.Saved) { s.Record, s.Self, s.Name, s.Port = w.Record, w.self, w.Name, w.Port })
	case action == reconcile.Extend:
		v.extend(ctx, o)
	case action.Background():
		v.startJob(ctx, action, o)
	default:
		hangs := time.AfterFunc(hangTime, func() { v.markFaulty(fmt.Errorf("%s: %w", action, errHangs)) })
		// When the daemon stops, it does not interrupt a command that is already running.
		err := v.performNow(context.WithoutCancel(ctx), action, o, func() error {
			hangs.Reset(hangTime)
			if v.receive(); v.wanted.Record.Deleted {
				return context.Canceled
			}
			return ctx.Err()
		})
		hangs.Stop()
		v.finished(action, err)
	}
}

// performNow performs an action that DRBD cannot freeze. Long actions call `progress`.
func (v *volume) performNow(ctx context.Context, action reconcile.Action, o *observation, progress func() error) error {
	switch action {
	case reconcile.Create:
		v.hasFileSystem, v.allocated, v.refusals = false, 0, 0
		// Only the copies of an unformatted volume must be filled with zeros. A copy that is added
		// later receives all blocks in a resync.
		err := v.folder.Create(ctx, o.Saved, o.Stored.CopyOn(v.wanted.self).ID, !o.Stored.Formatted, progress)
		v.roomChanged(err)
		return err
	case reconcile.Remove:
		defer v.roomChanged(nil)
		return v.folder.Remove(ctx, o.Saved)
	case reconcile.Mark:
		return v.update(func(s *runState) { s.Marked = o.Stored.Epoch })
	case reconcile.Permit:
		return os.WriteFile(v.runPath(permitFile), nil, 0o600)
	case reconcile.Revoke:
		if err := os.Remove(v.runPath(permitFile)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	case reconcile.Offer:
		v.killed = false
		return v.update(func(s *runState) { s.Offered = true })
	case reconcile.Withdraw:
		v.note(func(s *runState) { s.Offered = false })
		return nil
	case reconcile.Kill:
		if v.job != nil {
			v.job.cancel()
		}
		err := v.killUsers(o)
		v.killed = err == nil
		return err
	}
	return v.command(ctx, action, o)
}

// command performs an action that runs drbdsetup.
func (v *volume) command(ctx context.Context, action reconcile.Action, o *observation) error {
	switch action {
	case reconcile.Up:
		return v.up(ctx, o)
	case reconcile.Down:
		if err := o.resource.Down(ctx); err != nil {
			return err
		}
		v.forgetResource(o.resource.Minor)
		return nil
	case reconcile.Connect, reconcile.ConnectDiscarding:
		return v.connect(ctx, o, action == reconcile.ConnectDiscarding)
	case reconcile.Dismiss:
		err := o.resource.Dismiss(ctx, o.state.Endpoints)
		if err == nil {
			return nil
		}
		v.log.Info("the other copy has not agreed to disconnect", "error", err)
		fallthrough
	case reconcile.Disconnect:
		v.dialing = false
		return o.resource.Disconnect(ctx, o.state.Endpoints)
	case reconcile.Detach, reconcile.Resume:
		// Both commands can confirm writes that no disk stores, so kill the users again when the
		// volume is being taken down. A process may have begun to write since the action Kill, and
		// the report does not show processes without a lease.
		if action == reconcile.Detach || !o.Attached() {
			if err := v.killUsers(o); err != nil {
				return err
			}
			v.last.Disk = mirror.Diskless // so that noteChanges does not log a disk error
		}
	case reconcile.Promote, reconcile.ForcePromote:
		if err := errors.Join(v.daemon.module.SetHelper(), v.update(func(s *runState) { s.Promoted = true })); err != nil {
			return err
		}
	case reconcile.Resize:
		return v.resize(ctx, o)
	}
	return o.resource.Command(ctx, string(action))
}

func (v *volume) up(ctx context.Context, o *observation) (err error) {
	if err := v.update(func(s *runState) { s.Marked = 0 }); err != nil {
		return err
	}
	r := o.resource
	if r.Minor, err = v.daemon.module.Create(ctx, r); err != nil {
		return err
	}
	if err := v.update(func(s *runState) { s.Minor = r.Minor }); err != nil {
		return err
	}
	devices, err := v.folder.Open(ctx, o.Saved)
	if err != nil {
		return err
	}
	defer devices.Close()
	if err := v.update(func(s *runState) { s.Device = devices.Data }); err != nil {
		return err
	}
	// Probe before attaching: the first report of an attached copy must show whether it has a file
	// system, because `volume accept` depends on that.
	if v.hasFileSystem, err = v.folder.Probe(o.Saved); err != nil {
		return err
	}
	return r.Attach(ctx, devices.Data, devices.Metadata, v.daemon.restingPace(), v.daemon.share(1).Rate/busyDivisor)
}

func (v *volume) connect(ctx context.Context, o *observation, discard bool) error {
	w := v.wanted
	endpoints := drbd.Endpoints{
		Local:  netip.AddrPortFrom(w.Addresses[w.self], w.Port),
		Remote: netip.AddrPortFrom(w.Addresses[o.Stored.Other(w.self).Node], w.Port),
	}
	if !endpoints.Local.IsValid() || !endpoints.Remote.IsValid() || w.Port == 0 {
		return errors.New("a node with a copy has no address on the overlay")
	}
	if err := errors.Join(endpoints.CanListen(ctx), v.daemon.module.SetHelper()); err != nil {
		return err
	}
	if err := v.update(func(s *runState) { s.Dialed, s.Endpoints = o.Stored.Epoch, endpoints }); err != nil {
		return err
	}
	err := o.resource.Connect(ctx, endpoints, o.Stored.Token(), discard)
	if v.dialing = err == nil; err != nil {
		v.connectPause.fail(time.Second)
	}
	return err
}

func (v *volume) resize(ctx context.Context, o *observation) error {
	// DRBD refuses --assume-clean unless its last attempt to connect has succeeded (drbd_adm_resize),
	// so the new part is copied in the next resync.
	if err := o.resource.Command(ctx, "resize --assume-peer-has-space"); err != nil {
		return err
	}
	size, err := o.resource.Size()
	if err == nil && size < o.FileSize {
		return fmt.Errorf("DRBD's device has %d bytes, but the copy has %d", size, o.FileSize)
	}
	return err
}
