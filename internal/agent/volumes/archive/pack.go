package archive

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	"github.com/containerd/continuity/sysx"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/archives/filecopy"
)

// encoders is the number of goroutines that compress. More would take processors away from the tasks
// of the node.
const encoders = 2

// window is how far back the encoder looks for equal data, and how much memory a reader of the
// archive needs. The encoder keeps a copy of at least twice the window. The default window of 4 MiB
// does not fit into the processor's cache. It would also find little more equal data, because the
// encoder remembers only 32,768 places at the fastest level.
const window = 256 << 10

// Packer writes the files of a folder as a tar archive that is compressed with zstd.
type Packer struct {
	root    *os.Root
	encoder *zstd.Encoder
	archive *filecopy.Writer
	links   map[inode]string // the path of the first link, for files with several links
	changes *changes         // nil if there is only one pass
}

// inode identifies a file.
type inode struct{ device, number uint64 }

// NewPacker returns a Packer that writes an archive of the folder dir to w.
func NewPacker(w io.Writer, dir string) (*Packer, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	encoder, err := zstd.NewWriter(w,
		// The fastest level is closest to the speed of the zstd program at its default level.
		zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(window),
		// Each goroutine compresses parts of 1 MiB (four windows). Without WithConcurrentBlocks, the
		// goroutines would wait for each other after every 64 KiB.
		zstd.WithEncoderConcurrency(encoders), zstd.WithConcurrentBlocks(true))
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return &Packer{root: root, encoder: encoder, archive: filecopy.NewWriter(encoder)}, nil
}

// ReadBytes returns how many bytes of the files have been read so far. It can be called at any time.
func (p *Packer) ReadBytes() int64 { return p.archive.Read.Load() }

// Pack writes all files, and ends the archive. Files that disappear meanwhile are left out.
func (p *Packer) Pack(ctx context.Context) error {
	if err := p.pass(ctx); err != nil {
		return err
	}
	return errors.Join(p.archive.Close(), p.encoder.Close())
}

func (p *Packer) pass(ctx context.Context) error {
	p.links = map[inode]string{}
	err := p.folder(ctx, p.root, ".")
	if err == nil && p.changes != nil {
		err = p.writeRemoved()
	}
	if err == nil {
		err = p.archive.Flush()
	}
	if err == nil {
		err = p.encoder.Flush()
	}
	return err
}

// Close releases the Packer's resources. It does not write the end of the archive: Pack does.
func (p *Packer) Close() error {
	p.encoder.Reset(nil) // ends the encoder's goroutines
	return p.root.Close()
}

// folder writes a folder and everything in it. The parameter `name` is the folder's path in the
// archive.
func (p *Packer) folder(ctx context.Context, dir *os.Root, name string) error {
	self, err := dir.Open(".")
	if err != nil {
		return err
	}
	defer self.Close()
	if err := p.entry(ctx, self, dir, ".", name); err != nil {
		return err
	}
	names, err := self.Readdirnames(-1)
	if err != nil {
		return gone(err)
	}
	slices.Sort(names)
	for _, base := range names {
		inner := path.Join(name, base)
		var state unix.Stat_t
		if err := unix.Fstatat(int(self.Fd()), base, &state, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			if gone(err) != nil {
				return fmt.Errorf("read %s: %w", inner, err)
			}
			continue
		}
		if state.Mode&unix.S_IFMT != unix.S_IFDIR {
			err = p.entry(ctx, self, dir, base, inner)
		} else if below, failed := dir.OpenRoot(base); failed != nil {
			err = gone(failed)
		} else {
			err = errors.Join(p.folder(ctx, below, inner), below.Close())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// gone returns nil if err means that a file disappeared or was replaced while the folder was read.
// Otherwise it returns err.
func gone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return nil
	}
	return err
}

// entry writes one file, or a folder without its contents. The parameter `base` is the file's name
// in the open folder `dir`.
func (p *Packer) entry(ctx context.Context, dir *os.File, root *os.Root, base, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	var state unix.Stat_t
	if err := unix.Fstatat(int(dir.Fd()), base, &state, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return gone(err)
	}
	if state.Mode&unix.S_IFMT == unix.S_IFSOCK { // exists only while its program runs
		return nil
	}
	var file *os.File
	if state.Mode&unix.S_IFMT == unix.S_IFREG {
		var err error
		// A program may replace the file by a named pipe at this moment. Without O_NONBLOCK,
		// opening the pipe could block forever.
		if file, err = root.OpenFile(base, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0); err != nil {
			if gone(err) != nil {
				return fmt.Errorf("read %s: %w", name, err)
			}
			return nil
		}
		defer file.Close()
		before := fileOf(&state)
		if err := unix.Fstat(int(file.Fd()), &state); err != nil {
			return err
		}
		if fileOf(&state) != before || state.Mode&unix.S_IFMT != unix.S_IFREG {
			return nil // it was replaced; a folder that changes has no consistent contents anyway
		}
	}
	header, err := headerOf(dir, base, name, &state)
	if err != nil {
		return gone(err)
	}
	if state.Nlink > 1 && header.Typeflag != tar.TypeDir {
		if first, known := p.links[fileOf(&state)]; known {
			header.Typeflag, header.Linkname, header.Size = tar.TypeLink, first, 0
		} else {
			p.links[fileOf(&state)] = name
		}
	}
	if p.changes != nil {
		err = p.entryOfPass(ctx, header, file, &state)
	} else {
		err = p.whole(ctx, header, file, &state)
	}
	if err != nil {
		return fmt.Errorf("add %s to the archive: %w", name, err)
	}
	return nil
}

func fileOf(s *unix.Stat_t) inode { return inode{s.Dev, s.Ino} }

// headerOf returns the entry that describes a file.
func headerOf(dir *os.File, base, name string, state *unix.Stat_t) (*tar.Header, error) {
	h := &tar.Header{
		Name: name, Mode: int64(state.Mode & 0o7777), Uid: int(state.Uid), Gid: int(state.Gid),
		ModTime: time.Unix(state.Mtim.Unix()), Format: tar.FormatPAX,
	}
	switch state.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		h.Typeflag, h.Size = tar.TypeReg, state.Size
	case unix.S_IFDIR:
		h.Typeflag, h.Name = tar.TypeDir, name+"/"
	case unix.S_IFLNK:
		target, err := readLink(dir, base)
		if err != nil {
			return nil, err
		}
		h.Typeflag, h.Linkname = tar.TypeSymlink, target
	case unix.S_IFIFO:
		h.Typeflag = tar.TypeFifo
	case unix.S_IFCHR, unix.S_IFBLK:
		h.Typeflag = tar.TypeChar
		if state.Mode&unix.S_IFMT == unix.S_IFBLK {
			h.Typeflag = tar.TypeBlock
		}
		h.Devmajor, h.Devminor = int64(unix.Major(state.Rdev)), int64(unix.Minor(state.Rdev))
	}
	attributes, err := sysx.LListxattr(pathIn(dir, base))
	if err != nil && !errors.Is(err, unix.ENOTSUP) {
		return nil, err
	}
	for _, key := range attributes {
		value, err := sysx.LGetxattr(pathIn(dir, base), key)
		if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
			continue // removed meanwhile
		}
		if err != nil {
			return nil, err
		}
		if h.PAXRecords == nil {
			h.PAXRecords = map[string]string{}
		}
		h.PAXRecords[filecopy.XattrPrefix+filecopy.EncodeXattr.Replace(key)] = string(value)
	}
	return h, nil
}

// pathIn returns a path that leads to a file in an open folder, even if the folder is moved.
func pathIn(dir *os.File, base string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), base)
}

func readLink(dir *os.File, base string) (string, error) {
	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(int(dir.Fd()), base, target)
	if err != nil {
		return "", err
	}
	return string(target[:n]), nil
}

// whole writes a file with its complete contents.
func (p *Packer) whole(ctx context.Context, h *tar.Header, file *os.File, state *unix.Stat_t) error {
	if h.Typeflag != tar.TypeReg {
		return p.archive.WriteHeader(h)
	}
	return p.archive.File(ctx, h, file, state.Blocks*512 < state.Size)
}
