package specs

import (
	"cmp"
	"math"
	"slices"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The kinds of faults of a node.
const (
	RuntimeFault  = warrenv1.NodeFaultKind_NODE_FAULT_KIND_RUNTIME
	OverlayFault  = warrenv1.NodeFaultKind_NODE_FAULT_KIND_OVERLAY
	DiskFault     = warrenv1.NodeFaultKind_NODE_FAULT_KIND_DISK
	InodesFault   = warrenv1.NodeFaultKind_NODE_FAULT_KIND_INODES
	ReadOnlyFault = warrenv1.NodeFaultKind_NODE_FAULT_KIND_READ_ONLY
	ClockFault    = warrenv1.NodeFaultKind_NODE_FAULT_KIND_CLOCK

	OCIRuntimeFault = warrenv1.NodeFaultKind_NODE_FAULT_KIND_OCI_RUNTIME
)

// FullPercent is the part of a file system's bytes or inodes that may be in use. More is a fault.
// Before, the agent has removed unused images: it begins at 85 %.
const FullPercent = 90

// Fault returns the node's first fault of a kind, or nil.
func Fault(n *warrenv1.Node, kind warrenv1.NodeFaultKind) *warrenv1.NodeFault {
	for _, f := range n.GetStatus().GetFaults() {
		if f.GetKind() == kind {
			return f
		}
	}
	return nil
}

// SameFault returns the fault in the list that has the kind and the file system of f, or nil.
func SameFault(list []*warrenv1.NodeFault, f *warrenv1.NodeFault) *warrenv1.NodeFault {
	for _, other := range list {
		if other.GetKind() == f.GetKind() && other.GetMountPoint() == f.GetMountPoint() {
			return other
		}
	}
	return nil
}

// FileSystems returns the file systems of a node. Older agents report only the size of containerd's
// file system, which has no mount point then.
func FileSystems(facts *warrenv1.NodeFacts) []*warrenv1.NodeFileSystem {
	if len(facts.GetFileSystems()) > 0 || facts.GetDiskBytes() == 0 {
		return facts.GetFileSystems()
	}
	return []*warrenv1.NodeFileSystem{{TotalBytes: facts.GetDiskBytes(), FreeBytes: facts.GetDiskFreeBytes()}}
}

// FileSystemOf returns the file system that has the fault f, or nil.
func FileSystemOf(n *warrenv1.Node, f *warrenv1.NodeFault) *warrenv1.NodeFileSystem {
	for _, fs := range FileSystems(n.GetFacts()) {
		if fs.GetMountPoint() == f.GetMountPoint() {
			return fs
		}
	}
	return nil
}

// FileSystemFaults returns the kinds of faults that a file system has.
func FileSystemFaults(fs *warrenv1.NodeFileSystem) (kinds []warrenv1.NodeFaultKind) {
	if BytesPercent(fs) > FullPercent {
		kinds = append(kinds, DiskFault)
	}
	if InodesPercent(fs) > FullPercent {
		kinds = append(kinds, InodesFault)
	}
	if fs.GetReadOnly() {
		kinds = append(kinds, ReadOnlyFault)
	}
	return kinds
}

// RefusesWrites reports whether the fault f of a file system makes writes fail now, or very soon: at
// most 1 % of its bytes or inodes are free, or it is read-only.
func RefusesWrites(f *warrenv1.NodeFault, fs *warrenv1.NodeFileSystem) bool {
	switch f.GetKind() {
	case DiskFault:
		return fs.GetFreeBytes() <= UsableBytes(fs)/100
	case InodesFault:
		return fs.GetFreeInodes() <= fs.GetTotalInodes()/100
	}
	return f.GetKind() == ReadOnlyFault
}

// These are the ends of the paths of the folders in which an agent stores volumes.
const (
	NamedVolumesFolder     = "/volumes/named"
	AnonymousVolumesFolder = "/volumes/tasks"
)

// HasVolumes reports whether a file system has the node's named volumes.
func HasVolumes(fs *warrenv1.NodeFileSystem) bool {
	return slices.ContainsFunc(fs.GetFolders(), func(folder string) bool { return strings.HasSuffix(folder, NamedVolumesFolder) })
}

// HasOnlyVolumes reports whether the node uses a file system for nothing but volumes.
func HasOnlyVolumes(fs *warrenv1.NodeFileSystem) bool {
	return HasVolumes(fs) && !slices.ContainsFunc(fs.GetFolders(), func(folder string) bool {
		return !strings.HasSuffix(folder, NamedVolumesFolder) && !strings.HasSuffix(folder, AnonymousVolumesFolder)
	})
}

// HasImages reports whether containerd stores images on fs, which is one of `all` file systems of a node.
// Older agents do not report this, but list containerd's file system first.
func HasImages(all []*warrenv1.NodeFileSystem, fs *warrenv1.NodeFileSystem) bool {
	return fs.GetImages() || !slices.ContainsFunc(all, (*warrenv1.NodeFileSystem).GetImages) && slices.Index(all, fs) <= 0
}

// BytesPercent returns how much of a file system's space is in use.
func BytesPercent(fs *warrenv1.NodeFileSystem) float64 {
	return usedPercent(fs.GetFreeBytes(), UsableBytes(fs))
}

// InodesPercent returns how many of a file system's inodes are in use. It is 0 if their number is not
// limited.
func InodesPercent(fs *warrenv1.NodeFileSystem) float64 {
	return usedPercent(fs.GetFreeInodes(), fs.GetTotalInodes())
}

// UsedPercent returns the larger of BytesPercent and InodesPercent.
func UsedPercent(fs *warrenv1.NodeFileSystem) float64 {
	return max(BytesPercent(fs), InodesPercent(fs))
}

func usedPercent(free, total uint64) float64 {
	if total == 0 {
		return 0
	}
	return 100 * float64(total-min(free, total)) / float64(total)
}

// Fullest returns the file system for which the function `used` returns the most, or nil if there is
// none. /run is in memory, so it counts only if it is almost full.
func Fullest(all []*warrenv1.NodeFileSystem, used func(*warrenv1.NodeFileSystem) float64) *warrenv1.NodeFileSystem {
	var fullest *warrenv1.NodeFileSystem
	for _, fs := range slices.Backward(all) { // the first of equal ones wins
		if (fs.GetMountPoint() != "/run" || used(fs) > FullPercent) && used(fs) >= used(fullest) {
			fullest = fs
		}
	}
	return fullest
}

// DiskPercent returns how much of the bytes or inodes of a node's fullest file system is in use.
func DiskPercent(facts *warrenv1.NodeFacts) uint32 {
	return uint32(math.Ceil(UsedPercent(Fullest(FileSystems(facts), UsedPercent))))
}

// CompareForData orders nodes by how well they can receive the data of a volume: those with the fewest
// faults first, and then those with the most free space.
func CompareForData(a, b *warrenv1.Node) int {
	return cmp.Or(
		cmp.Compare(len(a.GetStatus().GetFaults()), len(b.GetStatus().GetFaults())),
		cmp.Compare(b.GetFacts().GetDiskFreeBytes(), a.GetFacts().GetDiskFreeBytes()),
	)
}

// UsableBytes returns the size of a file system without its reserved blocks, as in the percentage of df.
func UsableBytes(fs *warrenv1.NodeFileSystem) uint64 {
	return fs.GetTotalBytes() - min(fs.GetReservedBytes(), fs.GetTotalBytes())
}
