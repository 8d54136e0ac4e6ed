package supervisor

import (
	"slices"
	"strings"
	"sync"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Outbox has the latest status of every task, and records which statuses were not sent yet. A newer
// status replaces an older one, so there are never more entries than tasks. Only one session at a
// time takes statuses from it.
type Outbox struct {
	mu      sync.Mutex
	latest  map[string]*warrenv1.TaskStatus
	changed map[string]struct{}
	ready   chan struct{}
}

func newOutbox() *Outbox {
	return &Outbox{
		latest:  map[string]*warrenv1.TaskStatus{},
		changed: map[string]struct{}{},
		ready:   make(chan struct{}, 1),
	}
}

// Ready returns a channel that is readable when there are statuses to send.
func (o *Outbox) Ready() <-chan struct{} { return o.ready }

// Rewind marks all statuses as not sent, because a new manager may not have received them.
func (o *Outbox) Rewind() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for task := range o.latest {
		o.changed[task] = struct{}{}
	}
	o.wake()
}

// Take returns at most limit statuses that were not sent yet, and marks them as sent.
func (o *Outbox) Take(limit int) []*warrenv1.TaskReport {
	o.mu.Lock()
	defer o.mu.Unlock()
	reports := make([]*warrenv1.TaskReport, 0, min(limit, len(o.changed)))
	for task := range o.changed {
		if len(reports) == limit {
			o.wake()
			break
		}
		reports = append(reports, &warrenv1.TaskReport{TaskId: task, Status: o.latest[task]})
		delete(o.changed, task)
	}
	slices.SortFunc(reports, func(a, b *warrenv1.TaskReport) int { return strings.Compare(a.GetTaskId(), b.GetTaskId()) })
	return reports
}

func (o *Outbox) put(task string, status *warrenv1.TaskStatus) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.latest[task] = status
	o.changed[task] = struct{}{}
	o.wake()
}

func (o *Outbox) drop(task string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.latest, task)
	delete(o.changed, task)
}

func (o *Outbox) wake() {
	select {
	case o.ready <- struct{}{}:
	default: // ready is readable already
	}
}
