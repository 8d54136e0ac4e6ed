package condition

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// OfStack returns the condition of a stack: that of its worst service. But a stack is only degraded
// while one of its other services works. The runs of schedules do not count.
func (s Judge) OfStack(stack *warrenv1.Stack) *warrenv1.Condition {
	changed := stack.GetMeta().GetUpdatedAt().AsTime()
	services := s.servicesOf(stack)
	if stack.GetRemoving() {
		return s.condition(Changing, changed, because("is being removed", ""))
	}
	if len(services) == 0 {
		return s.condition(Working, changed, nil)
	}
	worst := slices.MaxFunc(services, s.compare)
	of := s.own(worst, nil)
	c := &warrenv1.Condition{State: of.GetState(), Since: of.GetSince(), Remedy: of.GetRemedy()}
	if c.GetState() != Working && of.GetReason() != "" {
		c.Reason = "service " + worst.GetSpec().GetName() + ": " + of.GetReason()
	}
	for _, service := range services {
		of := s.withDependencies(service)
		if specs.IsProblem(c.GetState()) && (of.GetState() == Working || of.GetState() == Changing) {
			c.State = Degraded
		}
		if of.GetValidUntil() != nil {
			s.validUntil(c, of.GetValidUntil().AsTime())
		}
	}
	affect(c, s.affectedServices(services))
	return c
}

// ExplainStack explains which services of a stack do not work.
func (s Judge) ExplainStack(stack *warrenv1.Stack) *warrenv1.ExplainResponse {
	name, services := stack.GetMeta().GetId(), s.servicesOf(stack)
	res := &warrenv1.ExplainResponse{
		Object: warrenv1.EventObject_EVENT_OBJECT_STACK, Id: name, Name: name, Condition: s.OfStack(stack),
		Wanted: fmt.Sprintf("%s, deploy %d", texts.Plural(len(services), "service"), stack.GetDeploy()),
	}
	slices.SortStableFunc(services, func(a, b *warrenv1.Service) int { return s.compare(b, a) })
	for _, service := range services {
		if c := s.withDependencies(service); c.GetState() != Working && c.GetState() != Completed {
			res.Causes = append(res.Causes, &warrenv1.Cause{
				Message: fmt.Sprintf("service %s is %s: %s", service.GetSpec().GetName(), texts.Enum(c.GetState()), c.GetReason()),
				Remedy:  c.GetRemedy(),
			})
		}
	}
	res.Actual = fmt.Sprintf("%d of %d are as desired", len(services)-len(res.GetCauses()), len(services))
	return res
}

// servicesOf returns the services of a stack, without the runs of its schedules and the jobs that users
// have stopped.
func (s Judge) servicesOf(stack *warrenv1.Stack) []*warrenv1.Service {
	return slices.DeleteFunc(slices.Clone(s.indexes().stacks[stack.GetMeta().GetId()]), func(service *warrenv1.Service) bool {
		return service.GetSpec().GetLabels()[specs.ScheduleLabel] != "" || s.own(service, nil).GetStopped()
	})
}

// compare orders services by their own conditions, from good to bad. So a service with a problem of its
// own is worse than the services that depend on it.
func (s Judge) compare(a, b *warrenv1.Service) int {
	x, y := s.own(a, nil), s.own(b, nil)
	return cmp.Or(severity(x.GetState())-severity(y.GetState()), x.GetSince().AsTime().Compare(y.GetSince().AsTime()))
}
