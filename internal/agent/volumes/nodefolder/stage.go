package nodefolder

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// StagedPrefix begins the names of folders in which the files of a stack's restore wait. The paths for
// the functions in this file must contain no symbolic links.
const StagedPrefix = prefix + "restore-"

// inside calls a function with a path to a folder that no task can redirect.
func inside(path string, f func(dir string) error) error {
	dir, err := OpenDirectly(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := f(PathIn(dir, "")); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// CreateStage creates an empty folder from which files can be moved to a path. It is beside the path,
// where the running tasks cannot change it, unless the path is the top of a file system.
func CreateStage(path, name string) error {
	if _, err := Create(filepath.Dir(path)); err != nil {
		return err
	}
	return inside(filepath.Dir(path), func(parent string) error {
		if info, _ := os.Lstat(path); info == nil || !info.IsDir() {
			return os.Mkdir(parent+name, 0o700)
		}
		return inside(path, func(dir string) error {
			err := os.Mkdir(dir+name, 0o700)
			_ = os.Rename(dir+name, parent+name) // fails for mount points and subvolumes
			return err
		})
	})
}

// FindStage returns the path of the folder of CreateStage, which may be missing.
func FindStage(path, name string) string {
	beside := filepath.Join(filepath.Dir(path), name)
	if _, err := os.Lstat(beside); err == nil {
		return beside
	}
	return filepath.Join(path, name)
}

// RemoveStage deletes a folder if it exists.
func RemoveStage(stage string) error {
	err := inside(filepath.Dir(stage), func(dir string) error { return os.RemoveAll(dir + filepath.Base(stage)) })
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	return err
}

// CheckReplaceable returns an error if Adopt must not, or cannot, replace the files at a path.
func CheckReplaceable(path string, onlyIfEmpty bool) error {
	if onlyIfEmpty {
		return checkFree(path)
	}
	at, err := MountPoint(path)
	if info, _ := os.Lstat(path); info != nil && !info.IsDir() && at == path {
		return fmt.Errorf("the file %s is a mount point, which a restore cannot replace: unmount it first", path)
	}
	return cmp.Or(err, checkNoMounts(path))
}

// Adopt replaces the files at a path by a staged folder or file. If that is missing, Adopt only completes
// an interrupted call. An existing folder itself stays, because it may be a mount point.
func Adopt(path, staged string) error {
	if info, _ := os.Lstat(path); info == nil || !info.IsDir() {
		return inside(filepath.Dir(path), func(parent string) error {
			if err := os.Rename(staged, parent+filepath.Base(path)); err != nil && (info == nil || !errors.Is(err, fs.ErrNotExist)) {
				return err
			}
			return syncAll(parent)
		})
	}
	return inside(path, func(dir string) error {
		if _, err := os.Lstat(staged); errors.Is(err, fs.ErrNotExist) {
			return Recover(dir)
		}
		// With such a folder, Recover would take the old files for moved.
		if err := cmp.Or(os.RemoveAll(dir+complete), os.RemoveAll(dir+leaving), os.RemoveAll(dir+replaced)); err != nil {
			return err
		}
		_ = unix.Removexattr(dir, "system.posix_acl_access") // Recover only adds attributes
		_ = unix.Removexattr(dir, "system.posix_acl_default")
		if err := os.Rename(staged, dir+complete); err != nil {
			return err
		}
		return Recover(dir)
	})
}
