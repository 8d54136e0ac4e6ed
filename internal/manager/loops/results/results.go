package results

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name:    "results",
	Decides: "whether the first revision of a service has succeeded; which changes a service had before format 5",
	Inputs: []statev1.Table{
		statev1.Table_TABLE_CLUSTER, statev1.Table_TABLE_SERVICE, statev1.Table_TABLE_REVISION, statev1.Table_TABLE_NODE,
		statev1.Table_TABLE_TASK,
	},
	Outputs: []runner.Output{{Table: statev1.Table_TABLE_SERVICE, Update: []string{"changes", "previous_revision"}}},
}

// New returns the control loop.
func New() runner.Loop {
	return &runner.Keyed{Declaration: declaration, All: all, Affected: affected, DecideOne: decide}
}

// untested reports whether the current change of a service has no result, and no rollout will write one.
// The jobs loop writes the results of jobs.
func untested(service *warrenv1.Service) bool {
	return service != nil && changes.List(service.GetChanges()).Current().GetResult() == changes.Open &&
		!specs.IsJob(service.GetSpec()) && (!rolloutpolicy.Unfinished(service) || rolloutpolicy.PausedByFailure(service))
}

func all(s state.Snapshot) iter.Seq[string] {
	return func(yield func(string) bool) {
		for service := range s.Services() {
			if !yield(service.GetMeta().GetId()) {
				return
			}
		}
	}
}

func affected(s state.Snapshot, c state.Change) iter.Seq[string] {
	var ids []string
	switch changed := cmp.Or(c.After, c.Before).(type) {
	case *warrenv1.Cluster:
		if before, _ := c.Before.(*warrenv1.Cluster); before.GetFormat() != changed.GetFormat() {
			return all(s)
		}
	case *warrenv1.Service:
		ids = []string{changed.GetMeta().GetId()}
	case *warrenv1.Node: // nodes determine how many tasks a global service needs
		for service := range s.Services() {
			if untested(service) {
				ids = append(ids, service.GetMeta().GetId())
			}
		}
	case interface{ GetServiceId() string }: // revisions and tasks
		if !starts(c.After) && untested(s.Service(changed.GetServiceId())) {
			ids = []string{changed.GetServiceId()}
		}
	}
	return slices.Values(ids)
}

// starts reports whether an object is a task that should run, but has never started. A change of such
// a task cannot make its service succeed or fail.
func starts(o state.Object) bool {
	t, is := o.(*warrenv1.Task)
	return is && lifecycle.Wanted(t) && t.GetStatus().GetStartedAt() == nil &&
		t.GetStatus().GetState() < warrenv1.TaskState_TASK_STATE_RUNNING
}

func decide(s state.Snapshot, id string, now time.Time) (*state.Transaction, time.Time) {
	t, service := state.New(now), s.Service(id)
	switch {
	case service == nil || service.GetRemoving() || !changes.Recorded(s):
	case len(service.GetChanges()) == 0:
		state.Update(t, service, func(after *warrenv1.Service) { changes.Adopt(s, after) })
	case untested(service):
		outcome := progress.OutcomeOf(s, service, now)
		if outcome.Result == changes.Open {
			return nil, outcome.Wake
		}
		state.Update(t, service, func(after *warrenv1.Service) { changes.End(after, outcome.Result, outcome.Message) })
	}
	return t, time.Time{}
}
