package diskspace

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/model/lifecycle"
)

// Prefetch pulls and unpacks the images of tasks that wait, until ctx ends. It pulls one image after the
// other, in the order of the managers' list.
func (c *Copies) Prefetch(ctx context.Context) {
	pulled := map[string]bool{} // for each image of the list that was tried, whether the node has it
	var retry <-chan time.Time
	for {
		select {
		case <-c.upcomingDue:
		case <-retry:
			retry = nil
			maps.DeleteFunc(pulled, func(_ string, has bool) bool { return !has })
		case <-ctx.Done():
			return
		}
		c.prefetching <- struct{}{}
		for image := c.nextUpcoming(pulled); image != "" && ctx.Err() == nil; image = c.nextUpcoming(pulled) {
			err := c.prefetch(ctx, image)
			if pulled[image] = err == nil; err != nil && retry == nil {
				c.Logger.Debug("cannot get the image of a task that waits", "image", image, "error", err)
				retry = time.After(copyRetry)
			}
		}
		<-c.prefetching
	}
}

// nextUpcoming returns the first image of the list that was not tried yet, or an empty string. It removes
// the images that have left the list from `tried`.
func (c *Copies) nextUpcoming(tried map[string]bool) string {
	c.mu.Lock()
	upcoming := c.keep.GetUpcoming()
	c.mu.Unlock()
	maps.DeleteFunc(tried, func(image string, _ bool) bool { return !slices.Contains(upcoming, image) })
	for _, image := range upcoming {
		if _, known := tried[image]; !known {
			return image
		}
	}
	return ""
}

// prefetch pulls one image, unless the disk is almost full.
func (c *Copies) prefetch(ctx context.Context, image string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.mu.Lock()
	c.fetching, c.stopFetching = image, cancel
	c.stopUnwanted()
	c.mu.Unlock()
	tasksFirst, stop := context.WithTimeout(ctx, urgentFirst)
	defer stop()
	c.Engine.AwaitPulls(tasksFirst)
	if err := c.Engine.CheckRoom(ctx, 0, 1-highWater); err != nil {
		return err
	}
	_, err := c.Engine.Pull(ctx, image, nil)
	return err
}

// stopUnwanted ends the current pull if the managers no longer expect a task for it. The pull continues
// if the image has left the list because its task has arrived, or if only its digest has become known.
// The caller holds c.mu.
func (c *Copies) stopUnwanted() {
	name, _, _ := strings.Cut(c.fetching, "@")
	same := func(image string) bool { return image == name || strings.HasPrefix(image, name+"@") }
	if c.stopFetching == nil || slices.ContainsFunc(c.keep.GetUpcoming(), same) {
		return
	}
	for _, t := range c.Tasks() {
		if same(t.Image) && !lifecycle.Ended(t.Status.GetState()) {
			return
		}
	}
	c.stopFetching()
}
