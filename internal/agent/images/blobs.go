package images

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	contentproxy "github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cuemby/warren/internal/agent/images/imageshare"
)

// contentType is the type of containerd's plugin that stores blobs.
const contentType = "io.containerd.content.v1"

// blobFolder returns the folder in which containerd stores blobs. docs/ops.md of containerd describes
// it: `blobs` contains complete blobs, and `ingest` those that are being written.
func (s *Store) blobFolder(ctx context.Context) (string, error) {
	if known := s.contentFolder.Load(); known != nil {
		return *known, nil
	}
	plugins, err := s.client.IntrospectionService().Plugins(ctx, "type=="+contentType)
	if err != nil {
		return "", fmt.Errorf("find containerd's folder of blobs: %w", err)
	}
	for _, plugin := range plugins.GetPlugins() {
		if root := plugin.GetExports()["root"]; root != "" {
			s.contentFolder.Store(&root)
			return root, nil
		}
	}
	return "", errors.New("containerd does not report its folder of blobs")
}

// OpenBlob opens a blob of an image on this node. It returns also the blob's size.
func (s *Store) OpenBlob(ctx context.Context, blob string) (imageshare.File, int64, error) {
	sum, err := digest.Parse(blob)
	if err != nil {
		return nil, 0, err
	}
	ctx = s.client.Context(ctx)
	info, err := s.client.ContentStore().Info(ctx, sum)
	if err != nil {
		return nil, 0, err
	}
	if folder, err := s.blobFolder(ctx); err == nil {
		if file, err := os.Open(filepath.Join(folder, "blobs", sum.Algorithm().String(), sum.Encoded())); err == nil {
			return file, info.Size, nil
		}
	}
	reader, err := contentproxy.NewContentStore(s.client.Conn()).ReaderAt(ctx, imagespec.Descriptor{Digest: sum, Size: info.Size}) // slower
	return reader, info.Size, err
}

// OpenPart opens the file of a blob that containerd is writing. The file stays readable when the blob is
// complete.
func (s *Store) OpenPart(ctx context.Context, blob string) (imageshare.File, error) {
	folder, err := s.blobFolder(s.client.Context(ctx))
	if err != nil {
		return nil, err
	}
	names, err := filepath.Glob(filepath.Join(folder, "ingest", "*", "ref"))
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		// The file contains the namespace, a number, and the key of remotes.MakeRefKey.
		ref, err := os.ReadFile(name)
		if err == nil && strings.HasPrefix(string(ref), s.options.Namespace+"/") && strings.HasSuffix(string(ref), blob) {
			return os.Open(filepath.Join(filepath.Dir(name), "data"))
		}
	}
	return nil, fmt.Errorf("blob %s is not being written: %w", blob, errdefs.ErrNotFound)
}

// dropPart deletes what containerd has received of a blob, because it is wrong.
func (s *Store) dropPart(ctx context.Context, blob string) {
	store := s.client.ContentStore()
	parts, err := store.ListStatuses(ctx)
	for _, part := range parts {
		if strings.HasSuffix(part.Ref, blob) {
			err = errors.Join(err, store.Abort(ctx, part.Ref))
		}
	}
	if err != nil {
		s.logger.Warn("cannot delete the wrong content of a part of an image", "blob", blob, "error", err)
	}
}
