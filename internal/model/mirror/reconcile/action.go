package reconcile

// Action is one step of the mirror daemon. An action may fail or be interrupted at any point: the
// daemon then observes again and asks for the next one.
type Action string

// Actions on the node's files.
const (
	// Wait does nothing until the wanted record or the report changes.
	Wait Action = ""
	// Store writes the wanted record to the disk and flushes it.
	Store Action = "store"
	// Create replaces any files of the volume by a copy that contains only zeros and has new DRBD
	// metadata. The copy gets the ID and the size from the stored record. Its ID is written last.
	Create Action = "create"
	// Extend enlarges the data and the metadata to the size in the stored record.
	Extend Action = "extend"
	// Remove deletes the copy, beginning with its ID. The stored record stays.
	Remove Action = "remove"
	// Mark sets Report.Marked to the stored epoch.
	Mark Action = "mark"
	// Permit sets Report.Permit.
	Permit Action = "permit"
	// Revoke clears Report.Permit.
	Revoke Action = "revoke"
	// Offer sets Report.Offered.
	Offer Action = "offer"
	// Withdraw clears Report.Offered.
	Withdraw Action = "withdraw"
	// Kill sends SIGKILL to all users of the mount and to the background action. It does not wait.
	Kill Action = "kill"
)

// Actions that run drbdsetup.
const (
	// Up first resets Report.Marked, and then runs new-resource, new-minor, apply-al and attach.
	// The resource needs --on-no-data-accessible=suspend-io: otherwise a writer whose disk has
	// failed does not freeze when it loses its peer, and confirms a write that only the failed disk
	// has. Up marks all blocks of an Inconsistent copy for the next resync, because a power cut can
	// erase blocks that the copy has already received.
	Up Action = "up"
	// Down runs down.
	Down Action = "down"
	// Connect first sets Report.Dialed to the stored epoch, and then runs connect with
	// Record.Token.
	Connect Action = "connect"
	// ConnectDiscarding is Connect with --discard-my-data.
	ConnectDiscarding Action = "connect --discard-my-data"
	// Disconnect runs disconnect --force. Without --force, a writer would continue alone.
	Disconnect Action = "disconnect --force"
	// Dismiss runs disconnect without --force on the writer. If the peer answers, it becomes Outdated,
	// and the writer continues without a freeze. Otherwise the result is that of Disconnect.
	Dismiss Action = "disconnect"
	// Detach runs detach --force.
	Detach Action = "detach --force"
	// Resume runs resume-io, which confirms the frozen writes.
	Resume Action = "resume-io"
	// Promote runs primary.
	Promote Action = "primary"
	// ForcePromote runs primary --force.
	ForcePromote Action = "primary --force"
	// Demote runs secondary.
	Demote Action = "secondary"
	// SkipSync runs new-current-uuid --clear-bitmap.
	SkipSync Action = "new-current-uuid --clear-bitmap"
)

// Actions that need I/O on DRBD's device.
const (
	// Resize runs resize --assume-peer-has-space. DRBD is disconnected and not frozen, so the
	// command cannot block.
	Resize Action = "resize"
	// Format runs mkfs.ext4, flushes the device, and then durably sets Report.Filled.
	Format Action = "format"
	// Import is like Format, but the agent also copies the plain volume before Report.Filled is
	// set. The agent copies the last changes while the hold keeps the tasks stopped.
	Import Action = "import"
	// Mount mounts the file system.
	Mount Action = "mount"
	// Unmount unmounts the file system.
	Unmount Action = "unmount"
	// Repair runs e2fsck on the unmounted file system.
	Repair Action = "e2fsck"
	// GrowFileSystem runs resize2fs.
	GrowFileSystem Action = "resize2fs"
)

// Background reports whether the action blocks while DRBD is frozen. The daemon must run it in a
// process of its own, set Report.Busy until this process has ended, and continue to call Next.
func (a Action) Background() bool {
	return a == Format || a == Import || a == Mount || a == Unmount || a == Repair || a == GrowFileSystem
}
