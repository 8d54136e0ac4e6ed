package rollout

import (
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// rejectedAt returns a function that makes a task be rejected by its node at the time now.Add(d), as
// soon as it was created.
func rejectedAt(d time.Duration) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		statetest.Created(now.Add(d))(t)
		statetest.Ended(isRejected, now.Add(d))(t)
	}
}

func TestTasksMovedFromDrainedOrDisallowedNodes(t *testing.T) {
	drainedOne, onN2 := statetest.Node("n1", isDrained), func(id string, slot uint32, edits ...func(*warrenv1.Task)) *warrenv1.Task {
		return statetest.Task(id, "web", slot, "n2", edits...)
	}
	unavailable := func(n uint32) func(*warrenv1.Service) {
		return policyOf(func(p *warrenv1.UpdatePolicy) { p.MaxUnavailable = n })
	}
	picked := func(t *warrenv1.Task) { t.Displaced = true }
	inZone := func(n *warrenv1.Node) { n.Spec.Labels = map[string]string{"zone": "a"} }
	deadline := rolloutpolicy.DefaultProgressDeadline - 30*time.Second
	runCases(t, []decisionCase{
		{"drained node", []state.Object{web(), drainedOne, task("a", 1), task("b", 2), onN2("c", 3)}, []string{"create web.1@1", "create web.2@1"}, 0},
		{"drained node, replacement not serving", []state.Object{web(), drainedOne, n2, task("a", 1), onN2("a2", 1, statetest.NotServing)}, nil, 0},
		{"drained node, replacement serving", []state.Object{web(), drainedOne, n2, task("a", 1), onN2("a2", 1)}, []string{"shutdown a"}, 0},
		{"drained node, replacement serving for a second", []state.Object{web(), drainedOne, n2, task("a", 1), onN2("a2", 1, young)}, []string{"shutdown a"}, 0},
		{"drained node, replacement serving for a second after a failure", []state.Object{web(), drainedOne, n2, task("a", 1), onN2("a1", 1, stateIs(hasFailed)), onN2("a2", 1, young)}, nil, 4 * time.Second},
		{"drained node, delay set", []state.Object{web(delayed(time.Hour)), drainedOne, n2, task("a", 1), onN2("b", 2)}, []string{"create web.1@1"}, 0},
		{"drained node, another slot failing", []state.Object{web(), drainedOne, task("a", 1), task("b", 2, stateIs(hasFailed))}, []string{"create web.1@1"}, 0},
		{"stop-first, another slot failing", []state.Object{web(stopFirst), drainedOne, task("a", 1), task("b", 2, stateIs(hasFailed))}, nil, 0},
		{"stop-first, one at a time", []state.Object{web(stopFirst), drainedOne, task("a", 1), task("b", 2)}, []string{"shutdown a"}, 0},
		{"stop-first, two unavailable", []state.Object{web(stopFirst, unavailable(2)), drainedOne, task("a", 1), task("b", 2), task("c", 3)}, []string{"shutdown a", "shutdown b"}, 0},
		{"paused node", []state.Object{web(), statetest.Node("n1", isPaused), task("a", 1)}, nil, 0},
		{"node no longer admitted", []state.Object{web(zoned), n1, task("a", 1), task("b", 2)}, []string{"create web.1@1"}, 0},
		{"rebalanced tasks", []state.Object{web(), n1, task("a", 1, picked), task("b", 2, picked), task("c", 3)}, []string{"create web.1@1"}, 0},
		{"rebalanced task, replacement serving", []state.Object{web(), n1, n2, task("a", 1, picked), onN2("a2", 1)}, []string{"shutdown a"}, 0},
		{"node removed", []state.Object{web(), task("a", 1)}, nil, 0},
		{"drained node of a global service", []state.Object{statetest.Global("web"), drainedOne, task("a", 0)}, nil, 0},

		{"drained node, replacement rejected once", []state.Object{web(), drainedOne, task("a", 1), onN2("a1", 1, rejectedAt(0))}, []string{"create web.1@1"}, 0},
		{"drained node, replacement rejected again", []state.Object{web(), drainedOne, task("a", 1), onN2("a1", 1, rejectedAt(-time.Second)), onN2("a2", 1, rejectedAt(0)), task("b", 2)}, []string{"create web.2@1"}, 2 * time.Second},
		{"drained node, wait of the replacement over", []state.Object{web(), drainedOne, task("a", 1), onN2("a1", 1, rejectedAt(-3*time.Second)), onN2("a2", 1, rejectedAt(-2*time.Second))}, []string{"create web.1@1"}, 0},
		{"drained node, failures before the task", []state.Object{web(), drainedOne, task("a", 1, ago(5*time.Second)), onN2("a1", 1, rejectedAt(-6*time.Second)), onN2("a2", 1, rejectedAt(0))}, []string{"create web.1@1"}, 0},
		{"node no longer admitted, replacement rejected again", []state.Object{web(zoned), n1, task("a", 1), task("a1", 1, rejectedAt(-time.Second)), task("a2", 1, rejectedAt(0)), task("b", 2)}, []string{"create web.2@1"}, 2 * time.Second},
		{"rebalanced task, replacement rejected again", []state.Object{web(), n1, n2, task("a", 1, picked), onN2("a1", 1, rejectedAt(-time.Second)), onN2("a2", 1, rejectedAt(0))}, nil, 2 * time.Second},
		{"drain deadline passed, replacement rejected again", []state.Object{web(), statetest.Node("n1", until(now)), task("a", 1), onN2("a1", 1, rejectedAt(-time.Second)), onN2("a2", 1, rejectedAt(0))}, []string{"shutdown a"}, 2 * time.Second},

		{"before the drain deadline", []state.Object{web(), statetest.Node("n1", until(now.Add(time.Second))), task("a", 1), statetest.Task("a2", "web", 1, "", unplaced)}, nil, time.Second},
		{"drain deadline passed, replacement pending", []state.Object{web(), statetest.Node("n1", until(now)), task("a", 1), statetest.Task("a2", "web", 1, "", unplaced)}, []string{"shutdown a"}, 0},
		{"drain deadline passed, no replacement", []state.Object{web(), statetest.Node("n1", until(now)), task("a", 1)}, []string{"shutdown a", "create web.1@1"}, 0},
		{"drain deadline passed, stop-first", []state.Object{web(stopFirst), statetest.Node("n1", until(now)), task("a", 1), task("b", 2)}, []string{"shutdown a", "shutdown b"}, 0},

		{"drain undone, replacement starting", []state.Object{web(), n1, n2, task("a", 1), onN2("a2", 1, stateIs(isPreparing))}, []string{"shutdown a2"}, 0},
		{"drain undone, replacement pending", []state.Object{web(), n1, n2, task("a", 1), statetest.Task("a2", "web", 1, "", unplaced)}, []string{"remove a2"}, 0},
		{"drain undone, replacement serving", []state.Object{web(), n1, n2, task("a", 1), onN2("a2", 1, young)}, []string{"shutdown a2"}, 0},

		{"drain before the first batch is good", []state.Object{web(at(2)), drainedOne, n2, task("a", 1), onN2("b", 2), onN2("b2", 2, of2, young)}, []string{"create web.1@1"}, 4 * time.Second},
		{"drain after the first batch is good", []state.Object{web(at(2)), drainedOne, n2, task("a", 1), onN2("b2", 2, of2)}, []string{"create web.1@2"}, deadline},
		{"moved task of the old revision", []state.Object{web(at(2)), drainedOne, n2, task("a", 1), onN2("a1", 1), onN2("b", 2), onN2("b2", 2, of2, young)}, []string{"shutdown a"}, 4 * time.Second},
		{"update, node no longer admitted", []state.Object{web(at(2), zoned), n1, statetest.Node("n2", inZone), task("a", 1), task("b", 2)}, []string{"create web.1@2"}, deadline},
		{"update, node no longer admitted, first batch not good yet", []state.Object{web(at(2), zoned), n1, statetest.Node("n2", inZone), task("a", 1), onN2("a2", 1, of2, young), task("b", 2)}, nil, 4 * time.Second},
		{"update, rebalanced task", []state.Object{web(at(2), zoned), n1, statetest.Node("n2", inZone), task("a", 1, picked)}, []string{"create web.1@1"}, deadline},
		{"paused update, node no longer admitted", []state.Object{web(at(2), zoned, in(paused)), n1, statetest.Node("n2", inZone), task("a", 1)}, []string{"create web.1@1"}, 0},
		{"moved task of the old revision not serving", []state.Object{web(at(3)), drainedOne, n2, task("a", 1), onN2("a1", 1, of2, statetest.NotServing)}, []string{"shutdown a1", "create web.1@3"}, deadline},
		{"moved task of the old revision without room", []state.Object{web(at(2)), drainedOne, n2, task("a", 1), statetest.Task("a1", "web", 1, "", unplaced)}, []string{"remove a1", "create web.1@2"}, deadline},
		{"moved task without room, first batch not good yet", []state.Object{web(at(2)), drainedOne, n2, task("a", 1), statetest.Task("a1", "web", 1, "", unplaced), onN2("b", 2), onN2("b2", 2, of2, young)}, nil, 4 * time.Second},
	})
}

func TestRevisionStoresImageDigestAndPlatforms(t *testing.T) {
	found := func(digest string) func(*warrenv1.Task) {
		return func(t *warrenv1.Task) { t.Status.ImageDigest = digest }
	}
	pinned := func(s *warrenv1.Service, digest string) *warrenv1.Revision {
		r := statetest.Revision(s)
		r.ImageDigest = digest
		return r
	}
	// rejected makes a task report that its node could not run the image, which exists only for
	// arm64.
	rejected := func(t *warrenv1.Task) {
		statetest.Ended(warrenv1.TaskState_TASK_STATE_REJECTED, now.Add(-time.Second))(t)
		t.Status.Reason = &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_IMAGE_NO_PLATFORM, Details: &warrenv1.Reason_Image{
			Image: &warrenv1.ImageReason{Platform: "linux/amd64", Platforms: []string{"linux/arm64"}},
		}}
	}
	arm := statetest.Node("a1", func(n *warrenv1.Node) { n.Facts.Arch = "arm64" })
	two := web(at(2), parallel(3))
	deadline := rolloutpolicy.DefaultProgressDeadline - 30*time.Second
	runCases(t, []decisionCase{
		{"digest found by the first task", []state.Object{web(), pinned(web(), ""), n1, task("a", 1, found("sha256:1")), task("b", 2)}, []string{"image 1"}, 0},
		{"task with another digest", []state.Object{web(), pinned(web(), "sha256:1"), n1, task("a", 1, found("sha256:1")), task("b", 2, found("sha256:2"))}, []string{"create web.2@1"}, 0},
		{"platforms reported by a node", []state.Object{web(), pinned(web(), ""), n1, arm, task("a", 1, rejected)}, []string{"platforms 1"}, 0},
		{"platforms that no node has", []state.Object{web(), pinned(web(), ""), n1, task("a", 1, rejected)}, nil, 0},
		{"update, node cannot run the image", []state.Object{two, pinned(two, ""), n1, arm, task("a", 1), task("a2", 1, of2, young, rejected), task("b", 2), task("c", 3)},
			[]string{"platforms 2", "create web.1@2"}, sometime},
		{"update, no node can run the image", []state.Object{two, pinned(web(), ""), pinned(two, ""), n1, task("a", 1), task("a2", 1, of2, young, rejected), task("b", 2), task("c", 3)},
			[]string{"1 complete", "outcome 1", "blame 2"}, sometime},
		{"image without a digest", []state.Object{web(), pinned(web(), ""), n1, task("a", 1), task("b", 2)}, nil, 0},
		{"update, digest unknown", []state.Object{two, pinned(two, ""), n1, task("a", 1), task("b", 2), task("c", 3)}, []string{"create web.1@2"}, deadline},
		{"update, first task pulling", []state.Object{two, pinned(two, ""), n1, task("a", 1), task("a2", 1, of2, stateIs(isPreparing)), task("b", 2), task("c", 3)}, nil, deadline},
		{"update, digest found", []state.Object{two, pinned(two, ""), n1, task("a", 1), task("a2", 1, of2, stateIs(isPreparing), found("sha256:2")), task("b", 2), task("c", 3)},
			[]string{"image 2", "create web.2@2", "create web.3@2"}, deadline},
		{"update, image without a digest", []state.Object{two, pinned(two, ""), n1, task("a", 1), task("a2", 1, of2, young), task("b", 2), task("c", 3)},
			[]string{"create web.2@2", "create web.3@2"}, 4 * time.Second},
	})
	again := []state.Object{web(), pinned(web(), "sha256:1"), n1,
		task("b", 2, found("sha256:2"), ago(20*time.Second), notWanted, statetest.Ended(isShutDown, now.Add(-10*time.Second))), task("b2", 2, found("sha256:2"))}
	runCases(t, []decisionCase{{"node that pulls the wrong image again", again, nil, 50 * time.Second}})
}
