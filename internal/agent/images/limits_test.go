package images

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/memorycap"
)

// uploadRepeated pushes a blob that consists of `start`, `count` times `part`, and `end`.
func (b *bench) uploadRepeated(start, part string, count int, end string) digest.Digest {
	u, _, err := b.OpenUpload(b.t.Context(), "repeated")
	if err != nil {
		b.t.Fatal(err)
	}
	defer u.Close()
	sum := digest.SHA256.Digester()
	both := io.MultiWriter(u, sum.Hash())
	io.WriteString(both, start)
	for range count {
		io.WriteString(both, part)
	}
	io.WriteString(both, end)
	if wrong, err := u.Commit(b.t.Context(), sum.Digest()); wrong != "" || err != nil {
		b.t.Fatalf("commit: %v, %v", wrong, err)
	}
	return sum.Digest()
}

func TestLargeConfigurationOfPushedImageIsRefused(t *testing.T) {
	spaces, objects := strings.Repeat(" ", 1_000_000), strings.Repeat("{},", 333_333)
	for name, c := range map[string]struct {
		mediaType, part string
		megabytes       int
		want            string
	}{
		"150 MB":          {imagespec.MediaTypeImageConfig, spaces, 150, "the limit is 8 MiB"},
		"type of a layer": {imagespec.MediaTypeImageLayer, spaces, 150, "the limit is 8 MiB"},
		"many values":     {imagespec.MediaTypeImageConfig, objects, 8, "the limit is 250,000 values"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t) // containerd must not inherit the cap
			memorycap.Run(t, 128<<20, func(t *testing.T) {
				config := b.uploadRepeated(`{"history":[`, c.part, c.megabytes, `{}]}`)
				// The manifest gives a wrong size.
				manifest := fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"config":{"mediaType":%q,"digest":%q,"size":2},"layers":[]}`,
					imagespec.MediaTypeImageManifest, c.mediaType, config)
				sum := digest.FromBytes(manifest).String()
				_, err := b.StoreManifest(t.Context(), &warrenv1.StoreManifestPurpose{
					Repository: "registry.invalid/large", Digest: sum, MediaType: imagespec.MediaTypeImageManifest, Manifest: manifest, Image: true,
				})
				if err == nil {
					_, err = b.Pull(t.Context(), "registry.invalid/large@"+sum, nil)
				}
				if err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %v, want an error with %q", err, c.want)
				}
			})
		})
	}
}
