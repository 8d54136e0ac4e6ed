package progress

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// job returns a message about a job whose tasks have the given states.
func job(run *warrenv1.JobRun, states ...warrenv1.TaskState) *warrenv1.WatchServiceResponse {
	m := told(states...)
	m.Service.Revision, run.Revision, run.StartedAt = 1, 1, timestamppb.New(epoch)
	m.Service.Spec.Mode = &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: uint32(len(states))}}
	m.Service.Job, m.Progress.Converged = run, run.GetState() > warrenv1.JobState_JOB_STATE_RUNNING
	return m
}

func TestJobSucceedsWhenRunIsComplete(t *testing.T) {
	tr := NewTracker(web, Limits{Monitor: time.Second}, epoch)
	tr.Observe(job(&warrenv1.JobRun{State: warrenv1.JobState_JOB_STATE_RUNNING, Completed: 1}, complete, running), nil, epoch)
	verdictIs(t, tr, time.Hour, Working)
	if got := tr.Counts(); got != "1/2 complete, 1 running" {
		t.Errorf("counts are %q", got)
	}
	tr.Observe(job(&warrenv1.JobRun{State: warrenv1.JobState_JOB_STATE_COMPLETE, Completed: 2}, complete, complete), nil, epoch)
	verdictIs(t, tr, 0, Arrived)
}

func TestJobFailureContainsReasonAndRemedy(t *testing.T) {
	ended := job(&warrenv1.JobRun{State: warrenv1.JobState_JOB_STATE_FAILED, Completed: 1, Message: "web.2 failed: exit code 3"}, complete, failed)
	tr := NewTracker(web, Limits{}, epoch)
	tr.Observe(ended, nil, epoch)
	verdict, why := tr.Verdict(epoch)
	said := tr.stuck(why).Error()
	if want := "web: web.2 failed: exit code 3 (1/2 complete); see `warrenctl job logs web`, and start the job again with `warrenctl job rerun web`"; verdict != Stuck || said != want {
		t.Errorf("verdict %d: %s", verdict, said)
	}
	stopped := NewTracker(Target{Name: "web", Stop: true}, Limits{}, epoch)
	stopped.Observe(ended, nil, epoch)
	verdictIs(t, stopped, 0, Arrived)
}

func TestJobReplacedByAnotherRun(t *testing.T) {
	tr := NewTracker(Target{Name: "web", Revision: 1}, Limits{}, epoch)
	next := job(&warrenv1.JobRun{State: warrenv1.JobState_JOB_STATE_COMPLETE}, complete)
	next.Service.Revision = 2
	tr.Observe(next, nil, epoch)
	if verdict, why := tr.Verdict(epoch); verdict != Stuck || !strings.Contains(why, "another run has replaced this one") {
		t.Errorf("verdict %d: %s", verdict, why)
	}
}

// A job whose program works for a long time is not stuck. A job whose program fails again and again
// is stuck.
func TestJobIsStuckIfProgramFailsRepeatedly(t *testing.T) {
	works := job(&warrenv1.JobRun{State: warrenv1.JobState_JOB_STATE_RUNNING}, running)
	tr := NewTracker(web, Limits{Stall: 10 * time.Minute}, epoch)
	tr.Observe(works, nil, epoch)
	verdictIs(t, tr, time.Hour, Working)
	for attempt := range 12 {
		again := job(&warrenv1.JobRun{State: warrenv1.JobState_JOB_STATE_RUNNING}, running)
		again.Progress.Slots[0].Attempt = uint32(attempt + 2)
		tr.Observe(again, nil, epoch.Add(time.Hour+time.Duration(attempt)*time.Minute))
	}
	verdictIs(t, tr, time.Hour+11*time.Minute, Stuck)
}
