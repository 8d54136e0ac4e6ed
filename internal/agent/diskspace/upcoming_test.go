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
		var tasks []supervisor.TaskInfo
		copies := NewCopies(engine, func() (now []supervisor.TaskInfo) {
			engine.set(func() { now = tasks })
			return now
		}, slog.New(slog.DiscardHandler))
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

		// A task that pulls its image comes first. A held task that is prepared does not delay anything.
		status := &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_PREPARING}
		engine.set(func() { tasks = []supervisor.TaskInfo{{Status: status}} })
		step(3*pullTime, []string{"e:1"})
		status = &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_PREPARING, Prepared: true}
		engine.set(func() { tasks = []supervisor.TaskInfo{{Status: status}} })
		step(pullTime+taskPause, []string{"e:1"}, "e:1")

		engine.set(func() { engine.full = true })
		step(time.Hour, []string{"f:1"})
	})
}
