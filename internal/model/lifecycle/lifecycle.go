// Package lifecycle defines the order of a task's states: which states are final, and which of two
// statuses is the later one. Managers and agents both use it, so that they follow the same rule:
// (attempt, state) never decreases, and a task that has ended never runs again.
package lifecycle

import (
	"cmp"
	"fmt"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Ended reports whether s is a final state.
func Ended(s warrenv1.TaskState) bool { return s >= warrenv1.TaskState_TASK_STATE_COMPLETE }

// Compare orders two statuses of the same task by attempt, then by state. A final state is later
// than every other state. Compare treats all final states as equal.
func Compare(a, b *warrenv1.TaskStatus) int {
	switch ea, eb := Ended(a.GetState()), Ended(b.GetState()); {
	case ea && eb:
		return 0
	case ea:
		return 1
	case eb:
		return -1
	}
	return cmp.Or(cmp.Compare(a.GetAttempt(), b.GetAttempt()), cmp.Compare(a.GetState(), b.GetState()))
}

// Wanted reports whether t should run and still can: its desired state is running and it has not
// ended.
func Wanted(t *warrenv1.Task) bool {
	return t.GetDesired() == warrenv1.DesiredState_DESIRED_STATE_RUNNING && !Ended(t.GetStatus().GetState())
}

// Desired returns the desired state of t for users. The managers do not change the desired state of a
// task that has ended: it never runs again, whatever its desired state is.
func Desired(t *warrenv1.Task) warrenv1.DesiredState {
	if Ended(t.GetStatus().GetState()) {
		return max(t.GetDesired(), warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN)
	}
	return t.GetDesired()
}

// Name returns the name of a task for users: web.3, or web.NODE for a task of a global service,
// which has no slot. `node` is the hostname of the task's node.
func Name(t *warrenv1.Task, node string) string {
	if t.GetSlot() > 0 {
		return fmt.Sprintf("%s.%d", t.GetServiceName(), t.GetSlot())
	}
	return t.GetServiceName() + "." + cmp.Or(node, t.GetNodeId())
}
