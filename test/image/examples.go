package image

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// standIns has the settings of the images that replace the public images of examples/. Users, ports,
// volumes and signals are those of the public images.
var standIns = map[string]v1.Config{
	"alpine:3.21": {Cmd: []string{"/bin/sh"}},
	"nginx:1.27": {
		Cmd:          []string{"nginx", "-g", "daemon off;"},
		ExposedPorts: map[string]struct{}{"80/tcp": {}},
		StopSignal:   "SIGQUIT",
	},
	"php:8.3-fpm": {
		Cmd:          []string{"php-fpm8.2", "--nodaemonize", "--fpm-config", "/etc/php-fpm.conf"},
		ExposedPorts: map[string]struct{}{"9000/tcp": {}},
		StopSignal:   "SIGQUIT",
		WorkingDir:   "/var/www/html",
	},
	"postgres:17": {
		Entrypoint:   []string{"docker-entrypoint.sh"},
		Cmd:          []string{"postgres"},
		Env:          []string{"PGDATA=/var/lib/postgresql/data"},
		ExposedPorts: map[string]struct{}{"5432/tcp": {}},
		StopSignal:   "SIGINT",
		Volumes:      map[string]struct{}{"/var/lib/postgresql/data": {}},
	},
	"quay.io/oauth2-proxy/oauth2-proxy:v7.15.6": {Entrypoint: []string{"/bin/oauth2-proxy"}, User: "65532"},
}

// Examples returns an image for each public image that examples/ uses, by the public name. The images
// trust the CAs in the parameter `certificates` (PEM). script is the path of test/image/examples.sh,
// which builds their programs if these do not exist yet.
func Examples(ctx context.Context, script string, certificates []byte) (map[string]v1.Image, error) {
	programs, err := packaged(ctx, script)
	if err != nil {
		return nil, err
	}
	var trusted bytes.Buffer
	writer := tar.NewWriter(&trusted)
	header := &tar.Header{Name: "etc/ssl/certs/ca-certificates.crt", Mode: 0o644, Size: int64(len(certificates))}
	if err := writer.WriteHeader(header); err != nil {
		return nil, err
	}
	_, err = writer.Write(certificates)
	if err := errors.Join(err, writer.Close()); err != nil {
		return nil, err
	}
	images := map[string]v1.Image{}
	for name, config := range standIns {
		config.Env = append([]string{"PATH=/usr/bin:/usr/sbin", "LANG=C.UTF-8"}, config.Env...)
		base, err := compose(programs, config)
		if err != nil {
			return nil, err
		}
		images[name], err = mutate.AppendLayers(base, static.NewLayer(trusted.Bytes(), types.OCIUncompressedLayer))
		if err != nil {
			return nil, err
		}
	}
	return images, nil
}
