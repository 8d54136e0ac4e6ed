package progress

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/rules/together"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const completed = warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED

// RunsToEnd reports whether the programs of a service that is no job are meant to end, like those of a
// migration: the restart policy lets them end, and another service waits for this.
func RunsToEnd(s state.Snapshot, service *warrenv1.Service) bool {
	return !specs.IsJob(service.GetSpec()) && stopping.MayComplete(service) && stopping.ModeOf(s, service).Kind == stopping.Migration
}

// Awaited returns the services in depends_on for which the new revision of a service waits: those that
// change at the same time, and all that must complete. Call it for the service as a user has written it.
//
// Other dependencies do not count, because an update of a client must be possible while its database is
// unhealthy. But a migration that has failed in an earlier deploy still holds back the release.
//
// A job or a migration also waits for each required dependency that does not meet its condition now.
// Its program runs only once, and would fail without its database.
func Awaited(s state.Snapshot, service *warrenv1.Service) (awaited []*warrenv1.AwaitedService) {
	list := changes.Of(s, service)
	needs := func(d *warrenv1.Dependency, other *warrenv1.Service) bool {
		if d.GetOptional() || !specs.IsJob(service.GetSpec()) && !RunsToEnd(s, service) {
			return false
		}
		met, _, _ := Meets(s, other, d.GetCondition())
		return !met
	}
	for _, d := range service.GetSpec().GetDependsOn() {
		other := s.ServiceByName(d.GetService())
		switch change := list.Awaited(d.GetService()); {
		case other == nil || withdrawn(other):
		case d.GetCondition() != completed && stopping.Needs(s, other, service):
			// Services in a circle would wait for each other until the deadline.
		case change != nil:
			awaited = append(awaited, &warrenv1.AwaitedService{Service: d.GetService(), Revision: change.GetRevision()})
		case d.GetCondition() == completed, rolloutpolicy.Changing(other), needs(d, other):
			awaited = append(awaited, &warrenv1.AwaitedService{Service: d.GetService(), Revision: other.GetRevision()})
		}
	}
	return awaited
}

// Wait is a condition in depends_on that an awaited service does not meet.
type Wait struct {
	Dependency *warrenv1.Dependency
	// Failed is set if the service will not meet the condition until a user changes something.
	Failed bool
	// Task is a task of the service that has a problem, or nil.
	Task *warrenv1.Task
}

// Reason returns the wait as the details of a reason.
func (w *Wait) Reason(s state.Snapshot) *warrenv1.DependencyReason {
	name, condition := w.Dependency.GetService(), w.Dependency.GetCondition()
	other := s.ServiceByName(name)
	updating := condition != completed && !specs.IsJob(other.GetSpec()) && rolloutpolicy.Changing(other)
	return &warrenv1.DependencyReason{Service: name, Condition: condition, Updating: updating}
}

// WaitFor returns a condition of `service` that the new revision of one of the awaited services does not
// meet, or nil. A service that has failed takes precedence.
func WaitFor(s state.Snapshot, service *warrenv1.Service, awaited []*warrenv1.AwaitedService) (first *Wait) {
	for _, d := range service.GetSpec().GetDependsOn() {
		i := slices.IndexFunc(awaited, func(a *warrenv1.AwaitedService) bool { return a.GetService() == d.GetService() })
		other := s.ServiceByName(d.GetService())
		if i < 0 || other == nil {
			continue
		}
		wait := waitFor(s, d, other, awaited[i].GetRevision())
		if wait != nil && !scope.MayName(service.GetSpec(), other.GetSpec()) {
			wait.Task = nil // its error can quote the output of its program
		}
		switch {
		case wait == nil, wait.Failed && d.GetOptional():
		case wait.Failed:
			return wait
		case first == nil:
			first = wait
		}
	}
	return first
}

// waitFor returns nil if the awaited revision of the service `other` meets a condition.
func waitFor(s state.Snapshot, d *warrenv1.Dependency, other *warrenv1.Service, revision uint64) *Wait {
	if other.GetReverted() && other.GetRevision() != revision {
		return &Wait{Dependency: d, Failed: true, Task: lastFailed(s, other, revision)}
	}
	if withdrawn(other) {
		ended := slot.Succeeded(other, other.GetRevision()) || specs.JobEnded(other) && !HasFailed(s, other)
		if d.GetCondition() != completed || ended {
			return nil
		}
		return &Wait{Dependency: d, Failed: true} // a user has stopped the migration
	}
	switch met, task, _ := meets(s, other, d.GetCondition(), true); {
	case met && !unproven(s, d, other):
		return nil
	case HasFailed(s, other), waitsInVain(s, other, map[string]bool{}):
		return &Wait{Dependency: d, Failed: true, Task: lastFailed(s, other, other.GetRevision())}
	default:
		return &Wait{Dependency: d, Task: task}
	}
}

// unproven reports whether a service with `restart: true` must wait for the result of its dependency's
// rollout. Otherwise it could read what a revision has written that is then rolled back. Guests do not
// wait, because their provider may serve only when they run.
func unproven(s state.Snapshot, d *warrenv1.Dependency, other *warrenv1.Service) bool {
	if !d.GetRestart() || specs.IsJob(other.GetSpec()) || together.LendsNetwork(s, d.GetService()) {
		return false
	}
	return rolloutpolicy.Changing(other) || rolloutpolicy.PausedByFailure(other)
}

// withdrawn reports whether a service is being removed, or was scaled to 0.
func withdrawn(service *warrenv1.Service) bool {
	r := service.GetSpec().GetReplicated()
	return service.GetRemoving() || r != nil && r.GetReplicas() == 0
}

// GaveUp reports whether Warren no longer tries to run the service `other` in the revision for which
// `service` waits.
func GaveUp(s state.Snapshot, service, other *warrenv1.Service) bool {
	return FailedFor(s, service, other) || HasFailed(s, other)
}

// waitsInVain reports whether a new service, or the new run of a job, waits for a migration that has failed,
// directly or through other services. `seen` contains the names of the services that were examined.
func waitsInVain(s state.Snapshot, service *warrenv1.Service, seen map[string]bool) bool {
	name := service.GetSpec().GetName()
	if !specs.AwaitsDependencies(service) || seen[name] {
		return false
	}
	seen[name] = true
	return slices.ContainsFunc(service.GetSpec().GetDependsOn(), func(d *warrenv1.Dependency) bool {
		other := s.ServiceByName(d.GetService())
		if other == nil || d.GetOptional() {
			return false
		}
		return d.GetCondition() == completed && GaveUp(s, service, other) || waitsInVain(s, other, seen)
	})
}

// FailedFor reports whether the change of the service `other` for which `service` waits has failed and
// was rolled back. Only the earlier revision of `other` has succeeded then.
func FailedFor(s state.Snapshot, service, other *warrenv1.Service) bool {
	awaited := changes.Of(s, service).Awaited(other.GetSpec().GetName())
	return awaited != nil && awaited.GetRevision() != other.GetRevision() && changes.Of(s, other).RolledBack() != nil
}

// lastFailed returns the task of a revision that has reported an error last, or nil.
func lastFailed(s state.Snapshot, service *warrenv1.Service, revision uint64) (last *warrenv1.Task) {
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if t.GetRevision() == revision && t.GetStatus().GetError() != "" && t.GetMeta().GetVersion() >= last.GetMeta().GetVersion() {
			last = t
		}
	}
	return last
}
