package progress_test

import (
	"testing"

	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestWaitNamesNoTaskOfOtherStack(t *testing.T) {
	in := func(stack string) func(*warrenv1.Service) {
		return func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: stack} }
	}
	crashes := statetest.Task("t1", "db", 1, "n1", func(t *warrenv1.Task) {
		t.Status.State, t.Status.Error, t.Status.Exit = starting, "exit code 1", &warrenv1.TaskExit{Code: 1}
	})
	for stack, named := range map[string]bool{"shop": true, "bank": false} {
		app := statetest.Replicated("app", 1, in("shop"))
		app.Spec.DependsOn = []*warrenv1.Dependency{{Service: "db", Condition: warrenv1.DependencyCondition_DEPENDENCY_CONDITION_HEALTHY}}
		s := statetest.New(t, statetest.Node("n1"), app, statetest.Replicated("db", 1, in(stack)), crashes).Snapshot()
		wait := progress.WaitFor(s, app, []*warrenv1.AwaitedService{{Service: "db", Revision: 1}})
		if wait == nil || (wait.Task != nil) != named {
			t.Errorf("db in stack %s: got %v", stack, wait)
		}
	}
}
