package state

import (
	"cmp"
	"iter"

	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// volumeKind describes how the state stores volumes.
var volumeKind = &kind[*warrenv1.Volume]{
	table: statev1.Table_TABLE_VOLUME,
	name:  "volume",
	wrap: func(v *warrenv1.Volume) *statev1.Object {
		return &statev1.Object{Kind: &statev1.Object_Volume{Volume: v}}
	},
	unwrap:     (*statev1.Object).GetVolume,
	uniqueName: func(v *warrenv1.Volume) string { return v.GetSpec().GetName() },
}

// volumeCopyKind describes how the state stores the copies of volumes. VolumeCopyID returns their
// ids.
var volumeCopyKind = &kind[*warrenv1.VolumeCopy]{
	table: statev1.Table_TABLE_VOLUME_COPY,
	name:  "copy of a volume",
	wrap: func(c *warrenv1.VolumeCopy) *statev1.Object {
		return &statev1.Object{Kind: &statev1.Object_VolumeCopy{VolumeCopy: c}}
	},
	unwrap:   (*statev1.Object).GetVolumeCopy,
	validate: func(c *warrenv1.VolumeCopy) error { return withoutZero(c.GetNodeId()) },
	indexes: []func(*warrenv1.VolumeCopy) []byte{
		volumeCopyByNode: func(c *warrenv1.VolumeCopy) []byte { return keyWithID(stringKey(c.GetNodeId()), c) },
	},
}

// volumeCopyByNode is the position of the index by node in volumeCopyKind.indexes.
const volumeCopyByNode = 0

// VolumeCopyID returns the id of the copy that a node has of a volume.
func VolumeCopyID(volumeID, nodeID string) string { return volumeID + "/" + nodeID }

// LastUse returns the version in which a task was last placed on a copy, or a restore has filled it.
func LastUse(c *warrenv1.VolumeCopy) uint64 { return cmp.Or(c.GetUsedAt(), c.GetMeta().GetVersion()) }

// DeleteCopy marks a copy for deletion. This does not count as a use of the copy: if the cluster is restored
// before the node has deleted the copy, the copy stays, and must not count as the newest one.
func DeleteCopy(c *warrenv1.VolumeCopy) { c.Deleting, c.UsedAt = true, LastUse(c) }

// Usable reports whether tasks may use a copy of a volume: it is neither deleted nor superseded.
func Usable(c *warrenv1.VolumeCopy) bool { return !c.GetDeleting() && !c.GetSuperseded() }

// Volume returns the volume with the given id.
func (s Snapshot) Volume(id string) *warrenv1.Volume { return volumeKind.in(s).get(id) }

// VolumeByName returns the volume with the given name.
func (s Snapshot) VolumeByName(name string) *warrenv1.Volume { return volumeKind.in(s).byName(name) }

// Volumes iterates over all volumes by name.
func (s Snapshot) Volumes() iter.Seq[*warrenv1.Volume] { return volumeKind.in(s).fromName("") }

// VolumeCopy returns the copy that a node has of a volume.
func (s Snapshot) VolumeCopy(volumeID, nodeID string) *warrenv1.VolumeCopy {
	return volumeCopyKind.in(s).get(VolumeCopyID(volumeID, nodeID))
}

// VolumeCopies iterates over the copies of a volume. If the volume id is empty, it iterates over
// the copies of all volumes.
func (s Snapshot) VolumeCopies(volumeID string) iter.Seq[*warrenv1.VolumeCopy] {
	if volumeID == "" {
		return volumeCopyKind.in(s).all()
	}
	return volumeCopyKind.in(s).byIDPrefix(VolumeCopyID(volumeID, ""))
}

// VolumeCopiesByNode iterates over the copies on a node.
func (s Snapshot) VolumeCopiesByNode(nodeID string) iter.Seq[*warrenv1.VolumeCopy] {
	return volumeCopyKind.in(s).byKeyPrefix(volumeCopyByNode, stringKey(nodeID))
}
