package mirroring

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Wishes returns the values of arbiter.World.MoveTo and Replacement for a volume. `overdue` means
// that the present peer has had enough time to become current and makes no progress, or that its
// node has been drained for longer than a reboot takes.
//
// Both changes have a cost: a switch stops the tasks, and a new peer leaves the volume with only
// one current copy during a full resync. So Wishes changes a healthy volume only if a user has
// requested it, or if the tasks could not run on the present node.
func Wishes(s state.Snapshot, m *warrenv1.Mirror, overdue bool) (moveTo, replacement string) {
	if !Active(m) || m.GetRecord().GetDeleted() || s.Volume(m.GetMeta().GetId()) == nil {
		return "", ""
	}
	b := BundleOf(s, m.GetVolumeName())
	held := func(m *warrenv1.Mirror) bool {
		return m.GetHold() != nil && m.GetHold().GetOperation() != warrenv1.VolumeOperation_VOLUME_OPERATION_MOVE
	}
	switch target := b.writer(overdue); {
	case target == "" || target == writerOf(m):
		return "", b.replacement(m, overdue)
	case target != peerOf(m):
		return "", target
	case b.canSwitch(target) && !slices.ContainsFunc(b.mirrors, held):
		return target, ""
	}
	// The tasks continue until all their volumes can switch, and no backup or restore works on the
	// files.
	return "", ""
}

// Writer returns the id of the node on which the tasks should run, or "" if no node is better than
// the present writers.
func (b *Bundle) Writer() string { return b.writer(false) }

// writer is like Writer. If `overdue` is set, it prefers a third node to a peer that is not
// current.
func (b *Bundle) writer(overdue bool) string {
	if len(b.mirrors) == 0 {
		return ""
	}
	for _, m := range b.mirrors {
		if to := m.GetMoveTo(); !isAway(b.snapshot.Node(to)) && b.canHold(to) {
			return to
		}
	}
	if len(b.pins) > 0 {
		to := b.pins[0].node
		if b.runsTasks(to) && b.canHold(to) && !slices.ContainsFunc(b.pins, func(p pin) bool { return p.node != to }) {
			return to
		}
		return ""
	}
	// List the candidates in order of preference. The node with the most current copies is chosen,
	// and this order breaks ties.
	var nodes []string
	for _, m := range b.mirrors {
		if m.GetRecord().GetRelease() && b.divided() {
			nodes = append(nodes, peerOf(m)) // the bundle's other volumes may have switched already
		}
	}
	for _, m := range b.mirrors {
		nodes = append(nodes, writerOf(m))
	}
	if !b.divided() && b.keepsTasks(nodes[0]) {
		return nodes[0]
	}
	for _, m := range b.mirrors {
		if !overdue || b.current(peerOf(m)) > 0 {
			nodes = append(nodes, peerOf(m))
		}
	}
	if nodes = slices.DeleteFunc(nodes, func(id string) bool { return !b.runsTasks(id) || !b.canHold(id) }); len(nodes) > 0 {
		return slices.MaxFunc(nodes, func(x, y string) int { return b.current(x) - b.current(y) })
	}
	return b.best(writerOf(b.mirrors[0]), func(n *warrenv1.Node) bool {
		id := n.GetMeta().GetId()
		return id != peerOf(b.mirrors[0]) && b.runsTasks(id) && b.canHold(id)
	})
}

// divided reports whether the volumes have different writers.
func (b *Bundle) divided() bool {
	return slices.ContainsFunc(b.mirrors, func(m *warrenv1.Mirror) bool { return writerOf(m) != writerOf(b.mirrors[0]) })
}

// keepsTasks reports whether the users' tasks may stay on a node. It returns true for a node that
// is down, because the arbiter decides about takeovers.
func (b *Bundle) keepsTasks(id string) bool {
	n := b.snapshot.Node(id)
	return isAway(n) || !isDrained(n) && b.admits(n)
}

// runsTasks reports whether the users' tasks can start on a node. A node that has just lost its
// session still counts: otherwise a restart of its agent would cost a full resync.
func (b *Bundle) runsTasks(id string) bool {
	n := b.snapshot.Node(id)
	return !isAway(n) && n.GetSpec().GetAvailability() <= warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE && b.admits(n)
}

// canHold reports whether a node has a copy of each volume, or can get the missing ones.
func (b *Bundle) canHold(id string) bool {
	var missing int64
	for _, m := range b.mirrors {
		if r := mirrorwire.Record(m.GetRecord()); !r.Member(id) {
			missing += r.Size
		}
	}
	return missing == 0 || unfit(b.snapshot, b.snapshot.Node(id), missing) == ""
}

// current returns the number of volumes of which a node has a current copy.
func (b *Bundle) current(id string) (volumes int) {
	for _, m := range b.mirrors {
		if mirrorwire.Record(m.GetRecord()).Current(id) {
			volumes++
		}
	}
	return volumes
}

// replacement returns the node to which the second copy of m should move, or "".
func (b *Bundle) replacement(m *warrenv1.Mirror, overdue bool) string {
	s, r := b.snapshot, mirrorwire.Record(m.GetRecord())
	fits := func(n *warrenv1.Node) bool { return !r.Member(n.GetMeta().GetId()) && unfit(s, n, r.Size) == "" }
	for _, other := range b.mirrors {
		if to := other.GetReplacement(); to != "" && to == r.Peer.Node {
			return ""
		} else if fits(s.Node(to)) {
			return to
		}
	}
	if common := s.Node(b.commonPeer(r.Writer.Node)); fits(common) {
		return common.GetMeta().GetId()
	}
	switch peer := s.Node(r.Peer.Node); {
	case peer == nil || overdue && !r.Current(r.Peer.Node):
		return b.best(r.Writer.Node, fits)
	case overdue || !b.admits(peer):
		return b.best(r.Writer.Node, func(n *warrenv1.Node) bool { return fits(n) && b.admits(n) })
	}
	return ""
}

// commonPeer returns the node that should have the second copies of all volumes with this writer,
// or "". It skips nodes with a retired copy. So when the second copy of one volume has moved, the
// other volumes follow it, instead of making it move back.
func (b *Bundle) commonPeer(writer string) string {
	for _, m := range b.mirrors {
		id := peerOf(m)
		if n := b.snapshot.Node(id); writerOf(m) == writer && !isDrained(n) && b.admits(n) && !b.retired(id) {
			return id
		}
	}
	return ""
}

// CanRun returns an error if the tasks that use a volume cannot start on a node.
func CanRun(s state.Snapshot, m *warrenv1.Mirror, n *warrenv1.Node) error {
	b, id := BundleOf(s, m.GetVolumeName()), n.GetMeta().GetId()
	u, refused := b.refuser(n)
	switch name := hostname(s, id); {
	case refused:
		return refusal.NotPossible("%s needs volume %s, but its placement or its reservations exclude node %s: change them first",
			u, m.GetVolumeName(), name)
	case isAway(n):
		return refusal.NotPossible("node %s is down", name)
	case !b.runsTasks(id):
		return refusal.NotPossible("node %s accepts no tasks: run `warrenctl node activate %[1]s` first", name)
	}
	return nil
}

// CheckPeer returns an error if the second copy of a volume would not stay on node n: the tasks
// could not run there, so Wishes would move the copy to a better node.
func CheckPeer(s state.Snapshot, m *warrenv1.Mirror, n *warrenv1.Node) error {
	b := BundleOf(s, m.GetVolumeName())
	u, refused := b.refuser(n)
	usable := func(other *warrenv1.Node) bool { return b.admits(other) && b.canHold(other.GetMeta().GetId()) }
	if better := b.best(writerOf(m), usable); refused && better != "" {
		return refusal.NotPossible("%s could not run on node %s after a takeover, because of its placement or its reservations: "+
			"change them first, or choose node %s", u, hostname(s, n.GetMeta().GetId()), hostname(s, better))
	}
	return nil
}
