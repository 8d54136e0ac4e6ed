package arbiter

import (
	"slices"

	"github.com/cuemby/warren/internal/model/mirror"
)

// Step names a change of a volume, for events and logs.
type Step string

// The results of Decide.
const (
	None     Step = ""         // nothing must be written
	Nominate Step = "nominate" // Next has changed
	Drop     Step = "drop"     // a new epoch with the same writer
	TakeOver Step = "takeover" // a new epoch with another writer
	Join     Step = "join"     // the stage is Joining
	Add      Step = "add"      // the stage is Mirrored
	Meet     Step = "meet"
	Release  Step = "release"
	Format   Step = "format" // Formatted is set
	Grow     Step = "grow"
	Replace  Step = "replace" // the peer is a new, empty copy
	Abort    Step = "abort"   // a conversion has lost its hold, so Deleted is set
	Tidy     Step = "tidy"    // only Retired has changed
	Erase    Step = "erase"   // all copies are gone: delete the volume from the state
	Search   Step = "search"  // the recovery has begun, or has found a newer record
	Restart  Step = "restart" // the versions continue in a new era, above all earlier versions
	Settle   Step = "settle"  // a copy has stored the record of the step Restart
)

// maxRefusals is the number of refused handshakes after which the peer is replaced by an empty
// copy. DRBD refuses to connect two copies if it cannot relate their histories.
const maxRefusals = 3

// Decide returns the next change of a volume. Call it again after the change is written.
func Decide(v Volume, w World) (Volume, Step) {
	d := decision{Volume: v, world: &w}
	if step := d.recovery(); step != None || !d.Settled() {
		return d.Volume, step
	}
	if step := d.change(); step != None {
		d.Version++
		return d.Volume, step
	}
	step := d.tidy()
	return d.Volume, step
}

// decision is a volume that is being changed, and the inputs of the change.
type decision struct {
	Volume
	world *World
}

// answer returns a node's report if the node is not down and has stored exactly the current record.
// Otherwise it returns nil. Such a report shows that the node follows the record, and the node
// keeps following it until the record changes.
func (d *decision) answer(node string) *mirror.Report {
	if n := d.world.node(node); !n.Down && n.Report != nil && n.Report.Stored == d.Record {
		return n.Report
	}
	return nil
}

// hasCopy reports whether a member's report shows its copy attached to a working disk.
func (d *decision) hasCopy(node string, r *mirror.Report) bool {
	return r != nil && r.Copy == d.CopyOn(node).ID && r.Attached() && !r.Faulty
}

func (d *decision) change() Step {
	switch {
	case d.Deleted:
		return None
	case !d.Formatted && d.Import != d.world.Hold && d.Import != "":
		d.Deleted = true // tasks may have written to the plain volume again
		return Abort
	case d.nomineeReady():
		return d.commit()
	case d.Accepted:
		return None
	case d.Stage == mirror.Alone:
		return d.alone()
	}
	return d.paired()
}

// alone returns the next step in the stage Alone. The writer is the only current copy, so no other
// copy can take over.
func (d *decision) alone() Step {
	writer, peer := d.answer(d.Writer.Node), d.answer(d.Peer.Node)
	switch {
	case !d.hasCopy(d.Writer.Node, writer):
		return None
	case !d.Formatted && writer.Filled:
		d.Formatted = true
		return Format
	case !d.Formatted:
		return None
	case d.world.Size > d.Size:
		d.Size = d.world.Size
		return Grow
	case d.wantsReplacement():
		return d.replace(d.world.Replacement)
	case d.peerDamaged():
		return d.replace(d.Peer.Node)
	case !d.hasCopy(d.Peer.Node, peer):
		return None
	case peer.Refusals >= maxRefusals:
		return d.replace(d.Peer.Node)
	}
	writes := writer.Primary && !writer.Frozen && (writer.DeviceSize >= d.Size || writer.NoRoom)
	if writes && readyToJoin(writer) && readyToJoin(peer) && !peer.Primary && peer.FileSize >= d.Size {
		d.Stage = mirror.Joining
		return Join
	}
	return None
}

// peerDamaged reports whether the peer must begin again with an empty copy. Its report need not answer the
// current record, because a faulty node stores no records.
func (d *decision) peerDamaged() bool {
	r := d.world.node(d.Peer.Node).Report
	return r != nil && r.Damaged && r.Copy == d.Peer.ID
}

func readyToJoin(r *mirror.Report) bool {
	return r.Steady() && r.Link == mirror.StandAlone && !r.Leaving
}

func (d *decision) wantsReplacement() bool {
	return d.world.Replacement != "" && !d.Member(d.world.Replacement)
}

func (d *decision) replace(node string) Step {
	d.beginEpoch()
	d.setCopies(d.Writer, mirror.Copy{Node: node, ID: d.Epoch})
	return Replace
}

// tidy updates the list of retired nodes, and finds out when a deleted volume has no copies left.
func (d *decision) tidy() Step {
	gone := func(node string) bool {
		r := d.answer(node)
		return d.world.node(node).Removed || r != nil && r.Copy == 0 && !r.Faulty
	}
	if slices.ContainsFunc(d.Retired, gone) {
		d.Retired = slices.DeleteFunc(slices.Clone(d.Retired), gone)
		return Tidy
	}
	for _, n := range d.world.Nodes {
		if n.Report != nil && n.Report.Copy != 0 && !n.Removed && !d.Member(n.ID) && !slices.Contains(d.Retired, n.ID) {
			d.Retired = append(slices.Clone(d.Retired), n.ID) // the restored state lacks this copy
			return Tidy
		}
	}
	if d.Deleted && len(d.Retired) == 0 && gone(d.Writer.Node) && (d.Peer.Node == "" || gone(d.Peer.Node)) {
		return Erase
	}
	return None
}
