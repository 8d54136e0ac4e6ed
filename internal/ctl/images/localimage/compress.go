package localimage

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/klauspost/compress/zstd"
)

// layer is the compressed form of a layer.
type layer struct {
	v1.Descriptor
	// diffID is the digest of the uncompressed content.
	diffID v1.Hash
	// content is nil if the cluster has the layer.
	content *file
}

// format is how the content of a file is compressed.
type format uint8

const (
	unknown format = iota // not compressed, and not a tar archive
	plain                 // an uncompressed tar archive
	gzipped
	zstandard
)

// headBytes is the length of the beginning of a file from which formatOf recognizes the format.
const headBytes = 512

// formatOf recognizes the format of a file by its first bytes. The specifications of the formats define
// these numbers: RFC 1952, RFC 8878 and POSIX pax.
func formatOf(head []byte) format {
	switch {
	case bytes.HasPrefix(head, []byte{0x1f, 0x8b}):
		return gzipped
	case bytes.HasPrefix(head, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		return zstandard
	case len(head) >= 262 && string(head[257:262]) == "ustar":
		return plain
	case len(head) == headBytes && len(bytes.Trim(head, "\x00")) == 0: // the end of an archive: a layer without files
		return plain
	}
	return unknown
}

func sum(h hash.Hash) v1.Hash {
	return v1.Hash{Algorithm: "sha256", Hex: hex.EncodeToString(h.Sum(nil))}
}

// compress writes the compressed content of a layer to a temporary file. It uses zstd, because nodes
// unpack zstd several times faster than gzip. The same content always gives the same digest, so a push
// that was interrupted can continue inside a layer.
func (s *scratch) compress(ctx context.Context, content io.Reader) (*layer, error) {
	to, err := s.create()
	if err != nil {
		return nil, err
	}
	before, after := sha256.New(), sha256.New()
	count := &counter{}
	encoder, err := zstd.NewWriter(io.MultiWriter(to, after, count))
	if err != nil {
		return nil, err
	}
	_, err = io.Copy(io.MultiWriter(encoder, before), interruptible{ctx, content})
	if err = errors.Join(err, encoder.Close()); err != nil {
		return nil, fmt.Errorf("compress a layer: %w", err)
	}
	return &layer{
		Descriptor: v1.Descriptor{MediaType: types.OCILayerZStd, Digest: sum(after), Size: count.n},
		diffID:     sum(before), content: section(to, 0, count.n),
	}, nil
}

type counter struct{ n int64 }

// Write implements io.Writer.
func (c *counter) Write(b []byte) (int, error) {
	c.n += int64(len(b))
	return len(b), nil
}

// interruptible is a reader that fails when its context ends.
type interruptible struct {
	ctx  context.Context //nolint:containedctx // io.Reader has no parameter for it
	from io.Reader
}

// Read implements io.Reader.
func (i interruptible) Read(b []byte) (int, error) {
	if err := i.ctx.Err(); err != nil {
		return 0, err
	}
	return i.from.Read(b)
}
