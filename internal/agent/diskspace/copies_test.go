package diskspace

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/agent/images"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// copyEngine is a node that stores images.
type copyEngine struct {
	mu       sync.Mutex
	stored   map[string]bool // whether each image is marked as a copy, by digest
	missing  []*warrenv1.MissingImage
	copied   []string
	pulled   []string
	full     bool
	checks   int             // the calls of CheckRoom
	lost     map[string]bool // images without a source
	taskPull chan struct{}   // closed when a task has pulled its image; nil if no task pulls
}

// set changes what the engine does.
func (e *copyEngine) set(change func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	change()
}

func (e *copyEngine) Images(context.Context) (list []images.StoredImage, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for digest, kept := range e.stored {
		list = append(list, images.StoredImage{Digest: digest, Copy: kept})
	}
	return list, nil
}

func (e *copyEngine) Held() (held []*warrenv1.HeldImage, missing []*warrenv1.MissingImage, known bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for digest := range e.stored {
		held = append(held, &warrenv1.HeldImage{Digest: digest})
	}
	return held, e.missing, true
}

func (e *copyEngine) SetMissing(missing []*warrenv1.MissingImage) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.missing = missing
}

func (e *copyEngine) NoteCopy(_ context.Context, image images.StoredImage, keep bool) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.stored[image.Digest] = keep
	return nil
}

func (e *copyEngine) Copy(_ context.Context, image string, _ bool) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	digest := image[len("app@"):]
	if e.lost[digest] {
		return errors.New("no source")
	}
	e.copied = append(e.copied, digest)
	e.stored[digest] = false
	return nil
}

func (e *copyEngine) AwaitPulls(ctx context.Context) {
	var done chan struct{}
	if e.set(func() { done = e.taskPull }); done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
}

func (e *copyEngine) CheckRoom(_ context.Context, _ uint64, free float64) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.checks++
	if e.full && free > 0.1 { // a tenth of a full disk is free
		return errors.New("no room")
	}
	return nil
}

func TestCopiesOfImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine := &copyEngine{stored: map[string]bool{"a": false, "old": true}, lost: map[string]bool{"lost": true}}
		engine.taskPull = make(chan struct{})
		copies := NewCopies(engine, nil, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			copies.Run(ctx)
		}()
		defer func() {
			cancel()
			<-ended
		}()
		keep := func(digests ...string) {
			list := &warrenv1.KeepImages{}
			for _, digest := range digests {
				list.Images = append(list.Images, &warrenv1.KeepImage{Image: "app@" + digest})
			}
			copies.Keep(list)
			synctest.Wait()
		}
		keep("a", "b", "lost")
		if !engine.stored["a"] || engine.stored["old"] || len(engine.copied) != 0 {
			t.Errorf("while a task waits for its image: %v, copied %q", engine.stored, engine.copied)
		}
		close(engine.taskPull)
		synctest.Wait()
		if !slices.Equal(engine.copied, []string{"b"}) || !engine.stored["b"] || len(engine.missing) != 1 || engine.missing[0].GetDigest() != "lost" {
			t.Errorf("got %v, copied %q, missing %v", engine.stored, engine.copied, engine.missing)
		}
		engine.set(func() { engine.lost = nil })
		time.Sleep(copyRetry)
		synctest.Wait()
		if !engine.stored["lost"] || len(engine.missing) != 0 {
			t.Errorf("after a retry: %v, missing %v", engine.stored, engine.missing)
		}
		engine.set(func() { engine.full = true })
		keep("a", "c")
		if len(engine.missing) != 1 || engine.missing[0].GetDigest() != "c" || engine.stored["b"] {
			t.Errorf("without room: %v, missing %v", engine.stored, engine.missing)
		}
		// The managers choose this node and others in turn. It remembers the refusal, and backs off.
		engine.set(func() { engine.checks = 0 })
		keep("a")
		if len(engine.missing) != 1 {
			t.Errorf("after the managers have chosen another node: missing %v", engine.missing)
		}
		for range 600 {
			keep("a")
			keep("a", "c")
			time.Sleep(time.Second)
		}
		engine.set(func() {
			if engine.checks < 10 || engine.checks > 15 {
				t.Errorf("got %d attempts in 10 minutes", engine.checks)
			}
		})
	})
}

func TestPushedImageCopiedToFullDisk(t *testing.T) {
	engine := &copyEngine{stored: map[string]bool{}, full: true}
	copies := NewCopies(engine, nil, slog.New(slog.DiscardHandler))
	if err := copies.get(t.Context(), &warrenv1.KeepImage{Image: "app@pushed", Whole: true}); err != nil || !engine.stored["pushed"] {
		t.Errorf("got %v, stored %v", err, engine.stored)
	}
}
