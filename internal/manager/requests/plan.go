package requests

import (
	"context"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
)

// Plan collects the changes that a request would make.
type Plan struct {
	// Changes are in the order of the request's writes.
	Changes []state.Change
	after   *state.Snapshot // the state after the writes so far; nil before the first one
}

// After returns the state after the changes. Call it only if there are any.
func (p *Plan) After() state.Snapshot { return *p.after }

type planKey struct{}

// WithPlan returns a context with which the handlers of requests write nothing. They add the
// changes to the plan instead, and return the answer that they would return after the write.
func WithPlan(ctx context.Context, p *Plan) context.Context {
	return context.WithValue(ctx, planKey{}, p)
}

func planOf(ctx context.Context) *Plan {
	p, _ := ctx.Value(planKey{}).(*Plan)
	return p
}

func (p *Plan) add(ctx context.Context, store *state.Store, build func(state.Snapshot, *state.Transaction) error) (state.Snapshot, error) {
	s := store.Snapshot()
	if p.after != nil {
		s = *p.after
	}
	t := state.New(time.Now())
	if err := build(s, t); err != nil {
		return s, HideHolder(ctx, s, err)
	}
	after, changes, err := s.DryRun(t)
	if err != nil {
		return s, err
	}
	if err := checkChanges(ctx, s, after, changes); err != nil {
		return s, err
	}
	p.after, p.Changes = &after, append(p.Changes, changes...)
	return after, nil
}
