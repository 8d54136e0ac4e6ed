package condition

import (
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RestoreRemedy returns what a user can do about a restore that cannot be completed.
func RestoreRemedy(stack string) string {
	return "repair the node, and the restore continues; or start another one: `warrenctl stack restore " + stack + " --backup ID`"
}

// restoreCauses returns a cause if a stack is being restored.
func restoreCauses(stack *warrenv1.Stack) causes {
	r := stack.GetRestore()
	if r == nil {
		return nil
	}
	c := cause{rank: inProgress, state: Changing, key: "restore", message: "the stack is being restored from a backup"}
	c.at = stack.GetMeta().GetUpdatedAt().AsTime().UnixNano()
	if r.GetProblem() != "" {
		c.rank, c.state, c.message = nodeDown, Down, "the restore of the stack is incomplete: "+r.GetProblem()
		c.remedy = RestoreRemedy(stack.GetMeta().GetId())
	}
	return causes{c}
}

// restoreWait returns the cause of a task that waits for the restore of its stack.
func (s Judge) restoreWait(t *warrenv1.Task) cause {
	c := s.newCause(t)
	c.rank, c.key, c.message = inProgress, "restore", t.GetStatus().GetMessage()
	for _, of := range restoreCauses(s.Stack(s.Service(t.GetServiceId()).GetSpec().GetLabels()[specs.StackLabel])) {
		c.rank, c.message, c.remedy = of.rank, "waits, because "+of.message, of.remedy
	}
	return c
}
