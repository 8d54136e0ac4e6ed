package localcopy

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A copy leaves a tenth of the disk to the tasks, but at most maxReserve bytes.
const maxReserve = 2 << 30

// room returns how many bytes the copy may still take. It fails if inodes are scarce.
func (j Job) room() (int64, error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(j.Dir), &disk); err != nil {
		return 0, err
	}
	if disk.Ffree < disk.Files/20 {
		return 0, fmt.Errorf("too few inodes are free: %w", unix.ENOSPC)
	}
	return max(0, int64(disk.Bavail)*disk.Bsize-min(int64(disk.Blocks)*disk.Bsize/10, maxReserve)), nil
}

func (w *worker) measure(ctx context.Context) (r Result, err error) {
	if r.Size, r.Needed, err = w.count(ctx, w.source); err != nil {
		return r, err
	}
	if w.canClone() {
		r.Needed = 0
	} else if copied, err := os.Open(filepath.Join(w.Dir, DataName)); err == nil {
		defer copied.Close()
		_, used, _ := w.count(ctx, copied) // the copy may just be deleted
		r.Needed = max(0, r.Needed-used)
	}
	r.Free, _ = w.room() // 0 after an error
	return r, nil
}

// count returns the size of files, and their room on the disk.
func (j Job) count(ctx context.Context, top *os.File) (size, used int64, err error) {
	err = j.walk(ctx, top, func(f *file) error {
		room := min(f.Blocks*512, f.Size+blockBytes) // XFS reserves blocks after the end of a file
		if f.kind() == unix.S_IFREG {
			size += f.Size
			room /= int64(max(1, f.Nlink))
		}
		used += room
		return nil
	})
	return size, used, err
}

// canClone reports whether the copy can share its blocks with the source.
func (w *worker) canClone() bool {
	fd, err := unix.Open(filepath.Dir(w.Dir), unix.O_TMPFILE|unix.O_RDWR|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	trial, source := file{dir: fd}, file{dir: int(w.source.Fd())}
	return trial.stat() == nil && source.stat() == nil && trial.Dev == source.Dev && unix.IoctlFileClone(fd, fd) == nil
}

// spend must be called before the copy grows. It looks at the disk again after each megabyte,
// because tasks and other copies use the same room.
func (p *pass) spend(bytes int) error {
	p.allowed -= int64(bytes)
	if p.allowed >= 0 {
		return nil
	}
	free, err := p.room()
	if err == nil && free < int64(bytes) {
		return unix.ENOSPC
	}
	p.allowed = min(free-int64(bytes), 1<<20)
	return err
}
