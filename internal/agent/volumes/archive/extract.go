package archive

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"strconv"
	"strings"

	"github.com/containerd/continuity/sysx"
	"github.com/docker/go-units"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/archives/filecopy"
	"github.com/cuemby/warren/internal/inputlimit"
)

// copyBytes is the size of the buffer for the contents of files.
const copyBytes = 1 << 20

// maxWindow limits the memory that an archive can make the decoder allocate. It is the window of
// `zstd --long`, and more than any level uses without that option.
const maxWindow = 128 << 20

// Extract creates the files of an archive in the folder `dir`, which must be empty. The archive is
// a tar file, which may be compressed with gzip or zstd. Extract fails with filecopy.ErrInvalid
// if the archive is damaged or incomplete; the folder then has some of the files.
//
// The parameter `changes` is set if the archive comes from a ChangePacker.
func Extract(ctx context.Context, dir string, from io.Reader, changes bool) (filecopy.Result, error) {
	plain, closeReader, err := Decompress(from)
	if err != nil {
		return filecopy.Result{}, err
	}
	defer closeReader()
	root, err := os.OpenRoot(dir)
	if err != nil {
		return filecopy.Result{}, err
	}
	// Set the usual mode of a new volume, which programs of all users can open. The archive may
	// have no entry for the folder itself.
	if err := os.Chmod(dir, 0o755); err != nil {
		return filecopy.Result{}, errors.Join(err, root.Close())
	}
	x := &extractor{changes: changes, folders: map[string]*tar.Header{}}
	x.Extractor = filecopy.Extractor{
		Root: root, Buffer: make([]byte, copyBytes), FollowLinks: true, RequireEnd: true, Global: x.checkSpace,
	}
	err = x.all(ctx, plain)
	return x.Result, errors.Join(err, x.leave(), root.Close())
}

// Decompress returns a reader of the tar file in an archive, which may be compressed with gzip or
// zstd. The caller must call the returned function when it no longer needs the reader.
func Decompress(from io.Reader) (io.Reader, func(), error) {
	in := bufio.NewReaderSize(from, copyBytes)
	head, err := in.Peek(6)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, nil, err
	}
	switch {
	case len(head) == 0:
		return nil, nil, filecopy.Invalidf("it is empty")
	case bytes.HasPrefix(head, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		decoder, err := zstd.NewReader(in, zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderConcurrency(encoders))
		if err != nil {
			return nil, nil, err
		}
		return invalidReader{decoder}, decoder.Close, nil
	case bytes.HasPrefix(head, []byte{0x1f, 0x8b}):
		decoder, err := gzip.NewReader(in)
		if err != nil {
			return nil, nil, filecopy.Invalidf("%w", err)
		}
		return invalidReader{decoder}, func() {}, nil
	}
	for magic, program := range map[string]string{"BZh": "bzip2", "\xfd7zXZ\x00": "xz", "PK\x03\x04": "unzip"} {
		if bytes.HasPrefix(head, []byte(magic)) {
			return nil, nil, filecopy.Invalidf("its compression is not supported: decompress it with %s first", program)
		}
	}
	return in, func() {}, nil
}

// invalidReader adds ErrInvalid to the errors of a decoder.
type invalidReader struct{ io.Reader }

// Read implements io.Reader.
func (r invalidReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if errors.Is(err, zstd.ErrWindowSizeExceeded) {
		err = inputlimit.TooLarge("the window of its compression", maxWindow)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: %w", filecopy.ErrInvalid, err)
	}
	return n, err
}

// extractor creates the entries of one archive, with all their metadata.
type extractor struct {
	filecopy.Extractor
	changes bool
	// folders contains the folders whose owners, modes and times are set at the end, because new
	// files change the times.
	folders map[string]*tar.Header
	dir     *os.File // Dir as a file, for system calls that os.Root lacks
	written int      // how much space was used since the free space was checked
}

func (x *extractor) all(ctx context.Context, from io.Reader) error {
	if err := x.Each(ctx, from, func(e filecopy.Entry) error {
		if err := x.create(ctx, e); err != nil {
			return fmt.Errorf("extract %s: %w", e.Name, err)
		}
		return nil
	}); err != nil {
		return err
	}
	for name, h := range x.folders {
		if err := x.describeFolder(name, h); err != nil {
			return fmt.Errorf("extract %s: %w", name, err)
		}
	}
	return nil
}

// checkSpace returns an error if the disk has less free space than the files of a ChangePacker use.
func (x *extractor) checkSpace(global *tar.Header) error {
	size := global.PAXRecords[recordSize]
	if !x.changes || size == "" {
		return nil
	}
	needed, err := strconv.ParseUint(size, 10, 64)
	if err != nil {
		return filecopy.Invalidf("%q is no size", size)
	}
	dir, err := x.Root.Open(".")
	if err != nil {
		return err
	}
	defer dir.Close()
	var disk unix.Statfs_t
	if err := unix.Fstatfs(int(dir.Fd()), &disk); err != nil {
		return fmt.Errorf("find out how much space is free: %w", err)
	}
	const zfs = 0x2fc12fc1 // ZFS_SUPER_MAGIC in OpenZFS
	if disk.Type == unix.BTRFS_SUPER_MAGIC || disk.Type == zfs {
		return nil // they may compress the files, so the files may fit anyway
	}
	if needed > checkedBytes {
		needed += reserve(&disk)
	}
	if free := disk.Bavail * uint64(disk.Bsize); free < needed {
		return &SpaceError{Needed: units.BytesSize(float64(needed)), Free: units.BytesSize(float64(free))}
	}
	return nil
}

// SpaceError means that the files of a ChangePacker do not fit. Its fields are sizes for users.
type SpaceError struct{ Needed, Free string }

// Error implements error.
func (e *SpaceError) Error() string {
	return fmt.Sprintf("the volume needs %s, but only %s are free on the disk: choose another node, or free some space", e.Needed, e.Free)
}

const (
	// An archive must leave this space free, or a 20th of the disk if that is less. The agent's state
	// and the files of other tasks are often on the same disk.
	freeBytes = 1 << 30
	// The free space is checked whenever checkedBytes bytes were written. So a small archive is never
	// refused because of freeBytes.
	checkedBytes = 4 << 20
	// fileBytes is the space that a file with very little content needs on most file systems.
	fileBytes = 4 << 10
)

// reserve returns how many bytes of a disk must stay free.
func reserve(disk *unix.Statfs_t) uint64 {
	return min(disk.Blocks/20*uint64(disk.Bsize), freeBytes)
}

// LacksRoom reports whether another writer must stop, by the same rule as Extract.
func LacksRoom(dir string, written int64) bool {
	var disk unix.Statfs_t
	return written >= checkedBytes && unix.Statfs(dir, &disk) == nil && disk.Bavail*uint64(disk.Bsize) < reserve(&disk)
}

// write writes a part of a file. It fails with ENOSPC if the disk becomes too full.
func (x *extractor) write(file *os.File, b []byte, at int64) error {
	if _, err := file.WriteAt(b, at); err != nil {
		return err
	}
	if x.written += max(len(b), fileBytes); x.written < checkedBytes {
		return nil
	}
	x.written = 0
	var disk unix.Statfs_t
	if err := unix.Fstatfs(int(file.Fd()), &disk); err != nil {
		return fmt.Errorf("find out how much space is free: %w", err)
	}
	if free := disk.Bavail * uint64(disk.Bsize); free < reserve(&disk) {
		return fmt.Errorf("only %s are still free on the node's disk: free some space, or choose another node: %w", units.BytesSize(float64(free)), unix.ENOSPC)
	}
	return nil
}

func (x *extractor) create(ctx context.Context, e filecopy.Entry) (err error) {
	name, h := e.Path, e.Header
	if x.changes && h.PAXRecords[recordRemoved] != "" {
		return x.remove(name)
	}
	if h.Typeflag == tar.TypeDir {
		return x.folder(name, h)
	}
	base := path.Base(name)
	if err := x.enter(path.Dir(name)); err != nil {
		return err
	}
	patch := x.changes && h.PAXRecords[recordPatch] != ""
	if !patch || h.PAXRecords[recordCreate] != "" {
		x.Result.Files++
		if err := x.free(name); err != nil {
			return err
		}
	}
	if e.IsFile() && patch {
		return x.patch(ctx, base, h, e.Content)
	}
	if e.IsFile() {
		return x.file(ctx, base, e)
	}
	switch h.Typeflag {
	case tar.TypeLink:
		if err := x.Link(e); err != nil {
			return unusable(fmt.Errorf("create a hard link to %s: %w", h.Linkname, err))
		}
		return nil
	case tar.TypeSymlink:
		err = unix.Symlinkat(h.Linkname, x.fd(), base)
	case tar.TypeFifo:
		err = unix.Mknodat(x.fd(), base, unix.S_IFIFO|0o600, 0)
	case tar.TypeChar, tar.TypeBlock:
		kind := uint32(unix.S_IFCHR)
		if h.Typeflag == tar.TypeBlock {
			kind = unix.S_IFBLK
		}
		if h.Devmajor < 0 || h.Devmajor > math.MaxUint32 || h.Devminor < 0 || h.Devminor > math.MaxUint32 {
			return filecopy.Invalidf("there is no device %d:%d", h.Devmajor, h.Devminor)
		}
		err = unix.Mknodat(x.fd(), base, kind|0o600, int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor)))) //nolint:gosec // checked above
	default:
		return filecopy.Invalidf("entries of type %q are not supported", h.Typeflag)
	}
	if err != nil {
		return err
	}
	return describe(x.dir, base, h)
}

// enter opens a folder in the volume as x.dir.
func (x *extractor) enter(name string) error {
	before := x.Dir
	err := x.Enter(name)
	if err == nil && x.Dir != before {
		_ = x.dir.Close() // it was only read, and may be nil
		x.dir, err = x.Dir.Open(".")
	}
	if err != nil {
		return unusable(err)
	}
	return nil
}

func (x *extractor) leave() error {
	_ = x.dir.Close() // it was only read, and may be nil
	x.dir = nil
	return x.Leave()
}

// unusable adds ErrInvalid to errors that can only mean that the paths in an archive are wrong.
func unusable(err error) error {
	for _, other := range []error{filecopy.ErrInvalid, unix.ENOSPC, unix.EDQUOT, unix.EIO, unix.EROFS, unix.EMFILE, unix.ENFILE, unix.ENOMEM} {
		if errors.Is(err, other) {
			return err
		}
	}
	return fmt.Errorf("%w: %w", filecopy.ErrInvalid, err)
}

func (x *extractor) fd() int { return int(x.dir.Fd()) }

// free removes the file or folder that an earlier entry of the archive has created at this path.
func (x *extractor) free(name string) error {
	err := unix.Unlinkat(x.fd(), path.Base(name), 0)
	switch {
	case err == nil, errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, unix.EISDIR), errors.Is(err, unix.EPERM):
		if err := x.remove(name); err != nil {
			return err
		}
		return x.enter(path.Dir(name))
	}
	return unusable(err)
}

// remove removes a file, or a folder with its contents.
func (x *extractor) remove(name string) error {
	if name == "." {
		return filecopy.Invalidf("it removes the volume's folder")
	}
	if err := x.leave(); err != nil {
		return err
	}
	for folder := range x.folders {
		if folder == name || strings.HasPrefix(folder, name+"/") {
			delete(x.folders, folder)
		}
	}
	return x.Root.RemoveAll(name)
}

func (x *extractor) folder(name string, h *tar.Header) error {
	if name != "." {
		x.Result.Files++
		if err := x.enter(path.Dir(name)); err != nil {
			return err
		}
		base := path.Base(name)
		err := unix.Mkdirat(x.fd(), base, 0o700)
		if errors.Is(err, fs.ErrExist) {
			var state unix.Stat_t
			if err = unix.Fstatat(x.fd(), base, &state, unix.AT_SYMLINK_NOFOLLOW); err == nil && state.Mode&unix.S_IFMT != unix.S_IFDIR {
				if err = unix.Unlinkat(x.fd(), base, 0); err == nil {
					err = unix.Mkdirat(x.fd(), base, 0o700)
				}
			}
		}
		if err != nil {
			return unusable(err)
		}
	}
	x.folders[name] = h
	return nil
}

// describeFolder sets the owner, mode, attributes and times of a folder.
func (x *extractor) describeFolder(name string, h *tar.Header) error {
	dir, err := x.Root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		// A later entry of the archive has replaced the folder by something else, so there is no
		// folder to describe.
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
			return nil
		}
		return unusable(err)
	}
	defer dir.Close()
	return describe(dir, ".", h)
}

// writebackBytes is the size of the parts in which the kernel writes a large file to the disk while
// the rest of the file is still being extracted. Otherwise, the sync at the end would take long.
const writebackBytes = 32 << 20

func (x *extractor) file(ctx context.Context, base string, e filecopy.Entry) error {
	file, err := x.open(base, os.O_CREATE|os.O_EXCL)
	if err != nil {
		return err
	}
	defer file.Close()
	if e.Size == 0 {
		err = x.write(file, nil, 0) // an empty file needs space, too
	} else {
		err = x.Write(ctx, newFile{file, x}, e)
	}
	if err != nil {
		return err
	}
	return describe(x.dir, base, e.Header)
}

// newFile is a file that is being extracted.
type newFile struct {
	*os.File
	of *extractor
}

// WriteAt implements io.WriterAt.
func (f newFile) WriteAt(b []byte, at int64) (int, error) {
	if err := f.of.write(f.File, b, at); err != nil {
		return 0, err
	}
	if end := at + int64(len(b)); end%writebackBytes == 0 {
		startWriteback(f.File, end-writebackBytes, writebackBytes)
	}
	return len(b), nil
}

// open opens a file in the folder x.dir for writing.
func (x *extractor) open(base string, flags int) (*os.File, error) {
	fd, err := unix.Openat(x.fd(), base, flags|os.O_WRONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, unusable(err)
	}
	return os.NewFile(uintptr(fd), base), nil
}

// startWriteback makes the kernel start to write a part of a file to the disk. It ignores errors:
// the sync at the end writes everything anyway, and would only take longer.
func startWriteback(file *os.File, at, length int64) {
	_ = unix.SyncFileRange(int(file.Fd()), at, length, unix.SYNC_FILE_RANGE_WRITE)
}

// patch changes blocks of a file that an earlier entry has created.
func (x *extractor) patch(ctx context.Context, base string, h *tar.Header, content io.Reader) error {
	size, err := strconv.ParseInt(h.PAXRecords[recordPatch], 10, 64)
	if err != nil || size < 0 {
		return filecopy.Invalidf("a patch has no valid size")
	}
	flags := 0
	if h.PAXRecords[recordCreate] != "" {
		flags = os.O_CREATE | os.O_EXCL
		x.Result.Bytes += size
	}
	file, err := x.open(base, flags)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := file.Truncate(size); err != nil {
		return unusable(err)
	}
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		var head [patchHeadBytes]byte
		if _, err := io.ReadFull(content, head[:]); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return filecopy.ReadError(err)
		}
		at, length := binary.BigEndian.Uint64(head[:]), binary.BigEndian.Uint32(head[8:])
		if at > uint64(size) || uint64(length) > uint64(size)-at || int(length) > len(x.Buffer) {
			return filecopy.Invalidf("a patch has invalid blocks")
		}
		if _, err := io.ReadFull(content, x.Buffer[:length]); err != nil {
			return filecopy.ReadError(err)
		}
		if err := x.write(file, x.Buffer[:length], int64(at)); err != nil { //nolint:gosec // at most size
			return err
		}
	}
	startWriteback(file, 0, 0)
	if h.PAXRecords[recordCreate] == "" {
		if err := removeAttributes(x.dir, base, h); err != nil {
			return err
		}
	}
	return describe(x.dir, base, h)
}

// removeAttributes removes the extended attributes, such as access control lists, that an existing
// file has and h does not have.
func removeAttributes(dir *os.File, base string, h *tar.Header) error {
	keys, err := sysx.LListxattr(pathIn(dir, base))
	if err != nil && !errors.Is(err, unix.ENOTSUP) {
		return err
	}
	for _, key := range keys {
		if _, kept := h.PAXRecords[filecopy.XattrPrefix+filecopy.EncodeXattr.Replace(key)]; kept {
			continue
		}
		// The kernel itself sets some attributes, such as labels for SELinux, and refuses to remove them.
		if err := unix.Lremovexattr(pathIn(dir, base), key); err != nil && !errors.Is(err, fs.ErrPermission) && !errors.Is(err, unix.ENOTSUP) {
			return fmt.Errorf("remove the file's attribute %s: %w", key, err)
		}
	}
	return nil
}

// describe sets the owner, mode, attributes and times of a file in an open folder. The order
// matters: a change of the owner removes the setuid bit and the capabilities.
func describe(dir *os.File, base string, h *tar.Header) error {
	fd := int(dir.Fd())
	if err := unix.Fchownat(fd, base, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return unusable(fmt.Errorf("set the file's owner: %w", err))
	}
	if h.Typeflag != tar.TypeSymlink {
		if err := unix.Fchmodat(fd, base, uint32(h.Mode)&0o7777, 0); err != nil { //nolint:gosec // only these bits matter
			return fmt.Errorf("set the file's mode: %w", err)
		}
	}
	for record, value := range h.PAXRecords {
		key, is := strings.CutPrefix(record, filecopy.XattrPrefix)
		if !is {
			continue
		}
		key = filecopy.DecodeXattr.Replace(key)
		err := unix.Lsetxattr(pathIn(dir, base), key, []byte(value), 0)
		// The file system of the volume may not support all attributes. Ignore this error, as
		// Docker does.
		if err != nil && !errors.Is(err, unix.ENOTSUP) {
			return unusable(fmt.Errorf("set the file's attribute %s: %w", key, err))
		}
	}
	modified, err := unix.TimeToTimespec(h.ModTime)
	if err != nil {
		return filecopy.Invalidf("%w", err)
	}
	accessed := modified
	if !h.AccessTime.IsZero() {
		if accessed, err = unix.TimeToTimespec(h.AccessTime); err != nil {
			return filecopy.Invalidf("%w", err)
		}
	}
	return unix.UtimesNanoAt(fd, base, []unix.Timespec{accessed, modified}, unix.AT_SYMLINK_NOFOLLOW)
}
