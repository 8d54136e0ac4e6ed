package simulation

import (
	"fmt"

	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/reconcile"
)

// machine is a node with its faults.
type machine struct {
	name     string
	replicas []*replica // one for each volume

	off, paused, leaving bool
	daemonStopped        bool
	diskFailed           bool
	diskHangs, diskFull  bool
	noPeers, noManagers  bool // which links are cut
	down, removed        bool // in the managers' opinion
	powerCuts            int
	restores             int // how many restores preceded the managers whose session it had last
}

func (m *machine) runs() bool { return !m.off && !m.paused }

func (m *machine) reaches(other *machine) bool {
	return m.runs() && other.runs() && !m.noPeers && !other.noPeers
}

func (m *machine) inSession() bool { return m.runs() && !m.noManagers }

// replica is everything about one volume on one machine.
type replica struct {
	world   *world
	machine *machine
	volume  *volume

	// On the disk.
	stored  mirror.Record
	flushed mirror.Record
	files   *files
	accepts int // how many accepted copies preceded the stored record

	memory

	// On the network, and in the leader's memory.
	inbox    []message
	outbox   []*mirror.Report
	reported *mirror.Report
}

// memory is the part of a replica that a power cut erases.
type memory struct {
	resource
	helpers      int
	helperGrants bool

	marked, dialed  uint64
	permit, offered bool
	mounted         bool

	task, killed bool
	job          reconcile.Action

	wanted   message
	planned  reconcile.Action // chosen, but not performed yet
	storing  message          // the argument of a planned Store
	sent     *mirror.Report
	refusals int
}

// message is a record on its way to a node.
type message struct {
	mirror.Record
	restores, accepts int
}

func (r *replica) String() string { return fmt.Sprintf("%s/%s", r.machine.name, r.volume.id) }

func (r *replica) observe() mirror.Report {
	m := r.machine
	o := mirror.Report{
		Recovery: r.wanted.Recovery, Stored: r.stored,
		Disk: r.disk, Link: r.link, Primary: r.primary, Frozen: r.frozen, Helpers: r.helpers > 0,
		Marked: r.marked, Dialed: r.dialed, Permit: r.permit, Offered: r.offered,
		Mounted: r.mounted, Busy: r.job != reconcile.Wait, Users: r.task, Killed: r.killed,
		Faulty: m.diskFailed || m.diskHangs, Leaving: m.leaving, Refusals: r.refusals,
	}
	if r.link == mirror.Connected {
		o.PeerDisk = r.peerDisk
	}
	switch f := r.files; {
	case m.diskFailed && !o.Up():
		o.Stored = mirror.Record{} // unreadable
	case f != nil:
		o.Copy, o.Filled, o.HasFileSystem = f.id, f.filled, f.data&superblock != 0
		o.FileSize, o.DeviceSize, o.FileSystemSize = f.size, f.deviceSize, f.fileSystemSize
		o.NoRoom = m.diskFull && f.size < r.stored.Size
	}
	return o
}

// stepDaemon either observes and chooses an action, or performs it. Anything can happen in between.
func (r *replica) stepDaemon() {
	if r.machine.daemonStopped {
		return
	}
	if action := r.planned; action != reconcile.Wait {
		r.planned = reconcile.Wait
		r.world.log("%s: %s", r, action)
		r.perform(action)
		return
	}
	if r.wanted.Version == 0 && r.files == nil {
		return
	}
	o := &r.world.scratch
	*o = r.observe()
	if r.sent == nil || *r.sent != *o {
		sent := *o
		r.sent, r.outbox = &sent, append(r.outbox, &sent)
	}
	r.planned, r.storing = r.world.code.next(r.machine.name, r.wanted.Record, o), r.wanted
}

func (r *replica) perform(action reconcile.Action) {
	switch action {
	case reconcile.Store, reconcile.Create, reconcile.Extend, reconcile.Remove, reconcile.Up:
		if !r.machine.diskFailed && !r.machine.diskHangs {
			r.performOnDisk(action)
		}
	case reconcile.Mark:
		r.marked = r.stored.Epoch
	case reconcile.Permit, reconcile.Revoke:
		r.permit = action == reconcile.Permit
	case reconcile.Offer, reconcile.Withdraw:
		r.offered = action == reconcile.Offer
	case reconcile.Kill:
		r.killed = r.task || r.job != reconcile.Wait
	default:
		if action.Background() {
			r.startJob(action)
		} else if r.disk != mirror.Unknown {
			r.drbdsetup(action)
		}
	}
}

func (r *replica) performOnDisk(action reconcile.Action) {
	switch action {
	case reconcile.Store:
		r.stored, r.accepts = r.storing.Record, r.storing.accepts
		if !r.world.code.skipFlush || r.files == nil || !r.flushed.Formatted {
			r.flushed = r.stored
		}
	case reconcile.Create:
		if !r.machine.diskFull {
			size := r.stored.Size
			r.files = &files{id: r.stored.CopyOn(r.machine.name).ID, size: size, deviceSize: size, state: mirror.Inconsistent}
			r.refusals = 0
		}
	case reconcile.Extend:
		if !r.machine.diskFull {
			r.files.size = r.stored.Size
		}
	case reconcile.Remove:
		r.files = nil
	default:
		r.marked = 0
		r.attach()
	}
}

func (r *replica) drbdsetup(action reconcile.Action) {
	busy := r.mounted || r.job != reconcile.Wait
	switch action {
	case reconcile.Connect, reconcile.ConnectDiscarding:
		r.dialed = r.stored.Epoch
		r.link, r.discard = mirror.Connecting, action == reconcile.ConnectDiscarding
		r.address, r.token = r.world.machine(r.stored.Other(r.machine.name).Node), r.world.code.token(r.stored)
	case reconcile.Disconnect:
		r.disconnect(mirror.StandAlone)
	case reconcile.Dismiss:
		r.dismiss()
	case reconcile.Detach:
		r.detach()
	case reconcile.Resume:
		r.resume()
	case reconcile.Promote, reconcile.ForcePromote:
		r.promote(action == reconcile.ForcePromote)
	case reconcile.SkipSync:
		r.skipSync()
	case reconcile.Resize:
		if r.attached() {
			r.files.deviceSize = r.files.size
		}
	case reconcile.Demote:
		r.primary = r.primary && busy
		r.persist()
	case reconcile.Down:
		if !busy {
			r.disconnectPolitely()
			r.primary = false
			r.persist()
			r.resource = resource{}
		}
	default:
		panic("the model lacks the action " + action)
	}
}

func (r *replica) startJob(action reconcile.Action) {
	r.job = action
	if (action == reconcile.Format || action == reconcile.Import) && r.primary && r.attached() {
		r.volume.formatting(r)
		r.files.data, r.files.dirty = 0, allBlocks
	}
}

// stepJob ends the background action, unless it is frozen.
func (r *replica) stepJob() {
	job := r.job
	if job == reconcile.Wait || r.frozen {
		return
	}
	switch {
	case job == reconcile.Unmount:
		r.mounted = r.task
	case r.killed || !r.primary:
	case job == reconcile.Mount:
		r.mounted = r.visible()&superblock != 0
	case !r.attached():
	case job == reconcile.GrowFileSystem:
		r.files.fileSystemSize = r.files.deviceSize
	case job == reconcile.Format:
		r.files.data, r.files.filled, r.files.fileSystemSize = superblock, true, r.files.deviceSize
	case r.volume.hold != "":
		r.volume.plainStopped = true
		r.files.data, r.files.filled, r.files.fileSystemSize = superblock|r.volume.confirmed, true, r.files.deviceSize
	}
	r.job, r.killed = reconcile.Wait, r.killed && r.task
}

// stepTask starts a task, lets it write, or ends it. Tasks start wherever the volume is offered,
// even if the scheduler would not place them there.
func (r *replica) stepTask(write bool) {
	switch {
	case !r.task && r.offered:
		r.task, r.killed = true, false
		r.world.log("%s: a task starts", r)
		r.volume.started(r)
	case !r.task || r.frozen || r.write != 0: // even SIGKILL does not end a process that waits for I/O
	case r.killed || !r.offered && !write:
		r.task, r.killed = false, r.killed && r.job != reconcile.Wait
	case write:
		r.startWrite(r.volume.nextBlock())
	}
}

func (r *replica) finishWrite(ok bool) {
	if ok && r.write != 0 && !r.killed {
		r.volume.confirm(r, r.write)
	}
	r.write = 0
}

// receive delivers one of the records on their way to the node, usually the oldest.
func (r *replica) receive(n int) {
	if len(r.inbox) == 0 {
		r.volume.send(r)
		return
	}
	// An agent has one session at a time, so nothing from lost managers follows a message of their
	// successors.
	if m := take(&r.inbox, n); m.restores >= r.machine.restores {
		r.wanted, r.machine.restores = m, m.restores
	}
}

// report delivers one of the reports on their way to the managers, usually the oldest.
func (r *replica) report(n int) {
	if len(r.outbox) > 0 {
		r.reported = take(&r.outbox, n)
	} else if r.sent != nil {
		r.reported = r.sent
	}
}

// take removes a message from a queue. The number n decides whether messages are overtaken or lost.
func take[T any](queue *[]T, n int) T {
	q := *queue
	last := len(q) - 1
	switch n % 8 {
	case 0: // overtakes the others
		*queue = q[:last]
		return q[last]
	case 1, 2: // the others are lost
		*queue = q[:0]
		return q[last]
	}
	first := q[0]
	*queue = q[:copy(q, q[1:])]
	return first
}

// powerOff cuts the power. An unconfirmed write may or may not have reached the disk.
func (m *machine) powerOff(forget bool) {
	for _, r := range m.replicas {
		if forget && r.attached() {
			r.files.data &^= r.write
			r.loseResyncedBlocks()
		}
		r.memory, r.stored = memory{}, r.flushed
	}
	m.powerCuts++
	m.off, m.paused, m.leaving, m.daemonStopped = true, false, false, false
}
