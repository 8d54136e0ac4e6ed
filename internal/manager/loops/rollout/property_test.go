package rollout

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// With start-first order, no decision stops a serving task unless another task in its slot serves
// and stays. The test checks this for random states of a service and its rollout. A decision
// replaces at most as many tasks at a time as the policy allows, and its transaction is not
// refused.
func TestRolloutDecisionKeepsServingTasks(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store := statetest.New(quiet{}, scenery(t)...)
		s := store.Snapshot()
		o := decide(s, "web", now, time.Time{}, statetest.Counter("new"))
		if results, err := statetest.NewProposer(store).Propose(t.Context(), o.transaction); err != nil || results != nil {
			t.Fatalf("got results %v and error %v, want the transaction applied", results, err)
		}
		if again := decide(s, "web", now, time.Time{}, statetest.Counter("new")); !proto.Equal(again.transaction.Message(), o.transaction.Message()) || !again.wake.Equal(o.wake) {
			t.Fatal("got different decisions for the same state")
		}
		after := store.Snapshot()
		service := after.Service("web")
		p := rolloutpolicy.Of(service)
		for _, op := range o.transaction.Message().GetOperations() {
			update, ok := op.GetAction().(*statev1.Operation_Update)
			if !ok || update.Update.GetTask() == nil {
				continue
			}
			was := s.Task(update.Update.GetTask().GetMeta().GetId())
			overdueSince := s.Node(was.GetNodeId()).GetSpec().GetDrainDeadline()
			if p.StopFirst || !slot.Serving(was) || overdueSince != nil && !overdueSince.AsTime().After(now) {
				continue
			}
			if of := slot.At(after, "web", slot.KeyOf(was)); len(of.Live) == 0 || !slot.Serving(of.Live[0]) {
				t.Fatalf("%s of slot %d was stopped, and nothing else serves there: %q", was.GetMeta().GetId(), was.GetSlot(), describe(s, o))
			}
		}
		if p.StopFirst || p.Strategy != rollingOnly || !underway(service) {
			return
		}
		started := 0
		for _, op := range o.transaction.Message().GetOperations() {
			if create, ok := op.GetAction().(*statev1.Operation_Create); ok && create.Create.GetTask().GetRevision() == service.GetRevision() {
				of := slot.At(s, "web", slot.KeyOf(create.Create.GetTask()))
				if len(of.Live) > 0 && slot.Serving(of.Live[0]) && of.Live[0].GetRevision() != service.GetRevision() && !of.Live[0].GetDisplaced() && s.Node(of.Live[0].GetNodeId()).GetSpec().GetAvailability() != drainedNode {
					started++
				}
			}
		}
		if started > p.Parallelism {
			t.Fatalf("got %d replacements at once, want at most %d: %q", started, p.Parallelism, describe(s, o))
		}
	})
}

const (
	rollingOnly = warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_ROLLING
	drainedNode = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN
)

// quiet is a testing.TB that cannot fail. The objects that a property test puts into a store are
// always valid.
type quiet struct{ testing.TB }

func (quiet) Helper() {}

// scenery returns a random state: a service during a rollout, with nodes and tasks.
func scenery(t *rapid.T) []state.Object {
	service := web(at(uint64(rapid.IntRange(2, 3).Draw(t, "revision"))), policyOf(func(p *warrenv1.UpdatePolicy) {
		p.Parallelism = rapid.Uint32Range(0, 3).Draw(t, "parallelism")
		p.Order = warrenv1.UpdateOrder(rapid.IntRange(0, 2).Draw(t, "order"))
		p.Strategy = warrenv1.RolloutStrategy(rapid.IntRange(0, 3).Draw(t, "strategy"))
		p.FailureAction = warrenv1.FailureAction(rapid.IntRange(0, 3).Draw(t, "action"))
		p.MaxFailureRatio = rapid.SampledFrom([]float64{0, 0, 1}).Draw(t, "ratio")
	}), in(warrenv1.RolloutState(rapid.IntRange(1, 5).Draw(t, "state"))))
	service.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition(rapid.IntRange(0, 3).Draw(t, "restart"))}
	objects := []state.Object{service}
	for number := range uint64(3) {
		r := statetest.Revision(service)
		r.Meta.Id, r.Number = state.RevisionID("web", number+1), number+1
		r.ImageDigest = rapid.SampledFrom([]string{"", "sha256:1"}).Draw(t, "pin")
		objects = append(objects, r)
	}
	for i := range 3 {
		objects = append(objects, statetest.Node(fmt.Sprint("n", i), rapid.SampledFrom([]func(*warrenv1.Node){
			func(*warrenv1.Node) {}, func(*warrenv1.Node) {}, isDrained, until(now), until(now.Add(time.Minute)), isPaused,
		}).Draw(t, "node")))
	}
	for i := range rapid.IntRange(0, 10).Draw(t, "tasks") {
		objects = append(objects, statetest.Task(fmt.Sprint("t", i), "web", rapid.Uint32Range(1, 4).Draw(t, "slot"), rapid.SampledFrom([]string{"n0", "n1", "n2"}).Draw(t, "on"),
			statetest.Of(uint64(rapid.IntRange(1, 3).Draw(t, "of"))),
			stateIs(rapid.SampledFrom([]warrenv1.TaskState{isPending, isPreparing, warrenv1.TaskState_TASK_STATE_RUNNING, warrenv1.TaskState_TASK_STATE_RUNNING, hasFailed, isLost, isShutDown}).Draw(t, "is")),
			func(task *warrenv1.Task) {
				ago(time.Duration(rapid.IntRange(1, 50).Draw(t, "ago")) * time.Second)(task)
				switch task.Status.State {
				case isPending:
					task.NodeId = ""
				case warrenv1.TaskState_TASK_STATE_RUNNING:
					task.Status.Serving = rapid.Bool().Draw(t, "serving")
					task.Status.ImageDigest = rapid.SampledFrom([]string{"", "sha256:1", "sha256:2"}).Draw(t, "digest")
				case isLost, isShutDown:
					task.Desired = toShutDown
				}
				task.Displaced = rapid.IntRange(0, 4).Draw(t, "displaced") == 0
				if rapid.IntRange(0, 4).Draw(t, "restarted") == 0 {
					crashed(time.Second)(task)
				}
			}))
	}
	service.Rollout.KeepUntil = rapid.SampledFrom([]*timestamppb.Timestamp{nil, nil, timestamppb.New(now.Add(time.Minute))}).Draw(t, "keep")
	if service.Rollout.GetState() != complete {
		service.Rollout.KeepUntil = nil
	}
	return objects
}
