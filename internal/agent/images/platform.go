package images

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/platforms"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
)

// NodePlatform returns the platform of this machine.
func NodePlatform() imagespec.Platform { return platforms.Normalize(platforms.DefaultSpec()) }

// indexPlatforms returns the platforms in an image's index, or nil if the index cannot be read.
// unknown/unknown is not a platform: build tools store an image's attestations under this name.
func indexPlatforms(ctx context.Context, store content.Provider, index imagespec.Descriptor) (found []string) {
	if !images.IsIndexType(index.MediaType) {
		return nil
	}
	blob, err := content.ReadBlob(ctx, store, index)
	if err != nil {
		return nil
	}
	var list imagespec.Index
	if json.Unmarshal(blob, &list) != nil {
		return nil
	}
	for _, m := range list.Manifests {
		if m.Platform == nil || m.Platform.OS == "unknown" {
			continue
		}
		if name := platforms.Format(platforms.Normalize(*m.Platform)); !slices.Contains(found, name) {
			found = append(found, name)
		}
	}
	return found
}
