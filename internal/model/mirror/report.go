package mirror

// Stuck is the problem of a copy with a request that DRBD never completes. Managers recognize it by this text.
const Stuck = "a bug in Linux blocks the volume: reset this machine (cut and restore its power), because a clean reboot hangs for many minutes"

// Disk is DRBD's state of a disk. Greater values are better.
type Disk uint8

const (
	// Unknown is the state of a resource that is not up, and of a peer that is not connected.
	Unknown Disk = iota
	// Diskless includes DRBD's states Failed, Attaching and Negotiating.
	Diskless
	// Inconsistent is the state of a new copy, and of the target of a resync.
	Inconsistent
	// Outdated is the state of a usable copy that DRBD knows to be old.
	Outdated
	// Consistent is the state of a usable copy that was reattached, whether it is old or not.
	Consistent
	// UpToDate is the state of a copy that DRBD does not know to be old. It may still be old.
	UpToDate
)

func (d Disk) String() string {
	return [...]string{"Unknown", "Diskless", "Inconsistent", "Outdated", "Consistent", "UpToDate"}[d]
}

// Link is DRBD's state of a connection.
type Link uint8

const (
	// StandAlone means that DRBD does not try to connect.
	StandAlone Link = iota
	// Connecting includes all states between StandAlone and Connected, also Disconnecting.
	Connecting
	// Connected includes the states of a resync.
	Connected
)

// Report describes a volume on one node. The daemon observes it between two actions, passes it to
// reconcile.Next, and sends it to the managers whenever it has changed.
type Report struct {
	// Recovery repeats Record.Recovery of the last record that the daemon has received.
	Recovery string

	// These fields come from the node's disk.

	// Stored is the durable record, or zero. It stays when the copy is removed.
	Stored Record
	// Copy is the ID of the copy whose files exist, or 0.
	Copy uint64
	// Filled means that Format or Import has finished on this copy.
	Filled bool
	// HasFileSystem means that the copy begins with an ext4 superblock. It is never used to decide
	// whether to format the copy.
	HasFileSystem bool
	// FileSize is the size of the loop device or logical volume, and DeviceSize that of DRBD's
	// device. FileSystemSize is the size of the device when the mounted file system was made or
	// last grown.
	FileSize, DeviceSize, FileSystemSize int64

	// These fields come from DRBD.

	Disk, PeerDisk Disk
	Link           Link
	Primary        bool
	// Frozen means that I/O is suspended, for fencing or because no disk has the data.
	Frozen bool
	// Helpers means that a fence-peer helper, or the kernel thread that starts it, still runs.
	Helpers bool

	// These fields come from files in /run. They survive a restart of the daemon, but not a boot.

	// Marked is the last epoch in which the daemon saw the copy attached during the stage Alone.
	// Attaching the copy resets Marked to 0. See Steady.
	Marked uint64
	// Dialed is the last epoch in which the node has told DRBD to connect.
	Dialed uint64
	// Permit means that the fence-peer helper exits with code 4, which allows a promotion.
	Permit bool
	// Offered means that the agent may start tasks on the mounted volume.
	Offered bool

	// These fields come from the daemon itself.

	Mounted bool
	// Busy means that a background action runs.
	Busy bool
	// Users means that processes other than the daemon's use the mount, or may still be started on
	// it.
	Users bool
	// Killed means that all users and the background action have received SIGKILL.
	Killed bool
	// Faulty means that the record cannot be read or written, or that the node's disk hangs.
	Faulty bool
	// Damaged means that a flush of this copy has failed. The disk may have lost writes that DRBD counts as
	// stored, so no resync would repair them.
	Damaged bool `json:",omitempty"`
	// MustRepair means that a user has asked for a repair of the file system, which has not ended yet.
	MustRepair bool `json:",omitempty"`
	// NoRoom means that the disk has too little free space to extend the copy to the stored size.
	NoRoom bool
	// Leaving means that the machine shuts down.
	Leaving bool
	// Refusals counts how often in a row DRBD has gone from Connecting to StandAlone by itself. A
	// successful connection and the action Create reset the count.
	Refusals int
}

// Up reports whether the DRBD resource exists.
func (r *Report) Up() bool { return r.Disk != Unknown }

// Attached reports whether DRBD uses the copy's disk.
func (r *Report) Attached() bool { return r.Disk > Diskless }

// Steady reports whether the copy has stayed attached since the stage Alone of the stored epoch.
func (r *Report) Steady() bool { return r.Attached() && r.Marked != 0 && r.Marked == r.Stored.Epoch }
