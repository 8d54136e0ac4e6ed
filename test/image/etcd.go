package image

import (
	"context"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// Etcd returns an image with etcd from Debian's package. script is the path of test/image/etcd.sh,
// which builds the layer if it does not exist yet.
func Etcd(ctx context.Context, script string) (v1.Image, error) {
	layer, err := packaged(ctx, script)
	if err != nil {
		return nil, err
	}
	return compose(layer, v1.Config{Cmd: []string{"etcd"}, Env: []string{"PATH=/usr/bin"}})
}
