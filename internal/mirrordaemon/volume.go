package mirrordaemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"reflect"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/mirrordaemon/host"
	"github.com/cuemby/warren/internal/mirrordaemon/storage"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/link"
	"github.com/cuemby/warren/internal/model/mirror/reconcile"
)

// assignment is the last assignment of a volume.
type assignment struct {
	link.Assignment
	self string
}

// volume is one volume on this node.
type volume struct {
	daemon *daemon
	id     string
	log    *slog.Logger
	wake   signal

	// daemon.mu guards these fields.
	assignment assignment
	assigned   bool        // the agent's last list contains the volume
	awaited    bool        // the daemon found the volume at its start
	status     link.Status // zero until it is observed

	// mu guards these fields. Nobody waits for a disk or for daemon.mu while holding it.
	mu        sync.Mutex
	state     runState
	importing *importing // or nil

	// The remaining fields belong to the volume's goroutine.

	// commands and jobs run processes that inherit one of the locks.
	commands, jobs host.Host
	locks          []*os.File
	folder         *storage.Folder
	wanted         assignment
	// stopping means that the volume is taken down without the managers.
	stopping bool
	// recovery is the value of Report.Recovery.
	recovery string
	// job is the background action. killed means that this action and the volume's users have
	// received SIGKILL.
	job    *work
	killed bool
	// last is the previous observation. nextLook is when the goroutine observes again if nothing
	// wakes it earlier.
	last     mirror.Report
	nextLook time.Time
	// stalledSince is when the device began to look stalled. It is zero while the device works.
	stalledSince time.Time

	disk
	retries
	maintenance
}

func newVolume(d *daemon, id string) *volume {
	return &volume{daemon: d, id: id, log: d.Logger.With("volume", id), wake: newSignal()}
}

func (v *volume) run(ctx context.Context) {
	defer v.closeLocks()
	for !v.open(ctx) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(probeInterval):
		}
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		v.nextLook = time.Time{}
		acted, unneeded := v.step(ctx)
		if unneeded && v.daemon.retire(v) {
			return
		}
		if acted {
			continue
		}
		if timer.Stop(); !v.nextLook.IsZero() {
			timer.Reset(time.Until(v.nextLook))
		}
		select {
		case <-ctx.Done():
		case <-v.wake:
		case <-timer.C:
		}
	}
}

// lookAt makes the goroutine observe again at the given time, or earlier.
func (v *volume) lookAt(t time.Time) {
	if v.nextLook.IsZero() || t.Before(v.nextLook) {
		v.nextLook = t
	}
}

// step observes the volume, reports it, and performs the next action if one is due. `unneeded`
// means that nothing is left of the volume but its record.
func (v *volume) step(ctx context.Context) (acted, unneeded bool) {
	leaving := v.receive()
	v.collect()
	o, err := v.observe(leaving)
	var action reconcile.Action
	if err == nil {
		action, err = v.decide(&o)
	}
	if err != nil {
		v.markFaulty(err)
		v.lookAt(time.Now().Add(time.Second))
		return false, false
	}
	idle := action == reconcile.Wait && v.job == nil && v.writing == nil
	if idle && !o.NoRoom {
		v.failure = nil
	}
	unneeded = idle && !o.Up() && (v.daemon.uninstall || o.Copy == 0 && !o.Faulty)
	if v.loaded || o.Faulty {
		v.publish(&o)
	}
	if action == reconcile.Wait || !v.due(action) {
		v.watchDisk(ctx, &o)
		return v.maintain(ctx, &o), unneeded
	}
	v.perform(ctx, action, &o)
	return true, false
}

// receive takes the newest assignment, and reports whether the machine shuts down.
func (v *volume) receive() (leaving bool) {
	v.daemon.mu.Lock()
	defer v.daemon.mu.Unlock()
	if v.assignment.Record != v.wanted.Record {
		clear(v.backoffs)
	}
	v.wanted, v.stopping = v.assignment, v.daemon.stopping || v.daemon.uninstall
	return v.daemon.leaving
}

// decide returns the next action.
func (v *volume) decide(o *observation) (reconcile.Action, error) {
	report := o.Report
	// While a write is in progress, the stored record is uncertain, as on a failed disk.
	report.Faulty = report.Faulty || v.writing != nil
	next := func() reconcile.Action {
		if v.stopping {
			return reconcile.Stop(&report)
		}
		return reconcile.Next(cmp.Or(v.wanted.self, o.Saved.Self), v.wanted.Record, &report)
	}
	action := next()
	switch action {
	case reconcile.Permit, reconcile.Promote, reconcile.ForcePromote, reconcile.Down:
		// Only these actions depend on running fence-peer helpers, and searching for them is slow.
		var err error
		if report.Helpers, err = v.helpersRun(o); err != nil || report.Helpers {
			v.lookSoon()
			return next(), err
		}
	case reconcile.Wait:
		if o.Saved.Garbage && !report.Faulty && !o.Up() && !v.stopping {
			return reconcile.Remove, nil // clean up after an interrupted Create or Remove
		}
	}
	if (action == reconcile.Demote || action == reconcile.Down || action == reconcile.Repair) && v.hasMountPoints() {
		return reconcile.Unmount, nil // left by an interrupted action, or by an external unmount
	}
	return action, nil
}

// publish hands an observation to the agent's connection.
func (v *volume) publish(o *observation) {
	status := link.Status{
		Volume: v.id, Name: cmp.Or(v.wanted.Name, o.Saved.Name), Port: o.Saved.Port, Report: o.Report,
		ResyncBytes: o.device.ResyncBytes(), Users: o.users, ImportPath: o.importPath,
		FileSystemErrors: o.Mounted && o.resource.FileSystemErrors(), DifferentBytes: o.differentBytes(), Repair: o.state.Repair,
	}
	if o.Saved.Compared != 0 {
		status.Compared = time.Unix(o.Saved.Compared, 0)
	}
	if o.Mounted && !o.Busy && !o.Frozen {
		status.UsedPercent = storage.UsedPercent(v.mountPoint(servingMount))
	}
	if err := cmp.Or(o.fault, v.stuck(o), v.failure.cause(), v.refused(o)); err != nil {
		status.Error = errorText(err)
	}
	v.daemon.mu.Lock()
	defer v.daemon.mu.Unlock()
	progressed := v.status.ResyncBytes != status.ResyncBytes
	v.status.ResyncBytes = status.ResyncBytes
	if !reflect.DeepEqual(v.status, status) {
		v.status = status
		v.daemon.agent.notify()
	} else if progressed {
		// Each message contains all volumes. Wait until the next second begins, so that one
		// message reports the progress of all of them.
		time.AfterFunc(time.Second-time.Duration(time.Now().Nanosecond()), v.daemon.agent.notify)
	}
}

// markFaulty reports that the volume cannot be observed. Any goroutine may call it.
func (v *volume) markFaulty(err error) {
	v.daemon.mu.Lock()
	defer v.daemon.mu.Unlock()
	if v.status.Error == errStuck.Error() {
		err = errStuck // commands wait for the stuck request, although the disk works
	}
	if text := errorText(err); v.status.Error != text || !v.status.Report.Faulty {
		v.log.Error("the state of the volume is unknown", "error", err)
		v.mu.Lock()
		v.status.Report.Offered = v.state.Offered // otherwise the agent would stop the tasks
		v.mu.Unlock()
		v.status.Volume, v.status.Report.Faulty, v.status.Error = v.id, true, text
		v.daemon.agent.notify()
		v.wake.send()
	}
}

var errRefused = errors.New("DRBD has refused the connection between the copies: see `dmesg` on both nodes")

func (v *volume) refused(o *observation) error {
	if o.Refusals > 0 {
		return errRefused
	}
	return nil
}
