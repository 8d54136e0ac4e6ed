package progress_test

import (
	"fmt"
	"testing"

	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestProgressOfJob(t *testing.T) {
	const complete, pending = warrenv1.TaskState_TASK_STATE_COMPLETE, warrenv1.TaskState_TASK_STATE_PENDING
	task := func(slot uint32, edits ...func(*warrenv1.Task)) state.Object {
		return statetest.Task(fmt.Sprint("t", slot), "job", slot, "n1", edits...)
	}
	waits := func(t *warrenv1.Task) { t.Status.Message = "no node fits" }
	silent := func(t *warrenv1.Task) { t.Status.Serving = false }
	for _, c := range []struct {
		name    string
		state   warrenv1.JobState
		message string
		tasks   []state.Object
		want    string
	}{
		{"one task runs", 1, "", []state.Object{task(1), task(2, statetest.In(complete))}, "1 of 2 running, converged false, reason: "},
		{"takes no connections", 1, "", []state.Object{task(1, silent), task(2)}, "2 of 2 running, converged false, reason: "},
		{"interrupted before", 1, "was interrupted", []state.Object{task(1), task(2)}, "2 of 2 running, converged false, reason: was interrupted"},
		{"interrupted, and waits now", 1, "was interrupted", []state.Object{task(1), task(2, statetest.In(pending), waits)}, "1 of 2 running, converged false, reason: no node fits"},
		{"complete", 2, "was interrupted", []state.Object{task(1, statetest.In(complete)), task(2, statetest.In(complete))}, "0 of 2 running, converged true, reason: "},
		{"failed", 3, "job.1 failed", nil, "0 of 2 running, converged true, reason: job.1 failed"},
		{"stopped, but a task still runs", 4, "stopped by ann", []state.Object{task(1, statetest.Desired(warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN))}, "0 of 2 running, converged false, reason: stopped by ann"},
	} {
		job := statetest.Job("job", 2, func(s *warrenv1.Service) { s.Job = &warrenv1.JobRun{Revision: 1, State: c.state, Message: c.message} })
		s := statetest.New(t, append(c.tasks, job, statetest.Node("n1"))...).Snapshot()
		p := progress.Of(s, s.Service("job"))
		if got := fmt.Sprintf("%d of %d running, converged %v, reason: %s", p.GetRunning(), p.GetDesired(), p.GetConverged(), p.GetReason()); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
