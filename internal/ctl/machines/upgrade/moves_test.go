package upgrade

import (
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFitsNowhere(t *testing.T) {
	task := func(node string, state warrenv1.TaskState, message string) *warrenv1.TaskEntry {
		return &warrenv1.TaskEntry{Task: &warrenv1.Task{NodeId: node, Status: &warrenv1.TaskStatus{State: state, Message: message}}}
	}
	running := task("m2", warrenv1.TaskState_TASK_STATE_RUNNING, "")
	unplaced := task("", warrenv1.TaskState_TASK_STATE_PENDING, "no node fits")
	for name, c := range map[string]struct {
		tasks []*warrenv1.TaskEntry
		want  bool
	}{
		"no replacement yet": {[]*warrenv1.TaskEntry{running}, false},
		"not scheduled yet":  {[]*warrenv1.TaskEntry{running, task("", warrenv1.TaskState_TASK_STATE_PENDING, "")}, false},
		"no node":            {[]*warrenv1.TaskEntry{running, unplaced}, true},
		"another one starts": {[]*warrenv1.TaskEntry{running, unplaced, task("m3", warrenv1.TaskState_TASK_STATE_PREPARING, "")}, false},
	} {
		if got := fitsNowhere(c.tasks); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
