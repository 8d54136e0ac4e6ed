package localcopy

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"runtime"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/texts"
)

// file is a file of any type, as a walk has found it.
type file struct {
	unix.Stat_t
	dir  int    // its open folder; for the top of the walk, the open file itself
	name string // in this folder; empty for the top
	path string // from the top, with a leading slash; empty for the top
}

// inode identifies a file.
type inode struct{ device, number uint64 }

func (f *file) inode() inode { return inode{f.Dev, f.Ino} }
func (f *file) kind() uint32 { return f.Mode & unix.S_IFMT }
func (f *file) linked() bool { return f.Nlink > 1 && f.kind() != unix.S_IFDIR }

func (f *file) stat() error {
	return unix.Fstatat(f.dir, f.name, &f.Stat_t, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH)
}

// errVanished means that a file was deleted or replaced during a walk.
var errVanished = errors.New("the file has vanished")

// pin opens the file with O_PATH, and returns a descriptor for use with pathOf. The caller must
// close it. A task may just have replaced the file by a device or a pipe; with O_PATH, opening
// those has no side effects.
func (f *file) pin() (int, error) {
	if f.name == "" {
		return unix.Dup(f.dir)
	}
	fd, err := unix.Openat(f.dir, f.name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) {
		return -1, errVanished
	}
	if err != nil {
		return -1, err
	}
	now := file{dir: fd}
	if err := now.stat(); err != nil || now.inode() != f.inode() || now.kind() != f.kind() {
		_ = unix.Close(fd)
		return -1, cmp.Or(err, errVanished)
	}
	return fd, nil
}

// pathOf returns a path that leads to an open file, even if this is a symbolic link.
func pathOf(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// reopen opens a pinned folder or regular file.
func reopen(pinned, flags int) (*os.File, error) {
	fd, err := unix.Open(pathOf(pinned), flags|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	return os.NewFile(uintptr(fd), "file"), err
}

// eachName calls `visit` for each name in the pinned folder `listed`, with the result of find for the
// same name in `dir`.
func (j Job) eachName(listed, dir int, at string, visit func(name string, f *file, err error) error) error {
	list, err := reopen(listed, unix.O_RDONLY)
	if err != nil {
		return err
	}
	defer list.Close()
	for {
		names, err := list.Readdirnames(1024)
		// Stat the files in parallel. These calls take most of the pause, and the frozen tasks need
		// no CPU during that time.
		files, errs := make([]*file, len(names)), make([]error, len(names))
		threads := min(1+len(names)/32, runtime.GOMAXPROCS(0), 8)
		share := func(thread int) {
			for i := thread; i < len(names); i += threads {
				files[i], errs[i] = j.find(dir, at, names[i])
			}
		}
		var others sync.WaitGroup
		for thread := 1; thread < threads; thread++ {
			others.Go(func() { share(thread) })
		}
		share(0)
		others.Wait()
		for i, name := range names {
			if err := visit(name, files[i], errs[i]); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// find returns a file of the pinned folder at the path `at`, or nil if it is missing or left out.
func (j Job) find(dir int, at, name string) (*file, error) {
	f := &file{dir: dir, name: name, path: at + "/" + name}
	if slices.ContainsFunc(j.Skip, func(pattern string) bool {
		matches, _ := path.Match(pattern, f.path)
		return matches
	}) {
		return nil, nil
	}
	err := f.stat()
	if errors.Is(err, unix.ENOENT) || f.kind() == unix.S_IFSOCK {
		return nil, nil
	}
	if len(f.path) >= unix.PathMax { // restic could not open it
		err = unix.ENAMETOOLONG
	}
	return f, err
}

// fileError names the file at which a walk has failed.
type fileError struct{ *fs.PathError }

// children calls `visit` for each file of the pinned folder at the path `at`.
func (j Job) children(ctx context.Context, dir int, at string, visit func(*file) error) error {
	return j.eachName(dir, dir, at, func(_ string, f *file, err error) error {
		if err == nil && f != nil {
			err = visit(f)
		}
		if err == nil || errors.Is(err, errVanished) {
			return ctx.Err()
		}
		if _, named := errors.AsType[fileError](err); named {
			return err
		}
		return fileError{&fs.PathError{Op: "file", Path: texts.Shorten(f.path[1:], 200), Err: err}}
	})
}

// walk calls `visit` for an open file, and for everything in it.
func (j Job) walk(ctx context.Context, top *os.File, visit func(*file) error) error {
	var descend func(*file) error
	descend = func(f *file) error {
		if err := visit(f); err != nil || f.kind() != unix.S_IFDIR {
			return err
		}
		dir, err := f.pin()
		if err != nil {
			return err
		}
		defer unix.Close(dir)
		return j.children(ctx, dir, f.path, descend)
	}
	f := &file{dir: int(top.Fd())}
	if err := f.stat(); err != nil {
		return err
	}
	return descend(f)
}
