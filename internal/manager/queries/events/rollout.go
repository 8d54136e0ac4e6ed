package events

import (
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// returned reports whether a change of a service is the automatic rollback of a failed rollout.
func returned(before, s *warrenv1.Service) bool {
	r := s.GetRollout()
	return r.GetRollback() && r.GetTo() == s.GetRevision() && s.GetRevision() != before.GetRevision() && isNewRollout(before.GetRollout(), r)
}

// restored reports whether the restore of a backup has given a service its revision, without a rollout.
func restored(before, s *warrenv1.Service) bool {
	return s.GetRevision() != before.GetRevision() && changes.List(s.GetChanges()).Current().GetCause() == changes.Restored
}

// isNewRollout reports whether r is a new rollout. It returns false if r is a later state of the
// rollout `was`.
func isNewRollout(was, r *warrenv1.Rollout) bool {
	return r != nil && (was == nil || was.GetFrom() != r.GetFrom() || was.GetTo() != r.GetTo() || was.GetRollback() != r.GetRollback() ||
		!proto.Equal(was.GetStartedAt(), r.GetStartedAt()))
}

// rollout adds the events of a service's rollout.
func (w *recorder) rollout(add func(action, format string, args ...any), before, s *warrenv1.Service) {
	was, r := before.GetRollout(), s.GetRollout()
	w.by = ""
	if restored(before, s) {
		return
	}
	if isNewRollout(was, r) {
		was = nil
		if r.GetRollback() {
			add("rollback-started", "rolls back from revision %d to %d%s", r.GetFrom(), r.GetTo(), because(reason.Text(reason.OfRollout(r))))
		} else {
			add("rollout-started", "is rolled out from revision %d to %d", r.GetFrom(), r.GetTo())
		}
	}
	if r != nil {
		w.userOrders(add, was, r, s.GetOrders().GetBy())
		w.stage(add, was, r, s.GetOrders())
		waits(add, was, r)
	}
	w.overrides(add, before, s)
	w.nextPause(add, before, s)
}

// waits adds an event if a rollout has begun to wait for another service, or for unavailable tasks.
func waits(add func(action, format string, args ...any), was, r *warrenv1.Rollout) {
	why, earlier := r.GetReason(), was.GetReason()
	if why.GetCode() == earlier.GetCode() && why.GetRollout().GetDependency().GetService() == earlier.GetRollout().GetDependency().GetService() {
		return
	}
	if reason.DelaysRollout(why.GetCode()) {
		// The action rollout-waiting means that a user must promote the rollout.
		add("rollout-delayed", "delays its rollout to revision %d: it %s", r.GetTo(), reason.Text(why))
	}
}

// overrides adds an event for each wait that a user has turned off for the current revision.
func (w *recorder) overrides(add func(action, format string, args ...any), before, s *warrenv1.Service) {
	was, now := before.GetOrders().GetOverrides(), s.GetOrders().GetOverrides()
	if before.GetRevision() != s.GetRevision() && !s.GetReverted() {
		was = nil
	}
	w.by = s.GetOrders().GetBy()
	if now.GetDependencies() && !was.GetDependencies() {
		add("rollout-overridden", "does not wait for its dependencies with revision %d", s.GetRevision())
	}
	if now.GetUnavailable() && !was.GetUnavailable() {
		add("rollout-overridden", "does not wait for unavailable tasks with revision %d", s.GetRevision())
	}
	w.by = ""
}

// userOrders adds events if a user has resumed or promoted the rollout. The argument `by` is the
// name of this user.
func (w *recorder) userOrders(add func(action, format string, args ...any), was, r *warrenv1.Rollout, by string) {
	if was == nil {
		return
	}
	w.by = by
	if r.GetResumes() > was.GetResumes() {
		add("rollout-resumed", "resumed its rollout to revision %d", r.GetTo())
	}
	if r.GetPromotes() > was.GetPromotes() {
		add("rollout-promoted", "promoted its rollout to revision %d", r.GetTo())
	}
	w.by = ""
}

// stage adds events if the rollout has a new state, or sends a higher percentage of the connections
// to the new revision.
func (w *recorder) stage(add func(action, format string, args ...any), was, r *warrenv1.Rollout, orders *warrenv1.RolloutOrders) {
	if r.GetWeight() > was.GetWeight() && r.GetState() != warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE {
		add("rollout-weighted", "sends %d %% of new connections to revision %d", r.GetWeight(), r.GetTo())
	}
	if r.GetState() == was.GetState() {
		return
	}
	switch r.GetState() {
	case warrenv1.RolloutState_ROLLOUT_STATE_PAUSED:
		if orders.GetPaused() {
			w.by = orders.GetBy() // the user who paused the rollout
			add("rollout-paused", "paused its rollout to revision %d", r.GetTo())
			w.by = ""
			return
		}
		add("rollout-paused", "paused its rollout to revision %d%s", r.GetTo(), because(r.GetMessage()))
	case warrenv1.RolloutState_ROLLOUT_STATE_RUNNING:
		if was.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_PAUSED && r.GetResumes() == was.GetResumes() {
			w.by = orders.GetBy()
			add("rollout-resumed", "resumed its rollout to revision %d", r.GetTo())
			w.by = ""
		}
	case warrenv1.RolloutState_ROLLOUT_STATE_WAITING:
		add("rollout-waiting", "waits for its rollout to revision %d to be promoted%s", r.GetTo(), because(r.GetMessage()))
	case warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE:
		if r.GetRollback() {
			add("rolled-back", "rolled back to revision %d", r.GetTo())
		} else {
			add("rollout-complete", "completed its rollout to revision %d", r.GetTo())
		}
	case warrenv1.RolloutState_ROLLOUT_STATE_ABANDONED:
		add("rollout-abandoned", "abandoned its rollout to revision %d%s", r.GetTo(), because(r.GetMessage()))
	}
}

// nextPause adds an event if a user has paused the next rollout, or has removed this pause, while
// no rollout is in progress.
func (w *recorder) nextPause(add func(action, format string, args ...any), before, s *warrenv1.Service) {
	now, was := s.GetOrders().GetPaused(), before.GetOrders().GetPaused()
	if now == was || before == nil {
		return
	}
	switch s.GetRollout().GetState() {
	case warrenv1.RolloutState_ROLLOUT_STATE_RUNNING, warrenv1.RolloutState_ROLLOUT_STATE_WAITING, warrenv1.RolloutState_ROLLOUT_STATE_PAUSED:
		return // stage adds the event when the rollout changes its state
	}
	w.by = s.GetOrders().GetBy()
	if now {
		add("rollout-held", "paused its next rollout, until it is resumed")
	} else {
		add("rollout-released", "starts its next rollout by itself again")
	}
	w.by = ""
}
