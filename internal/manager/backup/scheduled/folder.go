package scheduled

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/specs"
)

// folder stores backups in a folder of this manager, which can be on a file server. The name of an
// incomplete file is .NAME.RANDOM.
type folder struct {
	path    string
	manager string // the hostname of this manager
}

// list implements target.
func (f folder) list(_ context.Context, prefix string) ([]file, error) {
	entries, err := os.ReadDir(f.path)
	if err != nil {
		return nil, f.explain(err)
	}
	var files []file
	for _, e := range entries {
		name, hidden := strings.CutPrefix(e.Name(), ".")
		if !strings.HasPrefix(name, prefix) || !e.Type().IsRegular() {
			continue
		}
		if !hidden {
			files = append(files, file{name: name})
		} else if end := strings.LastIndexByte(name, '.'); end > 0 {
			files = append(files, file{name: name[:end], incomplete: e.Name()})
		}
	}
	return files, nil
}

// read implements target.
func (f folder) read(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(filepath.Join(f.path, name))
}

// write implements target.
func (f folder) write(_ context.Context, name string, from io.Reader, _ func() int64, check func(io.Reader) error) (err error) {
	to, err := os.CreateTemp(f.path, "."+name+".*") // with mode 0600
	if err != nil {
		return f.explain(err)
	}
	defer func() {
		if err != nil {
			_ = os.Remove(to.Name()) // the next run tries again
		}
	}()
	defer to.Close()
	if err := fill(to, from); err != nil {
		return f.explain(err)
	}
	if err := to.Sync(); err != nil {
		return f.explain(err)
	}
	// Read the file from the disk, and not from the page cache.
	_ = unix.Fadvise(int(to.Fd()), 0, 0, unix.FADV_DONTNEED) // only a hint
	if _, err := to.Seek(0, io.SeekStart); err != nil {
		return f.explain(err)
	}
	if err := check(to); err != nil {
		return err
	}
	if err := os.Rename(to.Name(), filepath.Join(f.path, name)); err != nil {
		return f.explain(err)
	}
	dir, err := os.Open(f.path)
	if err != nil {
		return f.explain(err)
	}
	return errors.Join(dir.Sync(), dir.Close())
}

const (
	// A backup must leave this space free, or a 20th of the disk if that is less. The manager's own
	// state is often on the same disk. Without space, the manager could not remain the leader, and
	// the next leader would fill its disk with the same backup.
	freeBytes = 1 << 30
	// The free space is checked after every checkedBytes bytes of a backup. So a smaller backup,
	// such as that of most clusters, is never refused because of freeBytes.
	checkedBytes = 4 << 20
)

// fill copies a backup to a file. It fails with ENOSPC if the disk becomes too full.
func fill(to *os.File, from io.Reader) error {
	for {
		n, err := io.Copy(to, io.LimitReader(from, checkedBytes))
		if err != nil || n < checkedBytes {
			return err
		}
		var disk unix.Statfs_t
		if err := unix.Fstatfs(int(to.Fd()), &disk); err != nil {
			return err
		}
		if disk.Bavail < min(disk.Blocks/20, freeBytes/uint64(max(disk.Bsize, 1))) { //nolint:gosec // positive
			return syscall.ENOSPC
		}
	}
}

// close implements target.
func (f folder) close() {}

// remove implements target.
func (f folder) remove(_ context.Context, old file) error {
	err := os.Remove(filepath.Join(f.path, cmp.Or(old.incomplete, old.name)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// hidden matches the folders that ProtectHome=yes hides. ReadWritePaths= cannot make a folder
// inside them visible again (systemd.exec(5), InaccessiblePaths=).
var hidden = regexp.MustCompile(`^/+(home|root|run/user)(/|$)`)

// explain adds the name of this manager and a remedy to an error. The manager's unit makes most of the
// file system read-only (ProtectSystem=strict), and hides the users' folders (ProtectHome=yes).
func (f folder) explain(err error) error {
	switch {
	case (errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)) && hidden.MatchString(f.path):
		return finalf("manager %s: systemd hides the folder %s from the manager, and ReadWritePaths= cannot change this: use %s, or a folder outside of /home and /root", f.manager, f.path, specs.BackupFolder)
	case errors.Is(err, fs.ErrNotExist):
		return finalf("manager %s: the folder %s does not exist, or systemd hides it from the manager: create it on all managers, or use %s", f.manager, f.path, specs.BackupFolder)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return finalf("manager %s may not write to %s (%w): use %s; or, on all managers, run `chown warren-manager %s` and `systemctl edit warren-manager`, add the lines [Service] and ReadWritePaths=%s, and restart warren-manager",
			f.manager, f.path, cause(err), specs.BackupFolder, f.path, f.path)
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return finalf("manager %s: too little space is left in %s: free some space, or keep fewer backups", f.manager, f.path)
	}
	return err
}

// cause returns an error without the path and the operation, which the message contains already.
func cause(err error) error {
	if path := (*fs.PathError)(nil); errors.As(err, &path) {
		return path.Err
	}
	return err
}
