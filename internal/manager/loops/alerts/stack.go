package alerts

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// stackKey is the kind of the keys of stacks.
const stackKey = "stack"

// stack adds the problem of a stack that does not get the commits of its branch.
func (f *findings) stack(stack *warrenv1.Stack) {
	name := stack.GetMeta().GetId()
	f.describe(warrenv1.EventObject_EVENT_OBJECT_STACK, name, name, nil)
	if kind, since, from := condition.GitProblem(stack.GetFollow()); kind != "" {
		status := f.Git(stack)
		p := f.add(kind, "stack %s: %s", name, status.GetMessage())
		p.State, p.Remedy, p.Since, p.from = condition.Degraded, status.GetRemedy(), timestamppb.New(since), from
	}
}
