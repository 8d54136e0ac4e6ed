package explain_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/queries/explain"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// now is one hour after the start time of the tests.
var now = statetest.Epoch.Add(time.Hour)

func ago(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(-d)) }

// web returns a service of image shop:2 at revision 2.
func web(replicas uint32, edits ...func(*warrenv1.Service)) *warrenv1.Service {
	return statetest.Replicated("web", replicas, append([]func(*warrenv1.Service){func(s *warrenv1.Service) {
		s.Revision, s.LastRevision, s.PreviousRevision, s.WrittenBy = 2, 2, 1, "olga"
		s.Spec.Task.Container.Image = "shop:2"
	}}, edits...)...)
}

// task returns a task of revision 2 on node n1, unless edits change this.
func task(slot uint32, edits ...func(*warrenv1.Task)) *warrenv1.Task {
	return statetest.Task(fmt.Sprintf("t%d", slot), "web", slot, "n1", append([]func(*warrenv1.Task){statetest.Of(2)}, edits...)...)
}

func old(slot uint32, edits ...func(*warrenv1.Task)) *warrenv1.Task {
	return task(slot, append([]func(*warrenv1.Task){func(t *warrenv1.Task) { t.Meta.Id, t.Revision = fmt.Sprintf("old%d", slot), 1 }}, edits...)...)
}

func on(node string) func(*warrenv1.Task) { return func(t *warrenv1.Task) { t.NodeId = node } }

// ended returns a function that marks a task as ended: in the state s, one minute before now.
func ended(s warrenv1.TaskState, err, output string) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		statetest.Ended(s, now.Add(-time.Minute))(t)
		t.Status.Error, t.Status.Exit = err, &warrenv1.TaskExit{Code: 1, LastOutput: output, At: ago(time.Minute)}
	}
}

func says(message string) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) { t.Status.Message = message }
}

// waits lets a task wait for a node. Each filter refuses one node.
func waits(message string, filters ...warrenv1.NodeFilter) func(*warrenv1.Task) {
	p := &warrenv1.PlacementReason{Nodes: uint32(len(filters))}
	for _, filter := range filters {
		refused := &warrenv1.RefusedNodes{Filter: filter, Count: 1}
		if filter == warrenv1.NodeFilter_NODE_FILTER_CONSTRAINT {
			refused.Values = []string{"node.labels.disk==ssd"}
		}
		p.Refused = append(p.Refused, refused)
	}
	return func(t *warrenv1.Task) {
		t.NodeId, t.Status = "", &warrenv1.TaskStatus{
			State: warrenv1.TaskState_TASK_STATE_PENDING, Message: message, Since: ago(time.Minute),
			Reason: &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NO_NODE_FITS, Text: message, Details: &warrenv1.Reason_Placement{Placement: p}},
		}
	}
}

func noReceiver(t *warrenv1.Task) {
	t.Status.LogError = "cannot send the output to its receiver: connection refused"
}

func unhealthy(t *warrenv1.Task) {
	t.Status.Serving = false
	t.Status.Health = &warrenv1.TaskHealth{State: warrenv1.HealthState_HEALTH_STATE_UNHEALTHY, Since: ago(time.Minute), Output: "GET /healthz: 500\nmore"}
}

func incidents(kinds ...warrenv1.IncidentKind) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		for i, kind := range kinds {
			t.Status.Incidents = append(t.Status.Incidents, &warrenv1.Incident{
				At: ago(time.Duration(len(kinds)-i) * time.Minute), Attempt: uint32(i + 1), Kind: kind, Message: "exit code 1\npanic: no database",
			})
		}
	}
}

func node(id string, edits ...func(*warrenv1.Node)) *warrenv1.Node {
	return statetest.Node(id, edits...)
}

func is(s warrenv1.NodeState) func(*warrenv1.Node) {
	return func(n *warrenv1.Node) {
		n.Status.State, n.Status.Since, n.Status.Message = s, ago(10*time.Minute), "not heard of for 3.5s"
	}
}

func drained(n *warrenv1.Node) {
	n.Spec.Availability, n.WrittenBy = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN, "anna"
}

func restarts(condition warrenv1.RestartCondition) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { s.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: condition} }
}

func rollout(s warrenv1.RolloutState, message string) func(*warrenv1.Service) {
	return func(service *warrenv1.Service) {
		service.Rollout = &warrenv1.Rollout{From: 1, To: 2, State: s, StartedAt: ago(5 * time.Minute), Since: ago(2 * time.Minute), Message: message}
	}
}

func orders(by string) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { s.Orders = &warrenv1.RolloutOrders{Paused: true, By: by} }
}

const (
	failed    = warrenv1.TaskState_TASK_STATE_FAILED
	rejected  = warrenv1.TaskState_TASK_STATE_REJECTED
	preparing = warrenv1.TaskState_TASK_STATE_PREPARING
	exit      = warrenv1.IncidentKind_INCIDENT_KIND_EXIT
	ill       = warrenv1.IncidentKind_INCIDENT_KIND_UNHEALTHY
	paused    = warrenv1.RolloutState_ROLLOUT_STATE_PAUSED
)

// snapshot returns a state with a service, its revisions 1 and 2, and the objects.
func snapshot(t *testing.T, service *warrenv1.Service, objects ...state.Object) state.Snapshot {
	t.Helper()
	for number := range uint64(2) {
		id := state.RevisionID("web", number+1)
		if slices.ContainsFunc(objects, func(o state.Object) bool { return o.GetMeta().GetId() == id }) {
			continue
		}
		objects = append(objects, &warrenv1.Revision{
			Meta:      &warrenv1.Meta{Id: id, CreatedAt: ago(time.Duration(10-number) * time.Minute)},
			ServiceId: "web", Number: number + 1, WrittenBy: []string{"root", "olga"}[number],
			Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: fmt.Sprintf("shop:%d", number+1)}, Limits: service.GetSpec().GetTask().GetLimits()},
		})
	}
	return statetest.New(t, append(objects, service)...).Snapshot()
}

func causes(r *warrenv1.ExplainResponse) (said []string) {
	for _, c := range r.GetCauses() {
		said = append(said, c.GetMessage())
	}
	return said
}

// rejectedAt returns a function that makes a task be rejected by the node n2 the given time ago, as
// soon as it was created.
func rejectedAt(d time.Duration) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		ended(rejected, "mount /data: /srv does not exist on this node", "")(t)
		statetest.Created(now.Add(-d))(t)
		t.Meta.Id, t.NodeId, t.Meta.UpdatedAt = fmt.Sprint("rejected", t.GetSlot(), d), "n2", ago(d)
	}
}

// The most likely cause comes first, with its remedy and the number of affected tasks.
func TestExplainServiceListsCauses(t *testing.T) {
	const portTaken = "no node fits: 1 node: 1 has port 8080/tcp taken by another task"
	ports := []*warrenv1.PortSpec{{Target: 80, Published: 8080}}
	publishes := func(s *warrenv1.Service) { s.Spec.Task.HostPorts = ports }
	startFirst := func(s *warrenv1.Service) {
		s.Spec.Update = &warrenv1.UpdatePolicy{Order: warrenv1.UpdateOrder_UPDATE_ORDER_START_FIRST}
	}
	ofPort := func(number uint64) *warrenv1.Revision {
		return &warrenv1.Revision{Meta: &warrenv1.Meta{Id: state.RevisionID("web", number)}, ServiceId: "web", Number: number, Task: &warrenv1.TaskSpec{HostPorts: ports}}
	}
	const noRoom = "no node fits: 2 nodes: 2 lack 1 cpu"
	gone := func(s *warrenv1.Service) {
		s.Revision, s.PreviousRevision = 1, 2
		s.Spec.Task.Container.Image = "shop:1"
		s.Rollout = &warrenv1.Rollout{From: 2, To: 1, Rollback: true, State: warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE, StartedAt: ago(time.Minute), Since: ago(time.Minute)}
	}
	failure := &warrenv1.Revision{
		Meta: &warrenv1.Meta{Id: state.RevisionID("web", 2)}, ServiceId: "web", Number: 2, Failure: "1 of 3 tasks failed: exit code 1",
		Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "shop:2"}},
	}
	for name, c := range map[string]struct {
		service *warrenv1.Service
		objects []state.Object
		want    []string // the causes' messages
		remedy  string   // part of the first cause's remedy
	}{
		"all is well": {web(2), []state.Object{node("n1"), task(1), task(2)}, nil, ""},
		"image cannot be pulled": {web(3, rollout(paused, "1 of 3 tasks failed")), []state.Object{
			node("n1"), old(1), old(2), old(3),
			task(1, ended(rejected, "pull image shop:2: image not found: registry docker.io has no shop:2", "")),
		}, []string{
			"web.1: pull image shop:2: image not found: registry docker.io has no shop:2",
			"the rollout to revision 2 is paused since 00:58:00 UTC: 1 of 3 tasks failed",
			"each of 2 tasks waits for its turn to be replaced by one of revision 2",
		}, "push shop:2, or correct it"},
		"registry that is away": {web(1), []state.Object{node("n1"), task(1, statetest.In(preparing), says("trying again: pull image shop:2: dial tcp: i/o timeout"))},
			[]string{"web.1: pull image shop:2: dial tcp: i/o timeout"}, "node n1 can reach the registry of shop:2"},
		"crash loop": {web(3), []state.Object{
			node("n1"), task(1, ended(failed, "exit code 1", "a\npanic: no database\n")), task(2, ended(failed, "exit code 1", "panic: no database at 10.0.0.2\n")), task(3),
		}, []string{"2 tasks: exit code 1: panic: no database"}, "warrenctl service logs web"},
		"crash loop that runs at the moment": {web(1), []state.Object{node("n1"), task(1, incidents(exit, exit, exit), func(t *warrenv1.Task) {
			t.Status.Attempt, t.Status.Error, t.Status.Exit = 4, "exit code 1", &warrenv1.TaskExit{Code: 1, LastOutput: "panic: no database"}
		})}, []string{"web.1: exit code 1: panic: no database (attempt 4)"}, "service rollback web"},
		"program that ends without an error": {web(1), []state.Object{node("n1"), task(1, statetest.In(warrenv1.TaskState_TASK_STATE_STARTING), incidents(exit, exit, exit), func(t *warrenv1.Task) {
			t.Status.Attempt, t.Status.Message, t.Status.Exit = 4, "restarts in 2s", &warrenv1.TaskExit{}
		})}, []string{"web.1: exit code 0 (attempt 4)"}, "--restart-condition on-failure"},
		"out of memory": {web(1, func(s *warrenv1.Service) { s.Spec.Task.Limits = &warrenv1.Resources{MemoryBytes: 1 << 20} }), []state.Object{
			node("n1"), task(1, ended(failed, "out of memory: used more than its limit of 1 MiB", ""), func(t *warrenv1.Task) { t.Status.Exit.OomKilled = true }),
		}, []string{"web.1: out of memory: used more than its limit of 1 MiB"}, "--limit-memory"},
		"unhealthy": {web(2), []state.Object{node("n1"), task(1, unhealthy), task(2)},
			[]string{"web.1: is unhealthy since 00:59:00 UTC: GET /healthz: 500"}, "correct the health check"},
		"restarted as unhealthy": {web(1), []state.Object{node("n1"), task(1, ended(failed, "killed by signal 15 (SIGTERM)", ""), func(t *warrenv1.Task) {
			t.Status.Incidents = []*warrenv1.Incident{{Kind: ill, Attempt: 1, Message: "500"}, {Kind: exit, Attempt: 1, Message: "signal 15"}}
		})}, []string{"web.1: became unhealthy and was restarted: 500"}, "service logs web"},
		"no room": {web(2), []state.Object{node("n1"), node("n2"), task(1, waits(noRoom, warrenv1.NodeFilter_NODE_FILTER_CPU)), task(2, waits(noRoom, warrenv1.NodeFilter_NODE_FILTER_CPU))},
			[]string{"2 tasks: " + noRoom}, "--reserve-cpu"},
		"constraint": {web(1), []state.Object{node("n1"), task(1, waits("no node fits: 1 node: 1 does not meet node.labels.disk==ssd", warrenv1.NodeFilter_NODE_FILTER_CONSTRAINT))},
			[]string{"web.1: no node fits: 1 node: 1 does not meet node.labels.disk==ssd"}, "--label-add"},
		"port of a node in use": {web(1), []state.Object{node("n1"), task(1, waits("no node fits: 1 node: 1 has port 80/tcp taken by another task", warrenv1.NodeFilter_NODE_FILTER_PORT))},
			[]string{"web.1: no node fits: 1 node: 1 has port 80/tcp taken by another task"}, "publish another port"},
		"node down that is waited for": {web(1, func(s *warrenv1.Service) {
			s.Spec.NodeLoss = &warrenv1.NodeLossPolicy{Action: warrenv1.NodeLossAction_NODE_LOSS_ACTION_WAIT, Wait: durationpb.New(time.Hour)}
		}), []state.Object{node("n1", is(warrenv1.NodeState_NODE_STATE_DOWN)), task(1, statetest.NotServing)},
			[]string{"web.1: waits for node n1, which is down since 00:50:00 UTC, as the service's policy for lost nodes says, for at most 1h0m0s"}, "bring n1 back"},
		"node with the data down": {web(1, func(s *warrenv1.Service) {
			s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "pgdata", Target: "/data"}}
		}), []state.Object{node("n1", is(warrenv1.NodeState_NODE_STATE_DOWN)), task(1, statetest.NotServing)},
			[]string{"web.1: waits for node n1, which is down since 00:50:00 UTC and has the data of its volumes"}, "start on another node with an empty volume: `warrenctl service update web --on-node-loss replace`"},
		"node without a manager": {web(1), []state.Object{node("n1", is(warrenv1.NodeState_NODE_STATE_DISCONNECTED)), task(1, statetest.In(warrenv1.TaskState_TASK_STATE_ASSIGNED))},
			[]string{"web.1: node n1 is not connected to any manager since 00:50:00 UTC: what runs there continues, and new tasks wait"}, "systemctl status warren-agent"},
		"rollout paused by a user": {web(2, rollout(paused, ""), orders("pat")), []state.Object{node("n1"), old(1), task(2)}, []string{
			"the rollout to revision 2 is paused since 00:58:00 UTC by pat", "web.1: waits for its turn to be replaced by one of revision 2"}, "service resume web"},
		"rollout that waits": {web(1, rollout(warrenv1.RolloutState_ROLLOUT_STATE_WAITING, "")), []state.Object{node("n1"), old(1)}, []string{
			"the rollout to revision 2 waits to be promoted since 00:58:00 UTC", "web.1: waits for its turn to be replaced by one of revision 2"}, "service promote web"},
		"rolled back by a failure": {web(2, gone), []state.Object{node("n1"), old(1), old(2), failure, task(1, ended(failed, "exit code 1", "panic: no database"))}, []string{
			"the rollout to revision 2 failed, and the service rolled back to revision 1: 1 of 3 tasks failed: exit code 1",
			"web.1: of revision 2: exit code 1: panic: no database"}, "service accept web"},
		"drained node with nothing else that fits": {web(2), []state.Object{
			node("n1", drained), node("n2"), task(1), task(1, waits(noRoom, warrenv1.NodeFilter_NODE_FILTER_CPU), func(t *warrenv1.Task) { t.Meta.Id = "next" }), task(2, on("n2")),
		}, []string{"web.1: stays on node n1, which is drained by anna, until its replacement has a node: " + noRoom}, "--reserve-cpu"},
		"drained node whose tasks no other node can start": {web(2), []state.Object{
			node("n1", drained), node("n2"), task(1), task(2),
			task(1, rejectedAt(2*time.Second)), task(1, rejectedAt(time.Second)), task(2, rejectedAt(time.Second)),
		}, []string{"each of 2 tasks must leave node n1, which is drained, but its replacement failed: cannot be " +
			"started: mount /data: /srv does not exist on this node; tried again at 01:00:01 UTC"}, "create it on node n2"},
		"drain that was cancelled after failures": {web(1), []state.Object{node("n1"), node("n2"), task(1), task(1, rejectedAt(time.Second))}, nil, ""},
		"start-first with a port of the node": {web(1, publishes, startFirst), []state.Object{node("n1"), old(1), task(1, waits(portTaken, warrenv1.NodeFilter_NODE_FILTER_PORT)), ofPort(1), ofPort(2)},
			[]string{"web.1: " + portTaken}, "let the old task stop before the new one starts: `warrenctl service update web --update-order stop-first`; or add a node"},
		"start-first with a port of the node, in a stack": {web(1, publishes, startFirst, func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: "shop"} }),
			[]state.Object{node("n1"), old(1), task(1, waits(portTaken, warrenv1.NodeFilter_NODE_FILTER_PORT)), ofPort(1), ofPort(2)}, []string{"web.1: " + portTaken}, "write `order: stop-first` under `deploy.update_config` in the Compose file"},
		"listens nowhere": {web(1), []state.Object{node("n1"), task(1, statetest.NotServing, says("runs, but does not listen on 80/tcp yet"))},
			[]string{"web.1: runs, but does not listen on 80/tcp yet"}, "0.0.0.0"},
		"listens on some ports": {web(1, rollout(warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE, "")), []state.Object{node("n1"), task(1, func(t *warrenv1.Task) {
			t.Status.ClosedPorts = []*warrenv1.TaskPort{{Port: 443}}
		})}, []string{"no task listens on 443/tcp, so connections to it are refused; the other ports work"}, "on demand"},
		"receiver of the log driver is away": {web(2), []state.Object{node("n1"), task(1, noReceiver), task(2, noReceiver)},
			[]string{"2 tasks: cannot send the output to its receiver: connection refused"}, "check that the receiver runs and that node n1 can reach it"},
		"published port in use": {web(1, func(s *warrenv1.Service) {
			s.Endpoint = &warrenv1.ServiceEndpoint{Ports: []*warrenv1.PublishedPort{{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Published: 80, Target: 80}}}
		}), []state.Object{node("n1", func(n *warrenv1.Node) {
			n.Status.Overlay = &warrenv1.OverlayStatus{TakenPorts: []*warrenv1.TakenPort{{Port: 80, By: "apache2"}}}
		}), task(1)}, []string{"n1: the published port 80/tcp is apache2's, and leads there and not to the service"}, "publish another port"},
		"firewall on the node": {web(1), []state.Object{node("n1", func(n *warrenv1.Node) {
			n.Status.Overlay = &warrenv1.OverlayStatus{Firewall: "ufw blocks DNS queries of tasks: run `ufw allow in on warren0`"}
		}), node("n2"), task(1)}, []string{"n1: ufw blocks DNS queries of tasks: run `ufw allow in on warren0`"}, "load balancer"},
		"on its way": {web(1), []state.Object{node("n1"), task(1, statetest.In(preparing), says("pulls shop:2: 40 %"))}, []string{"web.1: is preparing: pulls shop:2: 40 %"}, ""},
		"its last one crashed, and the next is on its way": {web(1), []state.Object{
			node("n1"), task(1, ended(failed, "exit code 1", "panic")), task(1, statetest.In(preparing), func(t *warrenv1.Task) { t.Meta.Id = "next" }),
		}, []string{"web.1: exit code 1: panic"}, "logs"},
		"program that the image has not": {web(2), []state.Object{
			node("n1"), task(1, ended(rejected, `create container t1-1: exec: "/nope": stat /nope: no such file or directory`, "")),
			task(2, ended(rejected, `create container t2-1: exec: "/nope": stat /nope: no such file or directory`, "")),
		}, []string{`2 tasks: cannot be started: exec: "/nope": stat /nope: no such file or directory`}, "service update web --entrypoint"},
		"failed and not to be restarted": {web(1, restarts(warrenv1.RestartCondition_RESTART_CONDITION_NONE)), []state.Object{node("n1"), task(1, ended(failed, "exit code 3", "no input"))},
			[]string{"web.1: exit code 3: no input; with the restart condition none it is not restarted"}, "service update web --force"},
		"completed, as it may": {web(2, restarts(warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE)), []state.Object{
			node("n1"), task(1, ended(warrenv1.TaskState_TASK_STATE_COMPLETE, "", "")), task(2, ended(failed, "exit code 1", "panic")),
		}, []string{"web.2: exit code 1: panic", "web.1: ended with exit code 0; with the restart condition on-failure it is not restarted"}, "logs web"},
		"paused, and tried again at the moment": {web(1, rollout(paused, "1 of 1 slots failed: web.1: exit code 1")), []state.Object{
			node("n1"), old(1), task(1, incidents(exit), func(t *warrenv1.Task) {
				t.Status.Attempt, t.Status.Error, t.Status.Exit = 2, "exit code 1", &warrenv1.TaskExit{Code: 1, LastOutput: "panic: no database"}
			})}, []string{
			"web.1: exit code 1: panic: no database (attempt 2)",
			"the rollout to revision 2 is paused since 00:58:00 UTC: 1 of 1 slots failed: web.1: exit code 1"}, "service logs web"},
		"taken back before it was restarted": {web(2, gone), []state.Object{node("n1"), old(1), old(2), failure, task(1, incidents(exit), func(t *warrenv1.Task) {
			statetest.Ended(warrenv1.TaskState_TASK_STATE_SHUTDOWN, now)(t)
			t.Status.Error, t.Status.Exit = "exit code 1", &warrenv1.TaskExit{Code: 1, LastOutput: "panic: no database"}
		})}, []string{
			"the rollout to revision 2 failed, and the service rolled back to revision 1: 1 of 3 tasks failed: exit code 1",
			"web.1: of revision 2: exit code 1: panic: no database"}, "service accept web"},
		"mount that is not there": {web(1), []state.Object{node("n1"), task(1, ended(rejected, "mount /data: /srv does not exist on this node: create it there, or correct the mount's source", ""))},
			[]string{"web.1: cannot be started: mount /data: /srv does not exist on this node: create it there, or correct the mount's source"}, "on node n1"},
		"mount that is not there, in a stack": {web(1, func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: "shop"} }),
			[]state.Object{node("n1"), task(1, ended(rejected, "mount /data: /srv does not exist on this node: create it there, or correct the mount's source", ""))},
			[]string{"web.1: cannot be started: mount /data: /srv does not exist on this node: create it there, or correct the mount's source"}, "then also change the Compose file"},
		"removing": {web(2, func(s *warrenv1.Service) { s.Removing = true }), []state.Object{
			node("n1", func(n *warrenv1.Node) {
				n.Facts.Features = []warrenv1.AgentFeature{warrenv1.AgentFeature_AGENT_FEATURE_REPORTS_DELETION}
			}),
			task(1, statetest.Desired(warrenv1.DesiredState_DESIRED_STATE_REMOVE)), task(2, statetest.Desired(warrenv1.DesiredState_DESIRED_STATE_REMOVE), ended(failed, "exit code 1", "")),
		}, []string{"is being removed: 2 tasks not deleted yet on n1"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := snapshot(t, c.service, c.objects...)
			got := explain.Service(s, s.Service("web"), nil, now)
			if !slices.Equal(causes(got), c.want) {
				t.Errorf("got  %q\nwant %q", causes(got), c.want)
			}
			if len(got.GetCauses()) > 0 && (!strings.Contains(got.GetCauses()[0].GetRemedy(), c.remedy) || (c.remedy == "") != (got.GetCauses()[0].GetRemedy() == "")) {
				t.Errorf("remedy %q", got.GetCauses()[0].GetRemedy())
			}
			if got.GetWanted() == "" || got.GetActual() == "" {
				t.Errorf("wanted %q, actual %q", got.GetWanted(), got.GetActual())
			}
		})
	}
}

// because(reason) returns a function that stores the reason in a task's status. In production, the
// node's agent or the scheduler stores this reason in addition to the text.
func because(r *warrenv1.Reason) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) { t.Status.Reason = r }
}

// Causes and remedies depend only on the reason codes: the texts in this test contain no useful
// information.
func TestExplainCausesFromReasonCodes(t *testing.T) {
	refused := func(filter warrenv1.NodeFilter) *warrenv1.Reason {
		return &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NO_NODE_FITS, Details: &warrenv1.Reason_Placement{
			Placement: &warrenv1.PlacementReason{Nodes: 1, Refused: []*warrenv1.RefusedNodes{{Filter: filter, Count: 1}}},
		}}
	}
	home := func(filter warrenv1.NodeFilter) *warrenv1.Reason {
		r := refused(filter)
		r.GetPlacement().Node, r.GetPlacement().Volume = "n2", "pgdata"
		return r
	}
	image := func(code warrenv1.ReasonCode) *warrenv1.Reason {
		return &warrenv1.Reason{Code: code, Details: &warrenv1.Reason_Image{Image: &warrenv1.ImageReason{Image: "shop:2", Registry: "docker.io", Platform: "linux/arm64"}}}
	}
	start := func(code warrenv1.ReasonCode, s *warrenv1.StartReason) *warrenv1.Reason {
		return &warrenv1.Reason{Code: code, Details: &warrenv1.Reason_Start{Start: s}}
	}
	noShell := func(t *warrenv1.Task) {
		unhealthy(t)
		t.Status.Health.MissingProgram = "/bin/sh"
	}
	for name, c := range map[string]struct {
		task         *warrenv1.Task
		want, remedy string
	}{
		"memory":       {task(1, waits("text"), because(refused(warrenv1.NodeFilter_NODE_FILTER_MEMORY))), "web.1: text", "--reserve-memory"},
		"max per node": {task(1, waits("text"), because(refused(warrenv1.NodeFilter_NODE_FILTER_MAX_PER_NODE))), "web.1: text", "--replicas-max-per-node"},
		"no nodes": {task(1, waits("text"), because(&warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NO_NODE_FITS, Details: &warrenv1.Reason_Placement{
			Placement: &warrenv1.PlacementReason{},
		}})), "web.1: text", "join-token"},
		"data on a node that is down": {task(1, waits("text"), because(home(warrenv1.NodeFilter_NODE_FILTER_READY))), "web.1: text", "bring node n2 back"},
		"empty volume instead":        {task(1, waits("text"), because(home(warrenv1.NodeFilter_NODE_FILTER_READY))), "web.1: text", "service update web --on-node-loss replace"},
		"data on a drained node":      {task(1, waits("text"), because(home(warrenv1.NodeFilter_NODE_FILTER_DRAINED))), "web.1: text", "warrenctl node activate n2`; or move the data to another node: `warrenctl volume move pgdata --to NODE`"},
		"data on a full node":         {task(1, waits("text"), because(home(warrenv1.NodeFilter_NODE_FILTER_MEMORY))), "web.1: text", "--reserve-memory SIZE`), scale a service down, or add a node; or move the data"},
		"data on two nodes": {task(1, waits("text"), because(&warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NO_NODE_FITS, Details: &warrenv1.Reason_Placement{
			Placement: &warrenv1.PlacementReason{Nodes: 2, Refused: []*warrenv1.RefusedNodes{{Filter: warrenv1.NodeFilter_NODE_FILTER_VOLUME, Count: 2, Values: []string{"pgdata", "log"}}}},
		}})), "web.1: text", "warrenctl volume move pgdata --to NODE"},
		"credentials": {task(1, ended(rejected, "text", ""), because(image(warrenv1.ReasonCode_REASON_CODE_IMAGE_UNAUTHORIZED))),
			"web.1: unauthorized: the image does not exist, or registry docker.io needs another login (`warrenctl registry login docker.io`)", "that can read shop:2: `warrenctl registry login docker.io`"},
		"registry that is away": {task(1, statetest.In(preparing), says("text"), because(image(warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE))),
			"web.1: cannot pull image shop:2 from registry docker.io", "node n1 can reach the registry of shop:2"},
		"limited pulls": {task(1, ended(rejected, "text", ""), because(image(warrenv1.ReasonCode_REASON_CODE_REGISTRY_RATE_LIMITED))),
			"web.1: registry docker.io limits how much the node may pull", "with a higher limit: `warrenctl registry login docker.io`"},
		"platform": {task(1, ended(rejected, "text", ""), because(image(warrenv1.ReasonCode_REASON_CODE_IMAGE_NO_PLATFORM))),
			"web.1: the image has no variant for linux/arm64", "build shop:2 for that platform"},
		"missing program": {task(1, ended(rejected, "text", ""), because(start(warrenv1.ReasonCode_REASON_CODE_PROGRAM_NOT_FOUND, &warrenv1.StartReason{Program: "/nope"}))),
			`web.1: cannot be started: the image has no program "/nope"`, "--entrypoint"},
		"Windows line ends": {task(1, ended(rejected, "text", ""), because(start(warrenv1.ReasonCode_REASON_CODE_PROGRAM_NOT_EXECUTABLE, &warrenv1.StartReason{Program: "/run.sh", Interpreter: "/bin/sh\r"}))),
			`web.1: cannot be started: program "/run.sh" cannot be run: it needs "/bin/sh\r", which the container does not have`, "dos2unix"},
		"missing loader": {task(1, ended(rejected, "text", ""), because(start(warrenv1.ReasonCode_REASON_CODE_PROGRAM_NOT_EXECUTABLE, &warrenv1.StartReason{Program: "/app", Interpreter: "/lib64/ld-linux-x86-64.so.2"}))),
			`web.1: cannot be started: program "/app" cannot be run: it needs "/lib64/ld-linux-x86-64.so.2", which the container does not have`, "link it statically"},
		"missing interpreter": {task(1, ended(rejected, "text", ""), because(start(warrenv1.ReasonCode_REASON_CODE_PROGRAM_NOT_EXECUTABLE, &warrenv1.StartReason{Program: "/run.sh", Interpreter: "/bin/bash"}))),
			`web.1: cannot be started: program "/run.sh" cannot be run: it needs "/bin/bash", which the container does not have`, "install /bin/bash"},
		"killed child": {task(1, func(t *warrenv1.Task) {
			t.Status.Attempt = 1
			t.Status.Incidents = []*warrenv1.Incident{{Kind: warrenv1.IncidentKind_INCIDENT_KIND_CHILD_KILLED, At: ago(time.Minute), Attempt: 1, Message: "out of memory"}}
		}), "web.1: runs, but lost a process at 00:59:00 UTC: out of memory", "--reserve-memory"},
		"missing mount": {task(1, ended(rejected, "text", ""), because(start(warrenv1.ReasonCode_REASON_CODE_MOUNT_SOURCE_MISSING, &warrenv1.StartReason{MountTarget: "/data", MountSource: "/srv"}))),
			"web.1: cannot be started: mount /data: /srv does not exist on this node: create it there, or correct the mount's source", "create it on node n1"},
		"full disk": {task(1, ended(rejected, "text", ""), because(&warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_DISK_FULL,
			Details: &warrenv1.Reason_Disk{Disk: &warrenv1.DiskReason{Folder: "/var/lib/containerd", NeededBytes: 120 << 20, FreeBytes: 3 << 19}}})),
			"web.1: cannot be started: the disk has no room for the image: it needs at least 120 MiB in /var/lib/containerd, and 1.5 MiB are free", "free space on node n1: `warrenctl system df`"},
		"silent file server": {task(1, ended(rejected, "text", ""), because(&warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_FILE_SERVER_FAILED, Text: "the file server nas does not answer"})),
			"web.1: cannot be started: the file server nas does not answer", "check that the file server runs, that node n1 can reach it"},
		"not listening":                    {task(1, statetest.NotServing, says("text"), because(&warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING})), "web.1: text", "0.0.0.0"},
		"health check without its program": {task(1, noShell), "web.1: is unhealthy since 00:59:00 UTC: GET /healthz: 500", "the image has no /bin/sh"},
	} {
		t.Run(name, func(t *testing.T) {
			s := snapshot(t, web(1), node("n1"), c.task)
			got := explain.Service(s, s.Service("web"), nil, now)
			if !slices.Equal(causes(got), []string{c.want}) || !strings.Contains(got.GetCauses()[0].GetRemedy(), c.remedy) {
				t.Errorf("got %q, remedy %q", causes(got), got.GetCauses()[0].GetRemedy())
			}
		})
	}
}

func TestExplainServiceThatWaitsForAnother(t *testing.T) {
	waitsFor := func(condition warrenv1.DependencyCondition, missing bool, problem string) *warrenv1.Task {
		return task(1, waits("text"), because(&warrenv1.Reason{
			Code: warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_SERVICE, Text: problem,
			Details: &warrenv1.Reason_Dependency{Dependency: &warrenv1.DependencyReason{Service: "migrate", Condition: condition, Missing: missing}},
		}))
	}
	const completed = warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED
	once := statetest.Replicated("migrate", 1, restarts(warrenv1.RestartCondition_RESTART_CONDITION_NONE))
	alsoWaits := statetest.Replicated("migrate", 1, func(s *warrenv1.Service) { s.Spec.DependsOn = []*warrenv1.Dependency{{Service: "db"}} })
	migrate := func(edits ...func(*warrenv1.Task)) *warrenv1.Task {
		return statetest.Task("m", "migrate", 1, "n1", edits...)
	}
	for name, c := range map[string]struct {
		objects []state.Object
		remedy  string
	}{
		"missing": {[]state.Object{waitsFor(0, true, "")}, "create the service migrate; or do not wait for it: `warrenctl service update web --depends-on-rm migrate`"},
		"failed":  {[]state.Object{waitsFor(completed, false, "exit code 1"), once, migrate(ended(failed, "exit code 1", "no such table"))}, "warrenctl service logs migrate"},
		"runs":    {[]state.Object{waitsFor(completed, false, ""), once, migrate()}, "wait until its program ends with exit code 0"},
		"starts":  {[]state.Object{waitsFor(0, false, ""), once, migrate(statetest.In(preparing))}, "warrenctl service ps migrate"},
		"waits":   {[]state.Object{waitsFor(0, false, ""), alsoWaits}, "warrenctl why migrate"},
		"circle":  {[]state.Object{waitsFor(0, false, "they wait for each other"), alsoWaits}, "--depends-on-rm migrate"},
	} {
		s := snapshot(t, web(1), append(c.objects, node("n1"))...)
		got := explain.Service(s, s.Service("web"), nil, now)
		if !slices.Equal(causes(got), []string{"web.1: text"}) || !strings.Contains(got.GetCauses()[0].GetRemedy(), c.remedy) {
			t.Errorf("%s: got %q, remedy %q", name, causes(got), got.GetCauses()[0].GetRemedy())
		}
	}
}

func TestExplainDoesNotDiagnoseDependencyOutsideStack(t *testing.T) {
	service := web(1)
	service.Spec.Labels = map[string]string{specs.StackLabel: "shop"}
	waiting := task(1, waits("text"), because(&warrenv1.Reason{
		Code:    warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_SERVICE,
		Details: &warrenv1.Reason_Dependency{Dependency: &warrenv1.DependencyReason{Service: "db"}},
	}))
	s := snapshot(t, service, node("n1"), waiting, statetest.Replicated("db", 1),
		statetest.Task("d", "db", 1, "n1", ended(failed, "exit code 1", "no such table")))
	remedy := explain.Service(s, s.Service("web"), nil, now).GetCauses()[0].GetRemedy()
	if !strings.HasPrefix(remedy, "ask the people who run db") {
		t.Errorf("got %q", remedy)
	}
}

// A remedy mentions only what is possible for the service. For example, it mentions no rollback if
// there is no earlier revision.
func TestExplainOffersOnlyPossibleRemedies(t *testing.T) {
	crashed := task(1, ended(failed, "exit code 1", "panic"))
	for name, c := range map[string]struct {
		edit       func(*warrenv1.Service)
		task       *warrenv1.Task
		health     *warrenv1.HealthCheck
		want, lack string
	}{
		"goes back":             {func(*warrenv1.Service) {}, crashed, nil, "service rollback web", "--health"},
		"has none to go to":     {func(s *warrenv1.Service) { s.PreviousRevision = 0 }, crashed, nil, "service logs web", "rollback"},
		"probed by HTTP":        {func(*warrenv1.Service) {}, task(1, unhealthy), &warrenv1.HealthCheck{Probe: &warrenv1.HealthCheck_Http{Http: &warrenv1.HttpProbe{}}}, "--health-http", "--health-cmd"},
		"probed by its image's": {func(*warrenv1.Service) {}, task(1, unhealthy), nil, "--health-cmd", "--health-http"},
		"probed by a shell that is not there": {func(*warrenv1.Service) {}, task(1, unhealthy, func(t *warrenv1.Task) {
			t.Status.Health.Output = `OCI runtime exec failed: exec failed: exec: "/bin/sh": stat /bin/sh: no such file or directory`
		}), nil, "--health-http", "--health-cmd"},
		"is on its way back": {func(s *warrenv1.Service) { s.Rollout.Rollback = true; orders("pat")(s) }, old(1), nil, "service resume web", "abort"},
		"paused by a user":   {orders("pat"), old(1), nil, "service abort web", "rollback"},
	} {
		t.Run(name, func(t *testing.T) {
			service := web(1, rollout(paused, ""), c.edit)
			s := snapshot(t, service, node("n1"), c.task, &warrenv1.Revision{
				Meta: &warrenv1.Meta{Id: state.RevisionID("web", 2)}, ServiceId: "web", Number: 2,
				Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "shop:2"}, Health: c.health},
			})
			remedy := explain.Service(s, s.Service("web"), nil, now).GetCauses()[0].GetRemedy()
			if !strings.Contains(remedy, c.want) || strings.Contains(remedy, c.lack) {
				t.Errorf("remedy %q", remedy)
			}
		})
	}
}

func TestExplainListsEasiestPlacementRemedyFirst(t *testing.T) {
	labelled := func(n *warrenv1.Node) { n.Spec.Labels = map[string]string{"disk": "ssd"} }
	const (
		drainedNode = warrenv1.NodeFilter_NODE_FILTER_DRAINED
		constraint  = warrenv1.NodeFilter_NODE_FILTER_CONSTRAINT
		cpu         = warrenv1.NodeFilter_NODE_FILTER_CPU
	)
	unmet := []warrenv1.NodeFilter{drainedNode, constraint}
	for name, c := range map[string]struct {
		nodes []state.Object
		why   []warrenv1.NodeFilter
		want  []string // in this order
		lack  string
	}{
		"the one that meets the constraint is drained": {[]state.Object{node("n1", drained, labelled), node("n2")}, unmet, []string{"node activate", "--label-add"}, "join"},
		"it is another that is drained":                {[]state.Object{node("n1", drained), node("n2")}, unmet, []string{"--label-add"}, "activate"},
		"the one that meets it is full": {[]state.Object{node("n1"), node("n2", labelled)}, []warrenv1.NodeFilter{cpu, constraint},
			[]string{"--reserve-cpu", "--label-add"}, "activate"},
		"all are drained": {[]state.Object{node("n1", drained), node("n2", drained)}, []warrenv1.NodeFilter{drainedNode}, []string{"node activate"}, "label"},
	} {
		t.Run(name, func(t *testing.T) {
			s := snapshot(t, web(1, func(s *warrenv1.Service) {
				s.Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.labels.disk==ssd"}}
			}),
				append(c.nodes, task(1, waits("no node fits", c.why...)))...)
			remedy := explain.Service(s, s.Service("web"), nil, now).GetCauses()[0].GetRemedy()
			last := -1
			for _, want := range c.want {
				at := strings.Index(remedy, want)
				if at <= last {
					t.Errorf("%s is not where it should be: %q", want, remedy)
				}
				last = at
			}
			if strings.Contains(remedy, c.lack) {
				t.Errorf("remedy %q", remedy)
			}
		})
	}
}

// A task on a node that is down does not count as running.
func TestExplainServiceCountsUnhealthyTasks(t *testing.T) {
	s := snapshot(t, web(4), node("n1", is(warrenv1.NodeState_NODE_STATE_DOWN)), node("n2"),
		task(1, statetest.NotServing), task(2, on("n2"), unhealthy), task(3, on("n2")), task(4, on("n2")))
	if got := explain.Service(s, s.Service("web"), nil, now).GetActual(); got != "3 running, 1 unhealthy" {
		t.Error(got)
	}
}

func TestExplainCauseNamesAtMostTenTasks(t *testing.T) {
	objects := []state.Object{node("n1")}
	for slot := range uint32(15) {
		objects = append(objects, task(slot+1, unhealthy))
	}
	s := snapshot(t, web(15), objects...)
	got := explain.Service(s, s.Service("web"), nil, now).GetCauses()
	if len(got) != 1 || len(got[0].GetObjects()) != 10 || got[0].GetCount() != 15 || !strings.HasPrefix(got[0].GetMessage(), "each of 15 tasks is ") {
		t.Errorf("got %v", got)
	}
}

func TestExplainTaskListsCauses(t *testing.T) {
	for name, c := range map[string]struct {
		service        *warrenv1.Service
		task           *warrenv1.Task
		others         []state.Object
		wanted, actual string
		want           []string
	}{
		"runs": {web(1), task(1), nil, "running: web of shop:2, revision 2", "running on node n1 since 00:00:00 UTC", nil},
		"unhealthy": {web(1), task(1, unhealthy), nil, "running: web of shop:2, revision 2", "running on node n1 since 00:00:00 UTC, health: unhealthy, takes no connections",
			[]string{"is unhealthy since 00:59:00 UTC: GET /healthz: 500"}},
		"crashed": {web(1), task(1, ended(failed, "exit code 1", "panic")), nil, "running: web of shop:2, revision 2", "failed on node n1 since 00:59:00 UTC", []string{"exit code 1: panic"}},
		"replaced": {web(1), old(1, statetest.Ended(warrenv1.TaskState_TASK_STATE_SHUTDOWN, now), statetest.Desired(warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN)), []state.Object{task(1)},
			"to be stopped: web of shop:1, revision 1", "shutdown on node n1 since 01:00:00 UTC", []string{"its service is at revision 2 now by olga; it is replaced by task t1, running on node n1"}},
		"held up": {web(1, rollout(paused, ""), orders("pat")), old(1), nil, "running: web of shop:1, revision 1", "running on node n1 since 00:00:00 UTC",
			[]string{"the rollout to revision 2 is paused since 00:58:00 UTC by pat"}},
		"displaced": {web(1), task(1, func(t *warrenv1.Task) { t.Displaced = true }), nil, "running: web of shop:2, revision 2", "running on node n1 since 00:00:00 UTC",
			[]string{"is being moved to balance its service"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := snapshot(t, c.service, append(c.others, c.task, node("n1"))...)
			got := explain.Task(s, s.Task(c.task.GetMeta().GetId()), nil, now)
			if got.GetWanted() != c.wanted || got.GetActual() != c.actual || !slices.Equal(causes(got), c.want) {
				t.Errorf("wanted %q, actual %q, causes %q", got.GetWanted(), got.GetActual(), causes(got))
			}
		})
	}
}

func TestExplainNodeListsCauses(t *testing.T) {
	const noRoom = "no node fits: 2 nodes: 1 is drained, 1 lacks 1 cpu"
	for name, c := range map[string]struct {
		node           *warrenv1.Node
		others         []state.Object
		wanted, actual string
		want           []string
	}{
		"well": {node("n1"), []state.Object{task(1)}, "ready, takes tasks", "ready since 00:00:00 UTC, 1 task", nil},
		"down": {node("n1", is(warrenv1.NodeState_NODE_STATE_DOWN)), nil, "ready, takes tasks", "down since 00:50:00 UTC, 0 tasks",
			[]string{"has not answered since 00:50:00 UTC: not heard of for 3.5s"}},
		"drained": {node("n1", drained, func(n *warrenv1.Node) { n.Spec.DrainDeadline = timestamppb.New(now.Add(time.Hour)) }), []state.Object{
			node("n2"),
			task(1), task(1, waits(noRoom, warrenv1.NodeFilter_NODE_FILTER_DRAINED, warrenv1.NodeFilter_NODE_FILTER_CPU), func(t *warrenv1.Task) { t.Meta.Id = "next1" }),
			task(2), task(2, statetest.In(preparing), on("n2"), func(t *warrenv1.Task) { t.Meta.Id = "next2" }),
			task(3), task(4, statetest.Desired(warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN)),
		}, "drained by anna; tasks that are left at 02:00:00 UTC are stopped", "ready since 00:00:00 UTC, 4 tasks", []string{
			"web.1: stays on node n1, which is drained by anna, until its replacement has a node: " + noRoom,
			"web.2: its replacement is starting", "web.3: waits for its turn to be replaced", "web.4: is being stopped"}},
		"out of order": {node("n1", func(n *warrenv1.Node) {
			n.Status.Overlay = &warrenv1.OverlayStatus{State: warrenv1.OverlayState_OVERLAY_STATE_FAILED, Error: "no WireGuard", Firewall: "ufw blocks port 7421/udp"}
			n.Network = &warrenv1.NodeNetwork{Problem: "no subnet is left"}
		}), nil, "ready, takes tasks", "ready since 00:00:00 UTC, 0 tasks", []string{"has no subnet of the overlay: no subnet is left", "its overlay has failed: no WireGuard", "ufw blocks port 7421/udp"}},
		"without IPv6": {node("n1", func(n *warrenv1.Node) {
			n.Status.Overlay = &warrenv1.OverlayStatus{Ipv6: warrenv1.OverlayIpv6_OVERLAY_IPV6_FAILED, Ipv6Problem: "the kernel has no IPv6"}
		}), nil, "ready, takes tasks", "ready since 00:00:00 UTC, 0 tasks", []string{"its tasks have no IPv6: the kernel has no IPv6"}},
		"copied": {node("n1", func(n *warrenv1.Node) {
			n.Status.Copy = &warrenv1.NodeCopy{Addr: "192.0.2.9", Hostname: "clone", At: ago(time.Minute)}
		}), nil, "ready, takes tasks", "ready since 00:00:00 UTC, 0 tasks", []string{"was copied: the machine clone at 192.0.2.9 has the same identity, and was refused at 00:59:00 UTC"}},
		"cannot pull": {node("n1"), []state.Object{task(1, statetest.In(preparing), says("trying again: pull image shop:2: no route to host"))}, "ready, takes tasks", "ready since 00:00:00 UTC, 1 task",
			[]string{"web.1: pull image shop:2: no route to host"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := snapshot(t, web(4), append(c.others, c.node)...)
			got := explain.Node(s, s.Node("n1"), nil, now)
			if got.GetWanted() != c.wanted || got.GetActual() != c.actual || !slices.Equal(causes(got), c.want) {
				t.Errorf("wanted %q, actual %q, causes %q", got.GetWanted(), got.GetActual(), causes(got))
			}
		})
	}
}

// event returns an event that happened the given time ago.
func event(at time.Duration, object warrenv1.EventObject, id, name, action, message string) *warrenv1.Event {
	return &warrenv1.Event{Time: ago(at), Object: object, ObjectId: id, ObjectName: name, Action: action, Message: message}
}

func happened(r *warrenv1.ExplainResponse) (said []string) {
	for _, h := range r.GetHappenings() {
		text := h.GetAt().AsTime().Format("15:04 ") + h.GetMessage()
		if h.GetBy() != "" {
			text += " by " + h.GetBy()
		}
		said = append(said, text)
	}
	return said
}

const (
	service = warrenv1.EventObject_EVENT_OBJECT_SERVICE
	aTask   = warrenv1.EventObject_EVENT_OBJECT_TASK
	aNode   = warrenv1.EventObject_EVENT_OBJECT_NODE
)

// A manager that has just started remembers no events. The history then contains only what the
// state shows.
func TestHistoryFromStateIfManagerHasNoEvents(t *testing.T) {
	s := snapshot(t, web(2, rollout(paused, "1 of 2 tasks failed"), func(s *warrenv1.Service) { s.Meta.CreatedAt = ago(10 * time.Minute) }),
		node("n1", is(warrenv1.NodeState_NODE_STATE_DISCONNECTED)), task(1, incidents(exit, ill)), task(2, waits("no node fits")))
	want := []string{
		"00:50 node n1 is disconnected: not heard of for 3.5s",
		"00:50 service web was given revision 1: shop:1 by root",
		"00:51 service web was given revision 2: shop:2 by olga",
		"00:55 service web is rolled out from revision 1 to 2",
		"00:58 its rollout to revision 2 is paused: 1 of 2 tasks failed",
		"00:58 task web.1 ended on node n1: exit code 1 | panic: no database",
		"00:59 task web.1 became unhealthy on node n1: exit code 1 | panic: no database",
		"00:59 task web.2 waits: no node fits",
	}
	got := happened(explain.Service(s, s.Service("web"), nil, now))
	slices.Sort(got) // entries of the same minute may have any order
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestHistoryListsEachEventOnceAndInOrder(t *testing.T) {
	s := snapshot(t, web(1, rollout(paused, ""), func(s *warrenv1.Service) { s.Meta.CreatedAt = ago(20 * time.Minute) }), node("n1"), task(1, incidents(exit)))
	written := event(9*time.Minute, service, "web", "web", "updated", "service web updated to revision 2")
	written.By = "olga"
	got := happened(explain.Service(s, s.Service("web"), []*warrenv1.Event{
		event(30*time.Minute, aTask, "x", "web.1", "failed", "of a service of that name before"),
		event(10*time.Minute, service, "web", "web", "created", "service web created"),
		written,
		event(8*time.Minute, aNode, "n2", "n2", "down", "of a node without its tasks"),
		event(7*time.Minute, aNode, "n1", "n1", "updated", "of a label"),
		event(6*time.Minute, aNode, "n1", "n1", "ready", "node n1 is ready"),
		event(5*time.Minute, service, "web", "web", "rollout-started", "service web is rolled out from revision 1 to 2"),
		event(4*time.Minute, aTask, "t9", "web.1", "failed", "task web.1 failed: of a task that is forgotten"),
		event(3*time.Minute, aTask, "t7", "webshop.1", "failed", "of another service"),
		event(2*time.Minute, aTask, "t1", "web.1", "running", "task web.1 is running on node n1"),
		event(time.Minute, aTask, "t1", "web.1", "restarted", "that its incident tells"),
		event(0, service, "web", "web", "rollout-paused", "service web has its rollout paused"),
	}, now))
	want := []string{
		"00:50 service web created", "00:51 service web updated to revision 2 by olga", "00:54 node n1 is ready",
		"00:55 service web is rolled out from revision 1 to 2", "00:56 task web.1 failed: of a task that is forgotten",
		"00:58 task web.1 is running on node n1", "00:59 task web.1 ended on node n1: exit code 1 | panic: no database",
		"01:00 service web has its rollout paused",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

// In these cases, the clock of a node is a minute behind or ahead of the managers' clocks, and the
// clock of one manager is behind that of another.
func TestHistoryIsInOrderDespiteWrongClocks(t *testing.T) {
	of := func(attempt uint32, e *warrenv1.Event) *warrenv1.Event {
		e.Attempt = attempt
		return e
	}
	s := func(seconds int) time.Duration { return 5*time.Minute - time.Duration(seconds)*time.Second }
	events := []*warrenv1.Event{
		event(s(0), aTask, "t1", "web.1", "created", "task web.1 created"),
		of(1, event(s(2), aTask, "t1", "web.1", "running", "task web.1 is running on node n1")),
		event(s(1), aNode, "n1", "n1", "drained", "node n1 is being drained"), // by another manager
		of(2, event(s(4), aTask, "t1", "web.1", "restarted", "that its incident tells")),
		of(2, event(s(5), aTask, "t1", "web.1", "running", "task web.1 is running on node n1")),
		of(2, event(s(8), aTask, "t1", "web.1", "shutdown", "task web.1 was shut down")),
	}
	for _, off := range []time.Duration{-time.Minute, 0, time.Minute} {
		at := snapshot(t, web(1, func(s *warrenv1.Service) { s.Meta.CreatedAt = ago(20 * time.Minute) }), node("n1"),
			task(1, statetest.Created(now.Add(-s(0))), statetest.In(warrenv1.TaskState_TASK_STATE_SHUTDOWN), func(t *warrenv1.Task) {
				t.Status.Attempt = 2
				for i, after := range []int{3, 6} {
					t.Status.Incidents = append(t.Status.Incidents, &warrenv1.Incident{
						Kind: []warrenv1.IncidentKind{exit, ill}[i], Attempt: uint32(i + 1), Message: "exit code 1", At: timestamppb.New(now.Add(off - s(after))),
					})
				}
			}))
		var got []string
		for _, h := range explain.Task(at, at.Task("t1"), events, now).GetHappenings() {
			if h.GetObject() != service {
				got = append(got, h.GetMessage())
			}
		}
		want := []string{
			"task web.1 created", "task web.1 is running on node n1", "node n1 is being drained", "task web.1 ended on node n1: exit code 1",
			"task web.1 is running on node n1", "task web.1 became unhealthy on node n1: exit code 1", "task web.1 was shut down",
		}
		if !slices.Equal(got, want) {
			t.Errorf("off by %v: got %q, want %q", off, got, want)
		}
	}
}

func TestHistoryKeepsImportantEvents(t *testing.T) {
	s := snapshot(t, web(1, func(s *warrenv1.Service) { s.Meta.CreatedAt = ago(20 * time.Minute) }))
	var told []*warrenv1.Event
	for i := range 500 {
		told = append(told, event(time.Duration(500-i)*time.Second, aTask, strconv.Itoa(i), "web.1", "running", "routine "+strconv.Itoa(i)))
	}
	told = append(told, event(9*time.Minute, aTask, "x", "web.1", "failed", "failed"))
	got := happened(explain.Service(s, s.Service("web"), told, now))
	if len(got) != 200 || !slices.ContainsFunc(got, func(text string) bool { return strings.HasSuffix(text, " failed") }) {
		t.Errorf("%d: %q", len(got), got[:5])
	}
}

// A task that no node can start fails again and again. The history lists this once, with the number
// of times, and keeps what happened only twice in its order.
func TestHistoryJoinsRepeatedEvents(t *testing.T) {
	s := snapshot(t, web(1, func(s *warrenv1.Service) { s.Meta.CreatedAt = ago(20 * time.Minute) }))
	var events []*warrenv1.Event
	for i := range 179 {
		at := 10*time.Minute - time.Duration(i)*time.Second
		events = append(events, event(at, aTask, strconv.Itoa(i), "web.1", "created", "task web.1 created"),
			event(at, aTask, strconv.Itoa(i), "web.1", "rejected", "task web.1 could not be started on node n2"))
	}
	for i := range 2 {
		at := time.Duration(2-i) * time.Minute
		events = append(events, event(at, aNode, "n1", "n1", "drained", "node n1 is being drained"), event(at, service, "web", "web", "updated", "service web updated"))
	}
	want := []string{
		"00:50 service web was given revision 1: shop:1 by root", "00:51 service web was given revision 2: shop:2 by olga",
		"00:52 task web.1 created (179 times since 00:50:00 UTC)", "00:52 task web.1 could not be started on node n2 (179 times since 00:50:00 UTC)",
		"00:58 service web updated", "00:59 service web updated",
	}
	if got := happened(explain.Service(s, s.Service("web"), events, now)); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestHistoryOfTaskAndNode(t *testing.T) {
	s := snapshot(t, web(1), node("n1", func(n *warrenv1.Node) { n.Meta.CreatedAt = ago(50 * time.Minute) }),
		task(1, statetest.Created(now.Add(-5*time.Minute)), incidents(exit)),
		task(1, statetest.Created(now.Add(-8*time.Minute)), ended(failed, "exit code 1", "panic"), func(t *warrenv1.Task) {
			t.Meta.Id, t.Status.Exit.At = "before", ago(6*time.Minute)
		}))
	events := []*warrenv1.Event{
		event(10*time.Minute, service, "web", "web", "created", "service web created"),
		event(9*time.Minute, service, "web", "web", "updated", "service web updated to revision 2"),
		event(4*time.Minute, aNode, "n1", "n1", "drained", "node n1 is being drained"),
		event(3*time.Minute, aTask, "else", "other.1", "failed", "of another"),
	}
	got := happened(explain.Task(s, s.Task("t1"), events, now))
	if want := []string{"00:50 service web created", "00:51 service web updated to revision 2", "00:54 task web.1 ended on node n1: exit code 1: panic",
		"00:55 task web.1 created", "00:56 node n1 is being drained", "00:59 task web.1 ended on node n1: exit code 1 | panic: no database"}; !slices.Equal(got, want) {
		t.Errorf("task: got  %q\nwant %q", got, want)
	}
	got = happened(explain.Node(s, s.Node("n1"), events, now))
	if want := []string{"00:10 node n1 joined the cluster", "00:54 task web.1 ended on node n1: exit code 1: panic", "00:56 node n1 is being drained",
		"00:59 task web.1 ended on node n1: exit code 1 | panic: no database"}; !slices.Equal(got, want) {
		t.Errorf("node: got  %q\nwant %q", got, want)
	}
}

func TestWhyPrivilegedServiceCannotChange(t *testing.T) {
	privileged := func(s *warrenv1.Service) {
		s.Spec.Task.Container = &warrenv1.ContainerSpec{Image: "shop:2", Privileged: true}
	}
	for forbidden, want := range map[bool]int{true: 1, false: 0} {
		s := snapshot(t, web(1, privileged), statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.ForbidPrivileged = forbidden }), node("n1"), task(1))
		got := explain.Service(s, s.Service("web"), nil, now)
		if len(got.GetCauses()) != want || want > 0 && !strings.Contains(got.GetCauses()[0].GetMessage()+got.GetCauses()[0].GetRemedy(), "--privileged=false") {
			t.Errorf("forbidden %v: got %q", forbidden, causes(got))
		}
	}
}

func TestWhyTaskWaitsForSecretOfManagers(t *testing.T) {
	revision := &warrenv1.Revision{Meta: &warrenv1.Meta{Id: state.RevisionID("web", 2)}, ServiceId: "web", Number: 2, Task: &warrenv1.TaskSpec{
		Container: &warrenv1.ContainerSpec{Secrets: []*warrenv1.SecretUse{{Name: "phrase"}}},
	}}
	for managersOnly, want := range map[bool]string{true: "--secret-rm phrase", false: ""} {
		secret := &warrenv1.Secret{Meta: &warrenv1.Meta{Id: "secret/phrase"}, Spec: &warrenv1.SecretSpec{Name: "phrase", ForBackups: managersOnly}}
		s := snapshot(t, web(1), revision, secret, node("n1"), task(1, statetest.In(preparing), says("waiting for secret phrase, which a manager sends")))
		got := explain.Service(s, s.Service("web"), nil, now)
		if len(got.GetCauses()) != 1 || !strings.Contains(got.GetCauses()[0].GetRemedy(), want) || (want == "") != (got.GetCauses()[0].GetRemedy() == "") {
			t.Errorf("only for the managers %t: got %v, want a remedy with %q", managersOnly, got.GetCauses(), want)
		}
	}
}
