package images

import (
	"context"

	"github.com/containerd/containerd/v2/core/content"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cuemby/warren/internal/agent/images/pull"
	"github.com/cuemby/warren/internal/inputlimit"
)

// descriptionStore is containerd's store of blobs, for code that reads manifests and configurations.
// containerd's client reads the whole blob, whatever size and type a manifest gives for it. So all
// blobs have the limits of descriptions here. OpenBlob reads layers without this store.
type descriptionStore struct{ content.Store }

// ReaderAt implements content.Provider. A large blob can be opened, because containerd's client also
// does this to check that a layer exists.
func (s *descriptionStore) ReaderAt(ctx context.Context, blob imagespec.Descriptor) (content.ReaderAt, error) {
	reader, err := s.Store.ReaderAt(ctx, blob)
	if err != nil {
		return nil, err
	}
	return descriptionReader{reader}, nil
}

type descriptionReader struct{ content.ReaderAt }

// Size implements content.ReaderAt. Callers allocate this many bytes before they read.
func (r descriptionReader) Size() int64 { return min(r.ReaderAt.Size(), pull.MaxDescriptionBytes) }

// ReadAt implements io.ReaderAt.
func (r descriptionReader) ReadAt(p []byte, offset int64) (int, error) {
	if r.ReaderAt.Size() > pull.MaxDescriptionBytes {
		return 0, inputlimit.TooLarge(pull.Description, pull.MaxDescriptionBytes)
	}
	n, err := r.ReaderAt.ReadAt(p, offset)
	if err := inputlimit.CheckJSON(p[:n], pull.Description); err != nil {
		return 0, err
	}
	return n, err
}
