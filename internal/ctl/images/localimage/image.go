package localimage

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// Cluster says what need not be sent, because the cluster already has it.
type Cluster interface {
	// Layer returns the form in which the cluster has a layer, by the digest of its uncompressed content.
	// It returns nil if the cluster does not have the layer.
	Layer(ctx context.Context, diffID v1.Hash) (*v1.Descriptor, error)
	// Has reports whether the cluster has a blob.
	Has(ctx context.Context, digest v1.Hash) (bool, error)
}

// Image is an image in the form in which registries store it.
type Image struct {
	// Manifests contains the image's manifest or index at the end. An index follows the manifests that it
	// lists.
	Manifests []Manifest
	// LostHealthCheck is set if the image was built with HEALTHCHECK, but does not have it.
	LostHealthCheck bool
	// Blobs contains the configurations and layers, each only once.
	Blobs []Blob
	// Layers contains the layers by the digest of their uncompressed content.
	Layers map[v1.Hash]v1.Descriptor
	// Platforms contains the platforms for which the image exists.
	Platforms []v1.Platform
}

// Digest returns the digest of the image.
func (i *Image) Digest() v1.Hash { return i.Manifests[len(i.Manifests)-1].Digest }

// Manifest is a manifest or an index.
type Manifest struct {
	v1.Descriptor
	Content []byte
}

// Blob is a configuration or a layer.
type Blob struct {
	v1.Descriptor
	// Open returns the content from an offset. It is nil if the cluster has the blob.
	Open func(ctx context.Context, from int64) (io.ReadCloser, error)
}

// ErrNoImage means that a file contains no image, or not the one that was requested.
var ErrNoImage = errors.New("no such image")

// builder converts files to an Image.
type builder struct {
	files   files
	scratch *scratch
	cluster Cluster
	image   Image
	layers  map[v1.Hash]v1.Descriptor
}

// build returns the image with the given name from files. The name may be empty if there is only one
// image.
func build(ctx context.Context, all files, s *scratch, cluster Cluster, name string) (*Image, error) {
	b := &builder{files: all, scratch: s, cluster: cluster, layers: map[v1.Hash]v1.Descriptor{}}
	root, found, err := b.root(ctx, name)
	if err != nil {
		return nil, err
	}
	if found {
		if _, err = b.add(ctx, root); err == nil {
			b.image.Layers = b.layers
			return &b.image, nil
		}
		// Docker 25 writes manifests without layers. Its other list, manifest.json, is complete.
		if !errors.Is(err, errIncomplete) || all["manifest.json"] == nil {
			return nil, err
		}
		b.image = Image{}
	}
	saved, err := b.saved(ctx, name)
	if err != nil {
		return nil, err
	}
	err = b.addSaved(ctx, saved)
	b.image.Layers = b.layers
	return &b.image, err
}

// These annotations of an index contain the names of images. The first one is that of containerd,
// Docker and BuildKit, and contains the full name. The second one is that of the OCI image layout.
const (
	fullNameAnnotation = "io.containerd.image.name"
	refNameAnnotation  = "org.opencontainers.image.ref.name"
)

// root returns the descriptor of an image in index.json.
func (b *builder) root(ctx context.Context, name string) (root v1.Descriptor, found bool, err error) {
	if b.files["index.json"] == nil {
		return root, false, nil
	}
	content, err := b.files.read(ctx, "index.json")
	if err != nil {
		return root, false, err
	}
	index, err := v1.ParseIndexManifest(bytes.NewReader(content))
	if err != nil {
		return root, false, fmt.Errorf("index.json: %w", err)
	}
	images := distinct(index.Manifests)
	if len(images) == 1 {
		return images[0], true, nil
	}
	var names []string
	for _, m := range index.Manifests {
		full, short := m.Annotations[fullNameAnnotation], m.Annotations[refNameAnnotation]
		if name != "" && (sameName(full, name) || sameName(short, name)) {
			return m, true, nil
		}
		if full != "" || short != "" {
			names = append(names, firstOf(full, short))
		}
	}
	if len(images) > 1 && names == nil { // the manifests are the platforms of one image
		digest, size, err := v1.SHA256(bytes.NewReader(content))
		b.files[blobPath(digest)] = inMemory(content)
		return v1.Descriptor{MediaType: types.OCIImageIndex, Digest: digest, Size: size}, true, err
	}
	return root, false, noImage(name, names)
}

// distinct returns the descriptors without those that repeat a digest.
func distinct(all []v1.Descriptor) (images []v1.Descriptor) {
	for _, m := range all {
		if !slices.ContainsFunc(images, func(other v1.Descriptor) bool { return other.Digest == m.Digest }) {
			images = append(images, m)
		}
	}
	return images
}

func firstOf(full, short string) string {
	if full != "" {
		return full
	}
	return short
}

func noImage(name string, names []string) error {
	switch {
	case len(names) == 0:
		return ErrNoImage
	case name == "":
		return fmt.Errorf("%w: name one of %s", ErrNoImage, strings.Join(names, ", "))
	}
	return fmt.Errorf("%w: there are %s", ErrNoImage, strings.Join(names, ", "))
}

// errIncomplete means that files which an image needs are missing.
var errIncomplete = errors.New("the image is incomplete")

// add adds a manifest or an index, and everything that it names. It returns the new descriptor, which
// differs from the given one if layers had to be compressed.
func (b *builder) add(ctx context.Context, d v1.Descriptor) (v1.Descriptor, error) {
	content, err := b.files.read(ctx, blobPath(d.Digest))
	if errors.Is(err, fs.ErrNotExist) {
		return d, fmt.Errorf("%w: it has no manifest %s", errIncomplete, d.Digest)
	}
	if err != nil {
		return d, err
	}
	if digest, _, err := v1.SHA256(bytes.NewReader(content)); err != nil || digest != d.Digest {
		return d, errors.Join(err, fmt.Errorf("the file is damaged: the digest of a manifest is %s, not %s", digest, d.Digest))
	}
	var kind struct {
		MediaType types.MediaType `json:"mediaType"`
		Manifests []struct{}      `json:"manifests"`
	}
	if err := json.Unmarshal(content, &kind); err != nil {
		return d, fmt.Errorf("the manifest %s: %w", d.Digest, err)
	}
	if kind.MediaType != "" { // older OCI manifests do not contain it
		d.MediaType = kind.MediaType
	}
	if d.MediaType.IsIndex() || kind.Manifests != nil {
		return b.addIndex(ctx, d, content)
	}
	return b.addImage(ctx, d, content)
}

// addIndex adds an index. If the machine has the image only for some of the platforms in the index, the
// result contains only these: Docker and containerd usually pull an image for one platform.
func (b *builder) addIndex(ctx context.Context, d v1.Descriptor, content []byte) (v1.Descriptor, error) {
	index, err := v1.ParseIndexManifest(bytes.NewReader(content))
	if err != nil {
		return d, fmt.Errorf("the index %s: %w", d.Digest, err)
	}
	before := b.image
	parts, missing, err := b.addParts(ctx, index.Manifests)
	if err != nil {
		return d, err
	}
	changed := missing != nil
	for i := range parts {
		changed = changed || parts[i].Digest != index.Manifests[i].Digest
	}
	if changed {
		// Add only what the machine has. Leave out attestations: they describe manifests that may not be
		// there, or have another digest now.
		b.image = before
		left := slices.DeleteFunc(slices.Clone(index.Manifests), func(part v1.Descriptor) bool {
			return part.Platform != nil && part.Platform.OS == "unknown" || missing[part.Digest] != nil
		})
		parts, _, err = b.addParts(ctx, left)
		switch {
		case err != nil:
			return d, err
		case len(parts) == 0:
			return d, errors.Join(append([]error{errIncomplete}, slices.Collect(maps.Values(missing))...)...)
		case len(parts) == 1:
			return parts[0], nil
		}
		index.Manifests = parts
		if content, err = json.Marshal(index); err != nil {
			return d, err
		}
	}
	return b.addManifest(d, content)
}

// addParts adds the manifests in an index. It returns the new descriptors of the complete ones, and the
// reasons why the others are incomplete.
func (b *builder) addParts(ctx context.Context, all []v1.Descriptor) (added []v1.Descriptor, missing map[v1.Hash]error, err error) {
	for _, part := range all {
		before := b.image
		d, err := b.add(ctx, part)
		switch {
		case errors.Is(err, errIncomplete):
			b.image = before
			if missing == nil {
				missing = map[v1.Hash]error{}
			}
			missing[part.Digest] = err
		case err != nil:
			return nil, nil, err
		default:
			added = append(added, d)
		}
	}
	return added, missing, nil
}

// addManifest adds the content of a manifest or an index after everything that it names.
func (b *builder) addManifest(d v1.Descriptor, content []byte) (v1.Descriptor, error) {
	digest, size, err := v1.SHA256(bytes.NewReader(content))
	if err != nil {
		return d, err
	}
	d.Digest, d.Size = digest, size
	d.Annotations = nil // these are the names that the image has on this machine
	if !slices.ContainsFunc(b.image.Manifests, func(m Manifest) bool { return m.Digest == digest }) {
		b.image.Manifests = append(b.image.Manifests, Manifest{Descriptor: d, Content: content})
	}
	return d, nil
}

// addImage adds the manifest of one platform.
func (b *builder) addImage(ctx context.Context, d v1.Descriptor, content []byte) (v1.Descriptor, error) {
	manifest, err := v1.ParseManifest(bytes.NewReader(content))
	if err != nil {
		return d, fmt.Errorf("the manifest %s: %w", d.Digest, err)
	}
	if manifest.SchemaVersion != 2 {
		return d, fmt.Errorf("the manifest %s has the old format %d, which nodes cannot run: build the image again", d.Digest, manifest.SchemaVersion)
	}
	diffIDs, err := b.addConfig(ctx, manifest.Config, blobPath(manifest.Config.Digest))
	if err != nil {
		return d, err
	}
	if len(diffIDs) != len(manifest.Layers) && manifest.Config.MediaType.IsConfig() {
		return d, fmt.Errorf("%w: its manifest has %d layers, but its configuration %d", errIncomplete, len(manifest.Layers), len(diffIDs))
	}
	changed := false
	for i, described := range manifest.Layers {
		added := described
		if !described.MediaType.IsLayer() || len(diffIDs) == 0 { // such as an attestation
			err = b.addBlob(described, b.files[blobPath(described.Digest)])
		} else {
			added, err = b.addLayer(ctx, blobPath(described.Digest), &described, diffIDs[i])
		}
		if err != nil {
			return d, err
		}
		changed = changed || added.Digest != described.Digest
		manifest.Layers[i] = added
	}
	if changed {
		d.MediaType = types.OCIManifestSchema1
		manifest.MediaType, manifest.Config.MediaType = types.OCIManifestSchema1, types.OCIConfigJSON
		if content, err = json.Marshal(manifest); err != nil {
			return d, err
		}
	}
	return b.addManifest(d, content)
}

// healthCheckStep matches the instruction HEALTHCHECK and its first word in the history of an image, as
// buildah and BuildKit write it.
var healthCheckStep = regexp.MustCompile(`^(?:/bin/sh -c #\(nop\) +)?HEALTHCHECK (\S+)`)

// addConfig adds a configuration, and returns the digests of the uncompressed layers.
func (b *builder) addConfig(ctx context.Context, d v1.Descriptor, name string) (diffIDs []v1.Hash, err error) {
	content, err := b.files.read(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: it has no configuration", errIncomplete)
	}
	if err != nil {
		return nil, err
	}
	var config struct {
		v1.Platform

		RootFS struct {
			DiffIDs []v1.Hash `json:"diff_ids"`
		} `json:"rootfs"`
		Config  struct{ Healthcheck *struct{} }
		History []struct {
			CreatedBy string `json:"created_by"`
		}
	}
	if err := json.Unmarshal(content, &config); err != nil {
		return nil, fmt.Errorf("the configuration %s: %w", d.Digest, err)
	}
	if config.OS != "" && config.OS != "unknown" && !slices.ContainsFunc(b.image.Platforms, config.Equals) { // attestations have unknown
		b.image.Platforms = append(b.image.Platforms, config.Platform)
	}
	for _, step := range config.History {
		if match := healthCheckStep.FindStringSubmatch(step.CreatedBy); match != nil {
			b.image.LostHealthCheck = config.Config.Healthcheck == nil && !strings.Contains(match[1], "NONE")
		}
	}
	return config.RootFS.DiffIDs, b.addBlob(d, inMemory(content))
}

func (b *builder) addBlob(d v1.Descriptor, content *file) error {
	if slices.ContainsFunc(b.image.Blobs, func(other Blob) bool { return other.Digest == d.Digest }) {
		return nil
	}
	if content == nil {
		return fmt.Errorf("%w: it has no blob %s", errIncomplete, d.Digest)
	}
	b.image.Blobs = append(b.image.Blobs, Blob{Descriptor: d, Open: content.open})
	return nil
}

// addLayer adds the layer in a file. The descriptor is nil if it is not known. The result describes the
// compressed layer.
func (b *builder) addLayer(ctx context.Context, name string, d *v1.Descriptor, diffID v1.Hash) (v1.Descriptor, error) {
	added, err := b.compressed(ctx, name, d, diffID)
	if err == nil {
		b.layers[diffID] = v1.Descriptor{MediaType: added.MediaType, Digest: added.Digest, Size: added.Size}
	}
	return added, err
}

// compressed adds the blob of a layer. If the layer is not compressed, it compresses the layer first.
func (b *builder) compressed(ctx context.Context, name string, d *v1.Descriptor, diffID v1.Hash) (v1.Descriptor, error) {
	found := b.files[name]
	if found == nil {
		return v1.Descriptor{}, fmt.Errorf("%w: it has no layer %s", errIncomplete, path.Base(name))
	}
	if found.layer == nil && found.open == nil { // the cluster has the blob
		return *d, b.addBlob(*d, found)
	}
	if found.layer == nil {
		kind, err := found.format(ctx)
		if err != nil {
			return v1.Descriptor{}, err
		}
		if kind != plain {
			if d == nil {
				if d, err = describe(ctx, found, kind); err != nil {
					return v1.Descriptor{}, err
				}
			}
			return *d, b.addBlob(*d, found)
		}
		has, err := b.cluster.Layer(ctx, diffID)
		if err != nil {
			return v1.Descriptor{}, err
		}
		if has != nil {
			found.layer = &layer{Descriptor: *has, diffID: diffID}
		} else if found.layer, err = b.compress(ctx, found); err != nil {
			return v1.Descriptor{}, err
		}
	}
	if found.layer.diffID != diffID {
		return v1.Descriptor{}, fmt.Errorf("the file is damaged: the digest of a layer is %s, not %s", found.layer.diffID, diffID)
	}
	content := found.layer.content
	if content == nil {
		content = &file{}
	}
	return found.layer.Descriptor, b.addBlob(found.layer.Descriptor, content)
}

// compress compresses the layer in a file.
func (b *builder) compress(ctx context.Context, f *file) (*layer, error) {
	content, err := f.open(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	return b.scratch.compress(ctx, content)
}

// format returns how the content is compressed.
func (f *file) format(ctx context.Context) (format, error) {
	content, err := f.open(ctx, 0)
	if err != nil {
		return unknown, err
	}
	defer content.Close()
	head := make([]byte, headBytes)
	n, err := io.ReadFull(content, head)
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		err = nil
	}
	return formatOf(head[:n]), err
}

// describe returns the descriptor of a compressed layer.
func describe(ctx context.Context, f *file, kind format) (*v1.Descriptor, error) {
	digest, err := digestOf(ctx, f)
	d := &v1.Descriptor{MediaType: types.OCILayer, Digest: digest, Size: f.size}
	if kind == zstandard {
		d.MediaType = types.OCILayerZStd
	}
	return d, err
}

// savedImage is an item of manifest.json in an archive of `docker save`.
type savedImage struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// saved returns the image with the given name in manifest.json.
func (b *builder) saved(ctx context.Context, name string) (savedImage, error) {
	content, err := b.files.read(ctx, "manifest.json")
	if errors.Is(err, fs.ErrNotExist) {
		return savedImage{}, fmt.Errorf("%w: it is neither an OCI image layout nor an archive of `docker save`", ErrNoImage)
	}
	if err != nil {
		return savedImage{}, err
	}
	var all []savedImage
	if err := json.Unmarshal(content, &all); err != nil {
		return savedImage{}, fmt.Errorf("manifest.json: %w", err)
	}
	if len(all) == 1 {
		return all[0], nil
	}
	var names []string
	for _, image := range all {
		if name != "" && slices.ContainsFunc(image.RepoTags, func(tag string) bool { return sameName(tag, name) }) {
			return image, nil
		}
		names = append(names, image.RepoTags...)
	}
	return savedImage{}, noImage(name, names)
}

// addSaved adds an image that has no manifest.
func (b *builder) addSaved(ctx context.Context, saved savedImage) error {
	config := path.Clean(saved.Config)
	content, err := b.files.read(ctx, config)
	if err != nil {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	digest, size, err := v1.SHA256(bytes.NewReader(content))
	if err != nil {
		return err
	}
	manifest := v1.Manifest{
		SchemaVersion: 2, MediaType: types.OCIManifestSchema1,
		Config: v1.Descriptor{MediaType: types.OCIConfigJSON, Digest: digest, Size: size},
	}
	diffIDs, err := b.addConfig(ctx, manifest.Config, config)
	if err != nil {
		return err
	}
	if len(diffIDs) != len(saved.Layers) {
		return fmt.Errorf("%w: it has %d layers, but its configuration %d", errIncomplete, len(saved.Layers), len(diffIDs))
	}
	for i, name := range saved.Layers {
		added, err := b.addLayer(ctx, path.Clean(name), nil, diffIDs[i])
		if err != nil {
			return err
		}
		manifest.Layers = append(manifest.Layers, added)
	}
	if content, err = json.Marshal(manifest); err != nil {
		return err
	}
	_, err = b.addManifest(v1.Descriptor{MediaType: types.OCIManifestSchema1}, content)
	return err
}

// joined returns the image of a source that Join has made.
func (s *Source) joined(ctx context.Context, cluster Cluster, progress func(read int64)) (*Image, error) {
	all := &Image{Layers: map[v1.Hash]v1.Descriptor{}}
	index := v1.IndexManifest{SchemaVersion: 2, MediaType: types.OCIImageIndex}
	var before int64 // what was read of the earlier parts
	for _, part := range s.parts {
		var read int64
		image, err := part.Image(ctx, cluster, func(n int64) {
			read = n
			progress(before + n)
		})
		if err != nil {
			return nil, err
		}
		before += read
		last := image.Manifests[len(image.Manifests)-1]
		if last.MediaType.IsIndex() || len(image.Platforms) != 1 {
			return nil, fmt.Errorf("the image %s exists for %d platforms instead of one", part.Name, len(image.Platforms))
		}
		d := last.Descriptor
		d.Platform = &image.Platforms[0]
		index.Manifests = append(index.Manifests, d)
		all.Manifests = append(all.Manifests, last)
		for _, blob := range image.Blobs {
			if !slices.ContainsFunc(all.Blobs, func(other Blob) bool { return other.Digest == blob.Digest }) {
				all.Blobs = append(all.Blobs, blob)
			}
		}
		maps.Copy(all.Layers, image.Layers)
		all.Platforms = append(all.Platforms, image.Platforms...)
	}
	content, err := json.Marshal(index)
	if err != nil {
		return nil, err
	}
	digest, size, err := v1.SHA256(bytes.NewReader(content))
	all.Manifests = append(all.Manifests, Manifest{v1.Descriptor{MediaType: index.MediaType, Digest: digest, Size: size}, content})
	return all, err
}
