package mirrordaemon

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/mirrordaemon/drbd"
	"github.com/cuemby/warren/internal/mirrordaemon/storage"
	"github.com/cuemby/warren/internal/model/mirror"
)

// This file contains the work that the protocol does not depend on: the pace of resyncs, and the
// comparison of the copies.

const (
	// backlog limits the blocks that all resyncs of a node have requested and not yet received. The
	// writes of tasks and DRBD's pings queue behind them, for 0.1 s on a link of 100 Mbit/s.
	backlog = 1 << 20
	// leastBacklog keeps each of many resyncs moving.
	leastBacklog = 64 << 10
	// A resync of a volume that is in use gets a quarter of the rate, and a comparison a tenth.
	busyDivisor, comparisonDivisor = 4, 10
)

// maintenance is the state of the work in this file.
type maintenance struct {
	// pace is the last pace that was set for the device's present activity. It is zero for restingPace.
	pace drbd.Pace
	// sharing means that the device had a share of the node's limits at the last observation.
	sharing bool
	// maintenancePause delays the next command after a failed one.
	maintenancePause backoff
}

// countActive returns how many devices of Warren have the given activity. It returns 0 for Idle.
func (d *daemon) countActive(states map[int]drbd.State, activity drbd.Activity) (count int64) {
	for minor, s := range states {
		if activity != drbd.Idle && s.Activity == activity && d.module.Owns(minor) {
			count++
		}
	}
	return count
}

// share returns the limits of one of several resyncs that the node receives.
func (d *daemon) share(sharers int64) drbd.Pace {
	sharers = max(1, sharers)
	return drbd.Pace{Rate: int64(d.ResyncRate) << 20 / sharers, Backlog: max(leastBacklog, backlog/sharers)}
}

// restingPace is the pace with which a resync begins, until the daemon has noticed it. After an outage, all
// volumes of a node begin at the same time.
func (d *daemon) restingPace() drbd.Pace { return d.share(backlog / leastBacklog) }

// wantedPace returns a device's share of the node's limits. It is zero if the device requests no blocks.
func (v *volume) wantedPace(o *observation) (pace drbd.Pace) {
	switch o.device.Activity {
	case drbd.Receiving:
		pace = v.daemon.share(o.sharers)
	case drbd.Comparing:
		pace = v.daemon.share(o.sharers)
		pace.Rate /= comparisonDivisor
	case drbd.Idle, drbd.Sending:
	}
	return pace
}

// noteSharing wakes all volumes when this one starts or stops using the node's resync rate.
// They must then divide the rate again.
func (v *volume) noteSharing(o *observation) {
	if sharing := v.wantedPace(o) != (drbd.Pace{}); sharing != v.sharing {
		v.sharing = sharing
		v.daemon.wake(drbd.AnyVolume)
	}
}

// maintain does the next step that is due, and reports whether there was one. The caller has nothing
// else to do.
func (v *volume) maintain(ctx context.Context, o *observation) (acted bool) {
	pace := v.wantedPace(o)
	if o.Link != mirror.Connected || o.device.Activity == drbd.Sending {
		v.pace = drbd.Pace{} // the nodes exchange their options when they connect
	}
	// The metadata is on the copy's disk, so a command would hang with it.
	usable := o.Link == mirror.Connected && !o.Faulty && !o.Frozen && !o.Leaving && !v.stopping
	switch {
	case o.state.Comparing && o.device.Activity != drbd.Comparing && v.writing == nil:
		v.endComparison(ctx, o)
		return true
	case !usable:
		return false
	case time.Now().Before(v.maintenancePause.until):
		v.lookAt(v.maintenancePause.until)
		return false
	case pace != v.pace:
		next := cmp.Or(pace, v.daemon.restingPace())
		if v.try(ctx, "limit the rate", func(ctx context.Context) error { return o.resource.SetPace(ctx, next) }) {
			v.pace = pace
		}
		return true
	case v.comparisonDue(o):
		if v.try(ctx, "compare the copies", o.resource.Compare) {
			v.note(func(s *runState) { s.Comparing, s.ComparedIn = true, o.Stored.Epoch })
		}
		return true
	}
	return false
}

// try runs a command, and reports whether it has succeeded.
func (v *volume) try(ctx context.Context, what string, command func(context.Context) error) bool {
	hangs := time.AfterFunc(hangTime, func() { v.markFaulty(fmt.Errorf("%s: %w", what, errHangs)) })
	defer hangs.Stop()
	err := command(context.WithoutCancel(ctx))
	if err != nil {
		v.maintenancePause.fail(time.Second)
		v.log.Warn("a command of the maintenance has failed", "step", what, "error", err)
	}
	return err == nil
}

// inSync reports whether this node is the writer, and is connected to a current peer.
func (o *observation) inSync() bool {
	return o.Primary && o.Stored.Stage == mirror.Mirrored && o.Disk == mirror.UpToDate && o.PeerDisk == mirror.UpToDate
}

// comparisonDue reports whether a comparison must start. It needs no timer, because the regular check of
// the disk wakes the goroutine. A stored time far in the future also counts, because the clock was wrong.
func (v *volume) comparisonDue(o *observation) bool {
	age := time.Since(time.Unix(max(o.Saved.Created, o.Saved.Compared), 0))
	interval := v.daemon.CompareInterval
	return interval > 0 && age.Abs() >= interval && o.inSync() && o.device.Activity == drbd.Idle && v.writing == nil
}

// endComparison stores the time of a comparison, unless it was interrupted.
func (v *volume) endComparison(ctx context.Context, o *observation) {
	v.note(func(s *runState) { s.Comparing = false })
	if o.inSync() && o.state.ComparedIn == o.Stored.Epoch {
		v.log.Info("the copies were compared", "different_bytes", o.differentBytes())
		v.save(ctx, func(s *storage.Saved) { s.Compared = time.Now().Unix() })
	}
}

// differentBytes returns the size of the blocks in which the copies are known to differ. Each new epoch
// begins with a resync of these blocks.
func (o *observation) differentBytes() int64 {
	if !o.inSync() || o.state.ComparedIn != o.Stored.Epoch {
		return 0
	}
	return o.device.OutOfSyncBytes
}
