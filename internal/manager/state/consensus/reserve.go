package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Limits of free space. On a small file system, each of them is at most an eighth of its size.
const (
	// logReserve is the disk space that the log's file owns beyond its contents.
	logReserve = 32 << 20
	// With fewer free bytes than lowBytes, or fewer free inodes than lowInodes, the disk is nearly full.
	lowBytes  = 128 << 20
	lowInodes = 1000
)

// logSpace keeps disk space reserved for the log, and measures how much room the log has.
//
// The reserve consists of blocks that are allocated to the log's file behind its last page. A
// separate file that is deleted when needed would not help: the process that has filled the disk
// would take its blocks at once. The blocks stay allocated when the manager restarts.
type logSpace struct {
	folder string
	file   *os.File // the log's file; BoltDB owns it
}

// room describes the file system of the log.
type room struct {
	size, free         int64 // in bytes
	reserved           int64 // bytes that the log's file owns beyond its contents
	inodes, freeInodes int64 // both 0 if the file system has no limit
}

// reserve returns the size of a complete reserve.
func (r room) reserve() int64 { return min(logReserve, r.size/8) }

// full reports whether hardly anything would be free with a complete reserve.
func (r room) full() bool { return r.free+min(r.reserved, r.reserve()) < r.reserve()+r.reserve()/32 }

// problem returns the problem of the file system, or nil. If it `had` a problem, more must be free
// to end the problem, so that small changes of the free space do not cause an alert each.
func (r room) problem(had bool) *warrenv1.ManagerDisk {
	bytes, inodes := min(lowBytes, r.size/8), min(lowInodes, r.inodes/8)
	if had {
		bytes, inodes = bytes+bytes/4, inodes+inodes/4
	}
	switch left := r.free + r.reserved; {
	case left < r.reserve()/4:
		return &warrenv1.ManagerDisk{State: warrenv1.ManagerDiskState_MANAGER_DISK_STATE_RESERVE_LOW}
	case r.full():
		return &warrenv1.ManagerDisk{State: warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FULL}
	case r.freeInodes < inodes:
		return &warrenv1.ManagerDisk{State: warrenv1.ManagerDiskState_MANAGER_DISK_STATE_LOW, Inodes: true}
	case r.free < bytes:
		return &warrenv1.ManagerDisk{State: warrenv1.ManagerDiskState_MANAGER_DISK_STATE_LOW}
	}
	return nil
}

// check refills the reserve if the disk has room, and returns the problem of the disk, or nil. The
// argument `had` is that of room.problem.
func (s logSpace) check(had bool) (*warrenv1.ManagerDisk, error) {
	s.keepTestFile()
	r, used, err := s.measure()
	if err != nil {
		return nil, fmt.Errorf("measure the free space of %s: %w", s.folder, err)
	}
	if r.reserved < r.reserve()-r.reserve()/32 && !r.full() {
		// Other errors mean that the file system cannot reserve space. Only its free space counts then.
		err := unix.Fallocate(int(s.file.Fd()), unix.FALLOC_FL_KEEP_SIZE, used, r.reserve())
		if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
			r.free = 0
		} else if err == nil {
			r.free, r.reserved = r.free+r.reserved-r.reserve(), r.reserve()
		}
	}
	return r.problem(had), nil
}

// measure returns the room of the log, and the size of its contents.
func (s logSpace) measure() (r room, used int64, err error) {
	var system unix.Statfs_t
	var file unix.Stat_t
	used, err = boltSize(s.file)
	fd := int(s.file.Fd())
	if err := errors.Join(err, unix.Fstatfs(fd, &system), unix.Fstat(fd, &file)); err != nil {
		return room{}, 0, err
	}
	free := system.Bavail
	if os.Geteuid() == 0 { // root may also use the blocks that the file system reserves for it
		free = system.Bfree
	}
	return room{
		size: int64(system.Blocks) * system.Frsize, free: int64(free) * system.Frsize,
		reserved: max(0, file.Blocks*512-used),
		inodes:   int64(system.Files), freeInodes: int64(system.Ffree),
	}, used, nil
}

// boltSize returns the offset behind the last page that BoltDB has ever used. The size of the file
// is up to 16 MiB more, and raftboltdb does not offer bbolt's Tx.Size. So boltSize reads the two meta
// pages at the start of the file: see Meta in bbolt's internal/common/meta.go.
func boltSize(file *os.File) (int64, error) {
	const pageSizeAt, pagesAt = 24, 56
	var meta [pagesAt + 8]byte
	var pageSize, pages int64
	for page := range int64(2) {
		if _, err := file.ReadAt(meta[:], page*pageSize); err != nil {
			return 0, err
		}
		pageSize = int64(binary.NativeEndian.Uint32(meta[pageSizeAt:]))
		pages = max(pages, int64(binary.NativeEndian.Uint64(meta[pagesAt:])))
	}
	return pages * pageSize, nil
}

// keepTestFile lets the manager start on a file system without free inodes. At each start, raft
// creates and deletes a file with this name, and fails if it cannot (testPermissions in its
// file_snapshot.go). If the file exists already, raft needs no new inode.
func (s logSpace) keepTestFile() {
	path := filepath.Join(s.folder, snapshotsFolder, "permTest")
	if _, err := os.Lstat(path); err != nil {
		_ = os.WriteFile(path, nil, 0o600) // the next check tries again
	}
}
