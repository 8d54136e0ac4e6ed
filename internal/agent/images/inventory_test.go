package images

import (
	goruntime "runtime"
	"slices"
	"sync"
	"testing"
	"time"
)

// stored returns an image on the node, with its pieces.
func (b *bench) stored(digest string) (StoredImage, bool) {
	b.t.Helper()
	list, err := b.Images(b.t.Context())
	if err == nil {
		err = b.Measure(b.t.Context(), list)
	}
	if err != nil {
		b.t.Fatal(err)
	}
	at := slices.IndexFunc(list, func(i StoredImage) bool { return i.Digest == digest })
	if at < 0 {
		return StoredImage{}, false
	}
	return list[at], true
}

func TestPullWaitsForRemovalOfImage(t *testing.T) {
	b := newBench(t)
	// Lock the name, as RemoveImages does after it has found that no task needs the image.
	unlock, err := b.cache.lock(t.Context(), b.image.Name)
	if err != nil {
		t.Fatal(err)
	}
	if b.cache.requestedSince(b.image.Name, time.Now()) {
		t.Fatal("it is wanted already")
	}
	asked, pulled := make(chan struct{}), make(chan error, 1)
	ask := sync.OnceFunc(func() { close(asked) })
	go func() {
		_, err := b.Pull(t.Context(), b.image.Name, func(string) { ask() })
		pulled <- err
	}()
	for wanted := false; !wanted; {
		b.cache.mu.Lock()
		_, wanted = b.cache.wanted[b.image.Name]
		b.cache.mu.Unlock()
		goruntime.Gosched()
	}
	if err := b.client.ImageService().Delete(b.context(t.Context()), b.image.Name); err != nil {
		t.Fatal(err)
	}
	b.cache.forget(b.image.Digest)
	unlock()
	if err := <-pulled; err != nil {
		t.Error(err)
	}
	select {
	case <-asked:
	default:
		t.Error("the registry was not asked")
	}
}
