package progress_test

import (
	"testing"

	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestServiceCompletedIfProgramsAreNotRestarted(t *testing.T) {
	complete := statetest.Ended(warrenv1.TaskState_TASK_STATE_COMPLETE, statetest.Epoch)
	failed := statetest.Ended(warrenv1.TaskState_TASK_STATE_FAILED, statetest.Epoch)
	for name, c := range map[string]struct {
		condition warrenv1.RestartCondition
		second    func(*warrenv1.Task)
		want      bool
	}{
		"all complete":     {warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE, complete, true},
		"one failed":       {warrenv1.RestartCondition_RESTART_CONDITION_NONE, failed, false},
		"one runs":         {warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE, func(*warrenv1.Task) {}, false},
		"always restarted": {warrenv1.RestartCondition_RESTART_CONDITION_ANY, complete, false},
	} {
		job := statetest.Replicated("job", 2, func(s *warrenv1.Service) { s.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: c.condition} })
		s := statetest.New(t, job, statetest.Task("a", "job", 1, "n1", complete), statetest.Task("b", "job", 2, "n1", c.second)).Snapshot()
		if got := progress.Completed(s, s.Service("job")); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
