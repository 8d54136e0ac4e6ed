package pull

import (
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cuemby/warren/internal/agent/images/imageshare"
	"github.com/cuemby/warren/internal/inputlimit"
)

// nodesResolver is a resolver that gets images from other nodes if possible, and else from the registry.
type nodesResolver struct {
	remotes.Resolver
	transfer *Transfer
}

// Resolve returns the full name and the description of an image. It asks the registry only if the name
// contains no digest, or if no node has the image.
func (r nodesResolver) Resolve(ctx context.Context, ref string) (name string, found imagespec.Descriptor, err error) {
	pinned := digestOf(ref)
	if pinned == "" {
		if name, found, err = r.Resolver.Resolve(ctx, ref); err == nil {
			r.transfer.share(ctx, ref, found.Digest)
		}
		return name, found, err
	}
	if found, here := r.transfer.stored(ctx, pinned); here {
		r.transfer.share(ctx, ref, pinned)
		return ref, found, nil
	}
	name = ref
	manifest, err := r.transfer.share(ctx, ref, pinned).Describe(ctx, pinned.String(), MaxDescriptionBytes, func(ctx context.Context) ([]byte, error) {
		if name, found, err = r.Resolver.Resolve(ctx, ref); err != nil {
			return nil, err
		}
		return r.fetchAll(ctx, name, found)
	})
	if err != nil || found.MediaType != "" {
		return name, found, err
	}
	if found, err = describe(pinned, manifest); err != nil { // perhaps an old format that only a registry describes
		return r.Resolver.Resolve(ctx, ref)
	}
	return name, found, nil
}

// digestOf returns the digest in the name of an image, or an empty string.
func digestOf(ref string) digest.Digest {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return ""
	}
	if pinned, is := named.(reference.Digested); is {
		return pinned.Digest()
	}
	return ""
}

// fetchAll returns a manifest from the registry.
func (r nodesResolver) fetchAll(ctx context.Context, name string, manifest imagespec.Descriptor) ([]byte, error) {
	if err := CheckDescription(manifest); err != nil {
		return nil, err
	}
	fetcher, err := r.Resolver.Fetcher(ctx, name)
	if err != nil {
		return nil, err
	}
	body, err := fetcher.Fetch(ctx, manifest)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(io.LimitReader(body, MaxDescriptionBytes))
}

// Fetcher returns a fetcher that gets the parts of an image from other nodes or from the registry.
func (r nodesResolver) Fetcher(ctx context.Context, ref string) (remotes.Fetcher, error) {
	registry, err := r.Resolver.Fetcher(ctx, ref)
	if err != nil {
		return nil, err
	}
	r.transfer.mu.Lock()
	shared := r.transfer.shared
	r.transfer.mu.Unlock()
	if shared == nil {
		return registry, nil
	}
	return remotes.FetcherFunc(func(ctx context.Context, part imagespec.Descriptor) (io.ReadCloser, error) {
		return shared.Fetch(ctx, part.Digest.String(), part.Size, func(ctx context.Context) (io.ReadCloser, error) { return registry.Fetch(ctx, part) })
	}), nil
}

// share starts to get the image from other nodes. All tries of a Transfer use the same imageshare.Pull.
func (t *Transfer) share(ctx context.Context, ref string, image digest.Digest) *imageshare.Pull {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.shared == nil {
		t.shared = t.client.Share.Begin(ctx, ref, image.String())
	}
	return t.shared
}

// stored returns the description of a manifest that is already on this node, for example after an
// interrupted pull.
func (t *Transfer) stored(ctx context.Context, manifest digest.Digest) (imagespec.Descriptor, bool) {
	store, can := t.store.(content.Provider)
	if !can {
		return imagespec.Descriptor{}, false
	}
	info, err := t.store.Info(ctx, manifest)
	if err != nil || info.Size > MaxDescriptionBytes {
		return imagespec.Descriptor{}, false
	}
	blob, err := content.ReadBlob(ctx, store, imagespec.Descriptor{Digest: manifest, Size: info.Size})
	if err != nil {
		return imagespec.Descriptor{}, false
	}
	found, err := describe(manifest, blob)
	return found, err == nil
}

// describe returns the description of a manifest or an index. Registries send the type in a header, but
// other nodes know only the content. Docker's formats always contain their type. In the OCI's formats, it
// is optional (image-spec, manifest.md and image-index.md).
func describe(digest digest.Digest, manifest []byte) (imagespec.Descriptor, error) {
	var content struct {
		MediaType string                 `json:"mediaType"`
		Manifests []imagespec.Descriptor `json:"manifests"`
		Config    *imagespec.Descriptor  `json:"config"`
	}
	if err := inputlimit.CheckJSON(manifest, Description); err != nil {
		return imagespec.Descriptor{}, err
	}
	if err := json.Unmarshal(manifest, &content); err != nil {
		return imagespec.Descriptor{}, err
	}
	found := imagespec.Descriptor{MediaType: content.MediaType, Digest: digest, Size: int64(len(manifest))}
	switch {
	case images.IsManifestType(found.MediaType), images.IsIndexType(found.MediaType):
	case found.MediaType == "" && content.Manifests != nil:
		found.MediaType = imagespec.MediaTypeImageIndex
	case found.MediaType == "" && content.Config != nil:
		found.MediaType = imagespec.MediaTypeImageManifest
	default:
		return imagespec.Descriptor{}, errors.New("this is not the manifest of an image")
	}
	return found, nil
}
