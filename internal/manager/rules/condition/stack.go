package condition

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// OfStack returns the condition of a stack: that of its worst service. But a stack is only degraded
// while one of its other services works, or if only the last run of one of its schedules, or its
// newest commit, has failed.
func (s Judge) OfStack(stack *warrenv1.Stack) *warrenv1.Condition {
	c := s.OfServices(stack)
	if specs.IsProblem(c.GetState()) || stack.GetRemoving() {
		return c
	}
	_, _, from := GitProblem(stack.GetFollow())
	s.validUntil(c, from)
	git := slices.DeleteFunc(s.gitCauses(stack), func(c cause) bool { return c.state != Degraded && c.state != Changing })
	if failed := slices.Concat(git, s.failedSchedules(stack)); len(failed) > 0 {
		degraded := s.fromCauses(failed, time.Time{})
		degraded.ValidUntil = c.GetValidUntil()
		return degraded
	}
	return c
}

// failedSchedules returns a cause for each schedule of a stack whose last run has failed.
func (s Judge) failedSchedules(stack *warrenv1.Stack) (all causes) {
	for schedule := range s.Schedules() {
		spec := schedule.GetSpec()
		if cmp.Or(spec.GetStackBackup().GetStack(), spec.GetLabels()[specs.StackLabel]) != stack.GetMeta().GetId() {
			continue
		}
		if c, failed := s.failedRun(schedule); failed {
			c.state, c.message = Degraded, "schedule "+schedule.GetMeta().GetId()+": "+c.message
			all = append(all, c)
		}
	}
	return all
}

// OfServices returns the condition that its services give a stack.
func (s Judge) OfServices(stack *warrenv1.Stack) *warrenv1.Condition {
	changed := stack.GetMeta().GetUpdatedAt().AsTime()
	services := s.servicesOf(stack)
	if stack.GetRemoving() {
		return s.condition(Changing, changed, because("is being removed", ""))
	}
	if restore := restoreCauses(stack); restore != nil {
		return s.fromCauses(restore, changed)
	}
	if len(services) == 0 {
		return s.condition(Working, changed, nil)
	}
	worst := slices.MaxFunc(services, s.compare)
	of := s.withOutage(worst, s.own(worst, nil))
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
	res.Wanted += texts.WithPrefix(", as an isolated copy of ", stack.GetCopy().GetOriginal())
	res.Wanted += texts.WithPrefix(", from branch ", stack.GetFollow().GetSource().GetBranch())
	slices.SortFunc(services, func(a, b *warrenv1.Service) int {
		return cmp.Or(s.compare(b, a), cmp.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()))
	})
	working, same := 0, map[string]*warrenv1.Cause{} // services with the same state and reason share a cause
	var rollbacks causes
	for _, service := range services {
		c, name := s.withDependencies(service), service.GetSpec().GetName()
		rollbacks = append(rollbacks, s.completeRollback(service)...)
		if c.GetState() == Working || c.GetState() == Completed {
			working++
			continue
		}
		what := "is " + texts.Enum(c.GetState())
		if c.GetState() == Failed {
			what = "has failed"
		}
		what += ": " + c.GetReason()
		shared := same[what+c.GetRemedy()]
		if shared == nil {
			shared = &warrenv1.Cause{Message: "service " + name + " " + what, Remedy: c.GetRemedy()}
			same[what+c.GetRemedy()], res.Causes = shared, append(res.Causes, shared)
		} else {
			shared.Message = fmt.Sprintf("each of %d services %s", shared.GetCount()+1, what)
		}
		if shared.Count++; len(shared.GetObjects()) < maxObjects {
			shared.Objects = append(shared.Objects, name)
		}
	}
	for _, c := range res.GetCauses() {
		if c.GetCount() == 1 { // its message names the service
			c.Objects, c.Count = nil, 0
		}
	}
	res.Causes = slices.Concat(restoreCauses(stack).list(), res.GetCauses(), s.gitCauses(stack).list(), s.failedSchedules(stack).list(),
		s.backupNotes(name).list(), rollbacks.list())
	res.Actual = fmt.Sprintf("%d of %d work", working, len(services)) + texts.WithPrefix("; ", s.BackupAge(name))
	res.Actual += texts.WithPrefix("; runs commit ", specs.DescribeCommit(s.Git(stack).GetRunning()))
	return res
}

// completeRollback returns a cause if the last update of a service has failed and was rolled back.
func (s Judge) completeRollback(service *warrenv1.Service) (found causes) {
	if !service.GetRollout().GetRollback() {
		return nil
	}
	var all causes
	s.rolloutCauses(&all, service, s.Progress(service).GetRunsToEnd())
	for _, c := range all {
		if c.rank == rolledBack {
			c.message = "service " + service.GetSpec().GetName() + ": " + c.message
			found = append(found, c)
		}
	}
	return found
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
	x, y := s.withOutage(a, s.own(a, nil)), s.withOutage(b, s.own(b, nil))
	return cmp.Or(severity(x.GetState())-severity(y.GetState()), x.GetSince().AsTime().Compare(y.GetSince().AsTime()))
}
