package changes

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Restore gives a service a new revision whose tasks start like those of a new service: all at once,
// after their dependencies. The change replaces no other, so no rollback returns to an earlier
// revision by itself. If `ended` is set, the program had done its work, and does not run again.
func Restore(s state.Snapshot, service *warrenv1.Service, ended bool, now time.Time) {
	End(service, Superseded, "")
	revision, at := max(service.GetLastRevision(), service.GetRevision())+1, timestamppb.New(now)
	service.Revision, service.LastRevision, service.PreviousRevision = revision, revision, 0
	service.Reverted, service.TemplateKept, service.DependenciesMet = false, false, ended
	service.Orders, service.RevisionPorts, service.RequestComparison, service.SucceededRevisions = nil, nil, nil, nil
	store(s, service, append(service.GetChanges(), &warrenv1.ServiceChange{
		Number: Number(service) + 1, Revision: revision, Cause: Restored, By: service.GetWrittenBy(), At: at,
	}))
	job := specs.IsJob(service.GetSpec())
	if !job && revision > 1 {
		service.Rollout = &warrenv1.Rollout{To: revision, State: warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE, StartedAt: at, Since: at}
	}
	switch {
	case ended && job:
		service.Job = &warrenv1.JobRun{
			Revision: revision, State: warrenv1.JobState_JOB_STATE_COMPLETE, StartedAt: at, EndedAt: at,
			Completed: service.GetSpec().GetReplicatedJob().GetReplicas(), Message: "did not run again, because it had ended before the backup",
		}
		Settle(service)
	case ended:
		service.SucceededRevisions = []uint64{revision}
	}
}

// Outdated reports whether the current change of a service is a restore, and the task is older.
func Outdated(service *warrenv1.Service, t *warrenv1.Task) bool {
	return List(service.GetChanges()).Current().GetCause() == Restored && t.GetRevision() != service.GetRevision()
}
