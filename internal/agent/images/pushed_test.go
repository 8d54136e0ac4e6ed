package images

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// upload pushes a blob in two parts, with an interruption between them.
func (b *bench) upload(content []byte) {
	b.t.Helper()
	sum := digest.FromBytes(content)
	for i, part := range [][]byte{content[:len(content)/2], content[len(content)/2:]} {
		u, _, err := b.OpenUpload(b.t.Context(), sum.Encoded())
		if err != nil {
			b.t.Fatal(err)
		}
		if want := int64(i * (len(content) / 2)); u.Offset() != want {
			b.t.Errorf("the upload has %d bytes, want %d", u.Offset(), want)
		}
		if _, err := u.Write(part); err != nil {
			b.t.Fatal(err)
		}
		if i == 1 {
			if wrong, err := u.Commit(b.t.Context(), sum); wrong != "" || err != nil {
				b.t.Fatalf("commit: %v, %v", wrong, err)
			}
		}
		_ = u.Close()
	}
}

func TestPushedImageRunsAfterInterruptedUploads(t *testing.T) {
	b := newBench(t)
	image, err := containerdlab.ActorImage(b.lab.Actor)
	if err == nil {
		image, err = containerdlab.AddLayer(image, containerdlab.File{Header: tar.Header{Name: "pushed", Mode: 0o644}, Text: rand.Text()})
	}
	if err != nil {
		t.Fatal(err)
	}
	manifest, _ := image.RawManifest()
	sum, _ := image.Digest()
	store := func() *warrenv1.StoredManifest {
		t.Helper()
		result, err := b.StoreManifest(t.Context(), &warrenv1.StoreManifestPurpose{
			Repository: "docker.io/library/pushed", Digest: sum.String(), MediaType: string(types.DockerManifestSchema2), Manifest: manifest, Image: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		return result
	}
	parsed, _ := v1.ParseManifest(bytes.NewReader(manifest))
	if missing := store().GetMissing(); len(missing) != len(parsed.Layers) { // the node has the first layer, and not the configuration
		t.Errorf("%d blobs are missing, want %d", len(missing), len(parsed.Layers))
	}
	config, _ := image.RawConfigFile()
	b.upload(config)
	layers, _ := image.Layers()
	for _, layer := range layers {
		data, _ := layer.Compressed()
		var content bytes.Buffer
		_, _ = content.ReadFrom(data)
		b.upload(content.Bytes())
	}
	if pending, err := b.PendingPushes(t.Context()); pending == 0 || err != nil {
		t.Errorf("%d bytes are pending, %v", pending, err)
	}
	b.collectGarbage(t.Context()) // must not delete an unfinished push
	result := store()
	if len(result.GetMissing()) > 0 || len(result.GetBlobs()) != 2+len(layers) || len(result.GetPlatforms()) != 1 {
		t.Fatalf("stored %v", result)
	}
	if pending, err := b.PendingPushes(t.Context()); pending != 0 || err != nil {
		t.Errorf("%d bytes are pending after the push, %v", pending, err)
	}
	b.collectGarbage(t.Context())
	if pulled, err := b.Pull(t.Context(), "pushed:1@"+sum.String(), nil); err != nil || pulled.Digest != sum.String() {
		t.Errorf("got %v, %v", pulled, err)
	}
	b.confirming.Wait()
	stored, _ := b.stored(sum.String())
	if !stored.JustPushed || len(stored.Names) != 1 {
		t.Errorf("got %+v, want a protected image without a tag", stored)
	}
	if err := b.NoteCopy(t.Context(), stored, true); err != nil {
		t.Fatal(err)
	}
	if stored, _ := b.stored(sum.String()); stored.JustPushed || !stored.Copy {
		t.Errorf("got %+v after the managers have decided", stored)
	}
}

// The layers of an image count already as those of the image, also while another push uses them.
func TestPendingPushesOmitLayersOfImages(t *testing.T) {
	b := newBench(t)
	b.watchImages()
	image := b.awaitHeld("the image of all tests", func(l []*warrenv1.HeldImage) bool { return len(l) == 1 })[0]
	var digests []string
	for sum := range slices.Chunk(image.GetBlobs(), 32) {
		digests = append(digests, digest.NewDigestFromBytes(digest.SHA256, sum).String())
	}
	b.upload([]byte("new layer"))
	if found, err := b.HoldBlobs(t.Context(), digests); len(found) != len(digests) || err != nil {
		t.Fatalf("got %v, %v", found, err)
	}
	if pending, err := b.PendingPushes(t.Context()); pending != uint64(len("new layer")) || err != nil {
		t.Errorf("%d bytes are pending, %v", pending, err)
	}
}

func TestUploadWithWrongDigestIsDeleted(t *testing.T) {
	b := newBench(t)
	u, _, err := b.OpenUpload(t.Context(), "wrong")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := u.Write([]byte("content")); err != nil {
		t.Fatal(err)
	}
	wrong, err := u.Commit(t.Context(), digest.FromString("other"))
	if wrong != digest.FromString("content") || err != nil {
		t.Errorf("got %v, %v", wrong, err)
	}
	_ = u.Close()
	if offset, err := b.UploadOffset(t.Context(), "wrong"); offset != 0 || err != nil {
		t.Errorf("the upload still has %d bytes, %v", offset, err)
	}
}

// A client that only knows the digest of a blob must not seem to have uploaded it.
func TestUploadOfExistingBlobNeedsItsData(t *testing.T) {
	b := newBench(t)
	content := []byte(rand.Text())
	b.upload(content)
	u, _, err := b.OpenUpload(t.Context(), digest.FromBytes(content).Encoded())
	if err != nil {
		t.Fatal(err)
	}
	if wrong, err := u.Commit(t.Context(), digest.FromBytes(content)); wrong != digest.FromBytes(nil) || err != nil {
		t.Errorf("got %v, %v", wrong, err)
	}
	_ = u.Close()
	b.upload(content)
}

// The connection of the first client may be lost without a notice.
func TestNewConnectionReplacesSilentUpload(t *testing.T) {
	b := newBench(t)
	first, ctx, err := b.OpenUpload(t.Context(), "layer")
	if err != nil {
		t.Fatal(err)
	}
	go func() { // as package uploads does
		<-ctx.Done()
		_ = first.Close()
	}()
	busy, cancel := context.WithTimeout(t.Context(), idleUpload/2)
	defer cancel()
	if _, err := b.UploadOffset(busy, "layer"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want a wait", err)
	}
	began := time.Now()
	second, _, err := b.OpenUpload(t.Context(), "layer")
	if err != nil {
		t.Fatalf("after %v: %v", time.Since(began), err)
	}
	if !errors.Is(context.Cause(ctx), errReplaced) {
		t.Errorf("the first connection ended with %v", context.Cause(ctx))
	}
	_ = second.Close()
}

func TestPushLeavesRoomOnDisk(t *testing.T) {
	const gib = 1 << 30
	for _, test := range []struct {
		total, free, size uint64
		fits              bool
	}{
		{100 * gib, 5 * gib, 0, true},
		{100 * gib, 5*gib - 1, 0, false},
		{100 * gib, 8 * gib, 3 * gib, true},
		{100 * gib, 8 * gib, 3*gib + 1, false},
		{4000 * gib, 10 * gib, 0, true}, // large disks
		{4000 * gib, 9 * gib, 0, false},
	} {
		err := checkPushRoom("/var/lib/containerd", disk{total: test.total, free: test.free}, test.size)
		if (err == nil) != test.fits {
			t.Errorf("%+v: got %v", test, err)
		}
	}
	err := newBench(t).CheckPushRoom(t.Context(), 1<<60)
	if full, is := errors.AsType[*NoRoomError](err); !is || full.Free == 0 || !strings.Contains(err.Error(), "system prune") {
		t.Errorf("got %v for an image that is larger than the disk", err)
	}
}

// storeManifest stores a manifest as a push does. It returns the digest.
func (b *bench) storeManifest(manifest, mediaType string, whole bool) string {
	b.t.Helper()
	sum := digest.FromString(manifest).String()
	result, err := b.StoreManifest(b.t.Context(), &warrenv1.StoreManifestPurpose{
		Repository: "docker.io/library/pushed", Digest: sum, MediaType: mediaType, Manifest: []byte(manifest), Image: whole,
	})
	if err != nil || len(result.GetMissing()) > 0 {
		b.t.Fatalf("got %v, %v", result, err)
	}
	return sum
}

// Nodes cannot run a signature, but they keep and copy it like an image. The index is the one that cosign and
// notation create for several signatures, if a registry does not list referrers itself (OCI distribution
// specification, section "Referrers Tag Schema").
func TestSignaturesAreCopiedToOtherNode(t *testing.T) {
	n := newNodes(t)
	n.locate = func(string, *warrenv1.LocateBlob) string { return "first" }
	first, second := n.add("first"), n.add("second")
	var signatures []string
	for i := range 2 {
		config := fmt.Sprintf(`{"architecture":"","os":"","author":"%d","rootfs":{"type":"layers","diff_ids":[]}}`, i)
		signature := fmt.Sprint("signature ", i)
		first.upload([]byte(config))
		first.upload([]byte(signature))
		manifest := fmt.Sprintf(`{"schemaVersion":2,"config":{"mediaType":%q,"digest":%q,"size":%d},"layers":[{"mediaType":"application/vnd.dev.cosign.simplesigning.v1+json","digest":%q,"size":%d}]}`,
			imagespec.MediaTypeImageConfig, digest.FromString(config), len(config), digest.FromString(signature), len(signature))
		signatures = append(signatures, fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":%d}`, imagespec.MediaTypeImageManifest, first.storeManifest(manifest, imagespec.MediaTypeImageManifest, false), len(manifest)))
	}
	sum := first.storeManifest(`{"schemaVersion":2,"manifests":[`+strings.Join(signatures, ",")+"]}", imagespec.MediaTypeImageIndex, true)
	if err := second.Copy(t.Context(), "docker.io/library/pushed:sha256-0@"+sum, true); err != nil {
		t.Fatal(err)
	}
	for _, node := range []*sharingNode{first, second} {
		node.watchImages()
		node.awaitHeld("the signatures", func(l []*warrenv1.HeldImage) bool {
			return slices.ContainsFunc(l, func(i *warrenv1.HeldImage) bool {
				return i.GetDigest() == sum && i.GetWhole() && len(i.GetPlatforms()) == 0 && len(i.GetBlobs()) == 7*32
			})
		})
	}
}
