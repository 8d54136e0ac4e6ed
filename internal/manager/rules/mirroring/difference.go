package mirroring

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Undecided returns a volume of the bundle that must not switch to the node `to`, or nil. The copies
// of such a volume differ, so a switch would replace the data that the tasks use. A user must first
// choose a copy, by repairing the volume or by moving it.
func (b *Bundle) Undecided(to string) *warrenv1.Mirror {
	differs := func(m *warrenv1.Mirror) bool { return m.GetStatus().GetCopiesDiffer() && peerOf(m) == to }
	chosen := func(m *warrenv1.Mirror) bool { return differs(m) && m.GetMoveTo() == to || m.GetRecord().GetRelease() }
	at := slices.IndexFunc(b.mirrors, differs)
	// A switch or a takeover that has begun must continue, because the tasks need all volumes on one node.
	if at < 0 || b.divided() || slices.ContainsFunc(b.mirrors, chosen) {
		return nil
	}
	return b.mirrors[at]
}

// canSwitch reports whether the tasks could use the copies on a node now.
func (b *Bundle) canSwitch(to string) bool {
	return b.current(to) == len(b.mirrors) && b.Undecided(to) == nil
}

// AlsoDiffering returns the names of the other volumes whose copies differ, and that switch together with m.
func AlsoDiffering(s state.Snapshot, m *warrenv1.Mirror) (names []string) {
	for _, other := range BundleOf(s, m.GetVolumeName()).mirrors {
		if other.GetVolumeName() != m.GetVolumeName() && other.GetStatus().GetCopiesDiffer() {
			names = append(names, other.GetVolumeName())
		}
	}
	return names
}
