package mirrordaemon

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/cuemby/warren/internal/mirrordaemon/drbd"
	"github.com/cuemby/warren/internal/mirrordaemon/storage"
	"github.com/cuemby/warren/internal/model/mirror"
)

// observation contains a report, and the other facts that the daemon has read at the same time.
type observation struct {
	mirror.Report
	Saved storage.Saved
	// state is the volume's state in /run.
	state    runState
	resource drbd.Resource
	// device is the state of the resource's device, and sharers counts this node's devices with the
	// same activity.
	device  drbd.State
	sharers int64
	// repair is the id of the repair that the managers want, or "".
	repair string

	// fault is the reason for Faulty.
	fault      error
	users      []string
	importPath string
}

// observe returns the state of the volume without any disk I/O. It reads the stored record before
// DRBD's state, because the managers rely on DRBD's state in a report being at least as new as the
// record.
func (v *volume) observe(leaving bool) (observation, error) {
	if v.writing == nil {
		// After a restore, the managers assume that a report with their recovery id contains the
		// newest record of this node. So the id must not change while a record is being written.
		v.recovery = v.wanted.Record.Recovery
	}
	v.mu.Lock()
	o := observation{state: v.state, Saved: v.state.Saved, fault: v.diskFault()}
	if v.importing != nil {
		o.importPath = v.importing.path
	}
	v.mu.Unlock()

	o.Report = mirror.Report{
		Recovery: v.recovery, Stored: o.Saved.Record, Copy: o.Saved.Copy, Filled: o.Saved.Filled, FileSize: o.Saved.Size,
		HasFileSystem: v.hasFileSystem && o.Saved.Copy != 0, FileSystemSize: o.state.FileSystemSize,
		Marked: o.state.Marked, Dialed: o.state.Dialed, Offered: o.state.Offered, NoRoom: o.state.NoRoom,
		Busy: v.job != nil, Killed: v.killed, Faulty: o.fault != nil, Leaving: leaving,
	}
	o.repair = v.wanted.Repair
	o.MustRepair = o.repair != "" && o.repair != o.state.Repair.ID
	if err := errors.Join(v.observeDRBD(&o), v.observeUsers(&o)); err != nil {
		return o, err
	}
	v.observeDamage(&o)
	_, err := os.Stat(v.runPath(permitFile))
	o.Permit = !errors.Is(err, fs.ErrNotExist)
	v.noteChanges(&o)
	v.noteSharing(&o)
	return o, nil
}

func (v *volume) observeDRBD(o *observation) error {
	o.resource = drbd.Resource{Host: v.commands, Volume: v.id, Minor: o.state.Minor}
	if o.state.Minor == 0 {
		return nil
	}
	states, err := drbd.States(v.commands)
	if err != nil {
		return err
	}
	s, exists := states[o.state.Minor]
	if !exists {
		v.forgetResource(o.state.Minor) // the resource was removed outside the daemon
		o.Marked, o.Offered, o.resource.Minor = 0, false, 0
		return nil
	}
	o.Disk, o.PeerDisk, o.Link, o.Primary, o.Frozen = s.Disk, s.PeerDisk, s.Link, s.Primary, s.Frozen
	if s.NoFlushes && o.state.Damaged != o.Copy {
		o.state.Damaged = o.Copy
		v.note(func(s *runState) { s.Damaged = o.Copy })
	}
	o.device, o.sharers = s, v.daemon.countActive(states, s.Activity)
	if o.DeviceSize, err = o.resource.Size(); err != nil || !o.Primary {
		return err
	}
	if err := o.resource.SetQueueOptions(); err != nil {
		v.log.Debug("cannot set the options of the device", "error", err)
	}
	mounts, err := v.mounts(o.resource)
	o.Mounted = mounts[v.mountPoint(servingMount)]
	return err
}

var errFlushFailed = errors.New("a flush of its disk has failed, so the copy may lack writes: see `dmesg`")

// observeDamage makes a damaged peer faulty, so that it cannot take over. The fault ends when the managers
// replace or delete the copy, because a faulty node would not act on their record.
func (v *volume) observeDamage(o *observation) {
	record := o.Stored
	if w := v.wanted.Record; w.Recovery == "" && w.Version > record.Version {
		record = w
	}
	o.Damaged = o.Copy != 0 && o.state.Damaged == o.Copy
	if o.Damaged && record.Peer == (mirror.Copy{Node: o.Saved.Self, ID: o.Copy}) && !record.Deleted {
		o.Faulty, o.fault = true, errFlushFailed
	}
}

// forgetResource notes that the resource is down.
func (v *volume) forgetResource(minor int) {
	v.note(func(s *runState) {
		*s = runState{Saved: s.Saved, Dialed: s.Dialed, NoRoom: s.NoRoom, Damaged: s.Damaged, Leases: s.Leases}
	})
	v.daemon.module.Forget(minor)
	v.killed, v.dialing, v.unreadable = false, false, nil
}

// helpersRun reports whether a fence-peer helper may still run. DRBD starts one only when a primary
// loses its connection. So a copy that was never primary can take over without the slow search in
// /proc.
func (v *volume) helpersRun(o *observation) (bool, error) {
	if !o.state.Promoted {
		return false, nil
	}
	running, err := v.daemon.module.HelpersRun()
	if err == nil && !running && !o.Primary && o.Link == mirror.StandAlone {
		v.note(func(s *runState) { s.Promoted = false })
	}
	return running, err
}

// noteChanges compares an observation with the previous one.
func (v *volume) noteChanges(o *observation) {
	last := v.last
	switch {
	case o.Link == mirror.Connected:
		v.dialing, v.refusals, v.connectPause = false, 0, backoff{}
	case o.Link == mirror.StandAlone && v.dialing:
		v.dialing = false
		v.refusals++
		v.connectPause.fail(time.Second)
		v.log.Warn("DRBD has refused the connection between the copies: see dmesg on both nodes")
	}
	if last.Attached() && o.Disk == mirror.Diskless {
		v.upPause.fail(time.Second)
		v.log.Error("DRBD has detached the copy after an error of the disk: see dmesg")
	}
	if o.Faulty && !last.Faulty {
		v.log.Error("the disk with the copy does not work", "error", o.fault)
	}
	if o.Disk != last.Disk || o.Link != last.Link || o.PeerDisk != last.PeerDisk || o.Primary != last.Primary || o.Frozen != last.Frozen {
		v.log.Info("DRBD's state has changed", "primary", o.Primary, "frozen", o.Frozen, "disk", o.Disk.String(),
			"connected", o.Link == mirror.Connected, "peer_disk", o.PeerDisk.String())
	}
	if !o.HasFileSystem && (o.Disk != last.Disk || o.Stored != last.Stored) {
		v.probeAt = time.Time{}
	}
	o.Refusals = v.refusals
	v.last = o.Report
}
