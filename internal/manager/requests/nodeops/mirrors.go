package nodeops

import (
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// onlyMirrorCopies returns the mirrored volumes that cannot continue by themselves without a node: it
// has their only current copy, or the other copy cannot be shown to be current without this node.
func onlyMirrorCopies(s state.Snapshot, nodeID string) (mirrors []*warrenv1.Mirror) {
	for m := range s.MirrorsByNode(nodeID) {
		v := mirrorwire.Volume(m)
		if v.Deleted || !v.Formatted || !v.Member(nodeID) {
			continue
		}
		other, is := v.Other(nodeID).Node, m.GetStatus().GetState()
		// During a recovery, the record may be old.
		needed := v.Recovery != "" || is == warrenv1.MirrorState_MIRROR_STATE_WAITING && v.Current(nodeID)
		if needed || !v.Current(other) || s.Node(other) == nil {
			mirrors = append(mirrors, m)
		}
	}
	return mirrors
}

// lostMirrors describes the mirrored volumes that would wait after the removal of a node, and then
// those that would continue on their other copy.
func lostMirrors(s state.Snapshot, nodeID string) (lines []string) {
	only := onlyMirrorCopies(s, nodeID)
	for _, m := range only {
		name := m.GetVolumeName()
		line := "mirrored volume " + name + " has no other copy that is known to be current, so its tasks wait"
		acceptable := slices.DeleteFunc(slices.Clone(m.GetStatus().GetAcceptable()), func(id string) bool { return id == nodeID })
		switch {
		case len(acceptable) > 0:
			line += fmt.Sprintf("; `warrenctl volume accept %s --node %s --dry-run` shows what the other copy lacks", name, s.Hostname(acceptable[0]))
		case stackdata.VolumeBackup(s, name, mirroring.AsCopy(m)).VolumeBackup == nil:
			line += "; no schedule has a backup of it"
		}
		lines = append(lines, line)
	}
	for m := range s.MirrorsByNode(nodeID) {
		v := mirrorwire.Volume(m)
		if v.Deleted || !v.Formatted || !v.Current(nodeID) || slices.Contains(only, m) {
			continue
		}
		line := fmt.Sprintf("mirrored volume %s has only the copy on %s until another node gets a new one",
			m.GetVolumeName(), s.Hostname(v.Other(nodeID).Node))
		if v.Writer.Node == nodeID {
			line += "; its tasks are killed and start there, unlike in a drain, which stops them normally"
		}
		lines = append(lines, line)
	}
	return lines[:min(len(lines), maxVolumeNames)]
}

// differentCopies returns a warning for each volume on a node whose two copies differ. Users often
// reboot a node after a drain, and this would overwrite its copy.
func differentCopies(s state.Snapshot, node *warrenv1.Node) (warnings []string) {
	id := node.GetMeta().GetId()
	for m := range s.MirrorsByNode(id) {
		if m.GetStatus().GetCopiesDiffer() && mirrorwire.Volume(m).Member(id) {
			warnings = append(warnings, fmt.Sprintf("the two copies of volume %s differ, and a reboot of %s would overwrite its copy: "+
				"choose one first, as `warrenctl why volume %[1]s` explains", m.GetVolumeName(), s.Hostname(id)))
		}
	}
	return warnings
}
