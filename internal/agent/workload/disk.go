package workload

import (
	"golang.org/x/sys/unix"
)

// DiskSpace returns the usable size and the free space of a file system, in bytes. Like the percentage
// in df, the size leaves out reserved blocks. If they counted as used, an empty disk with a large reserve
// would seem almost full.
func DiskSpace(fs *unix.Statfs_t) (total, free uint64) {
	used := fs.Blocks - min(fs.Bfree, fs.Blocks)
	return (used + fs.Bavail) * uint64(fs.Bsize), fs.Bavail * uint64(fs.Bsize)
}
