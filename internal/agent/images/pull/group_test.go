package pull

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestConcurrentPullsShareOneDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group[int]
		var pulls, reports atomic.Int32
		failure := errors.New("refused")
		pull := func(_ context.Context, report func(string)) (int, error) {
			pulls.Add(1)
			report("pulling")
			time.Sleep(time.Second)
			return 7, failure
		}
		var waiting sync.WaitGroup
		for range 100 {
			waiting.Go(func() {
				if got, err := g.Do(t.Context(), "image", func(string) { reports.Add(1) }, pull); got != 7 || !errors.Is(err, failure) {
					t.Errorf("got %d, %v", got, err)
				}
			})
		}
		waiting.Wait()
		if pulls.Load() != 1 || reports.Load() != 100 {
			t.Errorf("%d pulls, %d reports", pulls.Load(), reports.Load())
		}
		// After a while, the next call starts a new pull.
		time.Sleep(2 * reuse)
		if g.Running("image") {
			t.Error("the failed pull is still running")
		}
		_, _ = g.Do(t.Context(), "image", func(string) {}, pull)
		if pulls.Load() != 2 {
			t.Errorf("%d pulls", pulls.Load())
		}
		time.Sleep(2 * reuse)
	})
}

// If one of several tasks that wait for an image is removed, the pull continues for the other
// tasks.
func TestSharedPullContinuesAfterCanceledCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group[int]
		var ended atomic.Bool
		pull := func(ctx context.Context, _ func(string)) (int, error) {
			<-ctx.Done()
			ended.Store(true)
			return 0, ctx.Err()
		}
		first, cancelFirst := context.WithCancel(t.Context())
		second, cancelSecond := context.WithCancel(t.Context())
		defer cancelSecond()
		var waiting sync.WaitGroup
		for _, ctx := range []context.Context{first, second} {
			waiting.Go(func() {
				if _, err := g.Do(ctx, "image", func(string) {}, pull); !errors.Is(err, context.Canceled) {
					t.Errorf("got %v", err)
				}
			})
			synctest.Wait()
		}
		cancelFirst()
		synctest.Wait()
		if ended.Load() {
			t.Error("the pull ended with its first caller")
		}
		cancelSecond()
		waiting.Wait()
		if !ended.Load() {
			t.Error("the pull has no caller and continues")
		}
		time.Sleep(2 * reuse)
	})
}
