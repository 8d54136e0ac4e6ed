package backup

import (
	"slices"

	"golang.org/x/sys/unix"
)

// sharedTypes are the file systems whose data is usually on other machines, as statfs(2) names them.
// FUSE includes GlusterFS, sshfs and the clients of object stores.
var sharedTypes = []uint32{
	unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC,
	unix.FUSE_SUPER_MAGIC, unix.V9FS_MAGIC, unix.OCFS2_SUPER_MAGIC, unix.AFS_FS_MAGIC,
}

// IsLocal reports whether a folder is on a disk of this machine. It returns false if the folder does
// not exist.
func IsLocal(folder string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(folder, &fs) == nil && !slices.Contains(sharedTypes, uint32(fs.Type)) //nolint:gosec // 32 bits
}
