package imagecopies

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestUpcomingImages(t *testing.T) {
	rollout := func(is warrenv1.RolloutState) func(*warrenv1.Service) {
		return func(s *warrenv1.Service) { s.Rollout = &warrenv1.Rollout{From: 1, To: 2, State: is} }
	}
	task := func(node string, revision uint64) state.Object {
		is := warrenv1.TaskState_TASK_STATE_RUNNING
		if node == "" {
			is = warrenv1.TaskState_TASK_STATE_PENDING
		}
		return statetest.Task(fmt.Sprint("t", revision), "web", 1, node, statetest.In(is), func(t *warrenv1.Task) { t.Revision = revision })
	}
	drainedNode := node("old", func(n *warrenv1.Node) { n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN })
	running := rollout(warrenv1.RolloutState_ROLLOUT_STATE_RUNNING)
	for name, c := range map[string]struct {
		edit    func(*warrenv1.Service)
		objects []state.Object
		nodes   int
		on      string // empty for any node
	}{
		"nothing waits":      {func(*warrenv1.Service) {}, []state.Object{task("n7", 2)}, 0, ""},
		"turn in a rollout":  {running, []state.Object{task("n7", 1)}, 1, "n7"},
		"replacement exists": {running, []state.Object{task("n7", 1), task("n7", 2)}, 0, ""},
		"paused rollout":     {rollout(warrenv1.RolloutState_ROLLOUT_STATE_PAUSED), []state.Object{task("n7", 1)}, 0, ""},
		"turn in a drain":    {func(*warrenv1.Service) {}, []state.Object{drainedNode, task("old", 2)}, 1, ""},
		"new constraint": {func(s *warrenv1.Service) {
			running(s)
			s.Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.id==n9"}}
		}, []state.Object{task("n7", 1)}, 1, "n9"},
		"dependency": {func(s *warrenv1.Service) {
			s.Spec.DependsOn = []*warrenv1.Dependency{{Service: "db"}}
		}, []state.Object{task("", 2)}, 1, ""},
	} {
		web := service("web", "old", "new")
		c.edit(web[0].(*warrenv1.Service))
		s := statetest.New(t, slices.Concat(nodes(20), web, c.objects)...).Snapshot()
		got := new(Forecast).Upcoming(s, time.Now())
		if len(got) != c.nodes {
			t.Errorf("%s: got %v, want %d nodes", name, got, c.nodes)
		}
		for node, images := range got {
			if node == "old" || c.on != "" && node != c.on || !slices.Equal(images, []string{"docker.io/library/new:1@sha256:new"}) {
				t.Errorf("%s: got %v", name, got)
			}
		}
	}
}

func TestUpcomingImageDoesNotFollowEveryGuess(t *testing.T) {
	var forecast Forecast
	asked := 0
	for i := range 20 {
		web := service("web", "new")
		spec := web[0].(*warrenv1.Service).GetSpec()
		spec.DependsOn = []*warrenv1.Dependency{{Service: "db"}}
		spec.Placement = &warrenv1.Placement{Constraints: []string{fmt.Sprint("node.id==n", i+1)}}
		waiting := statetest.Task("t", "web", 1, "", statetest.In(warrenv1.TaskState_TASK_STATE_PENDING))
		asked += len(forecast.Upcoming(statetest.New(t, append(slices.Concat(nodes(20), web), waiting)...).Snapshot(), time.Now()))
	}
	if asked != maxGuesses {
		t.Errorf("%d nodes have pulled the image of one task, want %d", asked, maxGuesses)
	}
}

func TestUpcomingImagesInOrderOfNeed(t *testing.T) {
	objects := nodes(1)
	for name, dependency := range map[string]string{"admin": "migrate", "backend": "migrate", "app": "backend"} {
		waiting := service(name, name)
		waiting[0].(*warrenv1.Service).GetSpec().DependsOn = []*warrenv1.Dependency{{Service: dependency}}
		objects = append(append(objects, waiting...), statetest.Task(name, name, 1, "", statetest.In(warrenv1.TaskState_TASK_STATE_PENDING)))
	}
	var got []string
	for _, image := range new(Forecast).Upcoming(statetest.New(t, objects...).Snapshot(), time.Now())["n1"] {
		got = append(got, image[strings.LastIndex(image, ":")+1:])
	}
	if want := []string{"backend", "admin", "app"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSecondCopyWaitsForEndOfRollout(t *testing.T) {
	for is, want := range map[warrenv1.RolloutState]int{warrenv1.RolloutState_ROLLOUT_STATE_RUNNING: 1, warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE: 2} {
		web := service("web", "old", "new")
		web[0].(*warrenv1.Service).Rollout = &warrenv1.Rollout{From: 1, To: 2, State: is}
		s := statetest.New(t, slices.Concat(nodes(5), web)...).Snapshot()
		if got := Plan(s, OfServices(s)[:1], reports{held: map[string]string{"n1": "new"}}.read()); len(got) != want || got["n1"] == nil {
			t.Errorf("%v: got %v, want n1 among %d nodes", is, got, want)
		}
		single, _ := ExistsOnce(s, s.ServiceByName("web"), reports{held: map[string]string{"n1": "new"}}.read())
		if single.Postponed != (want == 1) {
			t.Errorf("%v: users are told that the copy is postponed: %t", is, single.Postponed)
		}
	}
}
