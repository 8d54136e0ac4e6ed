package filecopy

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"
)

// maxLinks limits how many symbolic links a path may lead through, as in the kernel
// (path_resolution(7)).
const maxLinks = 40

// Opener opens the folder at an absolute path. It returns an error if there is another file.
type Opener func(path string) (*os.Root, error)

// Local is the Opener for the files of this machine.
func Local(path string) (*os.Root, error) {
	return os.OpenRoot(strings.TrimRight(path, "/") + "/.") // so that opening a pipe does not block
}

// Location is where a path leads: to a file, to a folder, or to the name for a new one. The caller
// must close it.
type Location struct {
	// path is what the user has written. If it ends with "/" or "/.", folder is set.
	path   string
	folder bool
	// dir is the folder that contains the file `base`. If `base` is ".", dir is the folder itself.
	dir  *os.Root
	base string
	info fs.FileInfo // nil if the file does not exist
}

// Close releases the location's resources.
func (l *Location) Close() error { return l.dir.Close() }

// IsFolder reports whether the path leads to an existing folder.
func (l *Location) IsFolder() bool { return l.info != nil && l.info.IsDir() }

// Name returns the name of the file in an archive. It is "." if the user wants only the contents of
// a folder.
func (l *Location) Name() string { return Name(l.path) }

// Name returns the name that the file at a path has in an archive. It is "." if the path means only
// the contents of a folder.
func Name(name string) string {
	if base := path.Base(name); base != "/" {
		return base
	}
	return "."
}

// Absolute returns a path that begins at the folder dir if it is relative. It keeps "/" and "/." at
// the end, because they have a meaning.
func Absolute(dir, name string) string {
	clean := name
	if !path.IsAbs(name) {
		clean = dir + "/" + name
	}
	clean = path.Clean(clean)
	switch {
	case clean == "/":
	case path.Base(name) == ".":
		clean += "/."
	case strings.HasSuffix(name, "/"):
		clean += "/"
	}
	return clean
}

// FindSource returns the file or folder at an absolute path. If it is a symbolic link, FindSource
// returns the link itself, unless follow is set or the path ends with a slash.
func FindSource(open Opener, name string, follow bool) (*Location, error) {
	l, err := find(open, name, follow)
	if err != nil {
		return nil, err
	}
	switch {
	case l.info == nil:
		err = syscall.ENOENT
	case l.folder && !l.info.IsDir():
		err = syscall.ENOTDIR
	case !copied(l.info.Mode()):
		err = errors.New("sockets, pipes and devices cannot be copied")
	default:
		return l, nil
	}
	return nil, errors.Join(fmt.Errorf("%s: %w", name, err), l.Close())
}

// copied reports whether files with this mode are copied. Files with other modes, such as sockets
// and devices, work only together with a program or a machine.
func copied(mode fs.FileMode) bool {
	return mode.IsRegular() || mode.IsDir() || mode.Type() == fs.ModeSymlink
}

// FindDestination returns where the path for a copy leads. The file or folder need not exist, but
// its parent folder must.
func FindDestination(open Opener, name string) (*Location, error) {
	l, err := find(open, name, true)
	if err != nil || l.info == nil || l.info.IsDir() {
		return l, err
	}
	switch {
	case l.folder:
		err = syscall.ENOTDIR
	case !l.info.Mode().IsRegular():
		err = errors.New("it is neither a file nor a folder")
	default:
		return l, nil
	}
	return nil, errors.Join(fmt.Errorf("%s: %w", name, err), l.Close())
}

// find resolves a path. Only the Opener resolves more than the last element of a path, because only
// the kernel does this correctly while programs move folders.
func find(open Opener, name string, follow bool) (*Location, error) {
	l := &Location{path: name}
	at := strings.TrimRight(strings.TrimSuffix(name, "/."), "/")
	l.folder = at != name
	for range maxLinks {
		dir, base := path.Split(at)
		if base == "" || base == "." || base == ".." {
			dir, base = at+"/", "."
		}
		var err error
		if l.dir, err = open(dir); err != nil {
			return nil, fmt.Errorf("%s: %w", name, cause(err))
		}
		l.base = base
		if l.info, err = l.dir.Lstat(base); errors.Is(err, fs.ErrNotExist) {
			l.info = nil
			return l, nil
		}
		if err == nil && (l.info.Mode().Type() != fs.ModeSymlink || !follow && !l.folder) {
			return l, nil
		}
		var target string
		if err == nil {
			target, err = l.dir.Readlink(base)
		}
		if err = errors.Join(cause(err), l.dir.Close()); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		if !path.IsAbs(target) {
			target = dir + target
		}
		at = strings.TrimRight(target, "/")
	}
	return nil, fmt.Errorf("%s: %w", name, syscall.ELOOP)
}

// cause returns an error without the operation and the path on which it occurred. The paths of
// os.Root mean nothing to users.
func cause(err error) error {
	if operation, is := errors.AsType[*fs.PathError](err); is {
		return operation.Err
	}
	if operation, is := errors.AsType[*os.LinkError](err); is {
		return operation.Err
	}
	return err
}
