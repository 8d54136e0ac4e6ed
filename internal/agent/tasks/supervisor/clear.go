package supervisor

import (
	"context"

	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Active returns the number of tasks that have not ended.
func (s *Supervisor) Active() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	active := 0
	for _, t := range s.tasks {
		if _, progress := t.current(); !lifecycle.Ended(progress.Status.GetState()) {
			active++
		}
	}
	return active
}

// Clear stops and removes all tasks, as if a manager had reported that no task is assigned to this
// node. It returns when no task is left. Do not call Apply before Clear has returned. If ctx ends
// first, Clear returns the cause of ctx, and the removal continues.
func (s *Supervisor) Clear(ctx context.Context) error {
	select {
	case <-s.listed: // before that, tasks may have unknown containers
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	s.Apply(&warrenv1.Assignments{Full: true})
	select {
	case <-s.empty():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// empty returns a channel that is closed when no task is left.
func (s *Supervisor) empty() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.emptied == nil {
		s.emptied = make(chan struct{})
	}
	emptied := s.emptied
	if len(s.tasks) == 0 {
		close(s.emptied)
		s.emptied = nil
	}
	return emptied
}
