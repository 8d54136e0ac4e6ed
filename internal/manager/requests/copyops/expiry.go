package copyops

import (
	"context"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RemoveExpired removes the copies whose time is over, and those of rehearsals that no longer run. It runs
// on the leader until ctx ends.
func (h *Handler) RemoveExpired(ctx context.Context) error {
	for {
		changed, s := h.Store.Changed(), h.Store.Snapshot()
		var next time.Time
		for stack := range s.Stacks() {
			if isOver(s, stack) {
				if err := h.remove(ctx, stack.GetMeta().GetId(), isOver); err != nil {
					return err
				}
			} else if at := stack.GetCopy().GetExpiresAt(); at != nil && isRemovable(stack) {
				next = times.Earlier(next, at.AsTime())
			}
		}
		if err := awaitChange(ctx, changed, next); err != nil {
			return err
		}
	}
}

func isRemovable(stack *warrenv1.Stack) bool {
	return stack.GetCopy() != nil && !stack.GetRemoving() && (stack.GetRestore() == nil || stack.GetRestore().GetProblem() != "")
}

func isOver(s state.Snapshot, stack *warrenv1.Stack) bool {
	switch c := stack.GetCopy(); {
	case !isRemovable(stack):
		return false
	case c.GetRehearsal() != "":
		return !slices.ContainsFunc(s.Schedule(c.GetRehearsal()).GetRuns(), func(run *warrenv1.ScheduleRun) bool { return run.GetEndedAt() == nil })
	default:
		return c.GetExpiresAt() != nil && !c.GetExpiresAt().AsTime().After(time.Now())
	}
}

// remove starts the removal of a copy. The transaction asks `due` again, because a user may just have
// renewed the copy.
func (h *Handler) remove(ctx context.Context, name string, due func(state.Snapshot, *warrenv1.Stack) bool) error {
	_, err := h.Restores.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		if stack := s.Stack(name); isRemovable(stack) && due(s, stack) {
			stackops.Remove(s, t, name, true)
		}
		return nil
	})
	return err
}

// awaitChange waits for a change of the state, or until a time that is not zero.
func awaitChange(ctx context.Context, changed <-chan struct{}, until time.Time) error {
	var due <-chan time.Time
	if !until.IsZero() {
		due = time.After(time.Until(until))
	}
	select {
	case <-changed:
	case <-due:
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}
