package diskspace

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const pullTime = 10 * time.Second

func (e *copyEngine) Pull(ctx context.Context, image string, _ func(string)) (workload.Image, error) {
	select {
	case <-time.After(pullTime):
		e.set(func() { e.pulled = append(e.pulled, image) })
	case <-ctx.Done():
	}
	return workload.Image{}, ctx.Err()
}

func TestPrefetchOfUpcomingImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine := &copyEngine{}
		copies := NewCopies(engine, func() []supervisor.TaskInfo { return nil }, slog.New(slog.DiscardHandler))
		go copies.Prefetch(t.Context())
		step := func(pass time.Duration, upcoming []string, want ...string) {
			t.Helper()
			copies.Keep(&warrenv1.KeepImages{Upcoming: upcoming})
			<-time.After(pass)
			synctest.Wait()
			var got []string
			engine.set(func() { got, engine.pulled = engine.pulled, nil })
			if !slices.Equal(got, want) {
				t.Errorf("with the list %q, got pulls %q, want %q", upcoming, got, want)
			}
		}
		step(time.Hour, []string{"a:1", "b:1"}, "a:1", "b:1")
		step(time.Hour, []string{"b:1"})

		// The pull of an image ends with its rollout, but not when its digest becomes known.
		step(pullTime/2, []string{"c:1"})
		step(pullTime/2, []string{"d:1"})
		step(pullTime/2, []string{"d:1@sha256:d"}, "d:1")

		// A new image that is needed earlier overtakes those that wait.
		step(pullTime/2, []string{"g:1", "h:1"})
		step(time.Hour, []string{"g:1", "i:1", "h:1"}, "g:1", "i:1", "h:1")

		// A task that pulls its image comes first.
		engine.set(func() { engine.taskPull = make(chan struct{}) })
		step(3*pullTime, []string{"e:1"})
		close(engine.taskPull)
		step(pullTime, []string{"e:1"}, "e:1")

		engine.set(func() { engine.full = true })
		step(time.Hour, []string{"f:1"})
	})
}

func TestCopyWaitsForUpcomingImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine := &copyEngine{stored: map[string]bool{}}
		copies := NewCopies(engine, func() []supervisor.TaskInfo { return nil }, slog.New(slog.DiscardHandler))
		go copies.Prefetch(t.Context())
		copies.Keep(&warrenv1.KeepImages{Images: []*warrenv1.KeepImage{{Image: "app@c"}}, Upcoming: []string{"a:1", "b:1"}})
		synctest.Wait()
		go copies.Run(t.Context())
		for _, want := range []int{0, 1} {
			<-time.After(pullTime * 3 / 2)
			engine.set(func() {
				if len(engine.copied) != want {
					t.Errorf("after the pulls %q, got the copies %q, want %d", engine.pulled, engine.copied, want)
				}
			})
		}
	})
}
