package condition

import (
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// These texts follow the name of a mirrored volume.
const (
	FileSystemErrors = "has errors in its file system, which may be read-only now"
	CopiesDiffer     = "has different data in its two copies, so a drain does not move it until you choose one"
)

// contentCauses returns the problems of a mirrored volume that a second current copy does not solve.
func (s Judge) contentCauses(m *warrenv1.Mirror) (all []cause) {
	add := func(applies bool, message, remedy string) {
		if applies {
			all = append(all, cause{rank: surroundings, state: Degraded, message: message, remedy: remedy})
		}
	}
	status := m.GetStatus()
	add(status.GetFileSystemErrors(), FileSystemErrors, RepairRemedy(m))
	add(status.GetCopiesDiffer(), CopiesDiffer, s.DifferenceRemedy(m))
	add(status.GetAlmostFull(), "is almost full", GrowthRemedy(m))
	return all
}

// GrowthRemedy returns what a user can do about a mirrored volume that is almost full.
func GrowthRemedy(m *warrenv1.Mirror) string {
	return "delete files, or enlarge the volume while it is in use: `" + specs.GrowthCommand(m) + "`"
}

// RepairRemedy returns what a user can do about errors in the file system of a mirrored volume.
func RepairRemedy(m *warrenv1.Mirror) string {
	return "stop its tasks, run e2fsck, and start them again: `warrenctl volume repair " + m.GetVolumeName() + "`"
}

// DifferenceRemedy returns what a user can do if the copies of a mirrored volume differ.
func (s Judge) DifferenceRemedy(m *warrenv1.Mirror) string {
	name, r := m.GetVolumeName(), m.GetRecord()
	writer, peer := s.NodeName(r.GetWriter().GetNodeId()), s.NodeName(r.GetPeer().GetNodeId())
	move := "`warrenctl volume move " + name + " --to " + texts.ShellWord(peer) + "`"
	if plain, node := mirroring.Pinned(s.Snapshot, m); plain != "" && node != r.GetPeer().GetNodeId() {
		move = "`warrenctl volume mirror " + plain + " --size SIZE` and then " + move
		if s.Node(node).GetSpec().GetAvailability() > warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE {
			move = "`warrenctl node activate " + texts.ShellWord(s.NodeName(node)) + "`, " + move
		}
	}
	if others := mirroring.AlsoDiffering(s.Snapshot, m); len(others) > 0 {
		move += ", which makes the same choice for " + strings.Join(others, " and ")
	}
	return "check the disks of both nodes, and the data with your program's tools. To keep the data on " + writer +
		", which the tasks use, run `warrenctl volume repair " + name + "`; to keep that on " + peer + ", run " + move
}
