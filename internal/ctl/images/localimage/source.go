package localimage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// These are the stores in which Find looks for images.
const (
	Docker     = "docker"
	Podman     = "podman"
	Containerd = "containerd"
)

// Source is an image on this machine that was found, but not read yet.
type Source struct {
	// Store is Docker, Podman, Containerd, or empty for a file.
	Store string
	// Name is the name of the image in the store.
	Name string
	// ID is the digest of the image's configuration or manifest. It is empty for a file.
	ID v1.Hash
	// Created is the time when the image was built. It is zero if it is not known.
	Created time.Time
	// Size is the approximate number of bytes that must be read; 0 if it is not known.
	Size int64

	scratch scratch
	parts   []*Source // see Join
	// read returns the files of the image.
	read func(ctx context.Context, s *scratch, cluster Cluster, progress func(read int64)) (files, error)
}

// Image reads the image. Its blobs can be opened until Close. The function `progress` receives the number
// of bytes that were read from Docker or Podman.
func (s *Source) Image(ctx context.Context, cluster Cluster, progress func(read int64)) (*Image, error) {
	if s.parts != nil {
		return s.joined(ctx, cluster, progress)
	}
	all, err := s.read(ctx, &s.scratch, cluster, progress)
	if err != nil {
		return nil, err
	}
	return build(ctx, all, &s.scratch, cluster, s.Name)
}

// Close deletes the temporary files.
func (s *Source) Close() {
	for _, part := range s.parts {
		part.Close()
	}
	s.scratch.close()
}

// Join returns an image for several platforms, made of images for one platform each.
func Join(parts ...*Source) *Source {
	all := &Source{Store: parts[0].Store, Name: parts[0].Name, parts: parts}
	for _, part := range parts {
		all.Size += part.Size
	}
	return all
}

// Open returns the image in a file or a folder: an OCI image layout, or an archive of `docker save`. Both
// can be compressed with gzip or zstd. The name - stands for stdin. If the file contains several images,
// the image name selects one.
func Open(path, name string, stdin io.Reader) *Source {
	return &Source{Name: name, read: func(ctx context.Context, s *scratch, _ Cluster, _ func(int64)) (files, error) {
		return s.openFile(ctx, path, stdin)
	}}
}

// errAbsent means that a store has no image with the requested name.
var errAbsent = errors.New("no such image")

// AmbiguousError means that several stores have different images with the requested name.
type AmbiguousError struct {
	Name  string
	Found []*Source
}

// Error implements error.
func (e *AmbiguousError) Error() string {
	var in []string
	for _, s := range e.Found {
		in = append(in, fmt.Sprintf("%s (built %s)", s.Store, s.Created.Local().Format(time.DateTime)))
	}
	return fmt.Sprintf("different images have the name %s: in %s", e.Name, strings.Join(in, " and "))
}

// Find looks for an image in a store: Docker, Podman or Containerd. If the store is empty, it looks in all of
// them. It returns ErrNoImage if there is no such image, and *AmbiguousError if there are several.
func Find(ctx context.Context, name, store string) (*Source, error) {
	look := map[string]func(context.Context, string) (*Source, error){Docker: findDocker, Podman: findPodman, Containerd: findContainerd}
	if store != "" {
		found, err := look[store](ctx, name)
		if errors.Is(err, errAbsent) {
			return nil, fmt.Errorf("%s: %w in %s", name, ErrNoImage, store)
		}
		return found, err
	}
	var found []*Source
	var silent []error // the stores that do not answer
	for _, store := range []string{Docker, Podman, Containerd} {
		if store == Containerd && found != nil { // Docker itself keeps images in containerd
			break
		}
		s, err := look[store](ctx, name)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case err == nil:
			// The docker command may be connected to Podman, which then has the same image. Its own command is
			// better: the other one cannot save images with zstd layers.
			found = append(slices.DeleteFunc(found, func(other *Source) bool { return other.ID == s.ID }), s)
		case !errors.Is(err, errAbsent):
			silent = append(silent, err)
		}
	}
	switch len(found) {
	case 0:
		err := fmt.Errorf("%s: %w in Docker, Podman or containerd on this machine", name, ErrNoImage)
		for _, reason := range silent {
			err = fmt.Errorf("%w (%w)", err, reason)
		}
		return nil, err
	case 1:
		return found[0], nil
	}
	return nil, &AmbiguousError{Name: name, Found: found}
}

// sameName reports whether a name in a store or an archive is that of the requested image. Podman adds
// localhost/ to the names of images that were built without a registry.
func sameName(has, requested string) bool {
	return has != "" && normalized(has) == normalized(requested)
}

func normalized(name string) string {
	named, err := reference.ParseNormalizedNamed(strings.TrimPrefix(name, "localhost/"))
	if err != nil {
		return name
	}
	return reference.TagNameOnly(named).String()
}
