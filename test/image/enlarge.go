package image

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"errors"
	"io"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// Enlarge returns an image with one more layer, which contains a file of random bytes. So no node has
// this layer. It is not compressed, because that would take longer than everything else.
func Enlarge(base v1.Image, size int64) (v1.Image, error) {
	var files bytes.Buffer
	files.Grow(int(size) + 4<<10)
	writer := tar.NewWriter(&files)
	if err := writer.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: "ballast", Mode: 0o644, Size: size}); err != nil {
		return nil, err
	}
	_, err := io.CopyN(writer, rand.Reader, size)
	if err = errors.Join(err, writer.Close()); err != nil {
		return nil, err
	}
	return mutate.AppendLayers(base, static.NewLayer(files.Bytes(), types.OCIUncompressedLayer))
}
