package filetree

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"syscall"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// windowBytes is the memory that zstd needs for an archive.
	windowBytes = 4 << 20
	bufferBytes = 128 << 10
)

// digester computes the digest of files. Deploys compare it with that of earlier deploys, so a change
// of this code would replace the tasks of all services with files.
type digester struct{ hash.Hash }

func newDigester(withoutOwners bool) digester {
	d := digester{sha256.New()}
	fmt.Fprintf(d, "warren files 1 %t\n", withoutOwners)
	return d
}

// entry adds everything about a file except its time and its content, which must follow.
func (d digester) entry(h *tar.Header) {
	fmt.Fprintf(d, "%c %o %d %d %d %s\x00%s\x00", h.Typeflag, h.Mode, h.Uid, h.Gid, h.Size, h.Name, h.Linkname)
}

func (t *Tree) withoutOwners() bool { return t.owners && (!hasOwners || t.disowned) }

// Hash reads the files, and returns the digest that identifies them.
func (t *Tree) Hash(ctx context.Context) ([]byte, error) {
	err := t.read(ctx, func(*tar.Header) error { return nil }, io.Discard)
	return t.digest, err
}

// read passes the header and the content of each entry on. It fails if the files differ from those that
// Scan or an earlier call has seen.
func (t *Tree) read(ctx context.Context, begin func(*tar.Header) error, content io.Writer) error {
	d, buffer := newDigester(t.withoutOwners()), make([]byte, bufferBytes)
	to := io.MultiWriter(d, content)
	if t.Progress != nil {
		to = io.MultiWriter(to, t.Progress)
	}
	for _, e := range t.entries {
		h := e.header()
		d.entry(h)
		if err := errors.Join(ctx.Err(), begin(h)); err != nil {
			return err
		}
		if e.kind == tar.TypeReg && e.info != nil {
			if err := t.readFile(ctx, e, to, buffer); err != nil {
				return err
			}
		}
	}
	if t.digest != nil && !bytes.Equal(t.digest, d.Sum(nil)) {
		return changed(t.Path)
	}
	t.digest = d.Sum(nil)
	return nil
}

func (t *Tree) readFile(ctx context.Context, e entry, to io.Writer, buffer []byte) error {
	local := t.local(e.name)
	file, err := os.OpenFile(local, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may have become a pipe
	if err != nil {
		return unreadable(local, err)
	}
	defer file.Close()
	// Another inode also means that the file, or a folder above it, was replaced by a link.
	same := func() bool {
		now, err := file.Stat()
		return err == nil && os.SameFile(now, e.info) && now.Size() == e.size && now.ModTime().Equal(e.info.ModTime())
	}
	if !same() {
		return changed(local)
	}
	for left := e.size; left > 0 && ctx.Err() == nil; {
		n, err := io.ReadFull(file, buffer[:min(left, int64(len(buffer)))])
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return changed(local)
		}
		if err != nil {
			return unreadable(local, err)
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return err
		}
		left -= int64(n)
	}
	if !same() {
		return changed(local)
	}
	return ctx.Err()
}

// Pack reads the files, and returns the value for their secret. An archive of at most `inline` bytes
// becomes part of the value. Pack encrypts a larger one with a new key, and writes it to `blob`.
func (t *Tree) Pack(ctx context.Context, stack string, inline int, blob io.Writer) (*warrenv1.PackedFiles, error) {
	to := &archiveWriter{inline: inline, blob: countingHash{Hash: sha256.New(), to: blob}}
	compressed, err := zstd.NewWriter(to, zstd.WithWindowSize(windowBytes), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	archive := tar.NewWriter(compressed)
	if err := t.read(ctx, archive.WriteHeader, archive); err != nil {
		return nil, err
	}
	if err := errors.Join(archive.Close(), compressed.Close()); err != nil {
		return nil, err
	}
	p := &warrenv1.PackedFiles{
		Stack: stack, Sha256: t.digest, SizeBytes: uint64(t.Size), Count: uint32(len(t.entries)),
		File: t.entries[0].kind == tar.TypeReg, WithoutOwners: t.withoutOwners(),
	}
	if to.encrypted == nil {
		p.Archive = to.small
		return p, nil
	}
	if err := to.encrypted.Close(); err != nil {
		return nil, err
	}
	p.BlobDigest, p.BlobSizeBytes, p.Key = fmt.Sprintf("sha256:%x", to.blob.Sum(nil)), to.blob.size, to.key.String()
	return p, nil
}

// archiveWriter keeps an archive in memory until it becomes too large, and then writes it to the blob.
type archiveWriter struct {
	inline    int
	small     []byte
	blob      countingHash
	key       *age.X25519Identity
	encrypted io.WriteCloser
}

// Write implements io.Writer.
func (w *archiveWriter) Write(b []byte) (n int, err error) {
	if w.encrypted != nil {
		return w.encrypted.Write(b)
	}
	if w.small = append(w.small, b...); len(w.small) <= w.inline {
		return len(b), nil
	}
	if w.key, err = age.GenerateX25519Identity(); err != nil {
		return 0, err
	}
	if w.encrypted, err = age.Encrypt(&w.blob, w.key.Recipient()); err != nil {
		return 0, err
	}
	_, err = w.encrypted.Write(w.small)
	return len(b), err
}

// countingHash computes the digest and the size of what it passes on.
type countingHash struct {
	hash.Hash
	to   io.Writer
	size uint64
}

// Write implements io.Writer.
func (c *countingHash) Write(b []byte) (int, error) {
	c.Hash.Write(b)
	c.size += uint64(len(b))
	return c.to.Write(b)
}
