package images

import (
	"context"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
)

// quiet is how long the collector waits after the last removal before it collects garbage.
// containerd locks its database during the collection, which delays the creation of containers.
const quiet = 2 * time.Second

// collector frees the disk space of removed containers. containerd itself collects garbage only
// after a hundred changes, which can take days on a quiet node.
type collector struct {
	pokes  chan struct{}
	cancel context.CancelFunc
	ended  chan struct{}
}

func startCollector(ctx context.Context, collect func(context.Context)) *collector {
	ctx, cancel := context.WithCancel(ctx)
	c := &collector{pokes: make(chan struct{}, 1), cancel: cancel, ended: make(chan struct{})}
	go c.run(ctx, collect)
	return c
}

// poke requests a garbage collection, because something was removed. It does not block.
func (c *collector) poke() {
	select {
	case c.pokes <- struct{}{}:
	default:
	}
}

func (c *collector) stop() {
	c.cancel()
	<-c.ended
}

func (c *collector) run(ctx context.Context, collect func(context.Context)) {
	defer close(c.ended)
	timer := time.NewTimer(quiet)
	timer.Stop()
	for {
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-c.pokes:
			timer.Reset(quiet)
		case <-timer.C:
			collect(ctx)
		}
	}
}

// CollectSoon requests a garbage collection, because a container was removed. It does not block.
func (s *Store) CollectSoon() { s.collector.poke() }

// collectGarbage ends the leases of earlier agents and makes containerd delete everything that is
// not referenced. The only way to request this from containerd is to delete a lease, so
// collectGarbage creates a lease and deletes it.
func (s *Store) collectGarbage(ctx context.Context) {
	ctx = s.client.Context(ctx)
	manager := s.client.LeasesService()
	err := s.endStaleLeases(ctx)
	if err == nil {
		var lease leases.Lease
		if lease, err = manager.Create(ctx, s.leaseOptions()...); err == nil {
			err = manager.Delete(ctx, lease, leases.SynchronousDelete)
		}
	}
	if err != nil && ctx.Err() == nil {
		s.logger.Debug("containerd did not collect its garbage", "error", err)
	}
}
