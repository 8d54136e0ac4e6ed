package filecopy

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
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

// Result describes the files that Receive has created.
type Result struct{ Files, Bytes int64 }

// Receive creates the files of a tar archive at the destination. It replaces existing files, but
// not folders: their other files, their owners and their modes stay. A program sees either the old
// or the new contents of a file, unless something is mounted on the file. Receive leaves out
// devices, pipes and sockets.
func Receive(ctx context.Context, from io.Reader, to *Location, o Options) (Result, error) {
	x := &receiver{root: to.dir, to: to, name: to.base, keepOwners: o.KeepOwners, buffer: make([]byte, writeBytes)}
	if to.IsFolder() {
		folder, err := to.dir.OpenRoot(to.base + "/.")
		if err != nil {
			return Result{}, x.failed(".", err)
		}
		defer folder.Close()
		x.root, x.name = folder, o.Name
	}
	err := x.all(ctx, from)
	if failed := x.describeFolders(); err == nil {
		err = failed
	}
	if x.dir != nil {
		err = errors.Join(err, x.dir.Close())
	}
	return x.result, err
}

// receiver creates the files of one archive.
type receiver struct {
	to         *Location
	root       *os.Root // contains all new files
	name       string   // the name of the archive's first entry in root; empty if the names stay
	first      string   // the name of this entry in the archive
	keepOwners bool
	buffer     []byte
	result     Result
	// folders contains the new folders. Their modes and times are set at the end, because new files
	// change the times, and a mode may forbid new files.
	folders []newFolder
	// dir is the open folder at the path dirName below root. Most files are in the same folder as
	// the previous one.
	dir     *os.Root
	dirName string
}

type newFolder struct {
	name   string
	header *tar.Header
}

// archiveError is an error in the archive, or while it was read.
type archiveError struct{ error }

// Unwrap implements errors.
func (e archiveError) Unwrap() error { return e.error }

func invalidf(format string, args ...any) error {
	return archiveError{fmt.Errorf("the archive cannot be used: "+format, args...)}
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

func (x *receiver) all(ctx context.Context, from io.Reader) error {
	for archive := NewReader(from); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return x.failed("", damaged(err))
		}
		if h.Typeflag == tar.TypeXGlobalHeader {
			continue
		}
		name, err := x.newName(h.Name)
		if err == nil {
			err = x.entry(ctx, name, h, archive)
		}
		if err != nil {
			return x.failed(name, err)
		}
	}
	if x.first == "" {
		return x.failed("", invalidf("it is empty"))
	}
	// The reader returns an error if the archive is not complete.
	_, err := io.Copy(io.Discard, from)
	return err
}

// damaged returns the error for an archive that cannot be read.
func damaged(err error) error {
	if errors.Is(err, tar.ErrHeader) || errors.Is(err, io.ErrUnexpectedEOF) {
		return invalidf("it is not a tar file, or it is damaged or incomplete")
	}
	return archiveError{err}
}

// newName returns the path below root for a name in the archive.
func (x *receiver) newName(name string) (string, error) {
	local := path.Clean(strings.TrimLeft(name, "/")) // as GNU tar does
	if !filepath.IsLocal(local) || strings.ContainsRune(local, 0) {
		return "", invalidf("the path %q leads out of the destination", name)
	}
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
		return "", invalidf("it has %q beside %q", name, x.first)
	}
	return path.Join(x.name, rest), nil
}

func (x *receiver) entry(ctx context.Context, name string, h *tar.Header, content io.Reader) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if h.Typeflag == tar.TypeDir {
		return x.folder(name, h)
	}
	if name == "." {
		return invalidf("it has a file in place of a folder")
	}
	if x.to.folder && !x.to.IsFolder() && name == x.name {
		return errors.New("there is no such folder")
	}
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeRegA, tar.TypeCont, tar.TypeGNUSparse, tar.TypeSymlink, tar.TypeLink: //nolint:staticcheck // old archives have TypeRegA
	default:
		return nil
	}
	if err := x.enter(path.Dir(name)); err != nil {
		return err
	}
	base := path.Base(name)
	mounted, err := x.existing(base)
	if err != nil {
		return err
	}
	x.result.Files++
	switch h.Typeflag {
	case tar.TypeLink, tar.TypeSymlink:
		if mounted {
			return errors.New("a link cannot replace a mounted file")
		}
		if err := x.dir.Remove(base); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if h.Typeflag == tar.TypeLink {
			return x.link(name, h.Linkname)
		}
		if err := x.dir.Symlink(h.Linkname, base); err != nil || !x.keepOwners {
			return err
		}
		return x.dir.Lchown(base, h.Uid, h.Gid)
	}
	if mounted {
		return x.overwrite(ctx, base, h, content)
	}
	return x.file(ctx, base, h, content)
}

// existing checks whether a new file may replace the existing file with this name in the open
// folder. It reports whether something is mounted there.
func (x *receiver) existing(base string) (mounted bool, err error) {
	info, err := x.dir.Lstat(base)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	case info.IsDir():
		return false, errors.New("a file cannot replace a folder")
	}
	return isMountPoint(x.dir, base)
}

// enter opens a folder below root. It creates the folder if the archive has files in it, but no
// entry for the folder itself. It follows no symbolic link: the archive may have created the link to
// reach files that the user has not named.
func (x *receiver) enter(name string) error {
	if x.dir != nil && x.dirName == name {
		return nil
	}
	dir, err := x.root.OpenRoot(".")
	if err != nil {
		return err
	}
	for part := range strings.SplitSeq(name, "/") {
		next, err := openFolder(dir, part)
		if errors.Is(err, fs.ErrNotExist) {
			if err = dir.Mkdir(part, 0o755); err == nil {
				next, err = openFolder(dir, part)
			}
		}
		if err = errors.Join(err, dir.Close()); err != nil {
			return err
		}
		dir = next
	}
	if x.dir != nil {
		err = x.dir.Close()
	}
	x.dir, x.dirName = dir, name
	return err
}

func openFolder(dir *os.Root, base string) (*os.Root, error) {
	info, err := dir.Lstat(base)
	if err == nil && !info.IsDir() {
		err = syscall.ENOTDIR
	}
	if err != nil {
		return nil, err
	}
	return dir.OpenRoot(base + "/.")
}

func (x *receiver) folder(name string, h *tar.Header) error {
	if name == "." {
		return nil
	}
	if err := x.enter(path.Dir(name)); err != nil {
		return err
	}
	base := path.Base(name)
	err := x.dir.Mkdir(base, 0o700)
	if err == nil {
		x.folders = append(x.folders, newFolder{name, h})
	}
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if info, err := x.dir.Lstat(base); err != nil || info.IsDir() {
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
			first = x.failed(f.name, err)
		}
	}
	return first
}

func (x *receiver) describeFolder(f newFolder) error {
	if err := x.enter(path.Dir(f.name)); err != nil {
		return err
	}
	base := path.Base(f.name)
	folder, err := openFolder(x.dir, base)
	if err != nil {
		return err
	}
	defer folder.Close()
	self, err := folder.Open(".")
	if err != nil {
		return err
	}
	defer self.Close()
	return x.describe(self, base, f.header)
}

// link creates a hard link to a file that an earlier entry has created.
func (x *receiver) link(name, target string) error {
	old, err := x.newName(target)
	if err != nil {
		return err
	}
	if err := x.enter(path.Dir(old)); err != nil { // fails if the path leads through a symbolic link
		return err
	}
	return x.root.Link(old, name)
}

// file creates a file under a temporary name, and then gives it its own name.
func (x *receiver) file(ctx context.Context, base string, h *tar.Header, content io.Reader) (err error) {
	temporary := ".warren-" + rand.Text()
	file, err := x.dir.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, file.Close())
		if err == nil {
			err = x.dir.Rename(temporary, base)
		}
		if err != nil {
			_ = x.dir.Remove(temporary) // the error before this one matters
		}
	}()
	if err := x.write(ctx, file, h, content); err != nil {
		return err
	}
	return x.describe(file, temporary, h)
}

// overwrite writes new contents to a file on which something is mounted, such as /etc/hosts in a
// container.
func (x *receiver) overwrite(ctx context.Context, base string, h *tar.Header, content io.Reader) error {
	file, err := x.dir.OpenFile(base, os.O_WRONLY|os.O_TRUNC|openFlags, 0)
	if err != nil {
		return err
	}
	return errors.Join(x.write(ctx, file, h, content), file.Close())
}

// writeBytes is the size of the parts in which files are written. It fits into the processor's
// cache, so that the kernel does not read the data from the memory again.
const writeBytes = 128 << 10

var zeros [writeBytes]byte

func (x *receiver) write(ctx context.Context, file *os.File, h *tar.Header, content io.Reader) error {
	sparse := IsSparse(h)
	for at := int64(0); at < h.Size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		b := x.buffer[:min(int64(len(x.buffer)), h.Size-at)]
		if _, err := io.ReadFull(content, b); err != nil {
			return damaged(err)
		}
		// Parts of a sparse file that contain only zeros are not written, and become holes.
		if !sparse || !bytes.Equal(b, zeros[:len(b)]) {
			if _, err := file.WriteAt(b, at); err != nil {
				return err
			}
		}
		at += int64(len(b))
		x.result.Bytes += int64(len(b))
	}
	if sparse {
		return file.Truncate(h.Size)
	}
	return nil
}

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
	return x.dir.Chtimes(base, accessed, h.ModTime)
}
