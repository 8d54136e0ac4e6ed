package rules

import (
	"context"

	"github.com/cuemby/warren/internal/agent/overlay/rules/queue"
)

// Hold makes new TCP connections wait as traffic.Service.Held and traffic.Task.Held require, until ctx
// ends. The judges from `atTask` decide about connections to held tasks: see queue.Queue.Run. While
// Hold does not run, no connection waits.
func (r *Rules) Hold(ctx context.Context, atTask func() queue.Judge) error {
	q, err := queue.Open(ctx, r.ns)
	if err != nil {
		return err
	}
	return q.Run(ctx, r.changed, func() queue.Judge {
		waitsAtTask := atTask()
		return func(c queue.Connection) bool {
			if c.AtTask {
				return waitsAtTask(c)
			}
			return r.holds(c)
		}
	})
}

// holds reports whether the kernel would queue a connection to a VIP or a published port again.
func (r *Rules) holds(c queue.Connection) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	v := r.ipv4
	if c.To.Addr().Is6() {
		v = r.ipv6
	}
	return v == nil || v.facts == nil || v.stale || v.facts.Holds(c.To)
}

func (r *Rules) wakeQueue() {
	select {
	case r.changed <- struct{}{}:
	default: // already readable
	}
}
