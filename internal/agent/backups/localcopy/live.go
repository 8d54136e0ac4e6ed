package localcopy

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// beginLive records which files have a shared, writable memory mapping. A write through such a
// mapping may leave the file's timestamps unchanged. Mappings that are created later need no
// record, because their first write does update the timestamps.
func (w *worker) beginLive() error {
	w.began, w.mapped = time.Now(), map[uint64]bool{}
	processes, err := filepath.Glob("/proc/[0-9]*/maps")
	for _, maps := range processes {
		text, _ := os.ReadFile(maps) // the process may have ended
		for line := range strings.Lines(string(text)) {
			// The fields are the addresses, permissions such as rw-s, offset, device and inode. On
			// btrfs, the device differs from that of stat(2).
			if fields := strings.Fields(line); len(fields) > 4 && fields[1][1] == 'w' && fields[1][3] == 's' {
				number, _ := strconv.ParseUint(fields[4], 10, 64)
				w.mapped[number] = true
			}
		}
	}
	return err
}

// endLive gives a new ctime to each file that may have changed after restic has read it. Otherwise
// restic could skip this file in all later backups.
func (w *worker) endLive(ctx context.Context) error {
	return w.walk(ctx, w.source, func(f *file) error {
		unsure := w.mapped[f.Ino] || f.age(w.began) < tick
		if f.kind() != unix.S_IFREG || !unsure && f.age(w.began) > writeTime {
			return nil
		}
		pinned, err := f.pin()
		if err != nil {
			return err
		}
		defer unix.Close(pinned)
		open, err := reopen(pinned, unix.O_RDONLY)
		if err != nil {
			return err
		}
		defer open.Close()
		if unsure || hasWriter(open) {
			err = unix.UtimesNano(pathOf(pinned), []unix.Timespec{f.Atim, {Nsec: unix.UTIME_OMIT}})
		}
		if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EROFS) {
			return nil // nobody can overwrite the file
		}
		return err
	})
}
