package nodefolder

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/containerd/continuity/sysx"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// New files must be prepared on the same file system, and the user's folder may be a mount point. So they
// are prepared in these subfolders. Which of them exist shows how far a replacement has come.
const (
	prefix   = ".warren-"
	arriving = prefix + "arriving" // incomplete new files
	complete = prefix + "complete" // complete new files, which are being moved up
	leaving  = prefix + "leaving"  // the old files are being moved here
	replaced = prefix + "replaced" // has all old files
)

// lostFound is in the root of each ext4 file system.
const lostFound = "lost+found"

// Occupied reports whether a path exists, and is not an empty folder.
func Occupied(path string) (bool, error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if errors.Is(err, unix.ENOTDIR) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(4)
	for _, name := range names {
		if name != arriving && name != lostFound && !strings.HasPrefix(name, StagedPrefix) {
			return true, nil
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return false, err
}

// Receive calls `fill` with an empty folder, whose files then become the files at a path. Unless `replace`
// is set, the path must be missing or an empty folder. If `fill` fails, the path stays as it was. If the
// machine fails later, Recover completes the work.
func Receive(path string, replace bool, fill func(dir string) error) (err error) {
	if err := Recover(path); err != nil {
		return err
	}
	check := func() error { return checkFree(path) }
	if replace {
		check = func() error { return checkNoMounts(path) }
	}
	if err := check(); err != nil {
		return err
	}
	created, err := Create(path)
	if err != nil {
		return err
	}
	staged := filepath.Join(path, arriving)
	if err = os.Mkdir(staged, 0o755); err == nil {
		err = fill(staged)
	}
	if err == nil {
		err = check()
	}
	if err == nil && !replace {
		err = os.Mkdir(filepath.Join(path, replaced), 0o700) // so that Recover removes no file
	}
	if err == nil {
		err = os.Rename(staged, filepath.Join(path, complete))
	}
	if err == nil {
		return Recover(path)
	}
	err = errors.Join(err, Recover(path))
	// A later deploy would take an empty folder for the data.
	for _, folder := range created {
		_ = os.Remove(folder)
	}
	return err
}

// Create creates a folder and its parents as Docker does, unless the path exists. It returns the new
// folders, the innermost first.
func Create(path string) (created []string, err error) {
	for _, folder := range withParents(Resolve(path)) {
		if _, err := os.Lstat(folder); !errors.Is(err, fs.ErrNotExist) {
			if len(created) == 0 {
				return nil, err
			}
			break
		}
		created = append(created, folder)
	}
	if len(created) == 0 {
		return nil, nil
	}
	if err := os.MkdirAll(created[0], 0o755); err != nil {
		return nil, err
	}
	return created, syncAll(created[0])
}

func checkFree(path string) error {
	occupied, err := Occupied(path)
	if occupied {
		return fmt.Errorf("%s has files already, which Warren does not overwrite: move them away, or choose another node", path)
	}
	return err
}

// checkNoMounts returns an error if another file system is mounted in a folder. Its files would be deleted.
func checkNoMounts(path string) error {
	path = Resolve(path)
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(path))
	for _, m := range mounts {
		if m.Mountpoint != path {
			return fmt.Errorf("%s is another file system, whose files a restore does not replace: unmount it first", m.Mountpoint)
		}
	}
	return err
}

// Recover completes a call of Receive that was interrupted after all files had arrived, and otherwise
// removes its incomplete files.
func Recover(path string) error {
	if info, _ := os.Stat(path); info == nil || !info.IsDir() {
		return nil // the caller's next access reports the error
	}
	// Programs can create links with the names of the subfolders.
	root, err := os.OpenRoot(path)
	if errors.Is(err, fs.ErrPermission) { // a file server refuses root
		return nil
	}
	if err != nil {
		return err
	}
	defer root.Close()
	has := func(name string) bool {
		info, err := root.Lstat(name)
		return err == nil && info.IsDir()
	}
	if has(complete) && !has(replaced) {
		if err := moveOut(root); err != nil {
			return fmt.Errorf("remove the old files from %s: %w", path, err)
		}
	}
	if has(complete) {
		if err := moveIn(root); err != nil {
			return fmt.Errorf("move the new files to %s: %w", path, err)
		}
	}
	for _, name := range []string{arriving, replaced} {
		if has(name) {
			err = errors.Join(err, root.RemoveAll(name))
		}
	}
	return err
}

// moveOut moves the old files to the subfolder `replaced`.
func moveOut(root *os.Root) error {
	if err := root.MkdirAll(leaving, 0o700); err != nil {
		return err
	}
	names, err := list(root, ".")
	if err != nil {
		return err
	}
	for _, name := range names {
		if name != complete && name != leaving && name != lostFound {
			if err := root.Rename(name, filepath.Join(leaving, name)); err != nil {
				return err
			}
		}
	}
	return root.Rename(leaving, replaced)
}

// moveIn moves the new files up, and gives the folder the owner, mode and attributes of their subfolder.
func moveIn(root *os.Root) error {
	names, err := list(root, complete)
	if err != nil {
		return err
	}
	for _, name := range names {
		_, err := root.Lstat(name)
		switch {
		case name == arriving, name == complete, name == leaving, name == replaced,
			name == lostFound && err == nil:
			err = root.RemoveAll(filepath.Join(complete, name))
		case err == nil:
			err = fmt.Errorf("%s was created meanwhile: move it away", name)
		default:
			err = root.Rename(filepath.Join(complete, name), name)
		}
		if err != nil {
			return err
		}
	}
	if err := copyAccess(root); err != nil {
		return err
	}
	if err := root.Remove(complete); err != nil {
		return err
	}
	return syncAll(root.Name())
}

func copyAccess(root *os.Root) error {
	from, err := root.OpenFile(complete, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer from.Close()
	info, err := from.Stat()
	if err != nil {
		return err
	}
	// Attributes that the file system does not support were left out when the files arrived.
	open := fmt.Sprintf("/proc/self/fd/%d", from.Fd())
	keys, _ := sysx.Listxattr(open)
	for _, key := range keys {
		if value, err := sysx.Getxattr(open, key); err == nil {
			_ = unix.Setxattr(root.Name(), key, value, 0)
		}
	}
	owner, _ := info.Sys().(*syscall.Stat_t)
	return errors.Join(root.Chown(".", int(owner.Uid), int(owner.Gid)), root.Chmod(".", info.Mode()&^fs.ModeType))
}

func list(root *os.Root, name string) ([]string, error) {
	dir, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.Readdirnames(-1)
}

// syncAll writes all changes in the file system of a folder to the disk.
func syncAll(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Syncfs(int(dir.Fd()))
}
