package localcopy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/containerd/continuity/sysx"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/archives/filecopy"
)

// Files are read in chunks that fit into the processor's cache, and written in blocks.
const chunkBytes, blockBytes = 128 << 10, 4 << 10

var zeros [blockBytes]byte

// copyContent gives the pinned file `target` the content of `source`. It returns the result of settle.
func (p *pass) copyContent(ctx context.Context, source, target int, from, to *file) (settled bool, err error) {
	in, err := reopen(source, unix.O_RDONLY)
	if err != nil {
		return false, err
	}
	defer in.Close()
	out, err := reopen(target, unix.O_RDWR)
	if err != nil {
		return false, err
	}
	defer out.Close()
	settled = !p.frozen && from.settle(in)
	p.Changed += min(from.Size, from.Blocks*512)
	if to.Size != from.Size {
		if err := out.Truncate(from.Size); err != nil {
			return false, err
		}
	}
	// Prefer a reflink, except for small files during the pause. A reflink first flushes the file
	// to the disk, which takes longer than comparing one chunk.
	if (from.Size > chunkBytes || !p.frozen) && unix.IoctlFileClone(int(out.Fd()), int(in.Fd())) == nil {
		return settled, p.spend(blockBytes)
	}
	for at := int64(0); at < from.Size; at += chunkBytes {
		inData, inErr := filecopy.NextData(in, at, from.Size)
		outData, outErr := filecopy.NextData(out, at, from.Size)
		at = min(inData, outData)
		if err := cmp.Or(inErr, outErr, ctx.Err()); err != nil {
			return false, err
		}
		size := min(chunkBytes, from.Size-at)
		wanted, present := p.buffers[0][:size], p.buffers[1][:size]
		if err := errors.Join(readChunk(in, wanted, at, inData), readChunk(out, present, at, outData)); err != nil {
			return false, err
		}
		if err := p.patch(out, at, wanted, present); err != nil {
			return false, err
		}
		p.read += size
		if time.Since(p.reported) > time.Second {
			p.reported = time.Now()
			p.progress(p.read)
		}
	}
	return settled, nil
}

// readChunk fills b from the offset `at` of a file that has a hole from there to the offset `data`.
func readChunk(f *os.File, b []byte, at, data int64) (err error) {
	n := 0
	if data < at+int64(len(b)) {
		n, err = f.ReadAt(b, at)
	}
	clear(b[n:])
	if errors.Is(err, io.EOF) {
		return nil // it has shrunk, so the next pass reads it again
	}
	return err
}

// patch writes the blocks that differ. Blocks of zeros become holes.
func (p *pass) patch(out *os.File, at int64, wanted, present []byte) error {
	const keep, punch, write = 0, 1, 2
	action := func(i int) int {
		switch end := min(i+blockBytes, len(wanted)); {
		case bytes.Equal(wanted[i:end], present[i:end]):
			return keep
		case bytes.Equal(wanted[i:end], zeros[:]):
			return punch
		}
		return write
	}
	for end := 0; end < len(wanted); {
		start, needed := end, action(end)
		for end == start || end < len(wanted) && action(end) == needed {
			end = min(end+blockBytes, len(wanted))
		}
		const hole = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
		if needed == keep || needed == punch && unix.Fallocate(int(out.Fd()), hole, at+int64(start), int64(end-start)) == nil {
			continue
		}
		if err := p.spend(end - start); err != nil {
			return err
		}
		if _, err := out.WriteAt(wanted[start:end], at+int64(start)); err != nil {
			return err
		}
	}
	return nil
}

// copyMetadata copies the owner, extended attributes, mode and time where they differ, and updates
// `to`. The order matters: a new owner removes setuid and capabilities, and an ACL changes the mode.
func copyMetadata(source, target int, from, to *file) (err error) {
	path := pathOf(target)
	if from.Uid != to.Uid || from.Gid != to.Gid {
		err = unix.Chown(path, int(from.Uid), int(from.Gid))
	}
	err = cmp.Or(err, copyAttributes(pathOf(source), path), to.stat())
	if err == nil && from.Mode != to.Mode && from.kind() != unix.S_IFLNK {
		err = unix.Chmod(path, from.Mode&^unix.S_IFMT)
	}
	if err == nil && from.Mtim != to.Mtim {
		err = unix.UtimesNanoAt(to.dir, to.name, []unix.Timespec{from.Mtim, from.Mtim}, unix.AT_SYMLINK_NOFOLLOW)
	}
	return cmp.Or(err, to.stat())
}

func copyAttributes(from, to string) error {
	wanted, err := attributes(from)
	if err != nil {
		return err
	}
	present, err := attributes(to)
	for key := range present {
		if _, keep := wanted[key]; !keep && key != "security.selinux" { // SELinux labels every file
			err = cmp.Or(err, unix.Removexattr(to, key))
		}
	}
	for key, value := range wanted {
		if old, has := present[key]; !has || !bytes.Equal(old, value) {
			if err := unix.Setxattr(to, key, value, 0); err != nil {
				return fmt.Errorf("copy the extended attribute %s: %w", key, err)
			}
		}
	}
	return err
}

// attributes returns the extended attributes of a file, which include its ACLs.
func attributes(path string) (map[string][]byte, error) {
	keys, err := sysx.Listxattr(path)
	if err != nil && !errors.Is(err, unix.ENOTSUP) {
		return nil, err
	}
	values := map[string][]byte{}
	for _, key := range keys {
		value, err := sysx.Getxattr(path, key)
		if errors.Is(err, unix.ENODATA) || strings.HasPrefix(key, "btrfs.") {
			continue // removed meanwhile, or a setting that other file systems refuse
		}
		if err != nil {
			return nil, err
		}
		values[key] = value
	}
	return values, nil
}
