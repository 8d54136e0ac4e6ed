package gitops

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The time between two checks of a stack. It grows while a problem lasts, because servers block
// clients whose logins fail often.
const (
	interval        = 15 * time.Second
	longestInterval = 2 * time.Minute
)

// watcher is the goroutine for one stack.
type watcher struct {
	wake chan struct{}
	stop context.CancelFunc
}

// Run checks all followed stacks regularly. It runs on the leader until ctx ends.
func (h *Handler) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	watchers := map[string]watcher{}
	for s, feed := h.Store.Watch(); ; {
		for name, w := range watchers {
			if !isActive(s.Stack(name)) {
				w.stop()
				delete(watchers, name)
			} else if hasWaited(s, name) && len(w.wake) == 0 {
				w.wake <- struct{}{}
			}
		}
		for stack := range s.Stacks() {
			if name := stack.GetMeta().GetId(); isActive(stack) && watchers[name].stop == nil {
				watchers[name] = h.watch(ctx, name, &running)
			}
		}
		for changed := false; !changed; {
			batch, err := feed.Next(ctx)
			if err != nil {
				return err
			}
			s, changed = batch.Snapshot, batch.Reset || slices.ContainsFunc(batch.Changes, matters)
		}
	}
}

func matters(c state.Change) bool {
	switch c.After.(type) {
	case *warrenv1.Stack, *warrenv1.StackDeploy, *warrenv1.Image:
		return true
	}
	_, deleted := c.Before.(*warrenv1.Stack)
	return deleted
}

func isActive(stack *warrenv1.Stack) bool {
	return stack.GetFollow() != nil && !stack.GetFollow().GetPaused()
}

// hasWaited reports whether a stack has a waiting commit that can be deployed now.
func hasWaited(s state.Snapshot, name string) bool {
	f := s.Stack(name).GetFollow()
	if f.GetNext() == nil || f.GetNext().GetRefusal() != "" || f.GetProblem() != "" || isBusy(s, name) {
		return false
	}
	return f.GetNext().GetImage() == "" || s.PushedFor(name, f.GetNext().GetImage()) != nil
}

func (h *Handler) watch(ctx context.Context, name string, running *sync.WaitGroup) watcher {
	ctx, stop := context.WithCancel(ctx)
	w := watcher{make(chan struct{}, 1), stop}
	running.Go(func() {
		for ctx.Err() == nil {
			if err := h.checkAlone(ctx, name, order{}); err != nil && ctx.Err() == nil {
				h.Logger.Warn("cannot record the state of a stack's repository", "stack", name, "error", err)
			}
			pause := interval
			if since := h.Store.Snapshot().Stack(name).GetFollow().GetProblemSince(); since != nil {
				pause = min(max(interval, time.Since(since.AsTime())/10), longestInterval)
			}
			select {
			case <-time.After(pause):
			case <-w.wake:
			case <-ctx.Done():
			}
		}
	})
	return w
}
