package diskspace

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/model/lifecycle"
)

// Prefetch pulls and unpacks the images of tasks that wait, one after the other, until ctx ends.
func (c *Copies) Prefetch(ctx context.Context) {
	var done []string // the images of the list that the node has pulled
	for {
		c.mu.Lock()
		upcoming := c.keep.GetUpcoming()
		c.mu.Unlock()
		done = slices.DeleteFunc(done, func(image string) bool { return !slices.Contains(upcoming, image) })
		var retry <-chan time.Time
		for _, image := range upcoming {
			if slices.Contains(done, image) {
				continue
			}
			if err := c.prefetch(ctx, image); err != nil {
				c.Logger.Debug("cannot get the image of a task that waits", "image", image, "error", err)
				retry = time.After(copyRetry)
				continue
			}
			done = append(done, image)
		}
		select {
		case <-c.upcomingDue:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// prefetch pulls one image, unless the disk is almost full.
func (c *Copies) prefetch(ctx context.Context, image string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.mu.Lock()
	c.fetching, c.stopFetching = image, cancel
	c.stopUnwanted()
	c.mu.Unlock()
	c.waitForTasks(ctx)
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
