package storage

import "golang.org/x/sys/unix"

// UsedPercent returns how much of a file system's space or inodes is used, whichever is more. It
// returns 0 after an error. It does not block on a frozen device, because ext4 answers from counters
// in memory.
func UsedPercent(mountPoint string) uint32 {
	var s unix.Statfs_t
	if unix.Statfs(mountPoint, &s) != nil {
		return 0
	}
	return max(percent(s.Blocks-s.Bfree, s.Bavail), percent(s.Files-s.Ffree, s.Ffree))
}

// UsedBytes returns the used space of a file system. Like UsedPercent, it does not block.
func UsedBytes(mountPoint string) (int64, error) {
	var s unix.Statfs_t
	err := unix.Statfs(mountPoint, &s)
	return int64(s.Blocks-s.Bfree) * s.Bsize, err
}

// percent rounds up, as df does.
func percent(used, available uint64) uint32 {
	total := max(1, used+available)
	return uint32((100*used + total - 1) / total)
}
