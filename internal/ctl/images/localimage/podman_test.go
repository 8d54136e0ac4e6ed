package localimage

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// The real programs must save images in both formats without a loss of HEALTHCHECK.
func TestHealthCheckOfImageInPodman(t *testing.T) {
	for _, program := range []string{"podman", "buildah"} {
		if _, err := exec.LookPath(program); err != nil || os.Geteuid() != 0 {
			t.Skip("needs root, podman and buildah")
		}
	}
	dir := t.TempDir()
	for name, content := range map[string]string{
		"storage.conf": fmt.Sprintf("[storage]\ndriver = \"vfs\"\nrunroot = \"%s/run\"\ngraphroot = \"%[1]s/root\"\n", dir),
		"Dockerfile":   "FROM scratch\nCOPY Dockerfile /\nHEALTHCHECK CMD [\"/probe\"]\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("CONTAINERS_STORAGE_CONF", filepath.Join(dir, "storage.conf"))
	run := func(command ...string) string {
		text, err := output(t.Context(), command...)
		if err != nil {
			t.Fatal(err)
		}
		return string(bytes.TrimSpace(text))
	}
	run("buildah", "build", "--isolation", "chroot", "--format", "docker", "--tag", "docker-format:1", dir)
	run("buildah", "build", "--isolation", "chroot", "--format", "oci", "--tag", "oci-format:1", dir)
	run("buildah", "tag", run("buildah", "pull", "--quiet", "oci-archive:"+write(t, fromBuildKit())), "buildkit:1")

	for program, find := range map[string]func(context.Context, string) (*Source, error){"podman": findPodman, "buildah": findBuildah} {
		for name, kept := range map[string]bool{"docker-format:1": true, "buildkit:1": true, "oci-format:1": false} {
			found, err := find(t.Context(), name)
			if err != nil {
				t.Fatal(err)
			}
			image, err := readImage(t, found, store{})
			if err != nil {
				t.Fatal(err)
			}
			content, err := image.Blobs[0].Open(t.Context(), 0)
			if err != nil {
				t.Fatal(err)
			}
			config, err := v1.ParseConfigFile(content)
			if err != nil || (config.Config.Healthcheck != nil) != kept || image.LostHealthCheck == kept {
				t.Errorf("%s from %s: got %+v, lost %v, %v", name, program, config, image.LostHealthCheck, err)
			}
		}
	}
}

// fromBuildKit returns an archive with an image in the OCI format that has a health check.
func fromBuildKit() []byte {
	c := contents{"oci-layout": []byte(`{"imageLayoutVersion":"1.0.0"}`)}
	layer := c.blob(types.OCIUncompressedLayer, layerOf("probe", 1<<10))
	config := c.blob(types.OCIConfigJSON, encoded(v1.ConfigFile{
		Architecture: "amd64", OS: "linux", RootFS: v1.RootFS{Type: "layers", DiffIDs: []v1.Hash{layer.Digest}},
		Config: v1.Config{Healthcheck: &v1.HealthConfig{Test: []string{"CMD", "/probe"}}},
	}))
	manifest := v1.Manifest{SchemaVersion: 2, MediaType: types.OCIManifestSchema1, Config: config, Layers: []v1.Descriptor{layer}}
	c["index.json"] = c.index(c.blob(types.OCIManifestSchema1, encoded(manifest)))
	return c.archive()
}
