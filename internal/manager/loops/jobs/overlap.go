package jobs

import (
	"iter"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// stoppingRun returns another job of the same schedule whose tasks are being stopped, or nil. The
// new job must wait until these tasks have ended, because both jobs may use the same data. If the
// schedule allows runs to overlap, stoppingRun always returns nil.
func (d *decision) stoppingRun() *warrenv1.Service {
	schedule := d.service.GetSpec().GetLabels()[specs.ScheduleLabel]
	if schedule == "" || d.s.Schedule(schedule).GetSpec().GetOverlap() == warrenv1.OverlapPolicy_OVERLAP_POLICY_ALLOW {
		return nil
	}
	for other := range d.s.Services() {
		if other.GetMeta().GetId() == d.service.GetMeta().GetId() || other.GetSpec().GetLabels()[specs.ScheduleLabel] != schedule || !isStopping(other) {
			continue
		}
		for t := range d.s.TasksByService(other.GetMeta().GetId()) {
			if !lifecycle.Ended(t.GetStatus().GetState()) && !slot.Unassigned(t) {
				return other
			}
		}
	}
	return nil
}

// isStopping reports whether a job must have no more running tasks.
func isStopping(job *warrenv1.Service) bool {
	return job.GetRemoving() || specs.JobEnded(job) || job.GetJobOrders().GetStoppedRevision() == job.GetRevision()
}

// waitingFor lists the jobs that may wait until the tasks of a stopping job have ended.
func waitingFor(s state.Snapshot, job *warrenv1.Service) iter.Seq[string] {
	return func(yield func(string) bool) {
		schedule := job.GetSpec().GetLabels()[specs.ScheduleLabel]
		if schedule == "" || !isStopping(job) {
			return
		}
		for other := range s.Services() {
			if other.GetSpec().GetLabels()[specs.ScheduleLabel] == schedule && other.GetJob().GetStartedAt() == nil && !yield(other.GetMeta().GetId()) {
				return
			}
		}
	}
}
