package archive

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/archives/filecopy"
)

// These PAX records mark the entries that only the archives of a ChangePacker contain.
const (
	// recordSize is in the global header at the start of the archive. Its value is how much disk
	// space the files use, in bytes.
	recordSize = "WARREN.size"
	// recordPatch marks an entry that changes blocks of a file. Its value is the new size of the
	// file. The content of the entry is a list of changes: an offset in 8 bytes, a length in 4
	// bytes, and the data.
	recordPatch = "WARREN.patch"
	// recordCreate marks the first patch of a file that the receiver must create.
	recordCreate = "WARREN.create"
	// recordRemoved marks an entry for a file that no longer exists.
	recordRemoved = "WARREN.removed"
)

const (
	patchHeadBytes = 12
	// minPatched is the size from which a file is sent in blocks. Smaller files are sent whole.
	minPatched = 256 << 10
	// smallBlock is close to the size of the pages of databases. If a folder has more than
	// manyBlocks small blocks, the remaining files have large blocks, so that the hashes take at
	// most about 100 MB for a terabyte.
	smallBlock, largeBlock = 16 << 10, 256 << 10
	manyBlocks             = 8 << 20
	// When a patch has reached the size maxPatch, it is written, and further changes of the same
	// file go into another patch.
	maxPatch = 4 << 20
	// The kernel sets the times of files from a clock that advances only with each timer interrupt.
	// So a file's time can be slightly too early. clockError is more than this difference.
	clockError = 50 * time.Millisecond
)

// ChangePacker is a Packer that writes an archive in several passes. Create it with
// NewChangePacker.
type ChangePacker struct{ *Packer }

// NewChangePacker returns a ChangePacker that writes an archive of the folder dir to w.
func NewChangePacker(w io.Writer, dir string) (*ChangePacker, error) {
	p, err := NewPacker(w, dir)
	if err != nil {
		return nil, err
	}
	p.changes = &changes{seed: maphash.MakeSeed(), files: map[string]*sentFile{}, zeros: map[int64]uint64{}}
	return &ChangePacker{p}, nil
}

// PackChanges writes one pass of the archive. The first pass contains all files. Each later pass
// contains only the changes since the previous pass. The last pass also ends the archive. No
// program may change the files during the last pass.
func (p *ChangePacker) PackChanges(ctx context.Context, last bool) error {
	p.changes.pass++
	p.changes.replaced = map[inode]bool{}
	if p.changes.pass == 1 {
		if err := p.writeSize(ctx); err != nil {
			return err
		}
	}
	if last {
		return p.Pack(ctx)
	}
	if err := p.changes.begin(p.root); err != nil {
		return err
	}
	return p.pass(ctx)
}

// writeSize writes how much disk space the files use, so that the receiver can refuse the archive
// before it has filled its disk. Files that cannot be read count as 0.
func (p *ChangePacker) writeSize(ctx context.Context) error {
	var size int64
	seen := map[inode]bool{} // files with several hard links
	if err := filepath.WalkDir(p.root.Name(), func(_ string, entry fs.DirEntry, err error) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			return nil //nolint:nilerr // see above
		}
		info, err := entry.Info()
		if err != nil {
			return nil //nolint:nilerr // see above
		}
		state, ok := info.Sys().(*syscall.Stat_t)
		if !ok || seen[inode{state.Dev, state.Ino}] {
			return nil
		}
		if state.Nlink > 1 && !entry.IsDir() {
			seen[inode{state.Dev, state.Ino}] = true
		}
		// The unit of st_blocks is 512 bytes on every file system. A file can have blocks after
		// its end, which the copy does not need: XFS reserves them while a file grows.
		size += min(state.Blocks*512, state.Size+4096)
		return nil
	}); err != nil {
		return err
	}
	return p.archive.WriteHeader(&tar.Header{
		Typeflag: tar.TypeXGlobalHeader, Format: tar.FormatPAX, PAXRecords: map[string]string{recordSize: strconv.FormatInt(size, 10)},
	})
}

// changes contains what the receiver of an archive already has.
type changes struct {
	seed   maphash.Seed
	files  map[string]*sentFile // by path
	zeros  map[int64]uint64     // the hashes of blocks of zeros, by size
	blocks int                  // the number of hashes
	pass   int
	began  time.Time
	// replaced contains the files with several hard links that this pass has written again. The
	// receiver must then create the other links of these files again, too.
	replaced map[inode]bool
}

// sentFile describes a file in the form in which the receiver has it.
type sentFile struct {
	inode   inode
	kind    byte // the type of the entry
	link    string
	changed unix.Timespec
	// unsure is set if the file may have changed after it was read, although its time is still the
	// same.
	unsure bool
	pass   int // the last pass in which the file existed
	block  int64
	hashes []uint64 // of the blocks, padded with zeros; nil if the file is sent whole
}

// begin starts a pass. The last pass does not need it.
//
// If a program changes a file through a memory mapping, the kernel does not update the file's time
// at each write. It does so only at the first write after it has written the page to the disk
// (page_mkwrite in the kernel). So begin first writes all pages to the disk. Every later change
// then gives the file a time that is later than the start of the pass.
func (c *changes) begin(root *os.Root) error {
	c.began = time.Now()
	dir, err := root.Open(".")
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Syncfs(int(dir.Fd()))
}

// entryOfPass writes a file if it is new or has changed since the previous pass.
func (p *Packer) entryOfPass(ctx context.Context, h *tar.Header, file *os.File, state *unix.Stat_t) error {
	c, name := p.changes, path.Clean(h.Name)
	now := &sentFile{
		inode: fileOf(state), kind: h.Typeflag, changed: state.Ctim, pass: c.pass,
		unsure: !time.Unix(state.Ctim.Unix()).Before(c.began.Add(-clockError)),
	}
	if h.Typeflag == tar.TypeLink {
		now.link = h.Linkname
	}
	old := c.files[name]
	same := old != nil && old.inode == now.inode && old.kind == now.kind && old.link == now.link
	if same && old.changed == now.changed && !old.unsure && !c.replaced[now.inode] {
		old.pass = c.pass
		return nil
	}
	c.files[name] = now
	whole := h.Typeflag != tar.TypeReg || h.Size < minPatched
	create := !same || old.hashes == nil
	if state.Nlink > 1 && (whole || create) && h.Typeflag != tar.TypeDir {
		c.replaced[now.inode] = true
	}
	if whole {
		return p.whole(ctx, h, file, state)
	}
	if create {
		now.block = smallBlock
		if c.blocks > manyBlocks {
			now.block = largeBlock
		}
	} else {
		now.block, now.hashes = old.block, old.hashes
	}
	return p.patch(ctx, h, file, now, create, state.Blocks*512 < state.Size)
}

// hash returns the hash of a block. A shorter block counts as if zeros followed.
func (c *changes) hash(b []byte, size int64) uint64 {
	if int64(len(b)) < size {
		b = append(bytes.Clone(b), make([]byte, size-int64(len(b)))...)
	}
	return maphash.Bytes(c.seed, b)
}

// patch writes the blocks of a large file that are new or have changed since the previous pass.
func (p *Packer) patch(ctx context.Context, h *tar.Header, file *os.File, to *sentFile, create, sparse bool) error {
	c, size := p.changes, h.Size
	zero, known := c.zeros[to.block]
	if !known {
		zero = c.hash(nil, to.block)
		c.zeros[to.block] = zero
	}
	count := int((size + to.block - 1) / to.block)
	c.blocks += count - len(to.hashes)
	to.hashes = slices.Grow(to.hashes[:min(len(to.hashes), count)], max(0, count-len(to.hashes)))
	for len(to.hashes) < count { // a file that grows gets zeros first
		to.hashes = append(to.hashes, zero)
	}
	entry := *h
	entry.PAXRecords = maps.Clone(h.PAXRecords)
	if entry.PAXRecords == nil {
		entry.PAXRecords = map[string]string{}
	}
	entry.PAXRecords[recordPatch] = strconv.FormatInt(size, 10)
	if create {
		entry.PAXRecords[recordCreate] = "1"
	}
	written := false
	write := func(patch []byte) error {
		entry.Size = int64(len(patch))
		if err := p.archive.WriteHeader(&entry); err != nil {
			return err
		}
		delete(entry.PAXRecords, recordCreate)
		written = true
		_, err := p.archive.Write(patch)
		return err
	}
	var patch []byte
	for at := int64(0); at < size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		if sparse {
			data, err := filecopy.NextData(file, at, size)
			if err != nil {
				return err
			}
			hole := (data - at) / to.block
			if data == size {
				hole = int64(count) - at/to.block
			}
			if first := at / to.block; !slices.ContainsFunc(to.hashes[first:first+hole], func(h uint64) bool { return h != zero }) && hole > 0 {
				p.archive.Read.Add(min(hole*to.block, size-at))
				at += hole * to.block
				continue
			}
		}
		b := p.archive.Buffer[:min(int64(len(p.archive.Buffer)), size-at)]
		n, err := file.ReadAt(b, at)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		clear(b[n:])
		p.archive.Read.Add(int64(len(b)))
		run := -1 // where the head of the current run of changed blocks is in patch
		for block := range slices.Chunk(b, int(to.block)) {
			i, offset := at/to.block, at
			at += int64(len(block))
			hash := c.hash(block, to.block)
			if hash == to.hashes[i] {
				run = -1
				continue
			}
			to.hashes[i] = hash
			if run < 0 {
				run = len(patch)
				patch = binary.BigEndian.AppendUint64(patch, uint64(offset))
				patch = binary.BigEndian.AppendUint32(patch, 0)
			}
			patch = append(patch, block...)
			binary.BigEndian.PutUint32(patch[run+8:], uint32(len(patch)-run-patchHeadBytes))
		}
		if len(patch) >= maxPatch {
			if err := write(patch); err != nil {
				return err
			}
			patch = patch[:0]
		}
	}
	if len(patch) > 0 || !written { // without any changed block, the entry describes the file
		return write(patch)
	}
	return nil
}

// writeRemoved writes an entry for each file that no longer exists. It leaves out files whose
// folder has disappeared or is no folder any more, because the receiver removes them together with
// the folder.
func (p *Packer) writeRemoved() error {
	c := p.changes
	var missing []string
	for name, f := range c.files {
		if f.pass != c.pass {
			missing = append(missing, name)
		}
	}
	slices.Sort(missing)
	for _, name := range missing {
		if dir := c.files[path.Dir(name)]; dir != nil && dir.pass == c.pass && dir.kind == tar.TypeDir {
			h := &tar.Header{Name: name, Typeflag: tar.TypeReg, Format: tar.FormatPAX, PAXRecords: map[string]string{recordRemoved: "1"}}
			if err := p.archive.WriteHeader(h); err != nil {
				return err
			}
		}
	}
	for _, name := range missing {
		c.blocks -= len(c.files[name].hashes)
		delete(c.files, name)
	}
	return nil
}
