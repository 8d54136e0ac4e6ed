package images

import (
	"context"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// watchImages runs WatchImages until the test ends.
func (b *bench) watchImages() {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		b.WatchImages(ctx)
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
		if list, _, known := b.Held(); known && condition(list) {
			return list
		}
		select {
		case <-b.HeldChanged():
		case <-deadline:
			list, _, _ := b.Held()
			b.t.Fatalf("%s: the list is %v", what, list)
		}
	}
}

// A node must not offer an image of which a blob is missing.
func TestHeldImagesOmitIncompleteImage(t *testing.T) {
	b := newBench(t)
	stored, _ := b.stored(b.image.Digest)
	ctx := b.context(t.Context())
	for piece, size := range stored.Pieces {
		if blob := digest.Digest(piece); size > 100_000 && blob.Validate() == nil {
			if err := b.client.ContentStore().Delete(ctx, blob); err != nil {
				t.Fatal(err)
			}
		}
	}
	b.watchImages()
	b.awaitHeld("without its layer", func(l []*warrenv1.HeldImage) bool { return len(l) == 0 })
}
