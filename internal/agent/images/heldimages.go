package images

import (
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// heldImages is the list of images that this node has completely, with their blobs.
type heldImages struct {
	stale   chan struct{} // readable when the list must be made again
	changed chan struct{} // readable when the list has changed

	mu      sync.Mutex
	known   bool
	list    []*warrenv1.HeldImage
	missing []*warrenv1.MissingImage

	// parts has what the manifests on this node refer to, by their digests. Only WatchImages uses it.
	parts map[digest.Digest]parts
}

// parts is what an index or a manifest refers to. It never changes.
type parts struct {
	children []imagespec.Descriptor
	platform string // of a manifest; empty if the manifest is not that of a program
}

func newHeldImages() *heldImages {
	h := &heldImages{stale: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
	h.poke()
	return h
}

// poke makes WatchImages update the list.
func (h *heldImages) poke() { notify(h.stale) }

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Held returns the images that this node has completely for at least one platform, and artifacts such as
// signatures that it has completely, sorted by digest. It also returns the images of SetMissing. The caller
// must not change them. The result `known` is false until WatchImages has listed the images.
func (s *Store) Held() (list []*warrenv1.HeldImage, missing []*warrenv1.MissingImage, known bool) {
	s.held.mu.Lock()
	defer s.held.mu.Unlock()
	return s.held.list, s.held.missing, s.held.known
}

// SetMissing sets the images that this node should keep but cannot get.
func (s *Store) SetMissing(missing []*warrenv1.MissingImage) {
	s.held.mu.Lock()
	s.held.missing = missing
	s.held.mu.Unlock()
	notify(s.held.changed)
}

// HeldChanged returns a channel that is readable when the result of Held has changed.
func (s *Store) HeldChanged() <-chan struct{} { return s.held.changed }

// NoteChange tells WatchImages that containerd's images may have changed.
func (s *Store) NoteChange() { s.held.poke() }

// WatchImages keeps the result of Held up to date until ctx ends. The receiver of containerd's events
// must call NoteChange.
func (s *Store) WatchImages(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.held.stale:
		}
		var list []*warrenv1.HeldImage
		err := s.client.Do(ctx, func(ctx context.Context) (err error) {
			list, err = s.listHeld(ctx)
			return err
		})
		if err != nil {
			if ctx.Err() == nil {
				s.logger.Warn("the managers do not know all changes of this node's images until the next change", "error", err)
			}
			continue
		}
		s.held.mu.Lock()
		s.held.list, s.held.known = list, true
		s.held.mu.Unlock()
		notify(s.held.changed)
	}
}

func (s *Store) listHeld(ctx context.Context) ([]*warrenv1.HeldImage, error) {
	records, err := s.client.ImageService().List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	sizes := map[digest.Digest]int64{}
	if err := s.client.ContentStore().Walk(ctx, func(info content.Info) error {
		sizes[info.Digest] = info.Size
		return nil
	}); err != nil {
		return nil, fmt.Errorf("list the parts of images: %w", err)
	}
	before := s.held.parts
	s.held.parts = make(map[digest.Digest]parts, len(before))
	held := map[digest.Digest]*warrenv1.HeldImage{}
	for _, record := range records {
		target := record.Target.Digest
		image := held[target]
		if image == nil {
			found := completeParts{sizes: sizes, blobs: map[digest.Digest]bool{}, read: func(at imagespec.Descriptor) (parts, error) { return s.readParts(ctx, at, before) }}
			if _, err := found.add(record.Target); err != nil {
				return nil, fmt.Errorf("read the description of image %s: %w", record.Name, err)
			}
			image = found.image(target)
			held[target] = image
		}
		image.Names = append(image.Names, record.Name)
	}
	list := make([]*warrenv1.HeldImage, 0, len(held))
	for _, key := range slices.Sorted(maps.Keys(held)) {
		if image := held[key]; len(image.GetPlatforms()) > 0 || image.GetWhole() {
			slices.Sort(image.Names)
			list = append(list, image)
		}
	}
	return list, nil
}

// readParts returns what an index or a manifest refers to.
func (s *Store) readParts(ctx context.Context, at imagespec.Descriptor, before map[digest.Digest]parts) (parts, error) {
	known, is := before[at.Digest]
	if !is {
		var err error
		if known.children, err = images.Children(ctx, s.client.ContentStore(), at); err != nil {
			return parts{}, err
		}
		if images.IsManifestType(at.MediaType) {
			for _, child := range known.children {
				if images.IsConfigType(child.MediaType) {
					// A manifest of something else than a program, such as a signature, has no architecture.
					if platform, err := images.ConfigPlatform(ctx, s.client.ContentStore(), child); err == nil && platform.Architecture != "" && platform.OS != "unknown" {
						known.platform = platforms.Format(platforms.Normalize(platform))
					}
				}
			}
		}
	}
	s.held.parts[at.Digest] = known
	return known, nil
}

// completeParts collects the blobs of an image that are on this node together with everything that
// they refer to.
type completeParts struct {
	sizes     map[digest.Digest]int64 // of the blobs on this node
	read      func(imagespec.Descriptor) (parts, error)
	blobs     map[digest.Digest]bool
	platforms []string
	missing   bool // a blob of the image is not on this node
}

// add adds a blob. It returns false if the blob or one of its parts is missing. An index is complete
// if it has one complete manifest.
func (c *completeParts) add(at imagespec.Descriptor) (complete bool, err error) {
	if _, here := c.sizes[at.Digest]; !here {
		c.missing = true
		return false, nil
	}
	index := images.IsIndexType(at.MediaType)
	if !index && !images.IsManifestType(at.MediaType) {
		c.blobs[at.Digest] = true
		return true, nil
	}
	p, err := c.read(at)
	if errdefs.IsUnavailable(err) || errdefs.IsCanceled(err) {
		return false, err
	}
	if err != nil {
		c.missing = true
		return false, nil //nolint:nilerr // removed a moment ago, or not the description of an image
	}
	if !index {
		for _, child := range p.children {
			if _, here := c.sizes[child.Digest]; !here {
				c.missing = true
				return false, nil
			}
		}
		if p.platform != "" && !slices.Contains(c.platforms, p.platform) {
			c.platforms = append(c.platforms, p.platform)
		}
	}
	complete = !index
	for _, child := range p.children {
		whole, err := c.add(child)
		if err != nil {
			return false, err
		}
		complete = complete || whole
	}
	if complete {
		c.blobs[at.Digest] = true
	}
	return complete, nil
}

// image returns the report about the image, without its names.
func (c *completeParts) image(target digest.Digest) *warrenv1.HeldImage {
	image := &warrenv1.HeldImage{Digest: target.String(), Platforms: c.platforms, Whole: !c.missing}
	for _, blob := range slices.Sorted(maps.Keys(c.blobs)) {
		image.SizeBytes += uint64(c.sizes[blob])
		if sum, err := hex.DecodeString(blob.Encoded()); err == nil && blob.Algorithm() == digest.SHA256 {
			image.Blobs = append(image.Blobs, sum...)
		}
	}
	return image
}
