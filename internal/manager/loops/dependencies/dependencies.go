package dependencies

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name:    "dependencies",
	Decides: "when the tasks of a new service may start, because other services meet its conditions",
	Inputs:  []statev1.Table{statev1.Table_TABLE_SERVICE, statev1.Table_TABLE_REVISION, statev1.Table_TABLE_NODE, statev1.Table_TABLE_TASK},
	Outputs: []runner.Output{
		{Table: statev1.Table_TABLE_SERVICE, Update: []string{"dependencies_met"}},
		{Table: statev1.Table_TABLE_TASK, Update: []string{"status"}}, // only of tasks that wait for another service
	},
}

// New returns the control loop.
func New() runner.Loop {
	w := new(waiting)
	return &runner.Keyed{Declaration: declaration, All: w.allWaiting, Affected: w.affected, DecideOne: decide}
}

// waiting contains, by their ids, the services that still wait for other services. Usually there
// are none, and then the loop ignores a change of a task immediately.
type waiting map[string]*warrenv1.Service

// allWaiting lists the ids of the waiting services in the state.
func (w *waiting) allWaiting(s state.Snapshot) iter.Seq[string] {
	w.load(s)
	return w.keys
}

func (w *waiting) load(s state.Snapshot) {
	*w = waiting{}
	for service := range s.Services() {
		w.set(service)
	}
}

func (w *waiting) set(service *warrenv1.Service) {
	if id := service.GetMeta().GetId(); specs.AwaitsDependencies(service) && !service.GetRemoving() {
		(*w)[id] = service
	} else {
		delete(*w, id)
	}
}

func (w *waiting) keys(yield func(string) bool) {
	for _, id := range slices.Sorted(maps.Keys(*w)) {
		if !yield(id) {
			return
		}
	}
}

// affected lists the waiting services whose dependencies a change may have met.
func (w *waiting) affected(s state.Snapshot, c state.Change) iter.Seq[string] {
	if *w == nil {
		w.load(s)
	}
	switch o := cmp.Or(c.After, c.Before).(type) {
	case *warrenv1.Service:
		if c.After == nil {
			delete(*w, o.GetMeta().GetId())
		} else {
			w.set(o)
		}
	case *warrenv1.Task:
		if len(*w) == 0 {
			return none
		}
		return func(yield func(string) bool) {
			for id := range w.keys {
				if (id == o.GetServiceId() || dependsOn((*w)[id].GetSpec(), o.GetServiceName())) && !yield(id) {
					return
				}
			}
		}
	case *warrenv1.Node, *warrenv1.Revision: // they determine how many tasks a global service has
	default:
		return none
	}
	return w.keys
}

func none(func(string) bool) {}

func dependsOn(spec *warrenv1.ServiceSpec, name string) bool {
	return slices.ContainsFunc(spec.GetDependsOn(), func(d *warrenv1.Dependency) bool { return d.GetService() == name })
}

// decide decides whether the tasks of one service may start. If they must wait, decide writes the
// reason to each task.
func decide(s state.Snapshot, id string, now time.Time) (*state.Transaction, time.Time) {
	service := s.Service(id)
	if service == nil || service.GetRemoving() || !specs.AwaitsDependencies(service) {
		return nil, time.Time{}
	}
	t := state.New(now)
	slots := slot.Of(s, id)
	why := firstUnmet(s, service)
	if why == nil || hasStarted(service, slots) || service.GetOrders().GetOverrides().GetDependencies() {
		state.Update(t, service, func(service *warrenv1.Service) {
			service.DependenciesMet = true
		})
		return t, time.Time{}
	}
	text := reason.Text(why)
	for i := range slots {
		for _, task := range slots[i].Live {
			if !slot.Unassigned(task) || task.GetStatus().GetMessage() == text {
				continue
			}
			if t.Len() == state.MaxOperations {
				return t, time.Time{} // the loop decides again when these changes are written
			}
			state.Update(t, task, func(task *warrenv1.Task) {
				if task.Status == nil {
					task.Status = &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_PENDING}
				}
				task.Status.Message, task.Status.Reason = text, why
			})
		}
	}
	return t, time.Time{}
}

// hasStarted reports whether a task of the service was sent to a node. Each run of a job counts
// separately, and tasks from before a restore do not count.
func hasStarted(service *warrenv1.Service, slots []slot.Slot) bool {
	if run := service.GetJob(); specs.IsJob(service.GetSpec()) && run != nil {
		return run.GetRevision() == service.GetRevision() && run.GetStartedAt() != nil
	}
	outdated := func(t *warrenv1.Task) bool { return changes.Outdated(service, t) }
	return slices.ContainsFunc(slots, func(in slot.Slot) bool {
		tasks := slices.DeleteFunc(slices.Concat(in.Live, in.Ending, in.Ended, in.Spent), outdated)
		return !slot.NeverStarted([]slot.Slot{{Live: tasks}})
	})
}

// firstUnmet returns the first condition that is not met, as the reason why a service waits. It
// returns nil if all conditions are met.
func firstUnmet(s state.Snapshot, service *warrenv1.Service) *warrenv1.Reason {
	for _, d := range service.GetSpec().GetDependsOn() {
		why := &warrenv1.DependencyReason{Service: d.GetService(), Condition: d.GetCondition()}
		r := &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_SERVICE, Details: &warrenv1.Reason_Dependency{Dependency: why}}
		other := s.ServiceByName(d.GetService())
		if other == nil || other.GetRemoving() {
			if d.GetOptional() {
				continue
			}
			why.Missing = true
			return r
		}
		if d.GetOptional() && progress.GaveUp(s, service, other) {
			continue // `docker compose up` only warns, too
		}
		if d.GetCondition() == warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED && progress.FailedFor(s, service, other) {
			r.Text = reason.Clip(other.GetRollout().GetMessage())
			return within(service, other, r)
		}
		met, task, problem := progress.Meets(s, other, d.GetCondition())
		if met {
			continue
		}
		if task != nil {
			r.Text = reason.Clip(lifecycle.Name(task, s.Hostname(task.GetNodeId())) + ": " + problem)
		} else if problem != "" {
			r.Text = reason.Clip(problem)
		} else if circle := specs.DependencyCircle(service.GetSpec(), d.GetService(), waitingSpec(s)); circle != nil {
			r.Text = reason.Clip("the services " + strings.Join(circle, ", ") + " wait for each other")
		}
		return within(service, other, r)
	}
	return nil
}

// within removes the text from the reason why a service of a stack waits for a service outside it. The
// text can quote the errors of the other service's programs.
func within(service, other *warrenv1.Service, r *warrenv1.Reason) *warrenv1.Reason {
	if !scope.MayName(service.GetSpec(), other.GetSpec()) {
		r.Text = ""
	}
	return r
}

// waitingSpec returns a function that returns the spec of the named service if that service waits
// for others, and nil if it does not.
func waitingSpec(s state.Snapshot) func(name string) *warrenv1.ServiceSpec {
	return func(name string) *warrenv1.ServiceSpec {
		if other := s.ServiceByName(name); specs.AwaitsDependencies(other) {
			return other.GetSpec()
		}
		return nil
	}
}
