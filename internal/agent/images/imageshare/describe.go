package imageshare

import (
	"bytes"
	"context"
	"io"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// described is a small blob that Describe has returned. Other nodes can read it until containerd has
// stored it.
type described struct {
	content []byte
	flow    *flow
}

// Describe returns a blob whose size is not known, such as the manifest of an image. The function
// `registry` returns the blob from the registry. Describe returns its error if no node has the blob.
func (p *Pull) Describe(ctx context.Context, digest string, maxSize int64, registry func(context.Context) ([]byte, error)) ([]byte, error) {
	f := p.share.startFlow(digest, 0)
	content, err := p.describe(ctx, digest, maxSize, registry)
	if err != nil {
		p.share.endFlow(digest, f, err)
		return nil, err
	}
	if h := newHash(digest); h != nil {
		h.Write(content)
		if hashed(h) != digest { // wrong content of the registry: containerd refuses it
			p.share.endFlow(digest, f, &WrongContentError{digest})
			return content, nil
		}
	}
	f.add(content)
	f.end(nil)
	p.mu.Lock()
	p.described[digest] = &described{content, f}
	p.mu.Unlock()
	p.received(digest)
	return content, nil
}

func (p *Pull) describe(ctx context.Context, digest string, maxSize int64, registry func(context.Context) ([]byte, error)) ([]byte, error) {
	request := &warrenv1.LocateBlob{Digest: digest}
	for {
		source := p.locate(ctx, request)
		if source.GetNodeId() == "" {
			if source.GetPushed() {
				return nil, ErrLost
			}
			return registry(ctx)
		}
		content, failure := p.readAll(ctx, source, maxSize)
		if failure == warrenv1.BlobFailure_BLOB_FAILURE_UNSPECIFIED {
			return content, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		request = &warrenv1.LocateBlob{Digest: digest, Failure: failure}
	}
}

// readAll reads a small blob from another node.
func (p *Pull) readAll(ctx context.Context, source *warrenv1.BlobSource, maxSize int64) ([]byte, warrenv1.BlobFailure) {
	ctx, cancel := context.WithTimeout(ctx, silentTime)
	defer cancel()
	body, err := p.share.peers.open(ctx, source.GetNodeId(), source.GetAddress(), source.GetDigest(), 0)
	if err != nil {
		return nil, failureOf(err)
	}
	defer body.Close()
	content, err := io.ReadAll(io.LimitReader(body, maxSize+1))
	if err != nil {
		return nil, warrenv1.BlobFailure_BLOB_FAILURE_INTERRUPTED
	}
	if h := newHash(source.GetDigest()); h != nil {
		h.Write(content)
		if hashed(h) != source.GetDigest() {
			return nil, warrenv1.BlobFailure_BLOB_FAILURE_WRONG_CONTENT
		}
	}
	return content, warrenv1.BlobFailure_BLOB_FAILURE_UNSPECIFIED
}

// reader returns the content for containerd.
func (d *described) reader(p *Pull, digest string) io.ReadCloser {
	return &describedReader{Reader: bytes.NewReader(d.content), end: func() { p.share.endFlow(digest, d.flow, nil) }}
}

type describedReader struct {
	*bytes.Reader
	end func()
}

// Close implements io.Closer. containerd has stored the content.
func (r *describedReader) Close() error {
	r.end()
	return nil
}
