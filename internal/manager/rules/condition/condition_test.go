package condition_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var now = statetest.Epoch.Add(time.Hour)

func ago(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(-d)) }

type edit = func(*warrenv1.Task)

const (
	preparing = warrenv1.TaskState_TASK_STATE_PREPARING
	failed    = warrenv1.TaskState_TASK_STATE_FAILED
	complete  = warrenv1.TaskState_TASK_STATE_COMPLETE
	shutdown  = warrenv1.TaskState_TASK_STATE_SHUTDOWN
	lost      = warrenv1.TaskState_TASK_STATE_LOST
)

// web returns a task of the service web. The node n1 is ready, and n2 is down.
func web(id string, slot uint32, edits ...edit) *warrenv1.Task {
	return statetest.Task(id, "web", slot, "n1", edits...)
}

func onDownNode(t *warrenv1.Task) { t.NodeId = "n2" }

func ended(s warrenv1.TaskState, before time.Duration) edit {
	return func(t *warrenv1.Task) {
		statetest.Ended(s, now.Add(-before))(t)
		switch s {
		case shutdown, lost:
			t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN
		case failed:
			t.Status.Error = "exit code 1"
		}
	}
}

// crashed adds ends of the program, each after a run of one second, at these times before now.
func crashed(before ...time.Duration) edit {
	return func(t *warrenv1.Task) {
		t.Status.Error, t.Status.Exit, t.Status.Attempt = "exit code 1", &warrenv1.TaskExit{Code: 1}, uint32(len(before)+1)
		for _, d := range before {
			t.Status.StartedAt = ago(d)
			t.Status.Incidents = append(t.Status.Incidents, &warrenv1.Incident{
				Kind: warrenv1.IncidentKind_INCIDENT_KIND_EXIT, At: ago(d), StartedAt: ago(d + time.Second),
			})
		}
	}
}

func wasHealthy(t *warrenv1.Task) {
	t.Status.Incidents = []*warrenv1.Incident{{Kind: warrenv1.IncidentKind_INCIDENT_KIND_HEALTHY, At: ago(time.Hour)}}
}

func noRestart(s *warrenv1.Service) {
	s.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
}

func dependsOn(name string) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) {
		s.Spec.DependsOn, s.DependenciesMet = []*warrenv1.Dependency{{Service: name}}, true
	}
}

func inStack(name string) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: name} }
}

func judge(t *testing.T, objects ...state.Object) condition.Judge {
	t.Helper()
	for _, o := range objects {
		if service, is := o.(*warrenv1.Service); is {
			objects = append(objects, statetest.Revision(service))
		}
	}
	down := statetest.Node("n2", func(n *warrenv1.Node) {
		n.Status.State, n.Status.Since = warrenv1.NodeState_NODE_STATE_DOWN, ago(4*time.Minute)
	})
	return condition.New(statetest.New(t, append(objects, statetest.Node("n1"), down)...).Snapshot(), now)
}

func TestServiceCondition(t *testing.T) {
	one, two := statetest.Replicated("web", 1), statetest.Replicated("web", 2)
	starts := statetest.In(preparing)
	for name, c := range map[string]struct {
		objects []state.Object
		want    string        // the start of "STATE: REASON"
		since   time.Duration // 0: not checked
		valid   time.Duration // how long the condition is valid; 0: without limit
	}{
		"all tasks serve":     {objects: []state.Object{one, web("a", 1)}, want: "working: "},
		"no replicas":         {objects: []state.Object{statetest.Replicated("web", 0)}, want: "working: has no replicas"},
		"long first start":    {objects: []state.Object{one, web("a", 1, starts)}, want: "changing: web.1: is preparing"},
		"new replica":         {objects: []state.Object{two, web("a", 1), web("b", 2, starts)}, want: "changing: web.2"},
		"only task is away":   {objects: []state.Object{one, web("a", 1, onDownNode)}, want: "down: web.1: waits for node n2", since: 4 * time.Minute},
		"one of two is away":  {objects: []state.Object{two, web("a", 1), web("b", 2, onDownNode)}, want: "degraded: web.2: waits"},
		"program has ended":   {objects: []state.Object{statetest.Replicated("web", 1, noRestart), web("a", 1, ended(complete, time.Minute))}, want: "completed: "},
		"program has failed":  {objects: []state.Object{statetest.Replicated("web", 1, noRestart), web("a", 1, ended(failed, time.Minute))}, want: "failed: web.1: exit code 1"},
		"crashes are over":    {objects: []state.Object{one, web("a", 1, crashed(30*time.Second, 20*time.Second, 10*time.Second))}, want: "working: "},
		"global without node": {objects: []state.Object{statetest.Global("web", onlyOn("n2"))}, want: "down: can run only on nodes that are down"},
		"global with wrong constraint": {
			objects: []state.Object{statetest.Global("web", onlyOn("n3"))}, want: "down: no node meets the constraint node.hostname==n3",
		},
		"only node is lost": {
			objects: []state.Object{statetest.Replicated("web", 1, onlyOn("n2")), web("a", 1, onDownNode, ended(lost, time.Second)), web("b", 1, notReady(""))},
			want:    "down: web.1: no node fits; node n2 is down", valid: 9 * time.Second,
		},
		"only task stops": {
			objects: []state.Object{one, web("a", 1, statetest.Desired(warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN))},
			want:    "down: web.1: is being stopped",
		},
		"withdrawn task on unconnected node": {
			objects: []state.Object{one, statetest.Task("a", "web", 1, "n3", statetest.NotServing, wasHealthy), statetest.Node("n3", func(n *warrenv1.Node) {
				n.Status.State, n.Status.Since = warrenv1.NodeState_NODE_STATE_DISCONNECTED, ago(20*time.Second)
			})},
			want: "down: web.1: node n3 is not connected", since: 20 * time.Second,
		},
		"withdrawn healthy task": {
			objects: []state.Object{one, web("a", 1, statetest.NotServing, wasHealthy, func(t *warrenv1.Task) { t.Meta.UpdatedAt = ago(20 * time.Second) })},
			want:    "down: ", since: 20 * time.Second,
		},
		"lost task is replaced": {
			objects: []state.Object{one, web("a", 1, onDownNode, ended(lost, time.Second)), web("b", 1, starts)},
			want:    "down: web.1: was lost with node n2, and its replacement is preparing", since: time.Second,
		},
		"short planned stop": {
			objects: []state.Object{one, web("a", 1, ended(shutdown, 3*time.Second)), web("b", 1, starts)},
			want:    "changing: web.1: is preparing", valid: 7 * time.Second,
		},
		"start after a reboot": {
			objects: []state.Object{one, web("a", 1, starts, func(t *warrenv1.Task) { t.Status.Attempt, t.Status.Since = 2, ago(time.Second) })},
			want:    "down: web.1: is preparing",
		},
		"program has closed its port": {
			objects: []state.Object{one, web("a", 1, statetest.NotServing, func(t *warrenv1.Task) {
				t.Meta.UpdatedAt, t.Status.Message = ago(15*time.Second), "does not listen on 80/tcp"
				t.Status.Reason = &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING}
			})},
			want: "down: web.1: does not listen", since: 15 * time.Second, valid: 105 * time.Second,
		},
		"long planned stop": {
			objects: []state.Object{one, web("a", 1, ended(shutdown, 20*time.Second)), web("b", 1, starts)},
			want:    "down: web.1: is preparing", since: 20 * time.Second,
		},
		"long planned stop of one of two": {
			objects: []state.Object{two, web("a", 1, ended(shutdown, time.Minute)), web("b", 1, starts), web("c", 2)}, want: "changing: ",
		},
		"crash loop between attempts": {
			objects: []state.Object{one, web("a", 1, starts, crashed(30*time.Second, 20*time.Second, 2*time.Second))},
			want:    "down: web.1: exit code 1", since: 30 * time.Second,
		},
		"crash loop during an attempt": {
			objects: []state.Object{one, web("a", 1, crashed(30*time.Second, 20*time.Second, 2*time.Second))},
			want:    "degraded: web.1: exit code 1", since: 30 * time.Second, valid: 3 * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			j := judge(t, c.objects...)
			got := j.OfService(j.Service("web"), nil)
			if text := texts.Enum(got.GetState()) + ": " + got.GetReason(); !strings.HasPrefix(text, c.want) {
				t.Errorf("got %q, want %q", text, c.want)
			}
			if since := now.Sub(got.GetSince().AsTime()); c.since != 0 && since != c.since {
				t.Errorf("since %v, want %v", since, c.since)
			}
			if valid := max(0, got.GetValidUntil().AsTime().Sub(now)); valid != c.valid {
				t.Errorf("valid for %v, want %v", valid, c.valid)
			}
		})
	}
}

func onlyOn(node string) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) {
		s.Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.hostname==" + node}}
	}
}

func affected(c *warrenv1.Condition) string {
	parts := []string{texts.Enum(c.GetState())}
	for _, o := range c.GetAffected() {
		parts = append(parts, o.GetName()+" "+texts.Enum(o.GetState()))
	}
	return strings.Join(parts, ", ")
}

// The condition of a stack's service must not name the services of other stacks.
func TestDownServiceAffectsDependents(t *testing.T) {
	j := judge(t, shop,
		statetest.Replicated("db", 1, inStack("shop"), dependsOn("web")), statetest.Task("d", "db", 1, "n2"),
		statetest.Replicated("api", 1, inStack("shop"), dependsOn("db")), statetest.Task("a", "api", 1, "n1"),
		statetest.Replicated("web", 1, inStack("shop"), dependsOn("api")), statetest.Task("w", "web", 1, "n1"),
		statetest.Replicated("spy", 1, inStack("bank"), dependsOn("db")), statetest.Task("s", "spy", 1, "n1"),
	)
	for _, c := range [][2]string{
		{affected(j.OfService(j.Service("db"), nil)), "down, api degraded, web degraded"},
		{j.OfService(j.Service("web"), nil).GetReason(), "depends on db, which is down"},
		{affected(j.OfService(j.Service("spy"), nil)), "working"},
		{affected(j.OfStack(shop)), "down, db down, api degraded, web degraded"},
		{affected(j.OfNode(j.Node("n2"))), "down, db down, api degraded, web degraded"},
		{affected(j.OfNode(j.Node("n1"))), "working"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}

func TestConditionAgreesWithServingTasks(t *testing.T) {
	kinds := [][]edit{
		nil, {onDownNode}, {statetest.In(preparing)}, {statetest.NotServing}, {ended(failed, time.Minute)},
		{ended(shutdown, time.Minute)}, {onDownNode, ended(lost, time.Minute)}, {statetest.In(preparing), crashed(time.Second)},
	}
	rapid.Check(t, func(r *rapid.T) {
		replicas := rapid.Uint32Range(1, 3).Draw(r, "replicas")
		objects, serving := []state.Object{statetest.Replicated("web", replicas)}, map[uint32]bool{}
		for i, kind := range rapid.SliceOfN(rapid.IntRange(0, len(kinds)-1), 0, 6).Draw(r, "tasks") {
			slot := rapid.Uint32Range(1, replicas).Draw(r, "slot")
			objects = append(objects, web(fmt.Sprint("t", i), slot, kinds[kind]...))
			if kind == 0 {
				serving[slot] = true
			}
		}
		j := judge(t, objects...)
		c := j.OfService(j.Service("web"), nil)
		switch state := c.GetState(); {
		case state == condition.Working && len(serving) < int(replicas):
			r.Fatalf("works with %d of %d slots", len(serving), replicas)
		case state == condition.Down && len(serving) > 0, specs.IsProblem(state) && len(serving) == int(replicas):
			r.Fatalf("%v with %d of %d slots", c, len(serving), replicas)
		case state != condition.Working && c.GetReason() == "":
			r.Fatalf("%v has no reason", c)
		}
	})
}
