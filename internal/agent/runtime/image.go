package runtime

import (
	"context"
	"sync"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/runtime/ocispec"
	"github.com/cuemby/warren/internal/agent/workload"
)

// Pull pulls and unpacks the image of a container: see images.Store.Pull.
func (r *Runtime) Pull(ctx context.Context, image string, progress func(string)) (workload.Image, error) {
	return r.Images.Pull(ctx, image, progress)
}

// ExposedPort returns the lowest TCP port that an image exposes: see images.Store.ExposedPort.
func (r *Runtime) ExposedPort(ctx context.Context, image, digest string) (uint32, error) {
	return r.Images.ExposedPort(ctx, image, digest)
}

// imageConfig is the configuration of an image, with what the runtime has read from the image's files.
type imageConfig struct {
	*images.Config
	flush sync.Once // see flushImage

	mu    sync.Mutex
	users map[string]ocispec.User
	// compat32 and folders describe the image's files. resolveUser sets these fields when it reads
	// the files for the first time.
	compat32 bool
	folders  map[string]volumeFolder // by path: folders for which containers have volumes
}

// imageConfig returns the configuration of an image that Pull returned.
func (r *Runtime) imageConfig(ctx context.Context, image workload.Image) (*imageConfig, error) {
	config, err := r.Images.Config(ctx, image)
	if err != nil {
		return nil, err
	}
	return images.Derived(config, func() *imageConfig {
		return &imageConfig{Config: config, users: map[string]ocispec.User{}, folders: map[string]volumeFolder{}}
	}), nil
}

// runs32Bit reports whether the image may contain 32-bit programs.
func (c *imageConfig) runs32Bit() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.compat32
}

// folder returns the description of the folder that the image contains at the path of a volume. The
// result `known` is false if this path was not looked up yet.
func (c *imageConfig) folder(target string) (folder volumeFolder, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	folder, known = c.folders[target]
	return folder, known
}
