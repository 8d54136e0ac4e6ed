package registryclient

import (
	"bytes"
	"context"
	"fmt"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// created is the annotation with the time when an image was built. Indexes of buildx and of
// Docker's official images have it, so that no further request is needed.
const created = "org.opencontainers.image.created"

// Build describes a build of an image.
type Build struct {
	// Platforms are the same as in Image.
	Platforms []string
	// Manifests contains the digest of the manifest of each platform. If a platform has several
	// manifests, such as for two compressions, their digests are separated by commas.
	Manifests map[string]string
	// At is when the image was built. It is zero if the image does not contain the time.
	At time.Time
}

// Describe returns the platforms of the image with a digest, and when it was built. Docker Hub counts
// this as a pull.
func (r *Repository) Describe(ctx context.Context, digest string) (build Build, err error) {
	err = r.eachHost(ctx, r.patience.ask, func(ctx context.Context, p *remote.Puller) error {
		manifest, err := p.Get(ctx, r.name.Digest(digest))
		if err != nil {
			return err
		}
		at, err := builtAt(manifest)
		if err != nil {
			return fmt.Errorf("read when the image was built: %w", err)
		}
		build.Platforms, build.Manifests = platformsOf(manifest)
		build.At = at
		return nil
	})
	return build, err
}

// builtAt returns when an image was built, from the annotations of its index, or else from the
// configuration of its first platform.
func builtAt(manifest *remote.Descriptor) (time.Time, error) {
	if manifest.MediaType.IsIndex() {
		index, err := v1.ParseIndexManifest(bytes.NewReader(manifest.Manifest))
		if err != nil {
			return time.Time{}, err
		}
		annotations := []map[string]string{index.Annotations}
		var first *v1.Descriptor
		for i, part := range index.Manifests {
			if part.Platform == nil || part.Platform.OS != "unknown" {
				annotations = append(annotations, part.Annotations)
				if first == nil {
					first = &index.Manifests[i]
				}
			}
		}
		for _, a := range annotations {
			if at, err := time.Parse(time.RFC3339, a[created]); err == nil {
				return plausible(at), nil
			}
		}
		if first == nil {
			return time.Time{}, nil
		}
		whole, err := manifest.ImageIndex()
		if err != nil {
			return time.Time{}, err
		}
		image, err := whole.Image(first.Digest)
		if err != nil {
			return time.Time{}, err
		}
		return configuredAt(image)
	}
	image, err := manifest.Image()
	if err != nil {
		return time.Time{}, err
	}
	return configuredAt(image)
}

func configuredAt(image v1.Image) (time.Time, error) {
	config, err := image.ConfigFile()
	if err != nil {
		return time.Time{}, err
	}
	return plausible(config.Created.Time), nil
}

// plausible returns the zero time for the times that reproducible builds contain, such as 1970 or
// 1980.
func plausible(at time.Time) time.Time {
	if at.Year() < 2013 { // the first release of Docker
		return time.Time{}
	}
	return at
}
