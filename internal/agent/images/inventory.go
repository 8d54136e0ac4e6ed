package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cuemby/warren/internal/inputlimit"
)

// Labels of images in containerd.
const (
	labelPulled      = "warren.pulled"       // pulled by an agent for a task
	labelUnusedSince = "warren.unused-since" // when it was first noticed that no task uses it
	labelCopy        = "warren.copy"         // the managers want the node to keep it
	labelConfirmed   = "warren.confirmed"    // the name is a tag, and the registry had this image under it
	labelPushedAt    = "warren.pushed-at"    // when a user pushed it, until the managers decide about its copies
)

// LabelDigest is the label of a container that has the digest of its image.
const LabelDigest = "warren.image.digest"

// newPushTime is how long a node keeps an image that a user has pushed to it, if the managers do not
// ask for this. Usually they do within a second, and a new leader after ten seconds.
const newPushTime = 10 * time.Minute

// StoredImage is an image on this node, with all its names.
type StoredImage struct {
	Digest string
	Names  []string
	// Pulled is set if an agent pulled the image for a task.
	Pulled bool
	// Copy is set if the managers want the node to keep the image, although perhaps no task needs it.
	Copy bool
	// JustPushed is set if a user has pushed the image to this node, and the managers have not yet decided
	// which nodes keep it. The node may have the only copy.
	JustPushed bool
	// UnusedSince is the time that NoteUnused has recorded, or zero if the image is in use.
	UnusedSince time.Time
	// Pieces has the sizes in bytes of the image's blobs and unpacked layers, by name. Images can
	// share pieces.
	Pieces map[string]int64

	target imagespec.Descriptor
}

// Bytes returns the size of all pieces.
func (i StoredImage) Bytes() (sum int64) {
	for _, size := range i.Pieces {
		sum += size
	}
	return sum
}

// FullName returns the full name of an image, such as docker.io/library/nginx:latest for nginx. It
// returns an invalid name unchanged.
func FullName(image string) string {
	named, err := reference.ParseDockerRef(image)
	if err != nil {
		return image
	}
	return named.String()
}

// Images returns the images on this node, sorted by name. It does not set their field Pieces.
func (s *Store) Images(ctx context.Context) ([]StoredImage, error) {
	var records []images.Image
	err := s.client.Do(ctx, func(ctx context.Context) (err error) {
		records, err = s.client.ImageService().List(ctx)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	byDigest := map[string]*StoredImage{}
	var digests []string
	for _, record := range records {
		key := record.Target.Digest.String()
		image := byDigest[key]
		if image == nil {
			image = &StoredImage{Digest: key, target: record.Target}
			byDigest[key] = image
			digests = append(digests, key)
		}
		image.Names = append(image.Names, record.Name)
		image.Pulled = image.Pulled || record.Labels[labelPulled] != ""
		image.Copy = image.Copy || record.Labels[labelCopy] != ""
		if at, err := time.Parse(time.RFC3339Nano, record.Labels[labelPushedAt]); err == nil && time.Since(at).Abs() < newPushTime {
			image.JustPushed = true
		}
		// Ignore a value that is not a time, because no agent has written it.
		if since, err := time.Parse(time.RFC3339Nano, record.Labels[labelUnusedSince]); err == nil && since.After(image.UnusedSince) {
			image.UnusedSince = since
		}
	}
	all := make([]StoredImage, 0, len(digests))
	for _, key := range digests {
		slices.Sort(byDigest[key].Names)
		all = append(all, *byDigest[key])
	}
	slices.SortFunc(all, func(a, b StoredImage) int { return cmp.Compare(a.Names[0], b.Names[0]) })
	return all, nil
}

// Measure sets the field Pieces of the images in list.
func (s *Store) Measure(ctx context.Context, list []StoredImage) error {
	err := s.client.Do(ctx, func(ctx context.Context) error {
		blobs, layers := map[digest.Digest]int64{}, map[string]int64{}
		err := s.client.ContentStore().Walk(ctx, func(info content.Info) error {
			blobs[info.Digest] = info.Size
			return nil
		})
		if err != nil {
			return err
		}
		if err := s.eachSnapshot(ctx, snapshots.KindCommitted, func(name string, bytes int64) { layers[name] = bytes }); err != nil {
			return err
		}
		for i := range list {
			list[i].Pieces = map[string]int64{}
			if err := s.pieces(ctx, list[i].target, blobs, layers, list[i].Pieces); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("measure the size of the images: %w", err)
	}
	return nil
}

// pieces looks up the sizes of a blob and of all blobs that it refers to, and stores them in the
// map `into`. It ignores blobs that are not on this node, such as those for other platforms.
func (s *Store) pieces(ctx context.Context, at imagespec.Descriptor, blobs map[digest.Digest]int64, layers map[string]int64, into map[string]int64) error {
	size, here := blobs[at.Digest]
	if !here || into[at.Digest.String()] != 0 {
		return nil
	}
	into[at.Digest.String()] = size
	if images.IsConfigType(at.MediaType) {
		return s.layers(ctx, at, layers, into)
	}
	children, err := images.Children(ctx, s.client.ContentStore(), at)
	if errdefs.IsNotFound(err) { // removed a moment ago
		return nil
	}
	if err != nil {
		return err
	}
	for _, child := range children {
		if err := s.pieces(ctx, child, blobs, layers, into); err != nil {
			return err
		}
	}
	return nil
}

// layers stores the sizes of an image's unpacked layers in the map `into`. The parameter `config`
// refers to the image's configuration, which contains the names of the layers.
func (s *Store) layers(ctx context.Context, config imagespec.Descriptor, layers, into map[string]int64) error {
	blob, err := content.ReadBlob(ctx, s.client.ContentStore(), config)
	if errdefs.IsNotFound(err) || errors.Is(err, inputlimit.ErrTooLarge) { // such an image is never unpacked
		return nil
	}
	if err != nil {
		return err
	}
	var whole imagespec.Image
	if err := json.Unmarshal(blob, &whole); err != nil {
		return nil //nolint:nilerr // not the configuration of an image: it has no layers
	}
	for _, id := range identity.ChainIDs(whole.RootFS.DiffIDs) {
		chain := id.String()
		if size, here := layers[chain]; here {
			into["layer "+chain] = size
		}
	}
	return nil
}

// eachSnapshot calls the function `tell` with the name and size of each snapshot of the given kind.
func (s *Store) eachSnapshot(ctx context.Context, kind snapshots.Kind, tell func(name string, bytes int64)) error {
	snapshotter := s.client.SnapshotService(s.options.Snapshotter)
	var names []string
	err := snapshotter.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		if info.Kind == kind {
			names = append(names, info.Name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, name := range names {
		usage, err := snapshotter.Usage(ctx, name)
		if errdefs.IsNotFound(err) {
			continue // removed a moment ago
		}
		if err != nil {
			return err
		}
		tell(name, usage.Size)
	}
	return nil
}

// Written returns the number of containers, and how many bytes they have written to their root file
// systems.
func (s *Store) Written(ctx context.Context) (containers int, bytes int64, err error) {
	err = s.client.Do(ctx, func(ctx context.Context) error {
		containers, bytes = 0, 0
		return s.eachSnapshot(ctx, snapshots.KindActive, func(_ string, size int64) {
			containers++
			bytes += size
		})
	})
	if err != nil {
		return 0, 0, fmt.Errorf("measure how much data the containers have written: %w", err)
	}
	return containers, bytes, nil
}

// ContainersImages returns the digests and names of the images of all containers, running or not.
func (s *Store) ContainersImages(ctx context.Context) (map[string]bool, error) {
	used := map[string]bool{}
	err := s.client.Do(ctx, func(ctx context.Context) error {
		records, err := s.client.ContainerService().List(ctx)
		for _, record := range records {
			used[record.Image] = true
			used[record.Labels[LabelDigest]] = true
		}
		return err
	})
	delete(used, "")
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	return used, nil
}

// NoteUnused records since when no task uses an image. The zero time means that a task uses the
// image.
func (s *Store) NoteUnused(ctx context.Context, image StoredImage, since time.Time) error {
	value := ""
	if !since.IsZero() {
		value = since.UTC().Format(time.RFC3339Nano)
	}
	return s.label(ctx, image, labelUnusedSince, value)
}

// NoteCopy records whether the managers want the node to keep an image.
func (s *Store) NoteCopy(ctx context.Context, image StoredImage, keep bool) error {
	value := ""
	if keep {
		value = "true"
	}
	if err := s.label(ctx, image, labelCopy, value); err != nil || !image.JustPushed {
		return err
	}
	return s.label(ctx, image, labelPushedAt, "")
}

// label sets a label of all names of an image. An empty value removes the label.
func (s *Store) label(ctx context.Context, image StoredImage, label, value string) error {
	for _, name := range image.Names {
		err := s.client.Do(ctx, func(ctx context.Context) error {
			_, err := s.client.ImageService().Update(ctx, images.Image{Name: name, Labels: map[string]string{label: value}}, "labels."+label)
			return err
		})
		if err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("change a label of image %s: %w", name, err)
		}
	}
	return nil
}

// RemoveImages removes images. It waits until their space is freed and returns the removed images.
// The parameter `decided` is the time of the decision: images that a task has requested since then
// are kept.
func (s *Store) RemoveImages(ctx context.Context, list []StoredImage, decided time.Time) ([]StoredImage, error) {
	var removed []StoredImage
	var failed error
	s.spare.releaseIfFull()
	for _, image := range list {
		gone, err := s.removeImage(ctx, image, decided)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("remove image %s: %w", image.Names[0], err))
		} else if gone {
			removed = append(removed, image)
		}
	}
	if len(removed) > 0 {
		s.collectGarbage(ctx)
	}
	return removed, failed
}

// removeImage removes all names of an image. Existing containers keep their layers.
func (s *Store) removeImage(ctx context.Context, image StoredImage, decided time.Time) (gone bool, err error) {
	// Forget the image even if it keeps a name or has a new one by now. What is cached about the
	// image is then loaded again.
	defer s.cache.forget(image.Digest)
	for _, name := range image.Names {
		unlock, err := s.cache.lock(ctx, name)
		if err != nil {
			return false, err
		}
		wanted := s.cache.requestedSince(name, decided)
		if !wanted {
			err = s.client.Do(ctx, func(ctx context.Context) error { return s.client.ImageService().Delete(ctx, name) })
		}
		unlock()
		if wanted {
			return false, nil
		}
		if err != nil && !errdefs.IsNotFound(err) {
			return false, err
		}
	}
	return true, nil
}

// noteRequest records that a task has requested the image with this name now.
func (c *imageCache) noteRequest(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wanted[name] = time.Now()
}

// requestedSince reports whether a task has requested the image with this name since the given
// time. If not, it deletes the record of the last request.
func (c *imageCache) requestedSince(name string, since time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at, known := c.wanted[name]; known && !at.Before(since) {
		return true
	}
	delete(c.wanted, name)
	return false
}

// pulledLabels returns the labels for a further name of an image that is on the node.
func pulledLabels(image images.Image) map[string]string {
	if image.Labels[labelPulled] == "" {
		return nil
	}
	return map[string]string{labelPulled: image.Labels[labelPulled]}
}
