package facts

import (
	"context"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// checkInterval is how often the file systems are measured and containerd is probed. The kernel
	// reports no change of the free space, and a containerd that hangs sends no event.
	checkInterval = 3 * time.Second
	// reportInterval is how often the use of a file system without a fault is reported, if it has
	// changed. Each report is a write to the cluster's state.
	reportInterval = time.Minute
)

// WatchDisks measures the file systems until ctx ends. The channel of Changed becomes readable when
// their use should be reported.
func (m *Machine) WatchDisks(ctx context.Context) {
	for last := time.Now(); times.Wait(ctx, checkInterval); {
		due := time.Since(last) >= reportInterval
		if due {
			last = time.Now()
		}
		if m.updateFileSystems(m.FileSystems(), due) || due {
			m.Recheck()
		}
	}
}

// updateFileSystems stores a measurement for Collect if it is worth a report, and reports whether it
// has done so. The parameter `due` is true once in each reportInterval.
func (m *Machine) updateFileSystems(measured []*warrenv1.NodeFileSystem, due bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	same := func(reported, now *warrenv1.NodeFileSystem) bool { return !worthReporting(reported, now, due) }
	if slices.EqualFunc(m.fileSystems, measured, same) {
		return false
	}
	m.fileSystems = measured
	return true
}

// worthReporting reports whether a file system has changed enough since its last report. A new fault is
// reported at once. Its end needs a change of 1 %, so that a file system at the limit causes no series
// of reports.
func worthReporting(reported, now *warrenv1.NodeFileSystem, due bool) bool {
	known := specs.FileSystemFaults(reported)
	isNew := func(kind warrenv1.NodeFaultKind) bool { return !slices.Contains(known, kind) }
	if slices.ContainsFunc(specs.FileSystemFaults(now), isNew) || reported.GetReadOnly() != now.GetReadOnly() ||
		reported.GetMountPoint() != now.GetMountPoint() || !slices.Equal(reported.GetFolders(), now.GetFolders()) {
		return true
	}
	changed := math.Abs(specs.BytesPercent(reported)-specs.BytesPercent(now)) >= 1 ||
		math.Abs(specs.InodesPercent(reported)-specs.InodesPercent(now)) >= 1
	return changed && (due || len(known) > 0)
}

// FileSystems measures the file systems to which the agent and containerd write. It omits folders that
// do not exist.
func (m *Machine) FileSystems() []*warrenv1.NodeFileSystem {
	m.mu.Lock()
	folders, ofEngine := slices.Concat(m.engine.Folders, m.Folders), len(m.engine.Folders)
	m.mu.Unlock()
	var all []*warrenv1.NodeFileSystem
	byDevice := map[uint64]*warrenv1.NodeFileSystem{}
	for i, folder := range folders {
		var file unix.Stat_t
		var stat unix.Statfs_t
		if unix.Stat(folder, &file) != nil || unix.Statfs(folder, &stat) != nil {
			continue
		}
		fs := byDevice[file.Dev]
		if fs == nil {
			fs = &warrenv1.NodeFileSystem{
				MountPoint: MountPoint(folder), Images: i < ofEngine,
				TotalBytes: stat.Blocks * uint64(stat.Bsize), FreeBytes: stat.Bavail * uint64(stat.Bsize),
				ReservedBytes: (stat.Bfree - min(stat.Bavail, stat.Bfree)) * uint64(stat.Bsize),
				TotalInodes:   stat.Files, FreeInodes: stat.Ffree,
			}
			byDevice[file.Dev], all = fs, append(all, fs)
		}
		fs.Folders = append(fs.Folders, strings.ToValidUTF8(folder, "\uFFFD"))
		fs.ReadOnly = fs.GetReadOnly() || stat.Flags&unix.ST_RDONLY != 0
	}
	return all
}

// MountPoint returns the highest folder above `folder` that is on the same device, as valid UTF-8.
func MountPoint(folder string) string {
	if resolved, err := filepath.EvalSymlinks(folder); err == nil {
		folder = resolved
	}
	for {
		var own, above unix.Stat_t
		parent := filepath.Dir(folder)
		if parent == folder || unix.Stat(folder, &own) != nil || unix.Stat(parent, &above) != nil || above.Dev != own.Dev {
			return strings.ToValidUTF8(folder, "\uFFFD")
		}
		folder = parent
	}
}

// DiskUsage returns how many bytes of the fullest file system are in use, and its size.
func (m *Machine) DiskUsage() (used, total uint64) {
	fs := specs.Fullest(m.FileSystems(), specs.BytesPercent)
	usable := specs.UsableBytes(fs)
	return usable - min(fs.GetFreeBytes(), usable), usable
}

// enoughFreeBytes is the free space above which a disk never counts as low on space. New containers
// rarely write this much before the old ones are removed.
const enoughFreeBytes = 10 << 30

// LowOnSpace reports whether containerd's disk may lack room for new containers beside the old ones.
// If half of the disk is free, a second copy of every container fits.
func (m *Machine) LowOnSpace() bool {
	return slices.ContainsFunc(m.FileSystems(), func(fs *warrenv1.NodeFileSystem) bool {
		return fs.GetImages() && fs.GetFreeBytes() < min(fs.GetTotalBytes()/2, enoughFreeBytes)
	})
}
