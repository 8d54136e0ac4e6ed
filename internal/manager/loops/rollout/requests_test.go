package rollout

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func routed(s *warrenv1.Service) {
	s.ChecksRequests, s.Spec.Routes = true, []*warrenv1.Route{{Host: "web.test"}}
}

// judged returns a function that gives a service a route, and its rollout a verdict. The first
// suspicion was at now.Add(-since).
func judged(verdict warrenv1.RequestVerdict, since time.Duration) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) {
		routed(s)
		s.RequestComparison = &warrenv1.RequestComparison{
			Rollout: rolloutpolicy.Compared(s), Verdict: verdict, SuspectSince: timestamppb.New(now.Add(-since)),
			NewRequests: 40, NewFailed: 14, OldRequests: 410,
		}
	}
}

func requestCheck(c warrenv1.RequestCheck) func(*warrenv1.Service) {
	return policyOf(func(p *warrenv1.UpdatePolicy) { p.RequestCheck = c })
}

func TestRequestsDecideAboutRollout(t *testing.T) {
	worse := judged(warrenv1.RequestVerdict_REQUEST_VERDICT_WORSE, 0)
	suspect := judged(warrenv1.RequestVerdict_REQUEST_VERDICT_SUSPECT, 10*time.Second)
	longSuspect := judged(warrenv1.RequestVerdict_REQUEST_VERDICT_SUSPECT, suspicionTime)
	stored := func(s *warrenv1.Service) { s.ChecksRequests = false }
	pauses, continues := onFailing(warrenv1.FailureAction_FAILURE_ACTION_PAUSE, 0), onFailing(warrenv1.FailureAction_FAILURE_ACTION_CONTINUE, 0)
	// with returns a service with the revisions 1 and 2, and tasks.
	with := func(tasks []state.Object, edits ...func(*warrenv1.Service)) []state.Object {
		s := web(append([]func(*warrenv1.Service){at(2)}, edits...)...)
		return append([]state.Object{s, statetest.Revision(web()), statetest.Revision(s), n1}, tasks...)
	}
	trial := []state.Object{task("a", 1), task("a2", 1, of2), task("b", 2), task("c", 3)}
	half := []state.Object{task("a2", 1, of2), task("b", 2), task("c", 3)}
	done := []state.Object{task("a2", 1, of2), task("b2", 2, of2), task("c2", 3, of2)}
	completes := []string{"2 complete", "outcome 2"}
	runCases(t, []decisionCase{
		{"worse", with(trial, worse), []string{"1 complete", "outcome 1", "blame 2", "shutdown a2"}, sometime},
		{"worse, canary waits", with(trial, canaryOf(step(10, 0)), weighs(10, 0, time.Second), in(waiting), worse), []string{"1 complete", "outcome 1", "blame 2", "shutdown a2"}, sometime},
		{"worse, action pause", with(done, pauses, worse), []string{"2 paused"}, sometime},
		{"worse, action continue", with(done, continues, worse), completes, sometime},
		{"worse before the rollout was resumed", with(done, worse, rollout(func(r *warrenv1.Rollout) { r.Resumes++ })), completes, sometime},
		{"worse in an earlier try", with(done, worse, rollout(func(r *warrenv1.Rollout) { r.StartedAt = timestamppb.New(now) })), completes, sometime},
		{"worse, but turned off", with(done, worse, requestCheck(warrenv1.RequestCheck_REQUEST_CHECK_OFF)), completes, sometime},
		{"worse, but an old service", with(done, worse, stored), completes, sometime},
		{"worse, and an old service has turned it on", with(done, pauses, worse, stored, requestCheck(warrenv1.RequestCheck_REQUEST_CHECK_ON)), []string{"2 paused"}, sometime},
		{"worse, but a rollback", with(done, worse, rollout(func(r *warrenv1.Rollout) { r.Rollback = true })), completes, sometime},
		{"suspect keeps the old task", with(trial, suspect), nil, 20 * time.Second},
		{"suspect starts no task", with(half, suspect), nil, 20 * time.Second},
		{"suspect stops no task", with(half, stopFirst, suspect), nil, 20 * time.Second},
		{"suspect does not complete", with(done, suspect), nil, 20 * time.Second},
		{"suspect for too long", with(done, longSuspect), completes, sometime},
		{"suspect, action continue", with(done, continues, suspect), completes, sometime},
	})
}

func TestRolloutMessageShowsRequests(t *testing.T) {
	const numbers = "new: 14 of 40 requests failed; old: 0 of 410"
	for want, edit := range map[string]func(*warrenv1.Service){
		"": func(s *warrenv1.Service) { s.ChecksRequests = true }, // without routes
		"too few requests to compare the revisions":                   routed,
		"too few requests to compare the revisions (" + numbers + ")": judged(warrenv1.RequestVerdict_REQUEST_VERDICT_SUSPECT, time.Hour),
		numbers: judged(warrenv1.RequestVerdict_REQUEST_VERDICT_NOT_WORSE, 0),
	} {
		store := statetest.New(t, statetest.Replicated("web", 1, at(2), edit), n1, task("a", 1, of2))
		statetest.Commit(t, statetest.NewProposer(store), decide(store.Snapshot(), "web", now, time.Time{}, statetest.Counter("new")).transaction)
		if r := store.Snapshot().Service("web").GetRollout(); r.GetState() != complete || r.GetMessage() != want {
			t.Errorf("got %v, want the message %q", r, want)
		}
	}
}
