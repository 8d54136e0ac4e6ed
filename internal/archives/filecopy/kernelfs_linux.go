package filecopy

import (
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// kernelFS lists the file systems whose files the kernel creates when they are read.
var kernelFS = []int64{
	unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC, unix.CGROUP_SUPER_MAGIC, unix.CGROUP2_SUPER_MAGIC, unix.DEVPTS_SUPER_MAGIC,
	unix.DEBUGFS_MAGIC, unix.TRACEFS_MAGIC, unix.SECURITYFS_MAGIC, unix.BPF_FS_MAGIC,
}

// isKernelFS reports whether the kernel creates the contents of a file when it is read.
func isKernelFS(file *os.File) bool {
	var state unix.Statfs_t
	return unix.Fstatfs(int(file.Fd()), &state) == nil && slices.Contains(kernelFS, int64(state.Type)) //nolint:unconvert // int32 on some machines
}

// isMountPoint reports whether something is mounted on a file. Such a file must not be replaced or
// removed. Otherwise, the kernel would also remove the mount in the container, because it protects
// only mounts that the calling process sees (is_local_mountpoint and detach_mounts in fs/namei.c).
func isMountPoint(dir *os.Root, base string) (bool, error) {
	file, err := dir.OpenFile(base, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false, err
	}
	defer file.Close()
	var state unix.Statx_t
	if err := unix.Statx(int(file.Fd()), "", unix.AT_EMPTY_PATH, 0, &state); err != nil {
		return false, err
	}
	return state.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0, nil
}
