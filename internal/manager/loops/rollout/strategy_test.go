package rollout

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var (
	blueGreen = policyOf(func(p *warrenv1.UpdatePolicy) {
		p.Strategy = warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN
	})
	manual = policyOf(func(p *warrenv1.UpdatePolicy) { p.Manual = true })
)

func canaryOf(steps ...*warrenv1.CanaryStep) func(*warrenv1.Service) {
	return policyOf(func(p *warrenv1.UpdatePolicy) {
		p.Strategy, p.Canary = warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY, steps
	})
}

func step(weight uint32, hold time.Duration) *warrenv1.CanaryStep {
	return &warrenv1.CanaryStep{Weight: weight, Hold: durationpb.New(hold)}
}

func promoted(n uint64) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { s.Orders = &warrenv1.RolloutOrders{Promotes: n} }
}

// weighs returns a function that edits a service's rollout: the new revision receives `weight`
// percent of the connections, and the rollout reached the given step at the time now.Add(-since).
func weighs(weight, step uint32, since time.Duration) func(*warrenv1.Service) {
	return rollout(func(r *warrenv1.Rollout) {
		r.Weight, r.Step, r.StepSince = weight, step, timestamppb.New(now.Add(-since))
	})
}

// both returns the node n1, and two tasks in each of the given slots: one of the old revision and
// one of the new revision.
func both(slots ...uint32) []state.Object {
	tasks := []state.Object{n1}
	for _, number := range slots {
		id := string(rune('a' + number - 1))
		tasks = append(tasks, task(id, number), task(id+"2", number, of2))
	}
	return tasks
}

func TestBlueGreenRollout(t *testing.T) {
	deadline := rolloutpolicy.DefaultProgressDeadline - 30*time.Second
	with := func(tasks []state.Object, service *warrenv1.Service, more ...state.Object) []state.Object {
		return append(append([]state.Object{service}, tasks...), more...)
	}
	kept := rollout(func(r *warrenv1.Rollout) { r.KeepUntil = timestamppb.New(now.Add(time.Minute)) })
	over := rollout(func(r *warrenv1.Rollout) { r.KeepUntil = timestamppb.New(now) })
	backOnce := func(s *warrenv1.Service) { s.Revision, s.Reverted = 1, true }
	// The user returns to revision 1 by an update, not by a rollback.
	again := func(s *warrenv1.Service) { s.Revision = 1 }
	onN2 := func(id string, slot uint32, edits ...func(*warrenv1.Task)) *warrenv1.Task {
		return statetest.Task(id, "web", slot, "n2", edits...)
	}
	revisions := []state.Object{statetest.Revision(web()), statetest.Revision(web(at(2)))}
	runCases(t, []decisionCase{
		{"new task failed after the switch", append(with(both(1), web(at(2), blueGreen, weighs(100, 1, time.Second)), task("b", 2, stateIs(isPreparing)), task("b2", 2, of2, crashed(40*time.Second))), revisions...),
			[]string{"1 running 100%", "blame 2", "shutdown a2"}, rolloutpolicy.DefaultProgressDeadline},
		{"start", []state.Object{web(at(2), blueGreen), n1, task("a", 1), task("b", 2)}, []string{"create web.1@2", "create web.2@2"}, deadline},
		{"one new task not good yet", with(both(1), web(at(2), blueGreen), task("b", 2), task("b2", 2, of2, young)), nil, 4 * time.Second},
		{"all new tasks good", with(both(1, 2), web(at(2), blueGreen)), []string{"2 running 100%"}, 5 * time.Second},
		{"monitor time after the switch", with(both(1, 2), web(at(2), blueGreen, weighs(100, 1, 4*time.Second))), nil, time.Second},
		{"new task lost during a long monitor time", []state.Object{web(at(2), blueGreen, weighs(100, 1, time.Hour), policyOf(func(p *warrenv1.UpdatePolicy) { p.Monitor = durationpb.New(2 * time.Hour) }),
			rollout(func(r *warrenv1.Rollout) { r.AdvancedAt = timestamppb.New(now.Add(-time.Hour)) })), n1, task("a", 1), task("a2", 1, of2, stateIs(isLost), notWanted)},
			[]string{"2 running 100%", "create web.1@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"monitor time over", with(both(1, 2), web(at(2), blueGreen, weighs(100, 1, 5*time.Second))), []string{"2 complete 100% keeping"}, rolloutpolicy.DefaultKeep - 5*time.Second},
		{"old tasks kept", with(both(1, 2), web(at(2), blueGreen, weighs(100, 1, 5*time.Second), in(complete), kept)), nil, time.Minute},
		{"keep time over", with(both(1, 2), web(at(2), blueGreen, weighs(100, 1, 5*time.Second), in(complete), over)), []string{"2 complete 100%", "shutdown a", "shutdown b"}, 0},
		{"kept task on a drained node", []state.Object{web(at(2), blueGreen, weighs(100, 1, 0), in(complete), kept), statetest.Node("n1", isDrained), n2, task("a", 1), onN2("a2", 1, of2)},
			[]string{"shutdown a"}, time.Minute},
		{"new task on a drained node, old task kept", []state.Object{web(at(2), blueGreen, weighs(100, 1, 0), in(complete), kept), statetest.Node("n1", isDrained), n2, onN2("a", 1), task("a2", 1, of2)},
			[]string{"create web.1@2"}, time.Minute},
		{"new task lost, old task kept", []state.Object{web(at(2), blueGreen, weighs(100, 1, 0), in(complete), kept), n1, task("a", 1)}, []string{"create web.1@2"}, time.Minute},

		{"no restarts, new task failed before the rollout was resumed", []state.Object{web(at(2), blueGreen, noRestart), n1, task("a", 1), task("a2", 1, of2, stateIs(hasFailed), ago(40*time.Second))},
			[]string{"create web.1@2"}, deadline},

		{"manual, all new tasks good", with(both(1, 2), web(at(2), blueGreen, manual)), []string{"2 waiting"}, 0},
		{"manual, still waiting", with(both(1, 2), web(at(2), blueGreen, manual, in(waiting))), nil, 0},
		{"manual, promoted", with(both(1, 2), web(at(2), blueGreen, manual, in(waiting), promoted(1))), []string{"2 running 100%"}, 5 * time.Second},
		{"manual, promoted early", with(both(1), web(at(2), blueGreen, manual, promoted(1)), task("b", 2)), []string{"2 running", "create web.2@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"manual, strategy changed to rolling while waiting", with(both(1, 2), web(at(2), in(waiting)), task("c", 3)), []string{"2 running", "shutdown a", "shutdown b", "create web.3@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"both tasks on a drained node", []state.Object{web(at(2), blueGreen), statetest.Node("n1", isDrained), n2, task("a", 1), task("a2", 1, of2, young)},
			[]string{"create web.1@1", "create web.1@2"}, 4 * time.Second},
		{"old task lost", []state.Object{web(at(2), blueGreen, manual, in(waiting)), n1, task("a", 1, stateIs(isLost), notWanted), task("a2", 1, of2)}, []string{"create web.1@1"}, 0},
		{"middle revision", []state.Object{web(at(2), blueGreen, func(s *warrenv1.Service) { s.Revision, s.Rollout.To = 3, 3 }), n1, task("a", 1), task("a2", 1, of2)},
			[]string{"create web.1@3", "shutdown a2"}, deadline},
		{"middle revision, nothing else serving", []state.Object{web(at(2), blueGreen, func(s *warrenv1.Service) { s.Revision, s.Rollout.To = 3, 3 }), n1, task("a", 1, statetest.NotServing), task("a2", 1, of2),
			task("a3", 1, statetest.Of(3), stateIs(isPreparing))}, nil, deadline},
		{"middle revision serving, others on a drained node", []state.Object{web(at(2), blueGreen, func(s *warrenv1.Service) { s.Revision, s.Rollout.To = 3, 3 }), statetest.Node("n1", isDrained), n2,
			task("a", 1, statetest.NotServing), onN2("a2", 1, of2), task("a3", 1, statetest.Of(3), statetest.NotServing)}, []string{"create web.1@1", "shutdown a", "create web.1@3", "shutdown a3"}, deadline},
		{"stop-first", []state.Object{web(at(2), blueGreen, stopFirst), n1, task("a", 1), task("b", 2)}, []string{"shutdown a"}, deadline},

		{"rollback before the switch", with(both(1, 2), web(at(2), blueGreen, backOnce, in(abandoned))), []string{"1 complete 100%", "shutdown a2", "shutdown b2"}, 0},
		{"rollback after the switch", with(both(1, 2), web(at(2), blueGreen, backOnce, in(complete), weighs(100, 1, time.Second), kept)),
			[]string{"1 complete 100%", "shutdown a2", "shutdown b2"}, 0},
		{"manual update to the old revision", with(both(1, 2), web(at(2), blueGreen, manual, again, in(complete), weighs(100, 1, time.Second), kept)),
			[]string{"1 waiting"}, 0},
		{"update to the old revision", with(both(1, 2), web(at(2), blueGreen, again, in(complete), weighs(100, 1, time.Second), kept)), []string{"1 running 100%"}, 5 * time.Second},
		{"update to the old revision during the rollout", with(both(1, 2), web(at(2), blueGreen, manual, again, in(abandoned))), []string{"1 complete 100%", "shutdown a2", "shutdown b2"}, 0},
		{"rollback without old tasks", []state.Object{web(at(2), blueGreen, backOnce, in(complete), weighs(100, 1, time.Hour)), n1, task("a2", 1, of2), task("b2", 2, of2)},
			[]string{"1 running", "create web.1@1", "create web.2@1"}, rolloutpolicy.DefaultProgressDeadline},
	})
}

func TestCanaryRollout(t *testing.T) {
	deadline := rolloutpolicy.DefaultProgressDeadline - 30*time.Second
	ten := func(edits ...func(*warrenv1.Service)) *warrenv1.Service {
		return statetest.Replicated("web", 10, edits...)
	}
	// old returns the node n1, the objects in `more`, and tasks of revision 1 in the slots from
	// `first` to 10.
	old := func(first uint32, more ...state.Object) []state.Object {
		objects := append([]state.Object{n1}, more...)
		for number := first; number <= 10; number++ {
			objects = append(objects, task("o"+string(rune('a'+number)), number))
		}
		return objects
	}
	steps := canaryOf(step(10, 0), step(50, 50*time.Second))
	// long is a canary that has been in its first step for an hour.
	long := func(s *warrenv1.Service) {
		canaryOf(step(10, 2*time.Hour))(s)
		s.Rollout.AdvancedAt = timestamppb.New(now.Add(-time.Hour))
	}
	missing := func(since time.Duration) func(*warrenv1.Service) {
		return func(s *warrenv1.Service) { s.Rollout.MissingSince = timestamppb.New(now.Add(-since)) }
	}
	r1 := statetest.Revision(web())
	runCases(t, []decisionCase{
		{"start with 25 percent", append(old(1), ten(at(2), canaryOf(step(25, 0)))), []string{"create web.1@2", "create web.2@2", "create web.3@2"}, deadline},
		{"start with the default weight", append(old(1), ten(at(2), canaryOf())), []string{"create web.1@2"}, deadline},
		{"new task good", append(old(2), append(both(1)[1:], ten(at(2), steps))...), []string{"2 waiting 10%"}, 0},
		{"waiting for a promotion", append(old(2), append(both(1)[1:], ten(at(2), steps, in(waiting), weighs(10, 0, time.Hour)))...), nil, 0},
		{"promoted", append(old(2), append(both(1)[1:], ten(at(2), steps, in(waiting), weighs(10, 0, time.Hour), promoted(1)))...),
			[]string{"2 running 10%", "create web.2@2", "create web.3@2", "create web.4@2", "create web.5@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"hold time", append(old(6), append(both(1, 2, 3, 4, 5)[1:], ten(at(2), steps, weighs(50, 1, 20*time.Second)))...), nil, 30 * time.Second},
		{"hold time since the last task became good", append(old(6), append(both(1, 2, 3, 4)[1:], task("e", 5), task("e2", 5, of2, ago(15*time.Second)), ten(at(2), steps, weighs(50, 1, 20*time.Second)))...), nil, 40 * time.Second},
		{"last step over", append(old(6), append(both(1, 2, 3, 4, 5)[1:], ten(at(2), steps, weighs(50, 1, time.Minute)))...),
			[]string{"2 running", "shutdown a", "shutdown b", "shutdown c", "shutdown d", "shutdown e", "create web.6@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"all steps promoted at once", append(old(2), append(both(1)[1:], ten(at(2), steps, in(waiting), weighs(10, 0, time.Hour), promoted(9)))...),
			[]string{"2 running", "shutdown a", "create web.2@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"new task failed", append(old(2), task("a", 1), task("a2", 1, of2, crashed(40*time.Second)), r1, statetest.Revision(ten(at(2))), ten(at(2), steps, in(waiting), weighs(10, 0, 0))),
			[]string{"1 complete", "outcome 1", "blame 2", "shutdown a2"}, 0},
		{"new task lost", append(old(2), task("a", 1), task("a2", 1, of2, stateIs(isLost), notWanted), ten(at(2), steps, in(waiting), weighs(10, 0, 0))),
			[]string{"create web.1@2"}, 0},

		{"waiting, strategy changed to rolling", append(old(2), append(both(1)[1:], ten(at(2), in(waiting), weighs(10, 0, time.Hour)))...),
			[]string{"2 running", "shutdown a", "create web.2@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"waiting, current step removed", append(old(3), append(both(1, 2)[1:], ten(at(2), canaryOf(step(10, 0)), in(waiting), weighs(20, 1, time.Hour)))...),
			[]string{"2 running", "shutdown a", "shutdown b", "create web.3@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"hold time, strategy changed to rolling", append(old(2), append(both(1)[1:], ten(at(2), weighs(10, 0, time.Second)))...),
			[]string{"2 running", "shutdown a", "create web.2@2"}, rolloutpolicy.DefaultProgressDeadline},

		{"new task lost in a long step", append(old(2), task("a", 1), task("a2", 1, of2, stateIs(isLost), notWanted), ten(at(2), long, weighs(10, 0, time.Hour))),
			[]string{"2 running 10%", "create web.1@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"replacement pending in a long step", append(old(2), task("a", 1), task("a2", 1, of2, stateIs(isLost), notWanted), task("a3", 1, of2, unplaced), ten(at(2), long, weighs(10, 0, time.Hour), missing(time.Minute))),
			nil, rolloutpolicy.DefaultProgressDeadline - time.Minute},
		{"replacement pending for too long in a long step", append(old(2), task("a", 1), task("a2", 1, of2, stateIs(isLost), notWanted), task("a3", 1, of2, unplaced), ten(at(2), long, weighs(10, 0, time.Hour), missing(rolloutpolicy.DefaultProgressDeadline)), r1, statetest.Revision(ten(at(2)))),
			[]string{"1 complete", "outcome 1", "blame 2", "remove a3"}, 0},
		{"new task drained in a long step", append(old(2), statetest.Node("n2", isDrained), task("a", 1), statetest.Task("a2", "web", 1, "n2", of2, ago(time.Hour)), task("a3", 1, of2, young, stateIs(isPreparing)), ten(at(2), long, weighs(10, 0, time.Hour), missing(time.Second))),
			nil, rolloutpolicy.DefaultProgressDeadline - time.Second},
		{"new task good again in a long step", append(old(2), task("a", 1), task("a2", 1, of2, ago(time.Hour)), ten(at(2), long, weighs(10, 0, time.Hour), missing(time.Minute))),
			[]string{"2 running 10%"}, time.Hour + 5*time.Second},
		{"scaled up in a long step", append(old(2), task("a", 1), task("a2", 1, of2, ago(time.Hour)), task("k", 11), ten(at(2), long, weighs(10, 0, time.Hour))),
			[]string{"2 running 10%", "create web.2@2"}, rolloutpolicy.DefaultProgressDeadline},
		{"no new task before a step", append(old(2), task("a", 1), ten(at(2), long, weighs(0, 0, time.Hour))),
			[]string{"2 paused"}, 0},
	})
}
