package images

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// A manifest contains only the compressed sizes of an image's layers. containerd stores each layer
// compressed and unpacked. An unpacked layer is not smaller than the compressed one, apart from a
// few bytes, because gzip and Zstandard store data unchanged that they cannot compress (RFC 1951,
// section 3.2.4, and RFC 8878, section 3.1.1.2). So an image that needs more than the free space,
// even if its layers do not grow, is not downloaded. If the layers grow so much that they fill the
// disk, the node remembers this, and downloads the image again only if more space is free.
const (
	// maxGrowth is the largest growth of layers that the node assumes. Even text rarely becomes
	// smaller than a tenth.
	maxGrowth = 10
	// growthTime is how long the node remembers a growth. The growth may be wrong, because another
	// program may have filled the disk during the download.
	growthTime = 10 * time.Minute
)

// growth is how much larger the unpacked layers of an image are at least than the compressed ones.
type growth struct {
	factor uint64
	until  time.Time
}

// room checks during a pull whether the disk has enough space for the image.
type room struct {
	*Store
	layers []imagespec.Descriptor
	config digest.Digest // empty while the sizes are not known
	// download and unpack are the compressed sizes of the layers that must be downloaded, and of
	// those that must be unpacked.
	download, unpack uint64
	disk             disk // before the download
}

// Handler wraps containerd's handler for the parts of an image. containerd handles first the
// manifest, then the configuration, and then the layers. So all sizes are known before the first
// layer is downloaded.
func (r *room) Handler(next images.Handler) images.Handler {
	return images.HandlerFunc(func(ctx context.Context, part imagespec.Descriptor) ([]imagespec.Descriptor, error) {
		children, err := next.Handle(ctx, part)
		switch {
		case err != nil:
		case images.IsManifestType(part.MediaType):
			r.layers = slices.DeleteFunc(slices.Clone(children), func(d imagespec.Descriptor) bool { return !images.IsLayerType(d.MediaType) })
		case images.IsConfigType(part.MediaType):
			if err = r.measure(ctx, part); err == nil {
				err = r.check(r.cache.growthOf(part.Digest))
			}
		}
		return children, err
	})
}

// measure finds out which layers are missing on this node.
func (r *room) measure(ctx context.Context, config imagespec.Descriptor) error {
	store, snapshotter := r.client.ContentStore(), r.client.SnapshotService(r.options.Snapshotter)
	blob, err := content.ReadBlob(ctx, store, config)
	if err != nil {
		return err
	}
	var whole imagespec.Image
	if err := json.Unmarshal(blob, &whole); err != nil {
		return fmt.Errorf("read the image's configuration: %w", err)
	}
	r.download, r.unpack = 0, 0
	chains := identity.ChainIDs(slices.Clone(whole.RootFS.DiffIDs))
	for n, layer := range r.layers[:min(len(r.layers), len(chains))] { // containerd refuses different numbers
		if _, err := snapshotter.Stat(ctx, chains[n].String()); err == nil {
			continue
		} else if !errdefs.IsNotFound(err) {
			return err
		}
		size := uint64(max(0, layer.Size))
		r.unpack += size
		if _, err := store.Info(ctx, layer.Digest); errdefs.IsNotFound(err) {
			// An interrupted download may have left a part of the layer.
			if part, err := store.Status(ctx, remotes.MakeRefKey(ctx, layer)); err == nil {
				size -= min(size, uint64(part.Offset))
			}
			r.download += size
		}
	}
	r.disk, err = r.findDisk(ctx)
	r.config = config.Digest
	return err
}

// check returns an error if the image does not fit on the disk.
func (r *room) check(factor uint64) error {
	need := r.unpack * factor
	if r.disk.hasContent {
		need += r.download
	}
	if r.disk.total == 0 || need <= r.disk.free {
		return nil
	}
	return &reason.Error{Reason: &warrenv1.Reason{
		Code:    warrenv1.ReasonCode_REASON_CODE_DISK_FULL,
		Details: &warrenv1.Reason_Disk{Disk: &warrenv1.DiskReason{Folder: r.disk.folder, NeededBytes: need, FreeBytes: r.disk.free}},
	}}
}

// exceeded returns the error of a pull that has filled the disk. It remembers the growth of the
// layers, so that the next pull does not fill the disk again.
func (r *room) exceeded(err error) error {
	if r.unpack == 0 {
		return err // the disk was already full
	}
	free := r.disk.free
	if r.disk.hasContent {
		free -= min(free, r.download)
	}
	factor := min(free/r.unpack+1, maxGrowth)
	r.cache.noteGrowth(r.config, factor)
	if short := r.check(factor); short != nil {
		return short
	}
	return err // another program has filled the disk
}

func (c *imageCache) growthOf(config digest.Digest) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	known, is := c.growths[config]
	if !is || time.Now().After(known.until) {
		return 1
	}
	return known.factor
}

func (c *imageCache) noteGrowth(config digest.Digest, factor uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.growths[config] = growth{factor: factor, until: time.Now().Add(growthTime)}
}

// isDiskFull reports whether a pull failed because a disk of this node is full. The disk of a
// registry can be full, too: the registry then answers with an error status.
func isDiskFull(err error) bool {
	return err != nil && reason.IsDiskFull(err.Error()) && !registryUnreachable(err)
}
