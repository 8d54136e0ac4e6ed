package localimage

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/klauspost/compress/zstd"
)

// store implements Cluster.
type store struct {
	layers map[v1.Hash]v1.Descriptor
	blobs  []v1.Hash
}

func (s store) Layer(_ context.Context, diffID v1.Hash) (*v1.Descriptor, error) {
	if d, ok := s.layers[diffID]; ok {
		return &d, nil
	}
	return nil, nil
}

func (s store) Has(_ context.Context, digest v1.Hash) (bool, error) {
	return slices.Contains(s.blobs, digest), nil
}

// contents are the files of an archive.
type contents map[string][]byte

// blob adds a blob and returns its descriptor.
func (c contents) blob(kind types.MediaType, content []byte) v1.Descriptor {
	digest, size, _ := v1.SHA256(bytes.NewReader(content))
	c[blobPath(digest)] = content
	return v1.Descriptor{MediaType: kind, Digest: digest, Size: size}
}

func encoded(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return text
}

// archive returns a tar archive of the files.
func (c contents) archive() []byte {
	var to bytes.Buffer
	w := tar.NewWriter(&to)
	for _, name := range slices.Sorted(maps.Keys(c)) {
		_ = w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o644, Size: int64(len(c[name]))})
		_, _ = w.Write(c[name])
	}
	_ = w.Close()
	return to.Bytes()
}

// layerOf returns an uncompressed layer with one file.
func layerOf(name string, size int) []byte {
	return contents{name: bytes.Repeat([]byte(name), size/len(name))}.archive()
}

func configOf(architecture, env string, layers ...[]byte) []byte {
	config := v1.ConfigFile{Architecture: architecture, OS: "linux", Config: v1.Config{Env: []string{env}}, RootFS: v1.RootFS{Type: "layers"}}
	for _, layer := range layers {
		digest, _, _ := v1.SHA256(bytes.NewReader(layer))
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, digest)
	}
	return encoded(config)
}

// platform adds an image for one platform.
func (c contents) platform(architecture string, layers ...[]byte) v1.Descriptor {
	manifest := v1.Manifest{SchemaVersion: 2, MediaType: types.OCIManifestSchema1, Config: c.blob(types.OCIConfigJSON, configOf(architecture, "A=1", layers...))}
	for _, layer := range layers {
		var compressed bytes.Buffer
		w := gzip.NewWriter(&compressed)
		_, _ = w.Write(layer)
		_ = w.Close()
		manifest.Layers = append(manifest.Layers, c.blob(types.OCILayer, compressed.Bytes()))
	}
	d := c.blob(types.OCIManifestSchema1, encoded(manifest))
	d.Platform = &v1.Platform{OS: "linux", Architecture: architecture}
	return d
}

func (c contents) index(images ...v1.Descriptor) []byte {
	return encoded(v1.IndexManifest{SchemaVersion: 2, MediaType: types.OCIImageIndex, Manifests: images})
}

func write(t *testing.T, content []byte) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "image.tar")
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// readImage reads an image, and checks the digests and sizes of all blobs that must be sent.
func readImage(t *testing.T, s *Source, has Cluster) (*Image, error) {
	t.Helper()
	t.Cleanup(s.Close)
	image, err := s.Image(t.Context(), has, func(int64) {})
	if err != nil {
		return nil, err
	}
	for _, blob := range image.Blobs {
		if blob.Open == nil {
			continue
		}
		for _, from := range []int64{0, 1} {
			content, err := blob.Open(t.Context(), from)
			if err != nil {
				t.Fatal(err)
			}
			all, err := io.ReadAll(content)
			if err = errors.Join(err, content.Close()); err != nil {
				t.Fatal(err)
			}
			if digest, _, _ := v1.SHA256(bytes.NewReader(all)); int64(len(all)) != blob.Size-from || from == 0 && digest != blob.Digest {
				t.Errorf("the blob %s of %d bytes has %d bytes from offset %d with the digest %s", blob.Digest, blob.Size, len(all), from, digest)
			}
		}
	}
	return image, nil
}

// docker25 returns an archive of `docker save` with Docker's classic image store: the layers are not
// compressed, and the manifest in index.json has no layers.
func docker25(name, env string, layers ...[]byte) contents {
	c := contents{}
	config := c.blob(types.OCIConfigJSON, configOf("amd64", env, layers...))
	saved := savedImage{Config: blobPath(config.Digest), RepoTags: []string{name}}
	for _, layer := range layers {
		saved.Layers = append(saved.Layers, blobPath(c.blob(types.OCIUncompressedLayer, layer).Digest))
	}
	d := c.blob(types.OCIManifestSchema1, encoded(v1.Manifest{SchemaVersion: 2, MediaType: types.OCIManifestSchema1, Config: config}))
	d.Annotations = map[string]string{fullNameAnnotation: "docker.io/library/" + name}
	c["index.json"], c["manifest.json"] = c.index(d), encoded([]savedImage{saved})
	return c
}

func TestImageInEachFormOfFile(t *testing.T) {
	layers := [][]byte{layerOf("big", 1<<20), layerOf("small", 10)}
	plain := docker25("shop:4", "A=1", layers...).archive()
	var gzipped bytes.Buffer
	w := gzip.NewWriter(&gzipped)
	_, _ = w.Write(plain)
	_ = w.Close()
	encoder, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	var first *Image
	for form, content := range map[string][]byte{"tar": plain, "gzip": gzipped.Bytes(), "zstd": encoder.EncodeAll(plain, nil)} {
		for _, source := range []*Source{Open(write(t, content), "shop:4", nil), Open("-", "shop:4", bytes.NewReader(content))} {
			got, err := readImage(t, source, store{})
			if err != nil {
				t.Fatalf("%s: %v", form, err)
			}
			if first == nil {
				first = got
			}
			if got.Digest() != first.Digest() || len(got.Manifests) != 1 || len(got.Blobs) != 3 {
				t.Errorf("%s: %d manifests, %d blobs, digest %s, want %s", form, len(got.Manifests), len(got.Blobs), got.Digest(), first.Digest())
			}
		}
	}
	manifest, err := v1.ParseManifest(bytes.NewReader(first.Manifests[0].Content))
	if err != nil || len(manifest.Layers) != 2 || manifest.Layers[0].MediaType != types.OCILayerZStd || manifest.Layers[0].Size > 1<<17 {
		t.Errorf("got the manifest %s, %v", first.Manifests[0].Content, err)
	}
}

func TestImageLayersOfClusterAreNotCompressed(t *testing.T) {
	layers := [][]byte{layerOf("base", 1<<20), layerOf("code", 1<<20)}
	base, _, _ := v1.SHA256(bytes.NewReader(layers[0]))
	has := v1.Descriptor{MediaType: types.OCILayer, Digest: v1.Hash{Algorithm: "sha256", Hex: strings.Repeat("a", 64)}, Size: 7}
	got, err := readImage(t, Open(write(t, docker25("shop:4", "A=1", layers...).archive()), "", nil), store{layers: map[v1.Hash]v1.Descriptor{base: has}})
	if err != nil {
		t.Fatal(err)
	}
	var missing int
	for _, blob := range got.Blobs {
		if blob.Open != nil {
			missing++
		} else if blob.Digest != has.Digest {
			t.Errorf("the blob %s has no content", blob.Digest)
		}
	}
	if missing != 2 {
		t.Errorf("%d blobs must be sent, want the configuration and one layer", missing)
	}
}

// A machine usually has only its own platform of an image from a registry.
func TestImageWithMissingPlatforms(t *testing.T) {
	layer := layerOf("program", 1<<10)
	for _, c := range []struct {
		missing   []string
		manifests int
		platforms int // 0: not an index
		unchanged bool
	}{
		{nil, 4, 3, true},
		{[]string{"arm"}, 3, 2, false},
		{[]string{"arm", "arm64"}, 1, 0, false},
		{[]string{"amd64", "arm", "arm64"}, 0, 0, false},
	} {
		all := contents{}
		var parts []v1.Descriptor
		for _, architecture := range []string{"amd64", "arm64", "arm"} {
			before := maps.Clone(all)
			parts = append(parts, all.platform(architecture, append([]byte(architecture), layer...)))
			if slices.Contains(c.missing, architecture) {
				all = before
			}
		}
		index := all.blob(types.OCIImageIndex, all.index(parts...))
		all["index.json"] = all.index(index)
		got, err := readImage(t, Open(write(t, all.archive()), "", nil), store{})
		if c.manifests == 0 {
			if !errors.Is(err, errIncomplete) {
				t.Errorf("without any platform: got %v", err)
			}
			continue
		}
		if err != nil {
			t.Errorf("without %v: %v", c.missing, err)
			continue
		}
		last := got.Manifests[len(got.Manifests)-1]
		listed := &v1.IndexManifest{}
		if last.MediaType.IsIndex() {
			if listed, err = v1.ParseIndexManifest(bytes.NewReader(last.Content)); err != nil {
				t.Fatal(err)
			}
		}
		if len(got.Manifests) != c.manifests || len(listed.Manifests) != c.platforms || (last.Digest == index.Digest) != c.unchanged {
			t.Errorf("without %v: %d manifests, %d platforms, digest %s", c.missing, len(got.Manifests), len(listed.Manifests), last.Digest)
		}
	}
}

func TestImageInFolderByName(t *testing.T) {
	all := contents{}
	one, two := all.platform("amd64", layerOf("one", 100)), all.platform("amd64", layerOf("two", 100))
	one.Annotations = map[string]string{refNameAnnotation: "localhost/shop:1"} // Podman
	two.Annotations = map[string]string{refNameAnnotation: "2", fullNameAnnotation: "docker.io/library/shop:2"}
	all["index.json"] = all.index(one, two)
	root := t.TempDir()
	for name, content := range all {
		to := filepath.Join(root, filepath.FromSlash(name))
		if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), os.WriteFile(to, content, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]v1.Descriptor{"shop:1": one, "shop:2": two} {
		got, err := readImage(t, Open(root, name, nil), store{})
		if err != nil || got.Digest() != want.Digest {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
	}
	if _, err := readImage(t, Open(root, "shop:3", nil), store{}); !errors.Is(err, ErrNoImage) || !strings.Contains(err.Error(), "localhost/shop:1, docker.io/library/shop:2") {
		t.Errorf("shop:3: got %v", err)
	}
}

func TestImageFileMistakes(t *testing.T) {
	damaged := docker25("shop:4", "A=1", layerOf("a", 1<<10))
	for name, content := range damaged {
		if formatOf(content) == plain {
			damaged[name] = layerOf("b", 1<<10)
		}
	}
	short := docker25("shop:4", "A=1", layerOf("a", 1<<20)).archive()
	for name, c := range map[string]struct {
		content []byte
		want    string
	}{
		"text":          {[]byte("hello"), "unexpected EOF"},
		"empty":         {nil, "neither an OCI image layout nor an archive"},
		"other archive": {contents{"a": []byte("b")}.archive(), "neither an OCI image layout nor an archive"},
		"damaged layer": {damaged.archive(), "the digest of a layer is"},
		"cut":           {short[:len(short)/2], "unexpected EOF"},
	} {
		if _, err := readImage(t, Open(write(t, c.content), "", nil), store{}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
	if _, err := readImage(t, Open("/nonexistent", "", nil), store{}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}

// program creates a program in a folder that replaces $PATH.
func program(t *testing.T, dir, name, script string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700); err != nil { //nolint:gosec // it must be executable
		t.Fatal(err)
	}
}

// engine creates a program that answers like docker or podman, and has one image.
func engine(t *testing.T, dir, name, prefix string, image contents) {
	t.Helper()
	saved := write(t, image.archive())
	var all []savedImage
	if err := json.Unmarshal(image["manifest.json"], &all); err != nil {
		t.Fatal(err)
	}
	program(t, dir, name, fmt.Sprintf(`for last; do :; done
case "$2 $last" in
"inspect shop:4") echo '[{"Id":"%s%s","RepoTags":["%s"],"Created":"2026-01-02T03:04:05Z"}]' ;;
"inspect "*) echo 'Error: No such image: '$last >&2; exit 1 ;;
"save %s") /bin/cat %s ;;
*) echo "unknown command $*" >&2; exit 1 ;;
esac
`, prefix, path.Base(all[0].Config), all[0].RepoTags[0], all[0].RepoTags[0], saved))
}

func TestFindImageInEngines(t *testing.T) {
	layers := [][]byte{layerOf("base", 1<<20), layerOf("code", 1<<20)}
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	if _, err := Find(t.Context(), "shop:4", ""); !errors.Is(err, ErrNoImage) {
		t.Errorf("without any engine: got %v", err)
	}
	engine(t, dir, "docker", "sha256:", docker25("shop:4", "A=1", layers...))
	found, err := Find(t.Context(), "shop:4", "")
	if err != nil {
		t.Fatal(err)
	}
	base, _, _ := v1.SHA256(bytes.NewReader(layers[0]))
	has := v1.Descriptor{MediaType: types.OCILayerZStd, Digest: base, Size: 7}
	got, err := readImage(t, found, store{layers: map[v1.Hash]v1.Descriptor{base: has}})
	if err != nil || len(got.Blobs) != 3 || got.Layers[base].Digest != has.Digest || got.Layers[base].Size != has.Size {
		t.Errorf("got %+v, %v", got, err)
	}
	if _, err := Find(t.Context(), "shop:5", ""); !errors.Is(err, ErrNoImage) {
		t.Errorf("shop:5: got %v", err)
	}

	engine(t, dir, "podman", "", docker25("localhost/shop:4", "A=1", layers...))
	if found, err = Find(t.Context(), "shop:4", ""); err != nil || found.Store != Podman {
		t.Errorf("the same image in two engines: got %v, %v", found, err)
	}
	engine(t, dir, "podman", "", docker25("localhost/shop:4", "A=2", layers...))
	_, err = Find(t.Context(), "shop:4", "")
	if ambiguous, ok := errors.AsType[*AmbiguousError](err); !ok || len(ambiguous.Found) != 2 {
		t.Errorf("different images in two engines: got %v", err)
	}
	if found, err = Find(t.Context(), "shop:4", Podman); err != nil || found.Store != Podman || found.Name != "localhost/shop:4" {
		t.Errorf("from podman: got %v, %v", found, err)
	}

	if got, err := readImage(t, found, store{}); err != nil || len(got.Blobs) != 3 {
		t.Errorf("from podman: got %+v, %v", got, err)
	}

	program(t, dir, "docker", "echo Cannot connect to the Docker daemon. >&2; exit 1")
	if _, err := Find(t.Context(), "shop:4", Docker); err == nil || err.Error() != "docker: Cannot connect to the Docker daemon." {
		t.Errorf("a stopped engine: got %v", err)
	}
	if found, err = Find(t.Context(), "shop:4", ""); err != nil || found.Store != Podman {
		t.Errorf("a stopped engine beside another: got %v, %v", found, err)
	}
}

func TestReadImageFromFailingEngine(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	engine(t, dir, "docker", "sha256:", docker25("shop:4", "A=1", layerOf("a", 1<<20)))
	found, err := Find(t.Context(), "shop:4", "")
	if err != nil {
		t.Fatal(err)
	}
	program(t, dir, "docker", "echo half; echo the disk is broken >&2; exit 1")
	if _, err := readImage(t, found, store{}); err == nil || !strings.Contains(err.Error(), "the disk is broken") {
		t.Errorf("got %v", err)
	}
}

func TestJoinPlatforms(t *testing.T) {
	var parts []*Source
	for _, architecture := range []string{"amd64", "arm64"} {
		all := contents{}
		all["index.json"] = all.index(all.platform(architecture, layerOf("data", 1<<10), layerOf(architecture, 1<<10)))
		parts = append(parts, Open(write(t, all.archive()), "", nil))
	}
	got, err := readImage(t, Join(parts...), store{})
	if err != nil {
		t.Fatal(err)
	}
	index, err := v1.ParseIndexManifest(bytes.NewReader(got.Manifests[2].Content))
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Manifests) != 3 || len(got.Blobs) != 5 || len(got.Platforms) != 2 || index.Manifests[1].Platform.Architecture != "arm64" || index.Manifests[1].Digest != got.Manifests[1].Digest {
		t.Errorf("got %d manifests, %d blobs, platforms %v, index %s", len(got.Manifests), len(got.Blobs), got.Platforms, got.Manifests[2].Content)
	}
}
