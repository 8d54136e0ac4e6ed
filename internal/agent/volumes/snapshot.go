package volumes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/volumes/nodefolder"
)

// ErrNoSnapshots means that the file system has no cheap snapshots of this volume.
var ErrNoSnapshots = errors.New("the file system does not support snapshots of this volume")

const (
	// btrfsRoot is the inode number of the folder at the top of each subvolume
	// (BTRFS_FIRST_FREE_OBJECTID in the kernel's include/uapi/linux/btrfs_tree.h).
	btrfsRoot = 256
	// These are BTRFS_IOC_SNAP_CREATE_V2 and BTRFS_IOC_SNAP_DESTROY in include/uapi/linux/btrfs.h.
	btrfsSnapshot = 0x50009417
	btrfsDestroy  = 0x5000940f
	// These are BTRFS_IOC_GET_SUBVOL_ROOTREF and BTRFS_IOC_INO_LOOKUP.
	btrfsListNested = 0xd000943d
	btrfsFindFolder = 0xd0009412
)

// The arguments of the calls: struct btrfs_ioctl_vol_args_v2, btrfs_ioctl_vol_args,
// btrfs_ioctl_get_subvol_rootref_args and btrfs_ioctl_ino_lookup_args.
type (
	btrfsSnapshotArgs struct {
		fd, transid, flags uint64
		unused             [4]uint64
		name               [4040]byte
	}
	btrfsDestroyArgs struct {
		fd   uint64
		name [4088]byte
	}
	btrfsListNestedArgs struct {
		next   uint64 // the lowest id of a subvolume in the next answer
		nested [255]struct{ id, folder uint64 }
		count  uint8
		_      [7]byte
	}
	btrfsFindFolderArgs struct {
		subvolume, folder uint64
		path              [4080]byte
	}
)

// SnapshotNamed returns a folder with the data of a named volume as it is now. The caller must call
// remove. It fails with ErrNoSnapshots if the file system is not btrfs, or if the volume contains
// other subvolumes: a snapshot has only empty folders in their place.
//
// The snapshot contains the whole subvolume, which costs nothing: btrfs copies blocks only when
// they change. The snapshot is writable. So if this agent is killed, the next agent can remove the
// snapshot like all unfinished work.
func (s *Store) SnapshotNamed(id string) (dir string, remove func() error, err error) {
	data, ok := s.Named(id)
	if !ok {
		return "", nil, fmt.Errorf("volume %s does not exist on this node", id)
	}
	return s.Snapshot(nodefolder.Resolve(data)) // in the snapshot, an absolute link would lead to the live files
}

// Snapshot is like SnapshotNamed for any path without symbolic links.
func (s *Store) Snapshot(data string) (dir string, remove func() error, err error) {
	var system unix.Statfs_t
	if err := unix.Statfs(data, &system); err != nil {
		return "", nil, err
	}
	if system.Type != unix.BTRFS_SUPER_MAGIC {
		return "", nil, ErrNoSnapshots
	}
	var folder, state unix.Stat_t
	if err := unix.Stat(data, &folder); err != nil {
		return "", nil, err
	}
	top := data
	for {
		if err := unix.Stat(top, &state); err != nil {
			return "", nil, err
		}
		if state.Ino == btrfsRoot {
			break
		}
		if top == "/" {
			return "", nil, ErrNoSnapshots
		}
		top = filepath.Dir(top)
	}
	below, err := filepath.Rel(top, data)
	if err != nil {
		return "", nil, err
	}
	parent, err := os.MkdirTemp(s.unfinished, "snapshot-")
	if err != nil {
		return "", nil, err
	}
	const name = "snapshot"
	remove = func() error {
		// Deleting the whole subvolume is much faster than deleting the files one by one.
		var args btrfsDestroyArgs
		copy(args.name[:], name)
		return errors.Join(callBtrfs(parent, btrfsDestroy, unsafe.Pointer(&args)), os.RemoveAll(parent)) //nolint:gosec // the kernel's interface
	}
	from, err := os.Open(top)
	if err != nil {
		return "", nil, errors.Join(err, os.Remove(parent))
	}
	defer from.Close()
	args := btrfsSnapshotArgs{fd: uint64(from.Fd())}
	copy(args.name[:], name)
	if err := callBtrfs(parent, btrfsSnapshot, unsafe.Pointer(&args)); err != nil { //nolint:gosec // the kernel's interface
		return "", nil, errors.Join(fmt.Errorf("create a snapshot of the volume: %w", err), os.Remove(parent))
	}
	dir = filepath.Join(parent, name, below)
	// A snapshot keeps the inode numbers. If another file system is mounted between the two
	// folders, `top` is not the subvolume of the volume, and the snapshot has another folder at
	// this path.
	if err := unix.Stat(dir, &state); err != nil || state.Ino != folder.Ino {
		return "", nil, errors.Join(ErrNoSnapshots, remove())
	}
	// Look for nested subvolumes only now, because a task could create one before the snapshot.
	if nested, err := hasSubvolume(top, below); err != nil || nested {
		return "", nil, errors.Join(ErrNoSnapshots, err, remove())
	}
	return dir, remove, nil
}

// hasSubvolume reports whether a folder contains other subvolumes. The folder is at the path
// `below` in the subvolume `top`.
func hasSubvolume(top, below string) (bool, error) {
	var list btrfsListNestedArgs
	for {
		err := callBtrfs(top, btrfsListNested, unsafe.Pointer(&list)) //nolint:gosec // the kernel's interface
		more := errors.Is(err, unix.EOVERFLOW)
		if err != nil && !more {
			return false, fmt.Errorf("list the subvolumes in %s: %w", top, err)
		}
		for _, nested := range list.nested[:list.count] {
			found := btrfsFindFolderArgs{folder: nested.folder}
			err := callBtrfs(top, btrfsFindFolder, unsafe.Pointer(&found)) //nolint:gosec // the kernel's interface
			if errors.Is(err, unix.ENOENT) {
				continue // deleted meanwhile
			}
			if err != nil {
				return false, fmt.Errorf("find a subvolume in %s: %w", top, err)
			}
			// The path is relative to `top`. It is empty for `top` itself, and otherwise ends with
			// a slash.
			path := filepath.Clean(unix.ByteSliceToString(found.path[:]))
			if below == "." || path == below || strings.HasPrefix(path, below+"/") {
				return true, nil
			}
		}
		if !more {
			return false, nil
		}
	}
}

// callBtrfs makes an ioctl(2) call on a folder.
func callBtrfs(path string, request uintptr, args unsafe.Pointer) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	if _, _, failed := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), request, uintptr(args)); failed != 0 {
		return failed
	}
	return nil
}
