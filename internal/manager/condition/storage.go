package condition

import (
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/reason"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// volumesFolder is the end of the path of the folder in which an agent stores named volumes.
const volumesFolder = "/volumes/named"

// storageCauses adds a cause if a task cannot write to its volumes. A database on a full disk still
// passes its health check, but refuses all writes.
func (s Judge) storageCauses(all *causes, t *warrenv1.Task) {
	n := s.Node(t.GetNodeId())
	for _, f := range n.GetStatus().GetFaults() {
		fs := specs.FileSystemOf(n, f)
		hasVolumes := slices.ContainsFunc(fs.GetFolders(), func(folder string) bool { return strings.HasSuffix(folder, volumesFolder) })
		if isDown(n) || !hasVolumes || !refusesWrites(f, fs) || !s.writesToVolume(t) {
			continue
		}
		name := s.NodeName(t.GetNodeId())
		c := s.newCause(t)
		c.rank, c.key, c.at = startFailure, "storage "+name, f.GetSince().AsTime().UnixNano()
		c.message = "cannot write to its volumes on node " + name + ": " + reason.Fault(f, fs)
		c.remedy = "see `warrenctl why node " + name + "`"
		all.add(c)
		return
	}
}

// writesToVolume reports whether a task can write to a named volume on its node.
func (s Judge) writesToVolume(t *warrenv1.Task) bool {
	mounts := slices.Collect(specs.WrittenMounts(s.Revision(t.GetServiceId(), t.GetRevision()).GetTask()))
	return slices.ContainsFunc(mounts, specs.IsNamedVolume) && len(s.copiesOf(t)) > 0
}

// refusesWrites reports whether the fault f of a file system makes writes fail now, or very soon: at
// most 1 % of its bytes or inodes are free, or it is read-only.
func refusesWrites(f *warrenv1.NodeFault, fs *warrenv1.NodeFileSystem) bool {
	switch f.GetKind() {
	case specs.DiskFault:
		return fs.GetFreeBytes() <= fs.GetTotalBytes()/100
	case specs.InodesFault:
		return fs.GetFreeInodes() <= fs.GetTotalInodes()/100
	}
	return f.GetKind() == specs.ReadOnlyFault
}
