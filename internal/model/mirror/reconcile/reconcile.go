// Package reconcile decides what the mirror daemon does next with a volume on its node.
//
// The daemon repeats three steps for each volume: it observes a [mirror.Report], calls [Next], and
// performs the [Action]. The daemon keeps no other state between these steps, so it can be killed
// at any time.
package reconcile

import "github.com/cuemby/warren/internal/model/mirror"

// Next returns the next action of the node self. wanted is the last record that the managers have
// sent since the machine has booted, or zero. The report must be observed after the previous action
// has ended, or has started if it runs in the background.
func Next(self string, wanted mirror.Record, report *mirror.Report) Action {
	n := node{Report: report, self: self, record: report.Stored}
	if wanted.Version != 0 && wanted.Recovery == "" && wanted.Version >= report.Stored.Version {
		n.record, n.instructed = wanted, true
	}
	action := n.next()
	if n.Permit && action != Promote {
		return Revoke // a leftover permit would let the fence-peer helper resume a frozen writer
	}
	return action
}

// node contains the inputs of one decision.
type node struct {
	*mirror.Report
	self string
	// record is the newest record that the node knows.
	record mirror.Record
	// instructed means that the managers have sent this record since the boot.
	instructed bool
}

func (n *node) next() Action {
	switch {
	case n.mustGiveUp(): // needs no stored record, because the disk may have failed
		return n.takeDown()
	case n.Faulty:
		return Wait
	case !n.instructed:
		return n.attach()
	case n.Stored != n.record:
		return Store
	case n.mustRemove():
		return n.replaceFiles(Remove)
	case n.mustCreate():
		return n.replaceFiles(Create)
	case !n.Up():
		return n.attach()
	}
	if action := n.link(); action != Wait {
		return action
	}
	switch {
	case n.record.Accepted:
		return Wait
	case n.Leaving && !n.Primary && (n.record.Stage == mirror.Alone || !n.member()):
		return n.takeDown()
	case !n.member():
		return Wait
	case n.record.Stage == mirror.Alone && !n.Steady():
		return Mark
	case !n.writer():
		return n.extend()
	case !n.Primary:
		return n.promote()
	case n.Frozen && n.record.Stage == mirror.Alone:
		return Resume
	}
	return n.serve()
}

// member reports whether the node's files are the writer or the peer.
func (n *node) member() bool { return n.Copy != 0 && n.record.CopyOn(n.self).ID == n.Copy }

func (n *node) writer() bool { return n.member() && n.record.Writer.Node == n.self }

// mustGiveUp reports whether the resource must be taken down, even if tasks use it.
func (n *node) mustGiveUp() bool {
	r := n.record
	switch {
	case !n.Up():
		return false
	case n.Primary && (!n.writer() || r.Deleted || r.Accepted && r.Next != n.self):
		return true
	case n.Disk == mirror.Diskless && !n.Primary:
		return !n.awaitsDismissal()
	case n.Disk == mirror.Diskless:
		// A writer whose disk has failed keeps reading and writing on the disk of a current peer,
		// until the peer takes over.
		return r.Stage != mirror.Mirrored || n.Link != mirror.Connected || n.PeerDisk != mirror.UpToDate
	}
	return n.Frozen && !n.Primary // the connection broke just before a demotion
}

// awaitsDismissal reports whether a peer whose disk has failed must wait until the writer disconnects.
// If the peer disconnected first, the writer would freeze.
func (n *node) awaitsDismissal() bool {
	r := n.record
	paired := r.Stage != mirror.Alone && !r.Meeting && !r.Deleted && !r.Accepted
	return paired && r.Peer.Node == n.self && n.Link == mirror.Connected && n.PeerDisk == mirror.UpToDate
}

// mayDismiss reports whether a nominated writer can avoid the freeze. This matters because DRBD never
// completes an empty flush that ends during a freeze. In other states of the peer, writes may not be
// sent to it, so nothing would time out if its disk hangs and it never answers.
func (n *node) mayDismiss() bool {
	return n.record.Next == n.self && n.Primary && n.Disk == mirror.UpToDate &&
		n.Link == mirror.Connected && (n.PeerDisk == mirror.UpToDate || n.PeerDisk == mirror.Diskless)
}

// takeDown returns the next action that is needed to remove the DRBD resource. The order matters.
// Resume confirms the frozen writes even after Detach, when no disk stores them, so the writing
// processes must receive SIGKILL first. Down must wait for the fence-peer helpers, because the
// kernel can crash if a helper exits after Down.
func (n *node) takeDown() Action {
	switch {
	case n.Offered:
		return Withdraw
	case (n.Users || n.Busy && n.Attached()) && !n.Killed:
		return Kill
	case n.Link != mirror.StandAlone:
		return Disconnect
	case (n.Primary || n.Frozen) && n.Attached():
		return Detach
	case n.Frozen:
		return Resume
	case n.Users || n.Busy:
		return Wait
	case n.Mounted:
		return Unmount
	case n.Helpers:
		return Wait
	}
	return Down
}

func (n *node) attach() Action {
	if n.Up() || n.Copy == 0 || n.Leaving {
		return Wait
	}
	return Up
}

// mustRemove reports whether the copy is no longer needed. A replaced copy stays until its
// replacement is current.
func (n *node) mustRemove() bool {
	r := n.record
	return n.Copy != 0 && (r.Deleted || !r.Member(n.self) && r.Stage == mirror.Mirrored && !r.Accepted)
}

// mustCreate reports whether the node must create an empty copy. It never does so in place of a
// copy that the managers may rely on.
func (n *node) mustCreate() bool {
	r := n.record
	switch {
	case n.member() || r.Deleted || r.Accepted || n.Leaving:
		return false
	case n.self == r.Writer.Node:
		return !r.Formatted && n.Copy == 0
	}
	return n.self == r.Peer.Node && (r.Stage == mirror.Alone || !r.Formatted)
}

// replaceFiles returns the given action once DRBD no longer uses the files.
func (n *node) replaceFiles(action Action) Action {
	if n.Up() {
		return n.takeDown()
	}
	return action
}

// link returns the action that connects or disconnects the copy, or Wait.
func (n *node) link() Action {
	r := n.record
	switch {
	case n.mayDismiss():
		return Dismiss
	case r.Stage == mirror.Alone || r.Next == n.self || r.Accepted || !n.member():
		if n.Link != mirror.StandAlone {
			return Disconnect
		}
	case n.Link == mirror.StandAlone && r.Next == "" && n.mayConnect():
		if !r.Current(n.self) {
			return ConnectDiscarding
		}
		return Connect
	case !r.Formatted && n.writer() && n.Disk == mirror.Inconsistent && n.PeerDisk == mirror.Inconsistent:
		return SkipSync // both copies still contain only zeros
	}
	return Wait
}

// mayConnect reports whether the copy may connect. While tasks can write, each copy connects only
// once in an epoch, and not after it was reattached. Otherwise a current copy could become the
// target of a resync, during which the writer would not freeze if it lost the connection.
func (n *node) mayConnect() bool {
	return n.record.Meeting || n.Steady() && n.Dialed != n.record.Epoch && n.Primary == n.writer()
}

func (n *node) promote() Action {
	switch {
	case n.record.Stage != mirror.Alone || n.Helpers:
		return Wait
	case n.Disk == mirror.Outdated: // only a user can make such a copy the writer
		return ForcePromote
	case n.Disk == mirror.Inconsistent && !n.record.Formatted:
		return ForcePromote
	case n.Disk == mirror.Inconsistent:
		return Wait
	case !n.Permit:
		return Permit
	}
	return Promote
}

// serve returns the next action of a writer that is primary.
func (n *node) serve() Action {
	r := n.record
	release := r.Release || n.Leaving
	repair := n.MustRepair && r.Formatted
	unmount := release || repair
	switch {
	case unmount && n.Offered:
		return Withdraw
	case n.Frozen || n.Busy || unmount && n.Users:
		return Wait
	case unmount && n.Mounted:
		return Unmount
	case release:
		return Demote
	case repair:
		return Repair
	case !r.Formatted && n.Filled:
		return Wait // tasks may write only after a record with Formatted is stored
	case !r.Formatted && r.Import != "":
		return Import
	case !r.Formatted:
		return Format
	case !n.Mounted:
		return Mount
	case !n.Offered:
		return Offer
	case r.Stage == mirror.Alone && n.DeviceSize < n.FileSize:
		return Resize
	case n.FileSystemSize < n.DeviceSize:
		return GrowFileSystem
	}
	return n.extend()
}

// extend enlarges the files, but only in the stage Alone: if both copies grow while they are
// connected, DRBD starts a resync at the next reconnection, and this must not happen to a current
// copy.
func (n *node) extend() Action {
	if n.record.Stage == mirror.Alone && n.FileSize < n.record.Size && !n.NoRoom {
		return Extend
	}
	return Wait
}

// Stop returns the next action of a node that takes a volume down without the managers, because it
// has left its cluster, or the daemon is being uninstalled. To the other node, this looks like a
// power cut.
func Stop(report *mirror.Report) Action {
	n := node{Report: report}
	// Unless the volume is frozen, its file system is unmounted while it can still be written.
	orderly := n.Primary && n.Attached() && !n.Frozen && !n.Offered && (n.Killed || !n.Users)
	switch {
	case n.Permit:
		return Revoke
	case !n.Up():
		return Wait
	case !orderly:
		return n.takeDown()
	case n.Users || n.Busy:
		return Wait
	case n.Mounted:
		return Unmount
	}
	return Demote
}
