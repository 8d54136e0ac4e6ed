package filecopy

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
)

// ErrInvalid means that an archive cannot be used. The text of an error with ErrInvalid says why.
var ErrInvalid = errors.New("the archive cannot be used")

// archiveError is an error in the archive, or while it was read.
type archiveError struct{ error }

// Unwrap implements errors.
func (e archiveError) Unwrap() error { return e.error }

// Invalidf returns an error with ErrInvalid.
func Invalidf(format string, args ...any) error {
	return archiveError{fmt.Errorf("%w: %w", ErrInvalid, fmt.Errorf(format, args...))}
}

// ReadError returns the error for an archive that cannot be read.
func ReadError(err error) error {
	if errors.Is(err, tar.ErrHeader) || errors.Is(err, io.ErrUnexpectedEOF) {
		return Invalidf("it is not a tar archive, or it is damaged or incomplete")
	}
	return archiveError{err}
}

// Result describes the files that were created from an archive.
type Result struct{ Files, Bytes int64 }

// Extractor reads a tar archive that nobody trusts, and keeps its entries below one folder. It checks
// the names of entries and hard links, opens their folders, and writes the contents of files. Its
// users decide what an entry may replace, and which metadata it gets. They create an entry only in
// Dir and only under the last element of its name, and must not follow a symbolic link there.
type Extractor struct {
	// Root contains all new files.
	Root *os.Root
	// Buffer is used for the contents of files.
	Buffer []byte
	// FollowLinks lets the path of an entry lead through symbolic links that stay below Root. Set it
	// only if the archive may change every file below Root.
	FollowLinks bool
	// RequireEnd refuses an archive without the blocks of zeros at its end. Such an archive may have
	// been cut off after a file.
	RequireEnd bool
	// Rename, if set, changes the names of entries. Both names are clean paths below Root.
	Rename func(name string) (string, error)
	// Global, if set, receives the global headers.
	Global func(*tar.Header) error

	// Dir is the folder that Enter has opened. Most files are in the same folder as the previous one.
	Dir     *os.Root
	dirName string
	Result  Result
}

// Entry is a file, a folder or a link in an archive.
type Entry struct {
	*tar.Header
	// Path is the entry's clean path below the root. Only a folder can have the path ".".
	Path    string
	Content io.Reader
}

// IsFile reports whether the entry is a regular file.
func (e Entry) IsFile() bool {
	switch e.Typeflag {
	case tar.TypeReg, tar.TypeRegA, tar.TypeCont, tar.TypeGNUSparse: //nolint:staticcheck // old archives have TypeRegA
		return true
	}
	return false
}

// Each calls create for each entry of an archive, and returns the first error. Call Leave afterwards.
func (x *Extractor) Each(ctx context.Context, from io.Reader, create func(Entry) error) error {
	for archive := newReader(from); ; {
		before := archive.in.count
		h, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF) && archive.in.count == 0:
			return Invalidf("it is empty")
		case errors.Is(err, io.EOF) && x.RequireEnd && archive.in.count-before < blockBytes:
			return Invalidf("its end is missing")
		case errors.Is(err, io.EOF):
			// The checksum of a compressed archive, or the error of an incomplete stream, follows.
			if _, err := io.Copy(io.Discard, from); err != nil {
				return ReadError(err)
			}
			return nil
		case err != nil:
			return ReadError(err)
		case ctx.Err() != nil:
			return ctx.Err()
		}
		if err := x.entry(h, archive, create); err != nil {
			return err
		}
	}
}

func (x *Extractor) entry(h *tar.Header, content io.Reader, create func(Entry) error) error {
	if h.Typeflag == tar.TypeXGlobalHeader {
		if x.Global == nil {
			return nil
		}
		return x.Global(h)
	}
	if h.Typeflag == typeGNULabel {
		return nil
	}
	name, err := x.localPath(h.Name)
	if err != nil {
		return err
	}
	if name == "." && h.Typeflag != tar.TypeDir {
		return Invalidf("it has a file in place of a folder")
	}
	if h.Typeflag == tar.TypeLink && x.linksToItself(name, h.Linkname) {
		return nil
	}
	return create(Entry{Header: h, Path: name, Content: content})
}

// linksToItself reports whether a hard link has the path of its existing target. GNU tar writes such a
// link if it gets the name of a file twice, as from `find . | tar -c -T -`.
func (x *Extractor) linksToItself(name, target string) bool {
	if old, err := x.localPath(target); err != nil || old != name {
		return false
	}
	_, err := x.Root.Lstat(name)
	return err == nil
}

// localPath returns the path below Root for a name in the archive.
func (x *Extractor) localPath(name string) (string, error) {
	local := path.Clean(strings.TrimLeft(name, "/")) // as GNU tar does
	if !filepath.IsLocal(local) || strings.ContainsRune(name, 0) {
		return "", Invalidf("the path %q leads out of the destination", name)
	}
	if x.Rename == nil {
		return local, nil
	}
	return x.Rename(local)
}

// Enter opens a folder below Root as Dir. It creates the folder if the archive has files in it, but
// no entry for the folder itself.
func (x *Extractor) Enter(name string) error {
	if x.Dir != nil && x.dirName == name {
		return nil
	}
	dir, err := x.open(name, true)
	if err != nil {
		return err
	}
	err = x.Leave()
	x.Dir, x.dirName = dir, name
	return err
}

// Leave closes Dir.
func (x *Extractor) Leave() error {
	if x.Dir == nil {
		return nil
	}
	err := x.Dir.Close()
	x.Dir = nil
	return err
}

// open opens a folder below Root. Without FollowLinks, it follows no symbolic link: the archive may
// have created the link to reach files that the user has not named.
func (x *Extractor) open(name string, create bool) (*os.Root, error) {
	if x.FollowLinks {
		dir, err := x.Root.OpenRoot(name + "/.") // "/." so that opening a pipe does not block
		if create && errors.Is(err, fs.ErrNotExist) {
			if err = x.Root.MkdirAll(name, 0o755); err == nil {
				return x.open(name, false)
			}
		}
		return dir, err
	}
	dir, err := x.Root.OpenRoot(".")
	if err != nil {
		return nil, err
	}
	for part := range strings.SplitSeq(name, "/") {
		next, err := openFolder(dir, part)
		if create && errors.Is(err, fs.ErrNotExist) {
			if err = dir.Mkdir(part, 0o755); err == nil {
				next, err = openFolder(dir, part)
			}
		}
		if err = errors.Join(err, dir.Close()); err != nil {
			return nil, err
		}
		dir = next
	}
	return dir, nil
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

// Link creates a hard link to a file that an earlier entry has created.
func (x *Extractor) Link(e Entry) error {
	old, err := x.localPath(e.Linkname)
	if err != nil {
		return err
	}
	dir, err := x.open(path.Dir(old), false) // fails if the path leads through a forbidden link
	if err != nil {
		return err
	}
	defer dir.Close()
	return x.Root.Link(old, e.Path)
}

// File is an empty file that receives the content of an entry. *os.File implements it.
type File interface {
	io.WriterAt
	Truncate(size int64) error
}

// Write writes the content of an entry to a file.
func (x *Extractor) Write(ctx context.Context, file File, e Entry) error {
	sparse := isSparse(e.Header)
	for at := int64(0); at < e.Size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		b := x.Buffer[:min(int64(len(x.Buffer)), e.Size-at)]
		if _, err := io.ReadFull(e.Content, b); err != nil {
			return ReadError(err)
		}
		// Parts of a sparse file that contain only zeros are not written, and become holes.
		if !sparse || bytes.Count(b, []byte{0}) < len(b) {
			if _, err := file.WriteAt(b, at); err != nil {
				return err
			}
		}
		at += int64(len(b))
		x.Result.Bytes += int64(len(b))
	}
	if sparse {
		return file.Truncate(e.Size)
	}
	return nil
}
