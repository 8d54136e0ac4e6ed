package replicas

import (
	"slices"
	"testing"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func needs(name string) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { s.Spec.DependsOn = []*warrenv1.Dependency{{Service: name}} }
}

// app depends on db through a migration that has no task any more.
func TestRemovalFollowsReverseOrderOfDependencies(t *testing.T) {
	stops := statetest.Task("a", "app", 1, "n2", statetest.Desired(toRemove))
	ended := statetest.Task("a", "app", 1, "n2", statetest.Desired(toRemove), statetest.In(complete))
	hung := statetest.Node("n2", func(n *warrenv1.Node) { n.Status.Faults = []*warrenv1.NodeFault{{Kind: specs.RuntimeFault}} })
	otherStack := func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: "other"} }
	app := statetest.Replicated("app", 1, needs("migrate"), removing)
	for name, c := range map[string]struct {
		objects []state.Object
		change  state.Change // the change that has ended the wait
		waits   bool
	}{
		"app stops":          {objects: []state.Object{app, stops}, waits: true},
		"app has ended":      {objects: []state.Object{app, ended}, change: state.Change{Before: stops, After: ended}},
		"containerd hangs":   {objects: []state.Object{app, stops, hung}, change: state.Change{Before: statetest.Node("n2"), After: hung}},
		"app is not removed": {objects: []state.Object{statetest.Replicated("app", 1, needs("migrate")), stops}},
		"other stack":        {objects: []state.Object{statetest.Replicated("app", 1, needs("migrate"), removing, otherStack), stops}},
	} {
		s := statetest.New(t, append(c.objects,
			statetest.Job("migrate", 1, needs("db"), removing), statetest.Replicated("db", 1, removing), statetest.Task("d", "db", 1, "n1"),
		)...).Snapshot()
		for _, service := range []string{"db", "migrate"} {
			if transaction, _ := decide(s, service, statetest.Epoch, nil); (transaction.Len() == 0) != c.waits {
				t.Errorf("%s: got %q for %s", name, statetest.Describe(s, transaction), service)
			}
			if c.change.After != nil && !slices.Contains(slices.Collect(affected(s, c.change)), service) {
				t.Errorf("%s: the loop does not decide about %s again", name, service)
			}
		}
	}
}

// app depends on api, and api depended on db. Only app and db are being removed.
func TestRemovalContinuesAfterDependencyIsDropped(t *testing.T) {
	api := state.Change{Before: statetest.Replicated("api", 1, needs("db")), After: statetest.Replicated("api", 1)}
	s := statetest.New(t, api.After, statetest.Replicated("db", 1, removing),
		statetest.Replicated("app", 1, needs("api"), removing), statetest.Task("a", "app", 1, "n1", statetest.Desired(toRemove)),
	).Snapshot()
	if !slices.Contains(slices.Collect(affected(s, api)), "db") {
		t.Error("the loop does not decide about db again")
	}
}
