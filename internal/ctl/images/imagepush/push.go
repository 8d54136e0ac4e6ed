package imagepush

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/distribution/reference"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/ctl/images/localimage"
)

const (
	// parallel is how many blobs are sent at the same time.
	parallel = 4
	// lookups is how many small requests are sent at the same time.
	lookups = 8
	// otherTags is how many other tags of the repository are searched for layers that the cluster has.
	otherTags = 8
)

// ErrUnsupported means that the managers do not speak the registry protocol.
var ErrUnsupported = errors.New("the managers cannot receive images: upgrade them first")

// Pusher sends images to one cluster. It remembers which layers the cluster has, so that several images
// with the same layers need only one copy. Its methods must not be called at the same time.
type Pusher struct {
	http   *http.Client
	base   *url.URL
	layers map[v1.Hash]known // by the digest of the uncompressed layer
	pinged bool
}

// known is a layer that the cluster has in some repository.
type known struct {
	v1.Descriptor
	repository string
}

// New returns a Pusher for the managers that the transport reaches. The base is an address without a path.
func New(transport http.RoundTripper, base *url.URL) *Pusher {
	return &Pusher{http: &http.Client{Transport: transport}, base: base, layers: map[v1.Hash]known{}}
}

// Result is what a push has done.
type Result struct {
	// Name is the full name with the tag, such as docker.io/library/shop:4.
	Name   string
	Digest v1.Hash
	// Platforms are the platforms for which the image exists, such as linux/arm64/v8.
	Platforms []string
	// Size is the size of all blobs, and Sent the size of those that the cluster did not have.
	Size, Sent int64
	// Unchanged reports whether the cluster already had this image under this name.
	Unchanged bool
	// LostHealthCheck is the same as in localimage.Image. It is not set if the image was not read again.
	LostHealthCheck bool
}

// Progress receives the progress of a push.
type Progress interface {
	// Read receives how many bytes were read from Docker or Podman.
	Read(read, total int64)
	// Sent receives how many of the missing bytes the cluster has received.
	Sent(sent, total int64)
}

// Push sends an image to the cluster under a name (NAME[:TAG]).
func (p *Pusher) Push(ctx context.Context, source *localimage.Source, name string, progress Progress) (*Result, error) {
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return nil, fmt.Errorf("%q is not the name of an image: %w", name, err)
	}
	tagged, ok := reference.TagNameOnly(named).(reference.NamedTagged)
	if _, digested := named.(reference.Digested); !ok || digested {
		return nil, fmt.Errorf("the name %q contains a digest: an image is pushed under a tag", name)
	}
	if err := p.ping(ctx); err != nil {
		return nil, err
	}
	push := &push{
		Pusher: p, repository: &repository{http: p.http, base: p.base, name: reference.FamiliarName(named)},
		tag: tagged.Tag(), present: map[v1.Hash]bool{},
	}
	result := &Result{Name: tagged.String()}
	same, err := push.learn(ctx, source.ID)
	if err != nil {
		return nil, err
	}
	if same != nil {
		return result, push.reuse(ctx, same, result)
	}
	image, err := source.Image(ctx, push, func(read int64) { progress.Read(read, max(read, source.Size)) })
	if err != nil {
		return nil, err
	}
	result.LostHealthCheck = image.LostHealthCheck
	return result, push.send(ctx, image, result, progress)
}

// ping checks that the managers speak the registry protocol.
func (p *Pusher) ping(ctx context.Context) error {
	if p.pinged {
		return nil
	}
	r := &repository{http: p.http, base: p.base}
	res, err := r.do(ctx, http.MethodGet, p.base.JoinPath("v2", "/"), http.NoBody, nil, http.StatusOK)
	if code := status(err); code == http.StatusNotFound || code == http.StatusNotImplemented || code == http.StatusUnsupportedMediaType {
		return ErrUnsupported
	}
	if err != nil {
		return err
	}
	p.pinged = true
	return res.Body.Close()
}

// push is the push of one image. It implements localimage.Cluster.
type push struct {
	*Pusher
	*repository
	tag     string
	tagged  *manifest // what the tag names now
	mu      sync.Mutex
	present map[v1.Hash]bool // blobs that the repository has
}

// same is an image of the repository that has the requested configuration.
type same struct {
	*manifest
	layers    []v1.Descriptor
	platforms []v1.Platform
	tagged    bool // whether it already has the requested tag
}

// learn reads the manifests of the repository, and remembers their layers. If one of them is the image
// with the given id, and all of its blobs are there, learn returns it.
func (p *push) learn(ctx context.Context, id v1.Hash) (*same, error) {
	tags, err := p.tags(ctx)
	if err != nil {
		return nil, err
	}
	tags = slices.DeleteFunc(tags, func(tag string) bool { return tag == p.tag })
	tags = append([]string{p.tag}, tags[max(0, len(tags)-otherTags):]...) // the last ones are usually the newest
	found, layers := make([]*same, len(tags)), make([]map[v1.Hash]known, len(tags))
	var all errgroup.Group
	all.SetLimit(lookups)
	for i, tag := range tags {
		all.Go(func() (err error) {
			layers[i] = map[v1.Hash]known{}
			found[i], err = p.study(ctx, tag, id, layers[i])
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	for _, of := range slices.Backward(layers) { // a layer can have several forms: prefer that of the requested tag
		maps.Copy(p.layers, of)
	}
	for i, s := range found {
		if s == nil {
			continue
		}
		complete := true
		for _, layer := range s.layers {
			has, err := p.Has(ctx, layer.Digest)
			if err != nil {
				return nil, err
			}
			complete = complete && has
		}
		if complete {
			s.tagged = i == 0
			return s, nil
		}
	}
	return nil, nil
}

// study adds the layers of an image in the repository to a map. It returns this image if it has the given
// id.
func (p *push) study(ctx context.Context, reference string, id v1.Hash, layers map[v1.Hash]known) (*same, error) {
	found, err := p.manifest(ctx, reference)
	if found == nil || err != nil {
		return nil, err
	}
	if reference == p.tag {
		p.tagged = found
	}
	if found.MediaType.IsIndex() {
		index, err := v1.ParseIndexManifest(bytes.NewReader(found.content))
		if err != nil {
			return nil, nil //nolint:nilerr // without this answer, the blobs are sent again
		}
		whole := &same{manifest: found}
		for _, part := range index.Manifests {
			if part.Platform != nil && part.Platform.OS == "unknown" { // an attestation
				continue
			}
			child, err := p.study(ctx, part.Digest.String(), part.Digest, layers)
			if err != nil {
				return nil, err
			}
			if child == nil {
				return nil, nil
			}
			whole.layers = append(whole.layers, child.layers...)
			whole.platforms = append(whole.platforms, child.platforms...)
		}
		if found.Digest != id {
			return nil, nil
		}
		return whole, nil
	}
	parsed, err := v1.ParseManifest(bytes.NewReader(found.content))
	if err != nil {
		return nil, nil //nolint:nilerr // without this answer, the blobs are sent again
	}
	_, content, err := p.read(ctx, p.url("blobs", parsed.Config.Digest.String()), nil)
	if content == nil || err != nil {
		return nil, err
	}
	config, err := v1.ParseConfigFile(bytes.NewReader(content))
	if err != nil || len(config.RootFS.DiffIDs) != len(parsed.Layers) {
		return nil, nil //nolint:nilerr // without this answer, the blobs are sent again
	}
	for i, layer := range parsed.Layers {
		layers[config.RootFS.DiffIDs[i]] = known{v1.Descriptor{MediaType: layer.MediaType, Digest: layer.Digest, Size: layer.Size}, p.name}
	}
	if found.Digest != id && parsed.Config.Digest != id {
		return nil, nil
	}
	return &same{manifest: found, layers: parsed.Layers, platforms: []v1.Platform{*config.Platform()}}, nil
}

// reuse gives the tag to an image that the repository already has. It also sends an unchanged manifest,
// because the cluster records the rights of the user who has pushed it.
func (p *push) reuse(ctx context.Context, s *same, result *Result) error {
	result.Digest, result.Unchanged, result.Platforms = s.Digest, s.tagged, platformNames(s.platforms)
	for _, layer := range s.layers {
		result.Size += layer.Size
	}
	return p.put(ctx, p.tag, s.Descriptor, s.content)
}

// Has implements localimage.Cluster.
func (p *push) Has(ctx context.Context, digest v1.Hash) (bool, error) {
	p.mu.Lock()
	has := p.present[digest]
	p.mu.Unlock()
	if has {
		return true, nil
	}
	has, err := p.has(ctx, digest)
	if has {
		p.mu.Lock()
		p.present[digest] = true
		p.mu.Unlock()
	}
	return has, err
}

// Layer implements localimage.Cluster.
func (p *push) Layer(ctx context.Context, diffID v1.Hash) (*v1.Descriptor, error) {
	layer, found := p.layers[diffID]
	if !found {
		return nil, nil
	}
	has, err := p.Has(ctx, layer.Digest)
	if !has && err == nil && layer.repository != p.name {
		has, err = p.mount(ctx, layer.Digest, layer.repository)
	}
	if !has || err != nil {
		return nil, err
	}
	return &layer.Descriptor, nil
}

// send sends the blobs that the repository does not have, and then the manifests.
func (p *push) send(ctx context.Context, image *localimage.Image, result *Result, progress Progress) error {
	missing, err := p.missing(ctx, image.Blobs)
	if err != nil {
		return err
	}
	var total int64
	for _, blob := range image.Blobs {
		result.Size += blob.Size
	}
	for _, blob := range missing {
		total += blob.Size
	}
	var mu sync.Mutex
	var complete int64
	report := func(more, sent int64) {
		mu.Lock()
		defer mu.Unlock()
		complete += more
		result.Sent += sent
		progress.Sent(complete, total)
	}
	uploads, uploading := errgroup.WithContext(ctx)
	uploads.SetLimit(parallel)
	for _, blob := range missing {
		uploads.Go(func() error { return p.upload(uploading, blob, report) })
	}
	if err := uploads.Wait(); err != nil {
		return err
	}
	for diffID, layer := range image.Layers {
		p.layers[diffID] = known{layer, p.name}
	}
	result.Digest, result.Platforms = image.Digest(), platformNames(image.Platforms)
	result.Unchanged = p.tagged != nil && p.tagged.Digest == result.Digest && len(missing) == 0
	for i, m := range image.Manifests { // also if nothing has changed: see reuse
		reference := m.Digest.String()
		if i == len(image.Manifests)-1 {
			reference = p.tag
		}
		if err := p.put(ctx, reference, m.Descriptor, m.Content); err != nil {
			return err
		}
	}
	return nil
}

// missing returns the blobs that the repository does not have.
func (p *push) missing(ctx context.Context, blobs []localimage.Blob) ([]localimage.Blob, error) {
	has := make([]bool, len(blobs))
	var all errgroup.Group
	all.SetLimit(lookups)
	for i, blob := range blobs {
		all.Go(func() (err error) {
			has[i], err = true, nil
			if blob.Open != nil {
				has[i], err = p.Has(ctx, blob.Digest)
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	var missing []localimage.Blob
	for i, blob := range blobs {
		if !has[i] {
			missing = append(missing, blob)
		}
	}
	return missing, nil
}

// platformNames returns platforms as OS/ARCH or OS/ARCH/VARIANT.
func platformNames(platforms []v1.Platform) (all []string) {
	for _, p := range platforms {
		all = append(all, strings.ToLower(path.Join(p.OS, p.Architecture, p.Variant)))
	}
	return all
}
