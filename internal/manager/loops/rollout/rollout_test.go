package rollout

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	isPending   = warrenv1.TaskState_TASK_STATE_PENDING
	isPreparing = warrenv1.TaskState_TASK_STATE_PREPARING
	isComplete  = warrenv1.TaskState_TASK_STATE_COMPLETE
	hasFailed   = warrenv1.TaskState_TASK_STATE_FAILED
	isRejected  = warrenv1.TaskState_TASK_STATE_REJECTED
	isShutDown  = warrenv1.TaskState_TASK_STATE_SHUTDOWN
	isLost      = warrenv1.TaskState_TASK_STATE_LOST

	toShutDown = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN
)

// The tasks that package statetest creates have started at its epoch, one minute before now. So
// they are good, unless a test makes them start later.
var now = statetest.Epoch.Add(time.Minute)

// ago returns a function that sets three times of a task to now.Add(-d): the times of its creation,
// of its last write and of its last change of state.
func ago(d time.Duration) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		statetest.Created(now.Add(-d))(t)
		t.Meta.UpdatedAt, t.Status.Since = t.Meta.CreatedAt, t.Meta.CreatedAt
	}
}

var young = ago(time.Second)

func isDrained(n *warrenv1.Node) {
	n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN
}

func until(t time.Time) func(*warrenv1.Node) {
	return func(n *warrenv1.Node) { isDrained(n); n.Spec.DrainDeadline = timestamppb.New(t) }
}

func isPaused(n *warrenv1.Node) {
	n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE
}

func isDown(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }

// at returns a function that sets a service's current revision. The rollout from the previous
// revision started half a minute ago.
func at(revision uint64) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) {
		s.Revision, s.LastRevision, s.PreviousRevision = revision, revision, revision-1
		started := timestamppb.New(now.Add(-30 * time.Second))
		s.Rollout = &warrenv1.Rollout{From: revision - 1, To: revision, State: running, StartedAt: started, Since: started, AdvancedAt: started}
	}
}

// rollout returns a function that changes the record of a service's rollout with the function
// `edit`.
func rollout(edit func(*warrenv1.Rollout)) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { edit(s.Rollout) }
}

func in(s warrenv1.RolloutState) func(*warrenv1.Service) {
	return rollout(func(r *warrenv1.Rollout) { r.State = s })
}

// back edits a service as if it was being rolled back from revision 2 to revision 1.
func back(s *warrenv1.Service) {
	at(2)(s)
	s.Revision, s.PreviousRevision = 1, 0
	s.Rollout.From, s.Rollout.To, s.Rollout.Rollback = 2, 1, true
}

func policyOf(edit func(*warrenv1.UpdatePolicy)) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) {
		if s.Spec.Update == nil {
			s.Spec.Update = &warrenv1.UpdatePolicy{}
		}
		edit(s.Spec.Update)
	}
}

var stopFirst = policyOf(func(p *warrenv1.UpdatePolicy) { p.Order = warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST })

func parallel(n uint32) func(*warrenv1.Service) {
	return policyOf(func(p *warrenv1.UpdatePolicy) { p.Parallelism = n })
}

func delayed(d time.Duration) func(*warrenv1.Service) {
	return policyOf(func(p *warrenv1.UpdatePolicy) { p.Delay = durationpb.New(d) })
}

func onFailing(a warrenv1.FailureAction, ratio float64) func(*warrenv1.Service) {
	return policyOf(func(p *warrenv1.UpdatePolicy) { p.FailureAction, p.MaxFailureRatio = a, ratio })
}

func onFailure(s *warrenv1.Service) {
	s.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE}
}

func noRestart(s *warrenv1.Service) {
	s.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
}

func zoned(s *warrenv1.Service) {
	s.Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.labels.zone == a"}}
}

// describe returns the operations of a result in the format of statetest.Describe. It describes the
// rollout's record as "2 running" for the rollout to revision 2, with its weight if it has one. It
// describes what is written to revision 2 as "image 2", "platforms 2", "outcome 2" and "blame 2"
// (the revision is marked as failed).
func describe(s state.Snapshot, o result) []string {
	if o.transaction == nil {
		return nil
	}
	described := statetest.Describe(s, o.transaction)
	i := 0
	for _, op := range o.transaction.Message().GetOperations() {
		switch a := op.GetAction().(type) {
		case *statev1.Operation_Create, *statev1.Operation_Delete:
			i++
		case *statev1.Operation_Update:
			if service := a.Update.GetService(); service != nil {
				described[i] = recorded(service.GetRollout())
			}
			if r := a.Update.GetRevision(); r != nil {
				described[i] = fmt.Sprintf("image %d", r.GetNumber())
				if r.GetImageDigest() == s.Revision(r.GetServiceId(), r.GetNumber()).GetImageDigest() {
					described[i] = fmt.Sprintf("outcome %d", r.GetNumber())
				}
				if len(r.GetImagePlatforms()) > len(s.Revision(r.GetServiceId(), r.GetNumber()).GetImagePlatforms()) {
					described[i] = fmt.Sprintf("platforms %d", r.GetNumber())
				}
				if r.GetFailure() != s.Revision(r.GetServiceId(), r.GetNumber()).GetFailure() {
					described[i] = fmt.Sprintf("blame %d", r.GetNumber())
				}
			}
			i++
		}
	}
	return described
}

func recorded(r *warrenv1.Rollout) string {
	described := fmt.Sprintf("%d %s", r.GetTo(), map[warrenv1.RolloutState]string{
		running: "running", paused: "paused", waiting: "waiting", complete: "complete", abandoned: "abandoned",
	}[r.GetState()])
	if r.GetWeight() > 0 {
		described += fmt.Sprintf(" %d%%", r.GetWeight())
	}
	if r.GetKeepUntil() != nil {
		described += " keeping"
	}
	return described
}

// decisionCase is a state and the expected decision.
type decisionCase struct {
	name    string
	objects []state.Object
	want    []string
	wake    time.Duration
}

// runCases makes a decision for each case. It also checks the rules that apply to every decision.
func runCases(t *testing.T, cases []decisionCase) {
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s := statetest.New(t, c.objects...).Snapshot()
			got := decide(s, "web", now, time.Time{}, statetest.Counter("new"))
			if described := describe(s, got); !slices.Equal(described, c.want) {
				t.Errorf("got %q, want %q", described, c.want)
			}
			if want := c.wake; want > 0 && !got.wake.Equal(now.Add(want)) || want == 0 && !got.wake.IsZero() { // other values: sometime
				t.Errorf("got a wake after %v, want %v", got.wake.Sub(now), want)
			}
			if got.transaction == nil {
				return
			}
			again := decide(s, "web", now, time.Time{}, statetest.Counter("new"))
			if !proto.Equal(got.transaction.Message(), again.transaction.Message()) {
				t.Error("got different decisions for the same state")
			}
			looptest.CheckOutputs(t, s, got.transaction, declaration.Outputs...)
			store := statetest.New(t, c.objects...)
			statetest.Commit(t, statetest.NewProposer(store), decide(store.Snapshot(), "web", now, time.Time{}, statetest.Counter("new")).transaction)
		})
	}
}

// sometime is the expected wake time of a case that accepts any wake time.
const sometime = -1

var (
	of2       = statetest.Of(2)
	notWanted = statetest.Desired(toShutDown)
	n1, n2    = statetest.Node("n1"), statetest.Node("n2")
	stateIs   = statetest.In
)

func web(edits ...func(*warrenv1.Service)) *warrenv1.Service {
	return statetest.Replicated("web", 3, edits...)
}

func task(id string, slot uint32, edits ...func(*warrenv1.Task)) *warrenv1.Task {
	return statetest.Task(id, "web", slot, "n1", edits...)
}

func unplaced(t *warrenv1.Task) { t.NodeId, t.Status.State, t.Status.Serving = "", isPending, false }

// restarted sets the attempt of a task to 2. It adds no incident that would explain why the program
// was restarted.
func restarted(t *warrenv1.Task) { t.Status.Attempt = 2 }

// crashed returns a function that adds an incident to a task: the task's program exited at the time
// d after the task's creation.
func crashed(d time.Duration) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		if t.Meta.CreatedAt == nil {
			t.Meta.CreatedAt = timestamppb.New(statetest.Epoch)
		}
		t.Status.Attempt++
		t.Status.Incidents = append(t.Status.Incidents, &warrenv1.Incident{
			Kind: warrenv1.IncidentKind_INCIDENT_KIND_EXIT, At: timestamppb.New(t.Meta.CreatedAt.AsTime().Add(d)),
		})
	}
}

// While a new service waits for other services, an update replaces its tasks immediately and cannot
// fail.
func TestUpdateOfServiceThatWaitsForOthers(t *testing.T) {
	needsDB := func(s *warrenv1.Service) { s.Spec.DependsOn = []*warrenv1.Dependency{{Service: "db"}} }
	updated := func(s *warrenv1.Service) { s.Revision, s.LastRevision, s.PreviousRevision = 2, 2, 1 }
	canary := policyOf(func(p *warrenv1.UpdatePolicy) { p.Strategy = warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY })
	late := rollout(func(r *warrenv1.Rollout) { r.AdvancedAt = timestamppb.New(now.Add(-time.Hour)) })
	replaced := []string{"2 complete", "remove a", "create web.1@2", "remove b", "create web.2@2"}
	runCases(t, []decisionCase{
		{"not updated", []state.Object{web(needsDB), task("a", 1, unplaced), task("b", 2, unplaced)}, nil, 0},
		{"updated", []state.Object{web(needsDB, updated), task("a", 1, unplaced), task("b", 2, unplaced)}, replaced, 0},
		{"updated with canary", []state.Object{web(needsDB, updated, canary), task("a", 1, unplaced), task("b", 2, unplaced)}, replaced, 0},
		{"update started before it got a dependency", []state.Object{web(needsDB, at(2), late), task("a", 1, of2, unplaced)}, []string{"2 complete"}, 0},
		{"service ran before it got a dependency", []state.Object{web(needsDB, updated), n1, task("a", 1), task("b", 2)}, []string{"2 running", "create web.1@2"}, sometime},
	})
}

func TestRollingUpdateReplacesTasks(t *testing.T) {
	deadline := rolloutpolicy.DefaultProgressDeadline - 30*time.Second
	runCases(t, []decisionCase{
		{"nothing due", []state.Object{web(), n1, task("a", 1), task("b", 2)}, nil, 0},
		{"start with one slot", []state.Object{web(at(2)), n1, task("a", 1), task("b", 2)}, []string{"create web.1@2"}, deadline},
		{"start with parallelism 2", []state.Object{web(at(2), parallel(2)), n1, task("a", 1), task("b", 2), task("c", 3)}, []string{"create web.1@2", "create web.2@2"}, deadline},
		{"new task starting", []state.Object{web(at(2)), n1, task("a", 1), task("a2", 1, of2, stateIs(isPreparing)), task("b", 2)}, nil, deadline},
		{"earlier failures of the same revision", []state.Object{web(at(2)), n1, task("a", 1), task("x", 1, of2, stateIs(hasFailed), ago(40*time.Second)),
			task("b", 2), task("y", 2, of2, stateIs(hasFailed), ago(40*time.Second))}, []string{"create web.1@2"}, deadline},
		{"first new task not good yet", []state.Object{web(at(2)), n1, task("a", 1), task("a2", 1, of2, young), task("b", 2)}, nil, 4 * time.Second},
		{"first new task good", []state.Object{web(at(2)), n1, task("a", 1), task("a2", 1, of2), task("b", 2)},
			[]string{"shutdown a", "create web.2@2"}, deadline},
		{"later new task serving", []state.Object{web(at(2)), n1, task("a2", 1, of2), task("b", 2), task("b2", 2, of2, young), task("c", 3)},
			[]string{"shutdown b", "create web.3@2"}, 4 * time.Second},
		{"first batch of 2 not good yet", []state.Object{web(at(2), parallel(2)), n1, task("a2", 1, of2), task("b2", 2, of2, young), task("c", 3)}, nil, 4 * time.Second},
		{"first batch of 2 good", []state.Object{web(at(2), parallel(2)), n1, task("a2", 1, of2), task("b2", 2, of2), task("c", 3)}, []string{"create web.3@2"}, deadline},
		{"later batch with a slow task", []state.Object{statetest.Replicated("web", 5, at(2), parallel(2)), n1, task("a2", 1, of2), task("b2", 2, of2),
			task("c", 3), task("c2", 3, of2, young), task("d", 4), task("d2", 4, of2, stateIs(isPreparing)), task("e", 5)}, []string{"shutdown c", "create web.5@2"}, 4 * time.Second},
		{"no monitor time", []state.Object{web(at(2), policyOf(func(p *warrenv1.UpdatePolicy) { p.Monitor = durationpb.New(0) })), n1,
			task("a2", 1, of2, young), task("b", 2)}, []string{"create web.2@2"}, deadline + 29*time.Second},
		{"new task running but not serving", []state.Object{web(at(2)), n1, task("a", 1), task("a2", 1, of2, statetest.NotServing), task("b", 2)}, nil, deadline},
		{"two outdated tasks, one serving", []state.Object{web(at(3)), n1, task("a", 1), task("a2", 1, of2, statetest.NotServing)}, []string{"shutdown a2", "create web.1@3"}, deadline},
		{"two outdated tasks, new task not serving", []state.Object{web(at(3)), n1, task("a", 1), task("a2", 1, of2, statetest.NotServing), task("a3", 1, statetest.Of(3), statetest.NotServing)},
			[]string{"shutdown a2"}, deadline},
		{"slot without a serving task first", []state.Object{web(at(2)), n1, task("a", 1), task("b", 2, statetest.NotServing)}, []string{"create web.2@2"}, deadline},
		{"new task of another slot not serving", []state.Object{web(at(2)), n1, task("a", 1), task("b2", 2, of2, statetest.NotServing)}, nil, deadline},
		{"old task still stopping", []state.Object{web(at(2)), n1, task("a", 1, notWanted), task("a2", 1, of2), task("b", 2)}, []string{"create web.2@2"}, deadline},
		{"delay between replacements", []state.Object{web(at(2), delayed(90*time.Second)), n1, task("a2", 1, of2), task("b", 2)}, nil, 30 * time.Second},
		{"no delay before the first replacement", []state.Object{web(at(2), delayed(10*time.Second)), n1, task("a", 1), task("b", 2)}, []string{"create web.1@2"}, deadline + 10*time.Second},
		{"slot without a running task first", []state.Object{web(at(2)), n1, task("a", 1), task("b", 2, stateIs(isPreparing))},
			[]string{"shutdown b", "create web.2@2"}, deadline},
		{"pending tasks", []state.Object{web(at(2)), n1, task("a", 1), task("b", 2, unplaced), task("c", 3, unplaced)},
			[]string{"remove b", "create web.2@2", "remove c", "create web.3@2", "create web.1@2"}, deadline},
		{"new task of another slot without room", []state.Object{web(at(2)), n1, task("a", 1), task("b2", 2, of2, unplaced)}, []string{"create web.1@2"}, deadline},
		{"replacement without room", []state.Object{web(at(2)), n1, task("a", 1), task("b", 2), task("b2", 2, of2, unplaced)}, nil, deadline},
		{"replacement without room, stop-first", []state.Object{web(at(2), stopFirst), n1, task("a", 1), task("b", 2, stateIs(isShutDown), notWanted), task("b2", 2, of2, unplaced)}, nil, deadline},
		{"slot being filled", []state.Object{web(at(2)), n1, task("a", 1), task("b", 2, stateIs(isLost))}, nil, deadline},
		{"completed replacement", []state.Object{web(at(2), onFailure), n1, task("a", 1), task("a2", 1, of2, stateIs(isComplete))}, []string{"2 complete", "shutdown a"}, 0},
		{"no restarts, replacement completed", []state.Object{web(at(2), noRestart), n1, task("a", 1), task("a2", 1, of2, stateIs(isComplete))}, []string{"2 complete", "shutdown a"}, 0},
		{"no restarts, earlier failure of the same revision", []state.Object{web(at(2), noRestart), n1, task("a", 1), task("x", 1, of2, stateIs(hasFailed), ago(40*time.Second)), task("b", 2)},
			[]string{"create web.1@2"}, deadline},
		{"no restarts, stop-first, good task that failed later", []state.Object{web(at(2), noRestart, stopFirst), n1, task("a2", 1, of2, stateIs(hasFailed), statetest.Ended(hasFailed, now)), task("b", 2, of2)},
			[]string{"2 complete"}, 0},
		{"stop-first since a moment, replacement waits for the old task", []state.Object{web(at(2), stopFirst), n1, task("a", 1), task("a2", 1, of2, unplaced), task("b", 2)}, []string{"remove a2"}, deadline},
		{"stop-first, start", []state.Object{web(at(2), stopFirst), n1, task("a", 1), task("b", 2)}, []string{"shutdown a"}, deadline},
		{"stop-first, old task stopping", []state.Object{web(at(2), stopFirst), n1, task("a", 1, notWanted), task("b", 2)}, nil, deadline},
		{"stop-first, new task starting", []state.Object{web(at(2), stopFirst), n1, task("a", 1, stateIs(isShutDown), notWanted), task("a2", 1, of2, stateIs(isPreparing)), task("b", 2)}, nil, deadline},
		{"stop-first, new task not good yet", []state.Object{web(at(2), stopFirst), n1, task("a", 1, stateIs(isShutDown), notWanted), task("a2", 1, of2, young), task("b", 2)}, nil, 4 * time.Second},
		{"stop-first, new task good", []state.Object{web(at(2), stopFirst), n1, task("a", 1, stateIs(isShutDown), notWanted), task("a2", 1, of2), task("b", 2)}, []string{"shutdown b"}, deadline},
		{"stop-first, stopped task without room before the update", []state.Object{web(at(2), stopFirst), n1, task("a", 1), task("b", 2), task("c", 3, stateIs(isShutDown), notWanted), task("c1", 3, unplaced)},
			[]string{"remove c1", "create web.3@2"}, deadline},
		{"stop-first, failed task without room before the update", []state.Object{web(at(2), stopFirst), n1, task("a", 1), task("b", 2), task("c", 3, stateIs(hasFailed)), task("c1", 3, unplaced)},
			[]string{"remove c1", "create web.3@2"}, deadline},
		{"stop-first, lost task without room before the update", []state.Object{web(at(2), stopFirst), n1, task("a", 1), task("b", 2), task("c", 3, stateIs(isLost), notWanted), task("c1", 3, unplaced)},
			[]string{"remove c1", "create web.3@2"}, deadline},
		{"middle revision not running", []state.Object{web(at(3)), n1, task("a", 1), task("a2", 1, of2, stateIs(isPreparing))},
			[]string{"shutdown a2", "create web.1@3"}, deadline},
		{"middle revision serving", []state.Object{web(at(3)), n1, task("a", 1), task("a2", 1, of2)},
			[]string{"shutdown a", "create web.1@3"}, deadline},
		{"two updated tasks in one slot", []state.Object{web(), n1, task("a", 1, stateIs(isPreparing)), task("b", 1)}, []string{"shutdown a"}, 0},
		{"service being removed", []state.Object{web(at(2), func(s *warrenv1.Service) { s.Removing = true }), n1, task("a", 1)}, nil, 0},

		{"global service", []state.Object{statetest.Global("web", at(2)), n1, n2, task("a", 0), statetest.Task("b", "web", 0, "n2")}, []string{"create web.n1@2"}, deadline},
		{"global service, stop-first", []state.Object{statetest.Global("web", at(2), stopFirst), n1, n2, task("a", 0), statetest.Task("b", "web", 0, "n2")}, []string{"shutdown a"}, deadline},
		{"global service with a paused node", []state.Object{statetest.Global("web", at(2)), statetest.Node("n1", isPaused), n2, task("a", 0), statetest.Task("b", "web", 0, "n2")},
			[]string{"create web.n2@2"}, deadline},
		{"global service complete except on a paused node", []state.Object{statetest.Global("web", at(2)), statetest.Node("n1", isPaused), n2, task("a", 0), statetest.Task("b", "web", 0, "n2", of2)},
			[]string{"2 complete"}, 0},
		{"global service after a node was resumed", []state.Object{statetest.Global("web", at(2), in(complete)), n1, n2, task("a", 0), statetest.Task("b", "web", 0, "n2", of2)},
			[]string{"create web.n1@2"}, 0},
		{"task on a node that is down", []state.Object{web(at(2)), statetest.Node("n1", isDown), n2, task("a", 1), statetest.Task("b", "web", 2, "n2", of2)},
			[]string{"2 complete"}, 0},
	})
}

// While the nodes of all slots are away, nothing tests the new revision. So the rollout waits, and its
// progress deadline starts again when the first node returns.
func TestRolloutWaitsWhileNodesOfAllSlotsAreAway(t *testing.T) {
	unknown := statetest.Node("n1", func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_UNKNOWN })
	waits := rollout(func(r *warrenv1.Rollout) { r.AdvancedAt = nil })
	lost := task("a", 0, stateIs(isLost), notWanted)
	blueGreen := policyOf(func(p *warrenv1.UpdatePolicy) { p.Strategy = warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN })
	runCases(t, []decisionCase{
		{"node down", []state.Object{web(at(2)), statetest.Node("n1", isDown), task("a", 1)}, []string{"2 running"}, 0},
		{"node still down", []state.Object{web(at(2), waits), statetest.Node("n1", isDown), task("a", 1)}, nil, 0},
		{"node down, new task not good yet", []state.Object{web(at(2), waits), statetest.Node("n1", isDown), task("a", 1, of2, statetest.NotServing)}, nil, 0},
		{"node down, a task failed before", []state.Object{web(at(2), waits, onFailing(0, 0.5), rollout(func(r *warrenv1.Rollout) { r.Failed = 1 })), statetest.Node("n1", isDown), task("a", 1)}, nil, 0},
		{"node returned", []state.Object{web(at(2), waits), n1, task("a", 1)}, []string{"2 running", "create web.1@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"global service, node disconnected", []state.Object{statetest.Global("web", at(2), waits), unknown, task("a", 0)}, nil, 0},
		{"global service, task lost", []state.Object{statetest.Global("web", at(2), waits), statetest.Node("n1", isDown), lost}, nil, 0},
		{"global service, blue-green", []state.Object{statetest.Global("web", at(2), waits, blueGreen), unknown, task("a", 0)}, nil, 0},
		{"global service, node drained", []state.Object{statetest.Global("web", at(2)), statetest.Node("n1", isDrained), task("a", 0, stateIs(isShutDown), notWanted)}, []string{"2 complete"}, 0},
	})
}

func TestRolloutStateChanges(t *testing.T) {
	const later = sometime
	two := func(s *warrenv1.Service) { at(2)(s); s.Rollout = nil }
	given := func(edit func(*warrenv1.RolloutOrders)) func(*warrenv1.Service) {
		return func(s *warrenv1.Service) {
			s.Orders = &warrenv1.RolloutOrders{By: "ann"}
			edit(s.Orders)
		}
	}
	pauseOrder := given(func(o *warrenv1.RolloutOrders) { o.Paused = true })
	resumeOrder := given(func(o *warrenv1.RolloutOrders) { o.Resumes = 1 })
	three := func(s *warrenv1.Service) { s.Revision = 3 }
	runCases(t, []decisionCase{
		{"new service", []state.Object{web(), n1}, nil, 0},
		{"template changed", []state.Object{web(two), n1, task("a", 1)}, []string{"2 running", "create web.1@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"template changed, no tasks", []state.Object{web(two)}, []string{"2 complete"}, 0},
		{"all tasks good", []state.Object{web(at(2)), n1, task("a", 1, of2), task("b", 2, of2)}, []string{"2 complete"}, 0},
		{"one task not good yet", []state.Object{web(at(2)), n1, task("a", 1, of2), task("b", 2, of2, young)}, nil, 4 * time.Second},
		{"one slot without room", []state.Object{web(at(2)), n1, task("a", 1, of2), task("b", 2, of2, unplaced)}, []string{"2 complete"}, 0},
		{"only slots without room", []state.Object{web(at(2)), n1, task("b", 2, of2, unplaced)}, nil, rolloutpolicy.DefaultProgressDeadline - 30*time.Second},
		{"template changed during a rollout", []state.Object{web(at(2), three), n1, task("a", 1, of2), task("b", 2)}, []string{"2 abandoned"}, later},
		{"next rollout after an abandoned one", []state.Object{web(at(2), three, in(abandoned)), n1, task("a", 1, of2), task("b", 2)}, []string{"3 running", "create web.1@3"}, rolloutpolicy.DefaultProgressDeadline},
		{"return to the earlier revision", []state.Object{web(at(2), func(s *warrenv1.Service) { s.Revision = 1 }, in(abandoned)), n1, task("a", 1, young), task("a2", 1, of2), task("b2", 2, of2)},
			[]string{"1 running", "shutdown a2", "create web.2@1"}, 4 * time.Second},

		{"pause ordered", []state.Object{web(at(2), pauseOrder), n1, task("a", 1), task("b", 2)}, []string{"2 paused"}, later},
		{"paused, no new replacements", []state.Object{web(at(2), pauseOrder, in(paused)), n1, task("a", 1), task("b", 2)}, nil, 0},
		{"paused, replacement serving", []state.Object{web(at(2), pauseOrder, in(paused)), n1, task("a", 1), task("a2", 1, of2), task("b", 2)}, []string{"shutdown a"}, 0},
		{"paused, drained node", []state.Object{web(at(2), pauseOrder, in(paused)), statetest.Node("n1", isDrained), n2, task("a", 1)}, []string{"create web.1@1"}, 0},
		{"resume ordered", []state.Object{web(at(2), resumeOrder, in(paused)), n1, task("a", 1)}, []string{"2 running", "create web.1@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"resume after a failure", []state.Object{web(at(2), resumeOrder, in(paused), rollout(func(r *warrenv1.Rollout) { r.Failed = 1 })), n1, task("a", 1), task("a2", 1, of2, stateIs(hasFailed), ago(10*time.Second))},
			[]string{"2 running", "create web.1@2"}, rolloutpolicy.DefaultProgressDeadline},
	})
}

func TestFailedRolloutPausedOrRolledBack(t *testing.T) {
	pause, goOn := warrenv1.FailureAction_FAILURE_ACTION_PAUSE, warrenv1.FailureAction_FAILURE_ACTION_CONTINUE
	r1, r2 := statetest.Revision(web()), statetest.Revision(web(at(2)))
	r1.Task.Container.Image = "image@sha256:1"
	r2.Task.Container.Image = "image@sha256:2"
	failed := func(id string, slot uint32, edits ...func(*warrenv1.Task)) *warrenv1.Task {
		return task(id, slot, append([]func(*warrenv1.Task){of2, young, stateIs(hasFailed), func(t *warrenv1.Task) { t.Status.Error = "exit code 1" }}, edits...)...)
	}
	unhealthy := func(t *warrenv1.Task) {
		t.Status.Serving = false
		t.Status.Health = &warrenv1.TaskHealth{State: warrenv1.HealthState_HEALTH_STATE_UNHEALTHY, Since: timestamppb.New(now)}
	}
	overdueSince := rollout(func(r *warrenv1.Rollout) {
		r.AdvancedAt = timestamppb.New(now.Add(-rolloutpolicy.DefaultProgressDeadline))
	})
	blamed, three := proto.CloneOf(r2), statetest.Revision(web(at(3)))
	blamed.Failure = "failed before"
	s := statetest.New(t, web(at(3)), n1, r1, blamed, three, task("a", 1, of2), failed("a3", 1, statetest.Of(3))).Snapshot()
	if o := decide(s, "web", now, time.Time{}, statetest.Counter("new")); !slices.Equal(describe(s, o)[:2], []string{"1 running", "blame 3"}) {
		t.Errorf("rollback past a failed revision: got %q, want 1 running and blame 3", describe(s, o))
	}
	s = statetest.New(t, web(at(2)), n1, r2, task("a", 1), failed("a2", 1)).Snapshot()
	if o := decide(s, "web", now, time.Time{}, statetest.Counter("new")); !slices.Equal(describe(s, o), []string{"2 paused"}) {
		t.Errorf("no revision to roll back to: got %q, want 2 paused", describe(s, o))
	}
	for _, c := range []struct {
		name    string
		service *warrenv1.Service
		tasks   []state.Object
		want    string
	}{
		{"task failed", web(at(2)), []state.Object{task("a", 1), failed("a2", 1), task("b", 2)}, "1 complete"},
		{"task failed, no restarts", web(at(2), noRestart), []state.Object{task("a", 1), failed("a2", 1), task("b", 2)}, "1 complete"},
		{"task failed, no restarts, stop-first", web(at(2), noRestart, stopFirst), []state.Object{task("a", 1, stateIs(isShutDown), notWanted), failed("a2", 1), task("b", 2)}, "1 running"},
		{"failures within the ratio, no restarts, stop-first", web(at(2), noRestart, stopFirst, onFailing(0, 0.5)), []state.Object{failed("a2", 1), task("b2", 2, of2)}, "2 complete"},
		{"task rejected", web(at(2)), []state.Object{task("a", 1), failed("a2", 1, stateIs(isRejected)), task("b", 2)}, "1 complete"},
		{"task restarted", web(at(2)), []state.Object{task("a", 1), task("a2", 1, of2, ago(10*time.Second), crashed(2*time.Second)), task("b", 2)}, "1 complete"},
		{"task restarted repeatedly after a long pull", web(at(2)), []state.Object{task("a", 1), task("a2", 1, of2, ago(25*time.Second), crashed(20*time.Second), crashed(22*time.Second)), task("b", 2)}, "1 complete"},
		{"task unhealthy", web(at(2)), []state.Object{task("a", 1), task("a2", 1, of2, ago(20*time.Second), unhealthy), task("b", 2)}, "1 complete"},
		{"failure action pause", web(at(2), onFailing(pause, 0)), []state.Object{task("a", 1), failed("a2", 1), task("b", 2)}, "2 paused"},
		{"failure action continue", web(at(2), onFailing(goOn, 0)), []state.Object{task("a", 1), failed("a2", 1), task("b", 2)}, "2 running"},
		{"failures within the ratio", web(at(2), onFailing(0, 0.5)), []state.Object{task("a", 1), failed("a2", 1), task("b", 2)}, "2 running"},
		{"failures above the ratio", web(at(2), onFailing(0, 0.4)), []state.Object{task("a", 1), failed("a2", 1), task("b", 2)}, "1 complete"},
		{"progress deadline passed", web(at(2), overdueSince), []state.Object{task("a", 1), task("a2", 1, of2, unplaced), task("b", 2)}, "1 complete"},
		{"failed rollback", web(back), []state.Object{task("a2", 1, of2), task("a", 1, young, stateIs(hasFailed)), task("b", 2)}, "1 paused"},
		{"failure before the rollout", web(at(2)), []state.Object{task("a", 1), failed("a2", 1, ago(40*time.Second)), task("b", 2)}, ""},
		{"good task that failed later", web(at(2)), []state.Object{task("a2", 1, of2, stateIs(hasFailed), statetest.Ended(hasFailed, now)), task("b", 2)}, ""},
		{"task lost", web(at(2)), []state.Object{task("a", 1), failed("a2", 1, stateIs(isLost)), task("b", 2)}, ""},
		{"task restarted after a power cut", web(at(2)), []state.Object{task("a", 1), task("a2", 1, of2, young, restarted), task("b", 2)}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			store := statetest.New(t, append(c.tasks, c.service, n1, n2, r1, r2)...)
			s := store.Snapshot()
			got := decide(s, "web", now, time.Time{}, statetest.Counter("new"))
			described := describe(s, got)
			record := ""
			if len(described) > 0 && described[0][0] != 'c' && described[0][0] != 's' {
				record = described[0]
			}
			if record != c.want {
				t.Fatalf("got %q, want %q", described, c.want)
			}
			statetest.Commit(t, statetest.NewProposer(store), got.transaction)
			after := store.Snapshot().Service("web")
			if c.want == "1 complete" || c.want == "1 running" {
				if after.GetRevision() != 1 || after.GetSpec().GetTask().GetContainer().GetImage() != "image@sha256:1" || after.GetLastRevision() != 2 ||
					after.GetWrittenBy() != specs.WrittenByWarren || after.GetWrittenAt() != 0 || store.Snapshot().Revision("web", 2).GetFailure() == "" {
					t.Errorf("got service %v after the rollback", after)
				}
			} else if described != nil && record != "" && after.GetWrittenAt() != c.service.GetWrittenAt() && after.GetWrittenAt() == 0 {
				t.Error("got written_at 0, although no field of users has changed")
			}
			if c.want != "" && c.service.GetSpec().GetUpdate().GetMaxFailureRatio() != 0.5 && after.GetRollout().GetMessage() == "" {
				t.Error("got no message, want a reason")
			}
		})
	}
}

func TestFailedRolloutRestoresPorts(t *testing.T) {
	service := web(at(2), func(s *warrenv1.Service) {
		s.Spec.Endpoint = &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Published: 8000, Target: 8080}}}
		s.RevisionPorts = []*warrenv1.RevisionPorts{{Revision: 1, Ports: []*warrenv1.PublishedPort{{Published: 8000, Target: 80}}}}
	})
	r1, r2 := statetest.Revision(web()), statetest.Revision(web(at(2)))
	r1.Task.Container.Image, r2.Task.Container.Image = "image@sha256:1", "image@sha256:2"
	store := statetest.New(t, service, n1, r1, r2, task("a", 1), task("a2", 1, of2, young, stateIs(hasFailed)), task("b", 2))
	got := decide(store.Snapshot(), "web", now, time.Time{}, statetest.Counter("new"))
	looptest.CheckOutputs(t, store.Snapshot(), got.transaction, declaration.Outputs...)
	statetest.Commit(t, statetest.NewProposer(store), got.transaction)
	after := store.Snapshot().Service("web")
	if after.GetRevision() != 1 || after.GetSpec().GetEndpoint().GetPorts()[0].GetTarget() != 80 {
		t.Errorf("got service %v, want revision 1 with port 80", after)
	}
	if kept := after.GetRevisionPorts(); len(kept) != 1 || kept[0].GetRevision() != 2 || kept[0].GetPorts()[0].GetTarget() != 8080 {
		t.Errorf("got ports %v of other revisions, want 8080 for revision 2", kept)
	}
}

func TestReplaceTaskRefusedIfStateChanged(t *testing.T) {
	decideOn := func() (*state.Store, *state.Transaction) {
		store := statetest.New(t, statetest.Replicated("web", 1), statetest.Node("n1", isDrained), statetest.Task("a", "web", 1, "n1"))
		return store, decide(store.Snapshot(), "web", now, time.Time{}, statetest.Counter("new")).transaction
	}
	for name, change := range map[string]state.Object{
		"the old task has failed":      statetest.Task("a", "web", 1, "n1", statetest.In(hasFailed)),
		"the service has been changed": statetest.Replicated("web", 2),
		"the node is active again":     statetest.Node("n1"),
	} {
		store, transaction := decideOn()
		statetest.Put(t, store, change)
		if results, err := statetest.NewProposer(store).Propose(t.Context(), transaction); err != nil || results == nil {
			t.Errorf("%s: got results %v and error %v, want a refusal", name, results, err)
		}
	}
	store, transaction := decideOn()
	statetest.Commit(t, statetest.NewProposer(store), transaction)
}

func TestRolloutLoopIgnoresIrrelevantTaskChanges(t *testing.T) {
	store := statetest.New(t, statetest.Replicated("web", 1), statetest.Node("n1"), statetest.Node("n2", isDrained), statetest.Task("a", "web", 1, "n1"))
	r := &rollouts{underway: map[string]bool{}}
	s := store.Snapshot()
	step := state.Change{Before: statetest.Task("a", "web", 1, "n1", statetest.In(isPreparing)), After: s.Task("a")}
	looks := func(c state.Change) bool { return len(slices.Collect(r.affected(s, c))) > 0 }
	if looks(step) {
		t.Error("a task's change affects its service although nothing is underway")
	}
	if !looks(state.Change{Before: statetest.Task("b", "web", 1, ""), After: statetest.Task("b", "web", 1, "n2")}) {
		t.Error("a new task on a drained node does not affect its service")
	}
	if !looks(state.Change{Before: statetest.Node("n1"), After: statetest.Node("n1", isDrained)}) {
		t.Error("a drained node does not affect the services of its tasks")
	}
	r.underway["web"] = true
	if !looks(step) {
		t.Error("a task's change does not affect its service although it is underway")
	}
}

func TestLargeUpdateLimitedToTransactionSize(t *testing.T) {
	store, _ := large(t, at(2), parallel(100_000))
	transaction := decide(store.Snapshot(), "web", now, time.Time{}, statetest.Counter("new")).transaction
	if n := transaction.Len(); n < state.MaxOperations || n > state.MaxOperations+10 {
		t.Fatalf("got %d operations, want about %d", n, state.MaxOperations)
	}
}

// large returns a store with a service of ten thousand running tasks on a hundred nodes.
func large(t testing.TB, edits ...func(*warrenv1.Service)) (*state.Store, *statetest.Proposer) {
	store := statetest.New(t, statetest.Replicated("web", 10_000, edits...))
	proposer := statetest.NewProposer(store)
	transaction := state.New(statetest.Epoch)
	for i := range 100 {
		transaction.Create(statetest.Node(fmt.Sprintf("n%d", i)))
	}
	for i := range 10_000 {
		transaction.Create(statetest.Task(fmt.Sprintf("task%012d", i), "web", uint32(i+1), fmt.Sprintf("n%d", i%100)))
	}
	statetest.Commit(t, proposer, transaction)
	return store, proposer
}

func BenchmarkDecideNothing(b *testing.B) {
	store, _ := large(b)
	s := store.Snapshot()
	for b.Loop() {
		if o := decide(s, "web", now, time.Time{}, nil); o.transaction.Len() > 0 {
			b.Fatal("got operations, want none")
		}
	}
}

func BenchmarkDecideRollout(b *testing.B) {
	store, _ := large(b, at(2), parallel(100))
	s := store.Snapshot()
	for b.Loop() {
		if o := decide(s, "web", now, time.Time{}, statetest.Counter("new")); o.transaction.Len() == 0 {
			b.Fatal("got no operations")
		}
	}
}

func TestRolloutOutcomeStoredInRevision(t *testing.T) {
	const why = "1 of 1 slots failed: web.1: exit code 1"
	superseded := func(s *warrenv1.Service) { s.Revision, s.LastRevision, s.WrittenBy = 3, 3, "ann" }
	ofRevision := func(number uint64) *warrenv1.Revision { return statetest.Revision(web(at(number))) }
	for _, c := range []struct {
		name    string
		service *warrenv1.Service
		tasks   []state.Object
		of      uint64
		state   warrenv1.RolloutState
		message string
		back    bool
	}{
		{"complete", web(at(2)), []state.Object{task("a", 1, of2)}, 2, complete, "", false},
		{"superseded", web(at(2), superseded), []state.Object{task("a", 1)}, 2, abandoned, "given up for revision 3 by ann", false},
		{"failed", web(at(2)), []state.Object{task("a", 1), task("a2", 1, of2, stateIs(hasFailed), ago(10*time.Second), func(t *warrenv1.Task) { t.Status.Error = "exit code 1" })}, 2, abandoned, why, false},
		{"rollback complete", web(back), []state.Object{task("a", 1)}, 1, complete, "", true},
		{"still running", web(at(2)), []state.Object{task("a", 1), task("a2", 1, of2, young)}, 2, 0, "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			store := statetest.New(t, append(c.tasks, c.service, n1, ofRevision(1), ofRevision(2), ofRevision(3))...)
			o := decide(store.Snapshot(), "web", now, time.Time{}, statetest.Counter("new"))
			if o.transaction.Len() > 0 {
				statetest.Commit(t, statetest.NewProposer(store), o.transaction)
			}
			got := store.Snapshot().Revision("web", c.of).GetOutcome()
			if got.GetState() != c.state || got.GetMessage() != c.message || got.GetRollback() != c.back || (c.state != 0) != got.GetAt().IsValid() {
				t.Errorf("got outcome %v, want %v with message %q, rollback %v", got, c.state, c.message, c.back)
			}
		})
	}
}
