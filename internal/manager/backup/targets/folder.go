package targets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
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

// List implements Target.
func (f folder) List(ctx context.Context, prefix string) ([]File, error) {
	files, err := f.entries(ctx, "", false)
	return slices.DeleteFunc(files, func(file File) bool { return !strings.HasPrefix(file.Name, prefix) }), err
}

func (f folder) entries(ctx context.Context, dir string, deep bool) ([]File, error) {
	entries, err := os.ReadDir(filepath.Join(f.path, dir))
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(f.path)
	}
	if err != nil {
		return nil, f.explain(err)
	}
	var files []File
	for _, e := range entries {
		watchOf(ctx).restart()
		name := e.Name()
		switch end := strings.LastIndexByte(name, '.'); {
		case e.IsDir() && deep:
			below, err := f.entries(ctx, filepath.Join(dir, name), true)
			if err != nil {
				return nil, err
			}
			for _, file := range below {
				files = append(files, file.In(name))
			}
		case e.IsDir():
			files = append(files, File{Name: name + "/"})
		case !e.Type().IsRegular():
		case name[0] == '.' && end > 1:
			files = append(files, File{Name: name[1:end], Incomplete: name})
		default:
			if info, err := e.Info(); err == nil {
				files = append(files, File{Name: name, Size: info.Size()})
			} else if !errors.Is(err, fs.ErrNotExist) {
				return nil, f.explain(err)
			}
		}
	}
	return files, nil
}

func (f folder) open(_ context.Context, name string, offset, length int64) (Part, error) {
	file, err := os.Open(filepath.Join(f.path, name))
	if errors.Is(err, fs.ErrNotExist) {
		return Part{}, Finalf("manager %s: %s: %w", f.manager, filepath.Join(f.path, name), ErrMissing)
	}
	if err != nil {
		return Part{}, fmt.Errorf("manager %s: %w", f.manager, err)
	}
	info, err := file.Stat()
	if err != nil {
		return Part{}, errors.Join(err, file.Close())
	}
	size := max(0, info.Size()-offset)
	size = min(size, cmp.Or(length, size))
	return Part{readCloser{io.NewSectionReader(file, offset, size), file.Close}, size}, nil
}

// Read implements Target.
func (f folder) Read(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(filepath.Join(f.path, name))
}

// Write implements Target.
func (f folder) Write(_ context.Context, name string, from io.Reader, _ func() int64, check func(io.Reader) error) error {
	return f.store(name, from, func(written *os.File, path string) error {
		// Read the file from the disk, and not from the page cache.
		_ = unix.Fadvise(int(written.Fd()), 0, 0, unix.FADV_DONTNEED) // only a hint
		if _, err := written.Seek(0, io.SeekStart); err != nil {
			return f.explain(err)
		}
		if err := check(written); err != nil {
			return err
		}
		return f.explain(os.Rename(written.Name(), path))
	})
}

func (f folder) put(ctx context.Context, name string, from io.Reader, _ int64, replace bool) error {
	if err := f.makeFolder(filepath.Dir(name)); err != nil {
		return f.explain(err)
	}
	return f.store(name, from, func(written *os.File, path string) error {
		if err := cmp.Or(written.Close(), ctx.Err()); err != nil {
			return f.explain(err)
		}
		if !replace { // after other errors, assume that the file system has no hard links
			if err := os.Link(written.Name(), path); err == nil || errors.Is(err, fs.ErrExist) {
				return os.Remove(written.Name())
			}
		}
		return f.explain(os.Rename(written.Name(), path))
	})
}

// makeFolder creates a folder with its parents. It never creates the target itself, which may be
// missing because a file server is not mounted.
func (f folder) makeFolder(dir string) error {
	path := filepath.Join(f.path, dir)
	if _, err := os.Stat(path); err == nil || dir == "." {
		return err
	}
	if err := f.makeFolder(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncParent(path)
}

// store writes an incomplete file to the disk, and lets `complete` give it the final path.
func (f folder) store(name string, from io.Reader, complete func(written *os.File, path string) error) (err error) {
	path := filepath.Join(f.path, name)
	to, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*") // with mode 0600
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
	if err := complete(to, path); err != nil {
		return err
	}
	return syncParent(path)
}

func syncParent(path string) error {
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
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
		if err := checkSpace(to.Name()); err != nil {
			return err
		}
	}
}

func checkSpace(path string) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(path, &disk); err != nil {
		return err
	}
	if disk.Bavail < min(disk.Blocks/20, freeBytes/uint64(max(disk.Bsize, 1))) { //nolint:gosec // positive
		return syscall.ENOSPC
	}
	return nil
}

// Close implements Target.
func (f folder) Close() {}

// Remove implements Target.
func (f folder) Remove(_ context.Context, old File) error {
	dir, base := filepath.Split(old.Name)
	path := filepath.Join(f.path, dir, cmp.Or(old.Incomplete, base))
	err := os.Remove(path)
	if err == nil {
		// After a crash, an index must not return while the data that it names stays deleted.
		err = syncParent(path)
	}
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
		return Finalf("manager %s: systemd hides the folder %s from the manager, and ReadWritePaths= cannot change "+
			"this: use %s, or a folder outside of /home and /root", f.manager, f.path, specs.BackupFolder)
	case errors.Is(err, fs.ErrNotExist):
		return Finalf("manager %s: the folder %s does not exist, or systemd hides it from the manager: create it on "+
			"all managers, or use %s", f.manager, f.path, specs.BackupFolder)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return Finalf("manager %s may not write to %s (%w): use %s; or, on all managers, run `chown warren-manager "+
			"%s` and `systemctl edit warren-manager`, add the lines [Service] and ReadWritePaths=%s, and restart warren-manager",
			f.manager, f.path, cause(err), specs.BackupFolder, f.path, f.path)
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return Finalf("manager %s: %w in %s: free some space, or keep fewer backups", f.manager, ErrFull, f.path)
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
