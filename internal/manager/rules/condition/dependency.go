package condition

import (
	"fmt"

	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// dependencyRemedy returns what a user can do if the task t of a new service waits for another
// service.
func (s Judge) dependencyRemedy(t *warrenv1.Task, why *warrenv1.Reason) string {
	name := why.GetDependency().GetService()
	other, remove := s.ServiceByName(name), fmt.Sprintf("do not wait for it: `warrenctl service update %s --depends-on-rm %s`", t.GetServiceName(), name)
	switch {
	case why.GetDependency().GetMissing():
		return fmt.Sprintf("create the service %s; or %s", name, remove)
	case why.GetText() != "" && specs.AwaitsDependencies(other): // they wait for each other
		return remove
	case !scope.MayName(s.Service(t.GetServiceId()).GetSpec(), other.GetSpec()):
		return fmt.Sprintf("ask the people who run %s, which is not part of the stack; or %s", name, remove)
	case specs.AwaitsDependencies(other):
		return fmt.Sprintf("see what that service waits for: `warrenctl why %s`", name)
	}
	if specs.IsJob(other.GetSpec()) && specs.JobEnded(other) {
		return fmt.Sprintf("see what is wrong with the job: `warrenctl why %s`; and run it again: `warrenctl job rerun %s`", name, name)
	}
	for _, of := range slot.Of(s.Snapshot, other.GetMeta().GetId()) {
		var last *warrenv1.Task
		switch {
		case len(of.Live) > 0:
			last = of.Live[0]
		case len(of.Ended) > 0 && of.Ended[0].GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_COMPLETE:
			last = of.Ended[0]
		default:
			continue
		}
		if c, wrong := s.diagnose(last); wrong && c.remedy != "" {
			return c.remedy
		}
	}
	if why.GetDependency().GetCondition() == warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED {
		return fmt.Sprintf("wait until its program ends with exit code 0; if it never ends: `warrenctl service update %s --depends-on-add %s:healthy`", t.GetServiceName(), name)
	}
	return fmt.Sprintf("see how far it is: `warrenctl service ps %s`", name)
}
