package simulation

import (
	"slices"

	"github.com/cuemby/warren/internal/model/mirror"
)

// This file models DRBD 8.4 with protocol C, --fencing=resource-and-stonith, --on-io-error=detach
// and --on-no-data-accessible=suspend-io. The names in parentheses are the kernel's functions.

// blocks is a set of blocks. Each write has a block of its own.
type blocks uint64

const (
	superblock blocks = 1
	allBlocks         = ^blocks(0)
)

// files is a copy on a disk: its data and DRBD's metadata.
type files struct {
	id     uint64
	filled bool
	data   blocks
	// The sizes of the file, of DRBD's device and of the file system.
	size, deviceSize, fileSystemSize int64

	current, bitmap int // generation UUIDs; current is 0 in new metadata
	history         [2]int
	dirty           blocks      // the bitmap and the activity log
	state           mirror.Disk // Inconsistent, Outdated or Consistent
	peerOutdated    bool
	primary         bool
	crashed         bool // was primary when it was last detached
}

// resyncPhase is the progress of a resync, as its source sees it.
type resyncPhase uint8

const (
	noResync resyncPhase = iota
	exchangingBitmaps
	copying
	targetDone // the source has not noticed the end yet
)

// resource is the kernel's state of a volume on one node.
type resource struct {
	disk, peerDisk  mirror.Disk
	link            mirror.Link
	primary, frozen bool

	address *machine // where it connects to
	token   string
	discard bool
	partner *replica // the other end of the connection, which may have closed it
	resync  resyncPhase

	exposed    int  // the UUID of the data that a primary shows (ed_uuid)
	uuidNeeded bool // NEW_CUR_UUID

	// The write in progress, and whether the local and the remote disk have it.
	write         blocks
	local, remote bool
}

func (r *replica) attached() bool { return r.disk > mirror.Diskless }

// live reports whether packets pass between both ends of the connection.
func (r *replica) live() bool {
	return r.partner != nil && r.partner.partner == r && r.machine.reaches(r.partner.machine)
}

// visible returns the data that a reader of the device gets.
func (r *replica) visible() blocks {
	switch {
	case r.attached():
		return r.files.data
	case r.live() && r.partner.disk == mirror.UpToDate:
		return r.partner.files.data
	}
	return 0
}

// persist writes the state to the metadata. A failed disk keeps the old state.
func (r *replica) persist() {
	if !r.attached() {
		return
	}
	f := r.files
	f.state, f.primary = min(r.disk, mirror.Consistent), r.primary
	f.peerOutdated = r.peerDisk == mirror.Inconsistent || r.peerDisk == mirror.Outdated
	if r.disk == mirror.UpToDate && r.peerDisk == mirror.UpToDate {
		f.crashed = false
	}
	r.exposed = f.current
}

func (f *files) remember(uuid int) {
	if uuid != 0 {
		f.history = [2]int{uuid, f.history[0]}
	}
}

// newGeneration starts a generation of data that the peer does not have (drbd_uuid_new_current).
func (r *replica) newGeneration() {
	r.uuidNeeded = false
	if !r.attached() {
		r.exposed = r.world.uuid()
		return
	}
	r.files.remember(r.files.bitmap)
	r.files.bitmap, r.files.current = r.files.current, r.world.uuid()
	r.persist()
}

func (r *replica) attach() {
	f := r.files
	r.resource = resource{disk: f.state}
	f.crashed = f.crashed || f.primary
	if f.state == mirror.Inconsistent && !r.world.code.continueResync {
		f.dirty = allBlocks
	}
	if f.peerOutdated {
		r.peerDisk = mirror.Outdated
		if r.disk == mirror.Consistent {
			r.disk = mirror.UpToDate
		}
	}
	r.persist()
}

// detach models an I/O error and detach --force. No helper is called, and a primary continues
// through its peer.
func (r *replica) detach() {
	if r.attached() {
		r.disk, r.resync = mirror.Diskless, noResync
		if r.link == mirror.Connected && (r.peerDisk == mirror.Consistent || r.peerDisk == mirror.Outdated) {
			// The bitmaps were being exchanged. Without the resync, both states vanish (sanitize_state).
			r.peerDisk = mirror.UpToDate
			r.checkPeerData(r.partner)
		}
		r.freezeWithoutData()
		r.tellPartner()
	}
}

// freezeWithoutData freezes a primary that has just lost a disk, if it now has none that is
// UpToDate.
func (r *replica) freezeWithoutData() {
	if r.primary && !r.attached() && r.peerDisk != mirror.UpToDate && !r.world.code.failWithoutData {
		r.frozen = true
	}
}

// tellPartner lets the other end notice that this end has no disk.
func (r *replica) tellPartner() {
	p := r.partner
	if r.attached() || !r.live() || p.peerDisk == mirror.Diskless {
		return
	}
	if p.primary && !p.attached() && p.write != 0 && p.local && !p.remote && !p.frozen && !p.killed {
		// The peer's negative answer completes the write, because the first disk had taken it.
		r.world.fail(bothDisksFail, "the history ends here")
	}
	p.peerDisk, p.resync = mirror.Diskless, noResync
	p.freezeWithoutData()
	if p.disk == mirror.Outdated || p.disk == mirror.Consistent {
		p.disk = mirror.UpToDate // both states vanish on a connection without a resync (sanitize_state)
	}
	r.peerDisk = p.disk
	if (r.primary || p.primary) && p.disk == mirror.UpToDate && p.files.bitmap == 0 {
		p.newGeneration()
	}
	p.persist()
}

// disconnect ends the connection at this end. A primary freezes, unless it knows that its
// peer is Inconsistent or Outdated (sanitize_state).
func (r *replica) disconnect(to mirror.Link) {
	was := r.link
	r.link, r.partner, r.resync = to, nil, noResync
	if was != mirror.Connected {
		return
	}
	if r.peerDisk != mirror.Inconsistent && r.peerDisk != mirror.Outdated {
		r.peerDisk = mirror.Unknown
		if r.primary && r.attached() {
			r.frozen, r.uuidNeeded = true, r.files.bitmap == 0
			r.helpers++
		}
		r.freezeWithoutData()
	}
	r.persist()
}

// disconnectPolitely models disconnect without --force on a secondary. The primary continues.
func (r *replica) disconnectPolitely() {
	if p := r.partner; r.live() && p.primary && p.disk == mirror.UpToDate && r.disk == mirror.UpToDate {
		r.disk, p.peerDisk = mirror.Outdated, mirror.Outdated
		p.disconnect(mirror.Connecting)
		if p.files.bitmap == 0 {
			p.newGeneration()
		}
	}
	r.disconnect(mirror.StandAlone)
}

// dismiss models disconnect without --force on a primary (conn_try_disconnect). The peer's answer
// can be lost, and the primary then freezes.
func (r *replica) dismiss() {
	if p := r.partner; r.live() && r.disk == mirror.UpToDate && !p.machine.diskHangs {
		p.disk = min(p.disk, mirror.Outdated)
		p.disconnect(mirror.Connecting)
		if !r.machine.noManagers { // stands for a lost answer
			r.peerDisk = mirror.Outdated
			if r.files.bitmap == 0 {
				r.newGeneration()
			}
		}
	}
	r.disconnect(mirror.StandAlone)
}

// resume models resume-io. It confirms the frozen write, even if the disk was detached meanwhile.
func (r *replica) resume() {
	if r.uuidNeeded {
		r.newGeneration()
	}
	r.frozen = false
	r.progressWrite()
}

// runHelper lets a fence-peer helper read the permit, or exit.
func (r *replica) runHelper() {
	switch {
	case r.helpers == 0:
	case r.permit && !r.helperGrants:
		r.helperGrants = true
	case r.helperGrants && r.disk == mirror.Unknown:
		r.world.fail(kernelCrash, "a helper on %s has exited with 4 after down", r)
	default:
		if r.helperGrants && r.link != mirror.Connected {
			r.peerDisk = mirror.Outdated
			r.resume()
		}
		r.helpers--
		r.helperGrants = false
	}
}

// promote models primary (drbd_set_role). It asks the helper only if the state of the peer is
// unknown.
func (r *replica) promote(force bool) {
	connected := r.link == mirror.Connected
	fenced := connected || r.peerDisk != mirror.Unknown || r.permit
	switch {
	case r.primary || !r.attached() || connected && (!r.live() || r.partner.primary):
		return
	case !force && (r.disk < mirror.Consistent || !fenced):
		return
	}
	forced := force && r.disk != mirror.UpToDate
	r.primary, r.disk = true, mirror.UpToDate
	if r.peerDisk == mirror.Unknown {
		r.peerDisk = mirror.Outdated
	}
	if forced || !connected && r.files.bitmap == 0 {
		r.newGeneration()
	}
	r.persist()
	r.volume.promoted(r)
}

func (r *replica) skipSync() {
	if p := r.partner; r.live() && r.attached() && p.attached() && r.files.current == 0 && p.files.current == 0 {
		uuid := r.world.uuid()
		for _, end := range [...]*replica{r, p} {
			end.files.current, end.files.dirty, end.disk, end.peerDisk = uuid, 0, mirror.UpToDate, mirror.UpToDate
			end.persist()
		}
	}
}

// relation is the result of comparing the UUIDs of two copies.
type relation uint8

const (
	same relation = iota
	newer
	older
	splitBrain
	unrelated
)

// compare tells how a relates to b, and whether the bitmaps are insufficient (drbd_uuid_compare).
func compare(a, b *files) (_ relation, full bool) {
	pick := func(aIsNewer bool) relation {
		if aIsNewer {
			return newer
		}
		return older
	}
	switch {
	case a.current == 0 && b.current == 0:
		return same, false
	case a.current == 0 || b.current == 0:
		return pick(b.current == 0), true
	case a.current == b.current && (a.bitmap == 0) != (b.bitmap == 0): // one has missed the end of a resync
		return pick(a.bitmap != 0), false
	case a.current == b.current && (a.crashed || b.crashed):
		return pick(a.crashed), false
	case a.current == b.current:
		return same, false
	case a.current == b.bitmap || b.current == a.bitmap:
		return pick(b.current == a.bitmap), false
	case slices.Contains(b.history[:], a.current) || slices.Contains(a.history[:], b.current):
		return pick(slices.Contains(a.history[:], b.current)), true
	case a.bitmap != 0 && a.bitmap == b.bitmap:
		return splitBrain, false
	case slices.ContainsFunc(a.history[:], func(u int) bool { return u != 0 && slices.Contains(b.history[:], u) }):
		return splitBrain, true
	}
	return unrelated, false
}

// chooseSource returns the source of the resync, or nil if none is needed (drbd_sync_handshake).
func chooseSource(a, b *replica) (source *replica, full, ok bool) {
	rel, full := compare(a.files, b.files)
	switch {
	case rel == unrelated:
		return nil, false, false
	case (a.disk == mirror.Inconsistent) != (b.disk == mirror.Inconsistent):
		source = a
		if a.disk == mirror.Inconsistent {
			source = b
		}
	case rel == same:
		return nil, false, true
	case rel == newer || rel == splitBrain && b.discard && !a.discard:
		source = a
	case rel == older || rel == splitBrain && a.discard && !b.discard:
		source = b
	default:
		return nil, false, false
	}
	return source, full, source.disk > mirror.Inconsistent && (source.primary || !a.primary && !b.primary)
}

// handshake connects two resources. If DRBD would refuse the connection, both become StandAlone.
// DRBD does not check to which volume or node a resource belongs.
func handshake(a, b *replica) {
	ok := a.token == b.token && (!a.primary || !b.primary)
	switch {
	case !ok:
	case a.attached() && b.attached():
		ok = connectDisks(a, b)
	case a.attached():
		ok = connectDiskless(b, a)
	default:
		ok = b.attached() && connectDiskless(a, b)
	}
	if !ok {
		a.world.log("DRBD refuses to connect %s and %s", a, b)
		a.link, b.link = mirror.StandAlone, mirror.StandAlone
		a.refusals++
		b.refusals++
	}
}

func establish(a, b *replica) {
	a.world.log("DRBD connects %s (%v) and %s (%v)", a, a.disk, b, b.disk)
	a.partner, b.partner = b, a
	a.peerDisk, b.peerDisk = b.disk, a.disk
	for _, end := range [...]*replica{a, b} {
		end.link, end.frozen, end.uuidNeeded, end.discard, end.refusals = mirror.Connected, false, false, false, 0
		end.persist()
	}
}

func connectDiskless(diskless, other *replica) bool {
	if diskless.primary && (diskless.exposed != other.files.current || other.disk == mirror.Inconsistent) {
		return false
	}
	diskless.checkPeerData(other)
	establish(diskless, other)
	other.peerDisk = mirror.Unknown
	diskless.tellPartner()
	return true
}

func connectDisks(a, b *replica) bool {
	source, full, ok := chooseSource(a, b)
	size := min(a.files.size, b.files.size)
	tooSmall := func(r *replica) bool { return r.disk >= mirror.Outdated && size < r.files.deviceSize }
	if !ok || tooSmall(a) || tooSmall(b) {
		return false
	}
	for _, ends := range [...][2]*replica{{a, b}, {b, a}} {
		r, other := ends[0], ends[1]
		if source == nil && r.uuidNeeded && other.disk == mirror.Consistent {
			// "Can not thaw IO with an only Consistent peer" confirms the frozen write
			// (receive_state).
			r.newGeneration()
			r.finishWrite(r.local)
			return true
		}
		if source == nil && r.primary && size > r.files.deviceSize {
			source = r // resync_after_online_grow
		}
	}
	a.files.deviceSize, b.files.deviceSize = size, size
	if source == nil {
		if a.disk > mirror.Inconsistent {
			a.disk, b.disk = mirror.UpToDate, mirror.UpToDate
		}
		establish(a, b)
		return true
	}
	target := a
	if source == a {
		target = b
	}
	if full {
		source.files.dirty = allBlocks
	}
	known := min(target.disk, mirror.Consistent)
	source.disk, source.resync, target.disk = mirror.UpToDate, exchangingBitmaps, min(target.disk, mirror.Outdated)
	establish(source, target)
	source.peerDisk = known
	source.persist()
	return true
}

// progressResync advances the resync of which r is the source.
func (r *replica) progressResync() {
	if r.resync == noResync || !r.live() {
		return
	}
	from, to, target := r.files, r.partner.files, r.partner
	switch r.resync {
	case exchangingBitmaps:
		from.dirty |= to.dirty
		from.remember(from.bitmap)
		from.bitmap = r.world.uuid()
		to.current, to.bitmap, to.dirty = from.bitmap, 0, from.dirty
		target.disk, r.peerDisk, r.resync = mirror.Inconsistent, mirror.Inconsistent, copying
	case copying:
		r.world.log("the resync ends on its target %s", target)
		to.data = to.data&^from.dirty | from.data&from.dirty
		to.history, to.current = [2]int{to.current, from.history[0]}, from.current
		to.dirty, to.fileSystemSize = 0, from.fileSystemSize
		target.disk, r.resync = mirror.UpToDate, targetDone
	default:
		r.world.log("the resync ends on its source %s", r)
		from.remember(from.bitmap)
		from.bitmap, from.dirty = 0, r.write
		r.peerDisk, r.resync = mirror.UpToDate, noResync
	}
	r.persist()
	target.persist()
}

// loseResyncedBlocks models a power cut of the target of a resync. Both bitmaps count the blocks as
// copied, but they were only in a cache (e_end_resync_block).
func (r *replica) loseResyncedBlocks() {
	if r.live() && r.partner.resync == copying {
		r.files.dirty, r.partner.files.dirty = 0, r.partner.write
	}
}

// startWrite writes a block to the local disk.
func (r *replica) startWrite(b blocks) {
	r.write, r.local, r.remote = b, r.attached(), false
	if r.local {
		r.files.data |= b
		r.files.dirty |= b
	}
}

// progressWrite sends the write in progress to the peer, or completes it.
func (r *replica) progressWrite() {
	replicated := r.link == mirror.Connected && (r.peerDisk == mirror.UpToDate || r.resync >= copying)
	switch {
	case r.write == 0 || r.frozen:
	case !replicated:
		r.finishWrite(r.local)
	case !r.live():
	case !r.remote:
		r.remote = true
		r.partner.files.data |= r.write
		if !r.attached() {
			r.partner.files.dirty |= r.write
		}
	default:
		if r.attached() && r.resync == noResync {
			r.files.dirty &^= r.write
		}
		r.finishWrite(true)
	}
}

// stepKernel lets the kernel do one of its jobs, which the number n chooses.
func (r *replica) stepKernel(n int) {
	switch n % 4 {
	case 0:
		r.progressWrite()
	case 1:
		r.progressResync()
	case 2:
		r.runHelper()
	default:
		r.stepConnection(n / 4)
	}
}

func (r *replica) stepConnection(n int) {
	switch {
	case r.link == mirror.Connected && !r.live():
		r.disconnect(mirror.Connecting)
		r.world.log("%s loses its connection (frozen: %v)", r, r.frozen)
	case r.link == mirror.Connecting && r.machine.reaches(r.address):
		// All volumes use the same port, as if each had inherited it from the deleted one before
		// it.
		if other := r.address.replicas[n%len(r.address.replicas)]; other.link == mirror.Connecting {
			handshake(r, other)
		}
	}
}
