package progress

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// revised returns a message about a service at a revision, with the state of the rollout to it.
func revised(revision uint64, rollout *warrenv1.Rollout, states ...warrenv1.TaskState) *warrenv1.WatchServiceResponse {
	m := told(states...)
	m.Service.Revision, m.Service.Rollout = revision, rollout
	m.Progress.Converged = rollout.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE
	return m
}

func TestProgressOfUnchangedServiceEndsAtOnce(t *testing.T) {
	tr := NewTracker(Target{Name: "web", Unchanged: true}, Limits{Monitor: time.Minute}, epoch)
	tr.Observe(told(running), nil, epoch)
	verdictIs(t, tr, 0, Arrived)

	tr = NewTracker(Target{Name: "web", Unchanged: true}, Limits{Monitor: time.Minute}, epoch)
	tr.Observe(told(starting), nil, epoch)
	tr.Observe(told(running), nil, epoch)
	verdictIs(t, tr, time.Second, Working)
	verdictIs(t, tr, time.Minute, Arrived)
}

func TestStackServiceFailsIfItsRolloutRollsBack(t *testing.T) {
	rolling := &warrenv1.Rollout{From: 2, To: 3, State: warrenv1.RolloutState_ROLLOUT_STATE_RUNNING}
	back := &warrenv1.Rollout{From: 3, To: 2, Rollback: true, State: warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE, Message: "exit code 1"}
	reverted := revised(2, back, running)
	reverted.Service.Reverted = true
	for name, c := range map[string]struct {
		target   Target
		messages []*warrenv1.WatchServiceResponse
		want     Verdict
	}{
		"by this deploy":                 {Target{Name: "web", Rollout: true}, []*warrenv1.WatchServiceResponse{revised(3, rolling, running), reverted}, Stuck},
		"before the first message":       {Target{Name: "web", Rollout: true}, []*warrenv1.WatchServiceResponse{reverted}, Stuck},
		"by an earlier deploy":           {Target{Name: "web", Unchanged: true}, []*warrenv1.WatchServiceResponse{revised(3, rolling, running), reverted}, Stuck},
		"long ago":                       {Target{Name: "web", Unchanged: true}, []*warrenv1.WatchServiceResponse{reverted}, Arrived},
		"because the user rolls it back": {Target{Name: "web", Rollout: true, Reverts: true}, []*warrenv1.WatchServiceResponse{reverted}, Arrived},
		"by a deploy with other labels": {
			Target{Name: "web", Deployed: true, Running: true}, []*warrenv1.WatchServiceResponse{revised(3, rolling, running), reverted}, Stuck,
		},
	} {
		tr := NewTracker(c.target, Limits{}, epoch)
		for _, m := range c.messages {
			tr.Observe(m, nil, epoch)
		}
		if got, why := tr.Verdict(epoch); got != c.want {
			t.Errorf("%s: the verdict is %d (%s), want %d", name, got, why, c.want)
		}
	}
}

func TestRollbackReportedWhileOtherServiceWorks(t *testing.T) {
	web := NewTracker(Target{Name: "web", Rollout: true}, Limits{}, epoch)
	back := &warrenv1.Rollout{From: 3, To: 2, Rollback: true, State: warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE, Message: "too slow"}
	reverted := revised(2, back, running)
	reverted.Service.Reverted = true
	web.Observe(reverted, nil, epoch)
	migrate := NewTracker(Target{Name: "migrate"}, Limits{}, epoch)
	migrate.Observe(told(starting), nil, epoch)

	var seen bytes.Buffer
	picture := newPicture(output.Stream{Writer: &seen})
	for range 2 {
		picture.draw([]*Tracker{web, migrate}, epoch)
	}
	const want = "web: rolled back to revision 2: too slow; waiting for the other services\n"
	if strings.Count(seen.String(), want) != 1 {
		t.Errorf("got %q, want %q once", &seen, want)
	}
}

func TestStackServicesStuckIfDependencyFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen bytes.Buffer
		s := &output.Streams{Err: output.Stream{Writer: &seen}, Now: time.Now}
		var trackers []*Tracker
		for _, name := range []string{"shop_web", "shop_api", "shop_migrate"} {
			trackers = append(trackers, NewTracker(Target{Name: name}, Limits{}, time.Now()))
		}
		waits := func(service string) *warrenv1.WatchServiceResponse {
			m := told(pending)
			m.Progress.Reason = "waits for " + service
			m.Progress.ReasonDetails = &warrenv1.Reason{
				Code:    warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_SERVICE,
				Details: &warrenv1.Reason_Dependency{Dependency: &warrenv1.DependencyReason{Service: service}},
			}
			return m
		}
		once := func(state warrenv1.TaskState) *warrenv1.WatchServiceResponse {
			m := told(state)
			m.Service.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
			return m
		}
		inbox := make(chan []news)
		go func() {
			inbox <- []news{{target: 0, message: waits("shop_api")}, {target: 1, message: waits("shop_migrate")}, {target: 2, message: once(starting)}}
			inbox <- []news{{target: 2, message: once(failed)}}
		}()
		err := look(t.Context(), s, trackers, inbox, goesOn)
		want := []string{
			"shop_web: waits for shop_api, which has failed", "shop_api: waits for shop_migrate, which has failed",
			"shop_migrate: 1 of 1 tasks ended without success",
		}
		for _, text := range want {
			if err == nil || !strings.Contains(err.Error(), text) {
				t.Errorf("the error does not contain %q:\n%v", text, err)
			}
		}
		if !strings.Contains(seen.String(), "shop_api: 0/1 running — waits for shop_migrate\n") {
			t.Errorf("it does not show what the service waits for:\n%s", seen.String())
		}
	})
}

func TestServiceThatRunsOnceSucceedsAfterRestart(t *testing.T) {
	once := func(state warrenv1.TaskState) *warrenv1.WatchServiceResponse {
		m := told(state)
		m.Service.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE}
		return m
	}
	tr := NewTracker(web, Limits{}, epoch)
	tr.Observe(once(failed), nil, epoch)
	verdictIs(t, tr, 0, Working)
	tr.Observe(once(complete), nil, epoch)
	verdictIs(t, tr, 0, Arrived)
	if said := tr.Counts(); said != "1/1 complete" {
		t.Errorf("it says %q", said)
	}
}

func TestProgressFitsTerminalHeight(t *testing.T) {
	var trackers []*Tracker
	var all [][]string
	for i := range 50 {
		tr := NewTracker(Target{Name: fmt.Sprint("s", i)}, Limits{}, epoch)
		if i >= 5 {
			tr.verdict = Arrived
		}
		trackers = append(trackers, tr)
		all = append(all, []string{fmt.Sprint("s", i), "its reason"})
	}
	for room, want := range map[int]string{
		200: "", 0: "", // all lines
		20: "s0|its reason|s1|its reason|s2|its reason|s3|its reason|s4|its reason|… 45 done",
		6:  "s0|s1|s2|s3|s4|… 45 done",
		3:  "s0|s1|… 3 more in progress, 45 done",
	} {
		if want == "" {
			want = strings.Join(slices.Concat(all...), "|")
		}
		if got := strings.Join(fit(all, trackers, room), "|"); got != want {
			t.Errorf("with %d lines it shows %s", room, got)
		}
	}
}
