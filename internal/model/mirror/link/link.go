// Package link defines the messages between the agent and the mirror daemon, warren-mirror.
//
// Each message is one line of JSON on a unix socket that only root can use. During an upgrade, the
// agent and the daemon can have different versions, so fields are never renamed, and unknown fields
// are ignored. This includes the fields of [mirror.Record] and [mirror.Report].
//
// systemd starts the daemon when the agent connects. The daemon exits when it has no copy and no
// connection. So an agent without mirrored volumes reads the first [Event] and disconnects.
package link

import (
	"net/netip"
	"time"

	"github.com/cuemby/warren/internal/model/mirror"
)

// Socket is the path on which the daemon listens. It exists if the package is installed.
const Socket = "/run/warren/mirror.sock"

// NotInstalled is the value of Support.Missing for a machine that has no Socket.
const NotInstalled = "warren-mirror is not installed, or its socket is stopped: " +
	"run `warrenctl machine add --mirror root@MACHINE`, or install the package and enable warren-mirror.socket"

// NoModule is the value of Support.Missing for a machine whose kernel has no DRBD.
const NoModule = "the kernel has no module drbd: on Ubuntu, install the meta package linux-image-generic, or the one for your cloud, " +
	"such as linux-modules-extra-aws; " +
	"the kernels of Debian have it, those of Rocky Linux and AlmaLinux do not"

// Request is a message from the agent. One field is set.
type Request struct {
	Assign *Assign `json:",omitempty"`
	// Acquire is answered by Event.Grant. It may be repeated for a lease that exists.
	Acquire *Lease `json:",omitempty"`
	// Free ends a lease, after the user's processes have ended and its mounts are gone.
	Free     *Lease    `json:",omitempty"`
	Imported *Imported `json:",omitempty"`
	// Leave announces that the machine is shutting down, and stays in effect until the agent
	// reconnects. The daemon then releases all volumes, which needs decisions of the managers. It
	// has finished when Report.Up is false for all volumes.
	Leave bool `json:",omitempty"`
	// Stop announces that the node no longer belongs to its cluster, and stays in effect until the
	// agent reconnects. The daemon discards its assignments, kills the processes that use the
	// volumes, and takes the volumes down without the managers. The copies stay on the disk.
	Stop bool `json:",omitempty"`
}

// Assign contains all assignments of the node. The daemon keeps the last assignment of a volume
// that is missing here, for as long as it has a copy of this volume.
type Assign struct {
	// Self is the id of this node.
	Self    string
	Volumes []Assignment
}

// Assignment is the desired state of one volume, as the managers have sent it.
type Assignment struct {
	Record mirror.Record
	Name   string
	// Port is the TCP port of both copies.
	Port uint16
	// Addresses contains the overlay addresses of the record's nodes, by their ids.
	Addresses map[string]netip.Addr
	// Repair is the id of a repair. The writer runs e2fsck once for each id.
	Repair string `json:",omitempty"`
}

// Lease allows one user, such as a task, to use a mounted volume. The daemon grants a lease only
// while Report.Offered is set, and does not unmount the volume while a lease exists. Leases survive
// restarts of the agent and the daemon, but not a reboot.
//
// If the node must take the volume down by force, such as after a takeover, the daemon itself kills
// the users' processes and ends their leases.
type Lease struct {
	Volume string
	// User is a name that the agent chooses, of at most 200 bytes.
	User string
	// Cgroup is the control group of the user's processes, such as /warren/ID. It need not exist
	// yet. It is empty for the agent's helper processes, which the daemon finds by their open
	// files.
	Cgroup string `json:",omitempty"`
	// Measure asks for Grant.UsedBytes instead of a lease, whose start and end each cause a State
	// message. Daemons before version 0.5.0 ignore this field, and grant the lease.
	Measure bool `json:",omitempty"`
}

// Imported reports the result of copying a plain volume to Status.ImportPath. The agent must have
// closed its files there.
type Imported struct {
	Volume string
	// Path repeats Status.ImportPath.
	Path string
	// Error is empty if all files were copied. Otherwise the daemon formats the volume again.
	Error string `json:",omitempty"`
}

// Event is a message from the daemon. One field is set.
type Event struct {
	// State is the first event of a connection, and is sent again after each change.
	State *State `json:",omitempty"`
	Grant *Grant `json:",omitempty"`
}

// State is all that the daemon has to report.
type State struct {
	Support Support
	// Volumes lists the volumes that have a copy or an assignment, sorted by their ids. An assigned
	// volume appears when the daemon has observed it.
	Volumes []Status
}

// Support says whether the node can have copies.
type Support struct {
	// Missing says why the node cannot have copies, and what to install. It is empty if it can.
	Missing string `json:",omitempty"`
	// FreeBytes is the free space for new copies. It is measured for each connection, once a
	// minute, and after a copy was created, enlarged or removed.
	FreeBytes uint64
	// Warning says what endangers the copies.
	Warning string `json:",omitempty"`
	// Untested means that existing copies run on an untested DRBD, and that the node wants no new ones.
	Untested bool `json:",omitempty"`
	// Repairs means that the daemon knows Assignment.Repair.
	Repairs bool `json:",omitempty"`
}

// Status describes one volume.
type Status struct {
	Volume string
	Name   string
	// Port is the port that was stored with the record. The managers need it to adopt a volume that
	// is missing from their state.
	Port   uint16
	Report mirror.Report
	// Error says why the last action has failed.
	Error string `json:",omitempty"`
	// ResyncBytes is how much a resync must still copy. Its changes are sent once a second.
	ResyncBytes int64 `json:",omitempty"`
	// UsedPercent is how full the mounted file system is, or 0 if this is unknown.
	UsedPercent uint32 `json:",omitempty"`
	// FileSystemErrors means that the mounted file system has recorded errors since its last repair.
	FileSystemErrors bool `json:",omitempty"`
	// DifferentBytes is the size of the blocks in which a comparison of this epoch has found the copies
	// to differ.
	DifferentBytes int64 `json:",omitempty"`
	// Compared is when this node has last completed a comparison.
	Compared time.Time `json:",omitzero"`
	// Repair is the result of the last repair.
	Repair Repair `json:",omitzero"`
	// Users lists Lease.User of all leases, sorted. After a restart, the agent frees the leases
	// whose users no longer exist.
	Users []string `json:",omitempty"`
	// ImportPath is an empty folder in the new file system, into which the agent must copy the
	// plain volume. The agent needs no lease for this. If the path changes, the agent must restart
	// the copying.
	ImportPath string `json:",omitempty"`
}

// Repair is the result of e2fsck.
type Repair struct {
	// ID repeats Assignment.Repair.
	ID string
	// Corrected means that e2fsck has changed the file system.
	Corrected bool
	// Error is empty after a success. Output contains the last lines of e2fsck.
	Error, Output string
}

// Grant answers Request.Acquire.
type Grant struct {
	Volume, User string
	// Path is the folder with the volume's files. It does not exist while the volume is not
	// mounted. In a new volume it is empty, belongs to root, and has the mode 0755.
	Path string `json:",omitempty"`
	// Error says why the lease was refused.
	Error string `json:",omitempty"`
	// UsedBytes is the used space of the file system. It replaces Path in the answer to Lease.Measure.
	UsedBytes int64 `json:",omitempty"`
}
