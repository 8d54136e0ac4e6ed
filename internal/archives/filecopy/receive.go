package filecopy

import (
	"archive/tar"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Options decide how Receive creates files.
type Options struct {
	// Name is the new name of the archive's only file or folder if the destination is a folder. If
	// it is ".", the contents of the archive's folder go to the destination. If it is empty, the
	// files have the names in the archive.
	Name string
	// If KeepOwners is set, the new files get the owners that the archive names. They also get
	// everything that gives other users the rights of these owners: setuid and setgid bits,
	// capabilities and access control lists. Otherwise the new files belong to the user of this
	// process.
	KeepOwners bool
}

// Receive creates the files of a tar archive at the destination. It replaces existing files, but
// not folders: their other files, their owners and their modes stay. A program sees either the old
// or the new contents of a file, unless something is mounted on the file. Receive leaves out
// devices, pipes and sockets.
func Receive(ctx context.Context, from io.Reader, to *Location, o Options) (Result, error) {
	x := &receiver{to: to, name: to.base, keepOwners: o.KeepOwners}
	x.Extractor = Extractor{Root: to.dir, Buffer: make([]byte, writeBytes), Rename: x.newName, RequireEnd: true}
	if to.IsFolder() {
		folder, err := to.dir.OpenRoot(to.base + "/.")
		if err != nil {
			return Result{}, x.failed(".", err)
		}
		defer folder.Close()
		x.Root, x.name = folder, o.Name
	}
	err := x.Each(ctx, from, func(e Entry) error {
		if err := x.create(ctx, e); err != nil {
			return x.failed(e.Path, err)
		}
		return nil
	})
	if err == nil && x.first == "" {
		err = Invalidf("it is empty")
	}
	if failed := x.describeFolders(); err == nil {
		err = failed
	}
	return x.Result, errors.Join(err, x.Leave())
}

// receiver creates the files of one archive.
type receiver struct {
	Extractor
	to         *Location
	name       string // the name of the archive's first entry in root; empty if the names stay
	first      string // the name of this entry in the archive
	keepOwners bool
	// folders contains the new folders. Their modes and times are set at the end, because new files
	// change the times, and a mode may forbid new files.
	folders []Entry
}

// failed returns the error for a file below root that cannot be written.
func (x *receiver) failed(name string, err error) error {
	if inArchive, is := errors.AsType[archiveError](err); is {
		return inArchive.error
	}
	if errors.Is(err, context.Canceled) {
		return err
	}
	at := path.Clean(x.to.path)
	if x.to.IsFolder() {
		at = path.Join(at, name)
	} else if rest, below := strings.CutPrefix(name, x.name+"/"); below {
		at = path.Join(at, rest)
	}
	return fmt.Errorf("write %s: %w", at, cause(err))
}

// newName implements Extractor.Rename.
func (x *receiver) newName(local string) (string, error) {
	if x.first == "" {
		x.first = local
	}
	if x.name == "" {
		return local, nil
	}
	if x.first == "." {
		return path.Join(x.name, local), nil
	}
	rest, below := strings.CutPrefix(local+"/", x.first+"/")
	if !below {
		return "", Invalidf("it has %q beside %q", local, x.first)
	}
	return path.Join(x.name, rest), nil
}

func (x *receiver) create(ctx context.Context, e Entry) error {
	name, h := e.Path, e.Header
	if h.Typeflag == tar.TypeDir {
		return x.folder(e)
	}
	if x.to.folder && !x.to.IsFolder() && name == x.name {
		return errors.New("there is no such folder")
	}
	if !e.IsFile() && h.Typeflag != tar.TypeSymlink && h.Typeflag != tar.TypeLink {
		return nil
	}
	if err := x.Enter(path.Dir(name)); err != nil {
		return err
	}
	base := path.Base(name)
	mounted, err := x.existing(base)
	if err != nil {
		return err
	}
	x.Result.Files++
	switch h.Typeflag {
	case tar.TypeLink, tar.TypeSymlink:
		if mounted {
			return errors.New("a link cannot replace a mounted file")
		}
		return x.link(base, e)
	}
	if mounted {
		return x.overwrite(ctx, base, e)
	}
	return x.file(ctx, base, e)
}

// link creates a hard or symbolic link under a temporary name, and then gives it its own name. So an
// existing file stays if the link cannot be created.
func (x *receiver) link(base string, e Entry) (err error) {
	temporary := temporaryName()
	// The temporary name also remains after a rename between two names of the same file.
	defer func() { _ = x.Dir.Remove(temporary) }()
	if e.Typeflag == tar.TypeLink {
		e.Path = path.Join(path.Dir(e.Path), temporary)
		err = x.Link(e)
	} else if err = x.Dir.Symlink(e.Linkname, temporary); err == nil && x.keepOwners {
		err = x.Dir.Lchown(temporary, e.Uid, e.Gid)
	}
	if err != nil {
		return err
	}
	return x.Dir.Rename(temporary, base)
}

func temporaryName() string { return ".warren-" + rand.Text() }

// existing checks whether a new file may replace the existing file with this name in the open
// folder. It reports whether something is mounted there.
func (x *receiver) existing(base string) (mounted bool, err error) {
	info, err := x.Dir.Lstat(base)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	case info.IsDir():
		return false, errors.New("a file cannot replace a folder")
	}
	return isMountPoint(x.Dir, base)
}

func (x *receiver) folder(e Entry) error {
	name := e.Path
	if name == "." {
		return nil
	}
	if err := x.Enter(path.Dir(name)); err != nil {
		return err
	}
	base := path.Base(name)
	err := x.Dir.Mkdir(base, 0o700)
	if err == nil {
		x.folders = append(x.folders, e)
	}
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if info, err := x.Dir.Lstat(base); err != nil || info.IsDir() {
		return err
	}
	return errors.New("a folder cannot replace a file")
}

// describeFolders sets the modes and times of the new folders, and returns the first error. It must
// be called after a failed copy, too. Otherwise, only the user of this process could open the new
// folders, even after a second copy, because a copy does not change the modes of existing folders.
func (x *receiver) describeFolders() (first error) {
	for _, f := range slices.Backward(x.folders) {
		if err := x.describeFolder(f); err != nil && first == nil {
			first = x.failed(f.Path, err)
		}
	}
	return first
}

func (x *receiver) describeFolder(f Entry) error {
	if err := x.Enter(path.Dir(f.Path)); err != nil {
		return err
	}
	base := path.Base(f.Path)
	folder, err := openFolder(x.Dir, base)
	if err != nil {
		return err
	}
	defer folder.Close()
	self, err := folder.Open(".")
	if err != nil {
		return err
	}
	defer self.Close()
	return x.describe(self, base, f.Header)
}

// file creates a file under a temporary name, and then gives it its own name.
func (x *receiver) file(ctx context.Context, base string, e Entry) (err error) {
	temporary := temporaryName()
	file, err := x.Dir.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, file.Close())
		if err == nil {
			err = x.Dir.Rename(temporary, base)
		}
		if err != nil {
			_ = x.Dir.Remove(temporary) // the error before this one matters
		}
	}()
	if err := x.Write(ctx, file, e); err != nil {
		return err
	}
	return x.describe(file, temporary, e.Header)
}

// overwrite writes new contents to a file on which something is mounted, such as /etc/hosts in a
// container.
func (x *receiver) overwrite(ctx context.Context, base string, e Entry) error {
	file, err := x.Dir.OpenFile(base, os.O_WRONLY|os.O_TRUNC|openFlags, 0)
	if err != nil {
		return err
	}
	return errors.Join(x.Write(ctx, file, e), file.Close())
}

// writeBytes is the size of the parts in which files are written. It fits into the processor's
// cache, so that the kernel does not read the data from the memory again.
const writeBytes = 128 << 10

// describe sets the owner, mode, attributes and times of an open file, which has the name `base` in
// the open folder. The order matters: a change of the owner removes the setuid bit and the
// capabilities, and only root can change the attributes of a file that is read-only.
func (x *receiver) describe(file *os.File, base string, h *tar.Header) error {
	mode := h.FileInfo().Mode()
	if x.keepOwners {
		if err := file.Chown(h.Uid, h.Gid); err != nil {
			return fmt.Errorf("set the owner: %w", cause(err))
		}
	} else if mode.IsDir() {
		mode &^= fs.ModeSetuid
	} else {
		mode &^= fs.ModeSetuid | fs.ModeSetgid
	}
	for record, value := range h.PAXRecords {
		key, is := strings.CutPrefix(record, XattrPrefix)
		key = DecodeXattr.Replace(key)
		if !is || !isPortable(key) || !x.keepOwners && !strings.HasPrefix(key, userXattrs) {
			continue
		}
		if err := setXattr(file, key, value); err != nil {
			return fmt.Errorf("set the attribute %s: %w", key, err)
		}
	}
	if err := file.Chmod(mode); err != nil && runtime.GOOS != "windows" { // it has no modes
		return fmt.Errorf("set the mode: %w", cause(err))
	}
	accessed := h.AccessTime
	if accessed.IsZero() {
		accessed = time.Now()
	}
	return x.Dir.Chtimes(base, accessed, h.ModTime)
}
