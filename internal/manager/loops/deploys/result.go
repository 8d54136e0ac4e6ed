package deploys

import (
	"cmp"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// result is what has become of the revision that a deploy gave to a service. The zero value means that
// the revision has succeeded, or that a user has replaced it.
type result struct {
	failure string
	// open is set while the result is not known. It can become known at the time `wake`, even if nothing
	// changes.
	open bool
	wake time.Time
}

// resultOf returns the result of a revision. The service is nil if it no longer exists.
func resultOf(s state.Snapshot, service *warrenv1.Service, revision uint64, now time.Time) result {
	r := service.GetRollout()
	switch failure := s.Revision(service.GetMeta().GetId(), revision).GetFailure(); {
	case failure != "":
		return result{failure: failure}
	case service.GetRevision() != revision || service.GetRemoving():
		return result{}
	case specs.JobEnded(service) && service.GetJob().GetState() == warrenv1.JobState_JOB_STATE_FAILED:
		return result{failure: service.GetJob().GetMessage()}
	case specs.JobEnded(service):
		return result{}
	case progress.PausedByFailure(service):
		return result{failure: service.GetRollout().GetMessage()}
	case !specs.IsJob(service.GetSpec()) && (rolloutpolicy.Underway(r) || cmp.Or(r.GetTo(), 1) != revision):
		return result{open: true}
	}
	// No rollout judges the first revision of a service.
	if t := progress.FailedTask(s, service); t != nil {
		return result{failure: lifecycle.Name(t, s.Hostname(t.GetNodeId())) + ": " + reason.Text(reason.Of(t.GetStatus()))}
	}
	switch p := progress.Summary(s, service); {
	case p.GetStuckReason() != nil && p.GetStuckAt().AsTime().After(now):
		return result{open: true, wake: p.GetStuckAt().AsTime()}
	case p.GetStuckReason() != nil:
		return result{failure: reason.Text(p.GetStuckReason())}
	case !p.GetConverged():
		return result{open: !progress.Completed(s, service)}
	}
	// A program in a crash loop runs for a moment, too.
	var stable time.Time
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if slot.Running(t) {
			stable = times.Later(stable, t.GetStatus().GetStartedAt().AsTime().Add(rolloutpolicy.DefaultMonitor))
		}
	}
	return result{open: stable.After(now), wake: stable}
}
