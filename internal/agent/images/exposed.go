package images

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/distribution/reference"

	"github.com/cuemby/warren/internal/agent/workload"
)

// ExposedPort returns the lowest TCP port that an image exposes, or 0. The image must be on this
// node, and must have the digest.
func (s *Store) ExposedPort(ctx context.Context, image, digest string) (port uint32, err error) {
	named, err := reference.ParseDockerRef(image)
	if err != nil {
		return 0, fmt.Errorf("read the name of image %q: %w", image, err)
	}
	err = s.client.Do(ctx, func(ctx context.Context) error {
		config, err := s.Config(ctx, workload.Image{Name: named.String(), Digest: digest})
		if err == nil {
			port = lowestExposedPort(config.ExposedPorts)
		}
		return err
	})
	return port, err
}

// lowestExposedPort returns the lowest TCP port that an image exposes, or 0. The keys of `exposed`
// have the form 80/tcp or 80, as in the image's configuration. Other keys are ignored.
func lowestExposedPort(exposed map[string]struct{}) uint32 {
	lowest := uint32(0)
	for key := range exposed {
		number, protocol, _ := strings.Cut(key, "/")
		port, err := strconv.ParseUint(number, 10, 16)
		if err != nil || port == 0 || protocol != "" && !strings.EqualFold(protocol, "tcp") {
			continue
		}
		if lowest == 0 || uint32(port) < lowest {
			lowest = uint32(port)
		}
	}
	return lowest
}
