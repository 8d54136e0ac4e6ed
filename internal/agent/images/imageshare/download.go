package imageshare

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"strings"
	"sync"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// silentTime is how long another node may send nothing before this node looks for another source.
const silentTime = 5 * time.Second

// Registry opens a blob at the registry. If the result implements io.Seeker, a download can continue
// there.
type Registry func(ctx context.Context) (io.ReadCloser, error)

// WrongContentError is the error of a download whose content does not have the right digest. The next
// try must start from the beginning.
type WrongContentError struct{ Digest string }

func (e *WrongContentError) Error() string {
	return fmt.Sprintf("the received content does not have the digest %s", e.Digest)
}

// Fetch returns a reader of a blob. The reader changes to another source if one fails, and checks the
// digest before it returns the last bytes.
func (p *Pull) Fetch(ctx context.Context, digest string, size int64, registry Registry) (io.ReadCloser, error) {
	p.mu.Lock()
	known := p.described[digest]
	delete(p.described, digest)
	p.mu.Unlock()
	if known != nil {
		return known.reader(p, digest), nil
	}
	if !p.connected() || size <= 0 {
		return registry(ctx)
	}
	d := &download{
		pull: p, ctx: ctx, digest: digest, size: size, registry: registry,
		flow: p.share.startFlow(digest, size), hash: newHash(digest), sole: true,
	}
	p.mu.Lock()
	p.downloads[digest] = d
	p.mu.Unlock()
	d.source = p.locate(ctx, &warrenv1.LocateBlob{Digest: digest, Size: uint64(size)})
	return d, nil
}

// newHash returns the hash function of a digest, or nil if containerd must check the digest alone.
func newHash(digest string) hash.Hash {
	if strings.HasPrefix(digest, "sha256:") {
		return sha256.New()
	}
	return nil
}

func hashed(h hash.Hash) string { return "sha256:" + hex.EncodeToString(h.Sum(nil)) }

// download is the reader of one blob.
type download struct {
	pull     *Pull
	ctx      context.Context
	digest   string
	size     int64
	registry Registry
	flow     *flow

	offset int64     // of the next byte
	hash   hash.Hash // of the bytes before it; nil if they are not known
	sole   bool      // all these bytes came from the current source
	source *warrenv1.BlobSource
	body   io.ReadCloser // nil if the source is not open

	mu          sync.Mutex
	stop        context.CancelCauseFunc // ends the transfer from the current source
	replacement *warrenv1.BlobSource
	reading     bool
}

var (
	errReplaced = errors.New("the manager has replaced the source")
	errSilent   = errors.New("the source sends nothing")
)

// replace makes the download continue with another source.
func (d *download) replace(source *warrenv1.BlobSource) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.replacement = source
	if d.stop != nil {
		d.stop(errReplaced)
	}
}

// waits reports whether the download waits for data.
func (d *download) waits(offset int64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.reading && offset < d.size
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	if d.offset >= d.size {
		return 0, io.EOF
	}
	d.setReading(true)
	defer d.setReading(false)
	for {
		d.takeReplacement()
		n, err := d.readSource(p[:min(int64(len(p)), d.size-d.offset)])
		if n > 0 {
			return d.accept(p[:n])
		}
		if err == nil {
			continue
		}
		if d.ctx.Err() != nil {
			return 0, err
		}
		if err := d.change(err); err != nil {
			return 0, err
		}
	}
}

func (d *download) setReading(reading bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reading = reading
}

// takeReplacement closes the current source if the manager has replaced it.
func (d *download) takeReplacement() {
	d.mu.Lock()
	source := d.replacement
	d.replacement = nil
	d.mu.Unlock()
	if source != nil {
		d.closeBody()
		d.source, d.sole = source, d.offset == 0
	}
}

// readSource opens the source if necessary, and reads from it.
func (d *download) readSource(p []byte) (n int, err error) {
	if d.body == nil {
		if err := d.open(); err != nil {
			return 0, err
		}
	}
	if d.source.GetNodeId() == "" {
		return d.body.Read(p)
	}
	silent := time.AfterFunc(silentTime, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.stop != nil {
			d.stop(errSilent)
		}
	})
	defer silent.Stop()
	return d.body.Read(p)
}

func (d *download) open() error {
	ctx, stop := context.WithCancelCause(d.ctx)
	d.mu.Lock()
	d.stop = stop
	d.mu.Unlock()
	if d.source.GetNodeId() != "" {
		body, err := d.pull.share.peers.open(ctx, d.source.GetNodeId(), d.source.GetAddress(), d.digest, d.offset)
		if err == nil {
			d.body = body
		}
		return err
	}
	if d.source.GetPushed() {
		return ErrLost
	}
	body, err := d.registry(ctx)
	if err != nil {
		return err
	}
	if d.offset > 0 {
		if err := skip(body, d.offset); err != nil {
			_ = body.Close()
			return err
		}
	}
	d.body = body
	return nil
}

// skip makes a reader continue at an offset.
func skip(body io.Reader, offset int64) error {
	if seeker, can := body.(io.Seeker); can {
		_, err := seeker.Seek(offset, io.SeekStart)
		return err
	}
	_, err := io.CopyN(io.Discard, body, offset)
	return err
}

func (d *download) closeBody() {
	d.mu.Lock()
	stop := d.stop
	d.stop = nil
	d.mu.Unlock()
	if stop != nil {
		stop(nil)
	}
	if d.body != nil {
		_ = d.body.Close()
		d.body = nil
	}
}

// change chooses another source after an error of the current one. It returns the error if there is no
// other source.
func (d *download) change(why error) error {
	d.mu.Lock()
	replaced := d.replacement != nil
	d.mu.Unlock()
	if replaced {
		return nil // Read takes the new source
	}
	failure := warrenv1.BlobFailure_BLOB_FAILURE_INTERRUPTED
	if d.body == nil {
		failure = failureOf(why)
	}
	d.closeBody()
	fromRegistry := d.source.GetNodeId() == ""
	d.pull.share.Logger.Debug("cannot get a part of an image from this source", "blob", d.digest, "node", d.source.GetNodeId(), "received", d.offset, "error", why)
	source := d.pull.locate(d.ctx, &warrenv1.LocateBlob{Digest: d.digest, Size: uint64(d.size), Offset: uint64(d.offset), Failure: failure})
	if fromRegistry && source.GetNodeId() == "" {
		return why
	}
	d.source, d.sole = source, d.offset == 0
	return nil
}

// accept checks and passes on received bytes.
func (d *download) accept(p []byte) (int, error) {
	if d.hash != nil {
		d.hash.Write(p)
		if d.offset+int64(len(p)) == d.size && hashed(d.hash) != d.digest {
			if d.sole && d.source.GetNodeId() != "" {
				d.pull.locate(d.ctx, &warrenv1.LocateBlob{Digest: d.digest, Size: uint64(d.size), Failure: warrenv1.BlobFailure_BLOB_FAILURE_WRONG_CONTENT})
			}
			return 0, &WrongContentError{Digest: d.digest}
		}
	}
	d.offset += int64(len(p))
	d.flow.add(p)
	return len(p), nil
}

// Seek implements io.Seeker. containerd calls it if it has the first bytes from an earlier pull.
func (d *download) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart || offset < 0 || offset > d.size {
		return 0, errors.New("a download can only continue at a given byte")
	}
	if offset == d.offset {
		return offset, nil
	}
	d.closeBody()
	d.offset, d.sole, d.hash = offset, offset == 0, nil
	if offset == 0 {
		d.hash = newHash(d.digest)
	} else if h := newHash(d.digest); h != nil && d.hashPart(h, offset) == nil {
		d.hash = h
	}
	d.flow.resume(offset)
	return offset, nil
}

// hashPart adds the bytes that containerd already has to a hash.
func (d *download) hashPart(h hash.Hash, size int64) error {
	file, err := d.flow.open(d.ctx)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = io.CopyN(h, io.NewSectionReader(file, 0, size), size)
	return err
}

// Close implements io.Closer. containerd has stored the blob if all bytes were read.
func (d *download) Close() error {
	d.closeBody()
	p := d.pull
	p.mu.Lock()
	if p.downloads[d.digest] == d {
		delete(p.downloads, d.digest)
	}
	p.mu.Unlock()
	if d.offset < d.size {
		p.share.endFlow(d.digest, d.flow, io.ErrUnexpectedEOF)
		return nil
	}
	p.share.endFlow(d.digest, d.flow, nil)
	p.received(d.digest)
	return nil
}
