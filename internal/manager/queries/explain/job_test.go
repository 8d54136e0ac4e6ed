package explain_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/queries/explain"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestExplainWhyJobIsNotComplete(t *testing.T) {
	const complete = warrenv1.TaskState_TASK_STATE_COMPLETE
	job := func(s warrenv1.JobState, edits ...func(*warrenv1.JobRun)) *warrenv1.Service {
		run := &warrenv1.JobRun{Revision: 2, State: s, StartedAt: ago(time.Hour)}
		if s != warrenv1.JobState_JOB_STATE_RUNNING {
			run.EndedAt = ago(time.Minute)
		}
		for _, edit := range edits {
			edit(run)
		}
		return statetest.Job("web", 2, func(s *warrenv1.Service) {
			s.Revision, s.Job = 2, run
			s.Spec.Task.Container.Image = "shop:2"
		})
	}
	failures := func(r *warrenv1.JobRun) { r.Failed, r.ExitCode, r.Message = 1, 3, "web.1 failed: exit code 3" }
	for name, c := range map[string]struct {
		job     *warrenv1.Service
		objects []state.Object
		actual  string
		want    []string
		remedy  string
	}{
		"running": {job(warrenv1.JobState_JOB_STATE_RUNNING), []state.Object{node("n1"), task(1), task(2)}, "running, 0 complete, 2 running", nil, ""},
		"complete": {job(warrenv1.JobState_JOB_STATE_COMPLETE, func(r *warrenv1.JobRun) { r.Completed = 2 }), []state.Object{node("n1"), task(1, statetest.In(complete)), task(2, statetest.In(complete))},
			"complete, 2 complete, 0 running", nil, ""},
		"failed": {job(warrenv1.JobState_JOB_STATE_FAILED, failures), []state.Object{node("n1"), task(1, ended(failed, "exit code 3", "no database")), task(2, statetest.In(complete))},
			"failed, 0 complete, 0 running, 1 failed", []string{"web.1: exit code 3: no database", "the job failed with exit code 3 at 00:59:00 UTC"}, "service logs web"},
		"failed while others run": {job(warrenv1.JobState_JOB_STATE_RUNNING, failures), []state.Object{node("n1"), task(1, ended(failed, "exit code 3", "no database")), task(2)},
			"running, 0 complete, 1 running, 1 failed", []string{"web.1: exit code 3: no database", "no more tasks start, because a task has failed: the job ends with its running tasks"}, "service logs web"},
		"timeout": {job(warrenv1.JobState_JOB_STATE_FAILED, func(r *warrenv1.JobRun) { r.ExitCode, r.Message = 124, "did not complete within its timeout of 1h0m0s" }), []state.Object{node("n1")},
			"failed, 0 complete, 0 running", []string{"the job did not complete within its timeout of 1h0m0s"}, "--job-timeout"},
		"stopped": {job(warrenv1.JobState_JOB_STATE_STOPPED, func(r *warrenv1.JobRun) { r.Message = "stopped by ann" }), []state.Object{node("n1")},
			"stopped, 0 complete, 0 running", []string{"was stopped by ann at 00:59:00 UTC"}, "job rerun web"},
		"waiting": {job(warrenv1.JobState_JOB_STATE_RUNNING), []state.Object{node("n1"), task(1, waits("no node fits: 1 node: 1 lacks 1 cpu", warrenv1.NodeFilter_NODE_FILTER_CPU))},
			"running, 0 complete, 0 running", []string{"web.1: no node fits: 1 node: 1 lacks 1 cpu"}, "--reserve-cpu"},
		"interrupted": {job(warrenv1.JobState_JOB_STATE_RUNNING, func(r *warrenv1.JobRun) { r.Interrupted, r.Message = 1, "web.1 was interrupted: node n2 is drained" }), []state.Object{node("n1"), task(1)},
			"running, 0 complete, 1 running, 1 interruption", []string{"web.1 was interrupted: node n2 is drained"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			got := explain.Service(snapshot(t, c.job, c.objects...), c.job, nil, now)
			if !slices.Equal(causes(got), c.want) {
				t.Errorf("got the causes %q, want %q", causes(got), c.want)
			}
			if len(c.want) > 0 && !strings.Contains(got.GetCauses()[0].GetRemedy(), c.remedy) {
				t.Errorf("got the remedy %q, want %q", got.GetCauses()[0].GetRemedy(), c.remedy)
			}
			if want := "2 completed tasks of shop:2, run 2"; got.GetWanted() != want || got.GetActual() != c.actual {
				t.Errorf("got %q and %q, want %q and %q", got.GetWanted(), got.GetActual(), want, c.actual)
			}
		})
	}
}
