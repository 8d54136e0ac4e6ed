package runtime

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/cuemby/warren/internal/agent/images"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// watchImages runs WatchImages until the test ends.
func (b *bench) watchImages() {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		b.Images.WatchImages(ctx)
	}()
	b.t.Cleanup(func() {
		cancel()
		<-ended
	})
}

// awaitHeld waits until the list of images meets the condition, and returns it.
func (b *bench) awaitHeld(what string, condition func([]*warrenv1.HeldImage) bool) []*warrenv1.HeldImage {
	b.t.Helper()
	deadline := time.After(patience)
	for {
		if list, _, known := b.Images.Held(); known && condition(list) {
			return list
		}
		select {
		case <-b.Images.HeldChanged():
		case <-deadline:
			list, _, _ := b.Images.Held()
			b.t.Fatalf("%s: the list is %v", what, list)
		}
	}
}

// The runtime tells the store about containerd's events.
func TestHeldImagesFollowPullsAndRemovals(t *testing.T) {
	b := newBench(t)
	b.watchImages()
	list := b.awaitHeld("the image of all tests", func(l []*warrenv1.HeldImage) bool { return len(l) == 1 })
	image := list[0]
	if image.GetDigest() != b.image.Digest || !slices.Equal(image.GetNames(), []string{b.image.Name}) || !slices.Equal(image.GetPlatforms(), []string{"linux/amd64"}) || image.GetSizeBytes() < 100_000 {
		t.Errorf("got %v", image)
	}
	// The blobs are the manifest, the configuration and a layer.
	if sum := digest.Digest(b.image.Digest).Encoded(); len(image.GetBlobs()) != 3*32 || !strings.Contains(hex.EncodeToString(image.GetBlobs()), sum) {
		t.Errorf("got blobs %x", image.GetBlobs())
	}

	if err := b.lab.Push("second:1", b.lab.Image); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Pull(t.Context(), b.lab.Registry+"/second:1", nil); err != nil {
		t.Fatal(err)
	}
	b.awaitHeld("another name", func(l []*warrenv1.HeldImage) bool { return len(l) == 1 && len(l[0].GetNames()) == 2 })

	stored, _ := b.stored(b.image.Digest)
	if _, err := b.Images.RemoveImages(t.Context(), []images.StoredImage{stored}, time.Now()); err != nil {
		t.Fatal(err)
	}
	b.awaitHeld("after the removal", func(l []*warrenv1.HeldImage) bool { return len(l) == 0 })
}
