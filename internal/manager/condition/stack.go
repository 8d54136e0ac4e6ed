package condition

import (
	"cmp"
	"slices"

	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// OfStack returns the condition of a stack: that of its worst service. But a stack is only degraded
// while one of its other services works. The runs of schedules do not count.
func (s Judge) OfStack(stack *warrenv1.Stack) *warrenv1.Condition {
	changed := stack.GetMeta().GetUpdatedAt().AsTime()
	services := slices.DeleteFunc(slices.Clone(s.indexes().stacks[stack.GetMeta().GetId()]), func(service *warrenv1.Service) bool {
		return service.GetSpec().GetLabels()[specs.ScheduleLabel] != ""
	})
	if stack.GetRemoving() {
		return s.condition(Changing, changed, because("is being removed", ""))
	}
	if len(services) == 0 {
		return s.condition(Working, changed, nil)
	}
	// A service with a problem of its own is worse than the services that depend on it.
	worst := slices.MaxFunc(services, func(a, b *warrenv1.Service) int {
		x, y := s.own(a, nil), s.own(b, nil)
		return cmp.Or(severity(x.GetState())-severity(y.GetState()), x.GetSince().AsTime().Compare(y.GetSince().AsTime()))
	})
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
