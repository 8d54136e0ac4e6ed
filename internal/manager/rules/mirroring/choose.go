package mirroring

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/go-units"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// zoneLabels are the labels of nodes and engines that name a zone. The second one is the name that
// Kubernetes and the cloud providers use.
var zoneLabels = []string{"zone", "topology.kubernetes.io/zone"}

// A copy needs 1/metadataShare of its size as extra space for metadata. DRBD needs only 32 KiB for
// each GiB, but the file system also needs space for the extents of the file.
const metadataShare = 1024

// Unsupported returns what a node lacks to use mirrored volumes, with the remedy, or "".
func Unsupported(n *warrenv1.Node) string {
	if !slices.Contains(n.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_MIRRORS) {
		return "its agent is too old for mirrored volumes: upgrade it with `warrenctl cluster upgrade`"
	}
	return texts.FirstLine(n.GetFacts().GetMirrors().GetMissing())
}

// Fits returns an error if a node cannot get a new copy of this size now.
func Fits(s state.Snapshot, n *warrenv1.Node, size int64) error {
	if why := unfit(s, n, size); why != "" {
		return refusal.NotPossible("node %s cannot get a copy of a mirrored volume: %s", hostname(s, n.GetMeta().GetId()), why)
	}
	return nil
}

// unfit returns why a node cannot get a new copy of this size now, or "". n may be nil.
func unfit(s state.Snapshot, n *warrenv1.Node, size int64) string {
	if n.GetFacts().GetMirrors().GetUntested() {
		return "its kernel has DRBD 9, with which Warren is untested"
	}
	switch {
	case n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_READY:
		return "it is not ready"
	case isDrained(n):
		return "it is drained"
	case !placement.Open(n):
		return "it is paused"
	case Unsupported(n) != "":
		return Unsupported(n)
	case n.GetFacts().GetMirrors() == nil:
		return "it has not reported yet whether it has DRBD: try again in a moment"
	case n.GetNetwork().GetProblem() != "" || n.GetStatus().GetOverlay().GetState() == warrenv1.OverlayState_OVERLAY_STATE_FAILED:
		return "its overlay network does not work"
	}
	return lacksRoom(s, n, size)
}

// lacksRoom returns an explanation if a node lacks the free space for `size` more bytes of copies,
// or "".
func lacksRoom(s state.Snapshot, n *warrenv1.Node, size int64) string {
	if free := freeBytes(s, n); free < size+size/metadataShare {
		return fmt.Sprintf("it has room for %s, and needs more than %s (choose a smaller size, or free disk space and wait a minute)",
			units.BytesSize(float64(free)), units.BytesSize(float64(size)))
	}
	return ""
}

// freeBytes returns a node's free space for copies, minus the size of the copies that were just
// assigned to the node and that it has not created yet.
func freeBytes(s state.Snapshot, n *warrenv1.Node) int64 {
	free := int64(min(n.GetFacts().GetMirrors().GetFreeBytes(), 1<<62))
	for m := range s.MirrorsByNode(n.GetMeta().GetId()) {
		if r := mirrorwire.Record(m.GetRecord()); r.CopyOn(n.GetMeta().GetId()).ID == r.Version {
			free -= r.Size
		}
	}
	return max(0, free)
}

// Second returns the id of the best node for a new second copy of a volume, or "" if no node can
// get one. `writer` is the id of the node with the first copy.
func Second(s state.Snapshot, name string, size int64, writer string) string {
	b := BundleOf(s, name)
	if common := b.commonPeer(writer); common != "" && unfit(s, s.Node(common), size) == "" {
		return common
	}
	return b.best(writer, func(n *warrenv1.Node) bool { return unfit(s, n, size) == "" })
}

// candidate is a node that can get a copy. In each field, lower is better.
type candidate struct {
	id string
	// refused is set if the placement of a user excludes the node. A copy on this node would
	// protect the data, but the tasks could not run there after a takeover.
	refused bool
	// retired is set if the node's earlier copy was replaced, perhaps because of a fault.
	retired bool
	faulty  bool
	// sameZone counts the labels that have the same value on this node and on the node of the other
	// copy.
	sameZone int
	// crowded is set if other tasks have reserved the resources that the users need.
	crowded bool
	// writers counts the volumes whose writer is on the node. It is 0 in the search for a peer.
	writers, copies int
	used            int64 // the negative free space
}

func (a candidate) compare(b candidate) int {
	return cmp.Or(
		falseFirst(a.refused, b.refused), falseFirst(a.retired, b.retired), falseFirst(a.faulty, b.faulty),
		cmp.Compare(a.sameZone, b.sameZone), falseFirst(a.crowded, b.crowded), cmp.Compare(a.writers, b.writers),
		cmp.Compare(a.copies, b.copies), cmp.Compare(a.used, b.used), strings.Compare(a.id, b.id),
	)
}

// best returns the id of the best allowed node for a new copy, or "". `other` is the id of the node
// with the other copy, or "" in the search for the writer of a new volume.
func (b *Bundle) best(other string, allowed func(*warrenv1.Node) bool) string {
	var all []candidate
	for n := range b.snapshot.Nodes() {
		id := n.GetMeta().GetId()
		if id == other || !allowed(n) {
			continue
		}
		c := candidate{
			id: id, refused: !b.admits(n), retired: b.retired(id), faulty: len(n.GetStatus().GetFaults()) > 0,
			sameZone: b.sameZone(n, b.snapshot.Node(other)), crowded: !b.hasRoom(n), used: -freeBytes(b.snapshot, n),
		}
		for m := range b.snapshot.MirrorsByNode(id) {
			if c.copies++; other == "" && writerOf(m) == id {
				c.writers++
			}
		}
		all = append(all, c)
	}
	if len(all) == 0 {
		return ""
	}
	return slices.MinFunc(all, candidate.compare).id
}

// retired reports whether a node has a replaced copy of one of the volumes.
func (b *Bundle) retired(node string) bool {
	return slices.ContainsFunc(b.mirrors, func(m *warrenv1.Mirror) bool { return slices.Contains(m.GetRetired(), node) })
}

// sameZone counts the labels that have the same value on both nodes, or are missing on n. It
// compares the zone, and the labels over which the users spread their tasks.
func (b *Bundle) sameZone(n, other *warrenv1.Node) (same int) {
	if zoneOf(n) == zoneOf(other) || zoneOf(n) == "" {
		same++
	}
	for _, rules := range b.rules {
		for _, label := range rules.Spread() {
			if label.Of(n) == label.Of(other) || label.Of(n) == "" {
				same++
			}
		}
	}
	if other == nil {
		return 0
	}
	return same
}

// zoneOf returns the zone of a node, or "" if no label names one.
func zoneOf(n *warrenv1.Node) string {
	for _, key := range zoneLabels {
		if zone := cmp.Or(n.GetSpec().GetLabels()[key], n.GetFacts().GetEngineLabels()[key]); zone != "" {
			return zone
		}
	}
	return ""
}

// hasRoom reports whether a node has enough free resources for the tasks of all users.
func (b *Bundle) hasRoom(n *warrenv1.Node) bool {
	var cpus, memory int64
	for _, u := range b.Users {
		first, last := u.slots()
		need, tasks := u.Spec.GetTask().GetReservations(), int64(last-first+1)
		cpus, memory = cpus+tasks*need.GetNanoCpus(), memory+tasks*need.GetMemoryBytes()
	}
	if cpus == 0 && memory == 0 {
		return true
	}
	for t := range b.snapshot.TasksByNode(n.GetMeta().GetId()) {
		if !slot.Unassigned(t) && !lifecycle.Ended(t.GetStatus().GetState()) {
			used := b.snapshot.Revision(t.GetServiceId(), t.GetRevision()).GetTask().GetReservations()
			cpus, memory = cpus+used.GetNanoCpus(), memory+used.GetMemoryBytes()
		}
	}
	has := n.GetFacts().GetResources()
	return cpus <= has.GetNanoCpus() && memory <= has.GetMemoryBytes()
}

func isDrained(n *warrenv1.Node) bool {
	return n.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN
}

// isAway reports whether a node is down, or nil because it was removed.
func isAway(n *warrenv1.Node) bool {
	return n == nil || n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN
}

func hostname(s state.Snapshot, id string) string { return cmp.Or(s.Hostname(id), id) }
