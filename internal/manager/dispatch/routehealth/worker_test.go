package routehealth

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func startWorker(t *testing.T) *Worker {
	t.Helper()
	web := statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Spec.Routes = []*warrenv1.Route{{Host: "shop.test"}} })
	task := statetest.Task("t1", "web", 1, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING))
	task.Status.Address = "10.208.0.2"
	store := statetest.New(t, statetest.Cluster(), statetest.Node("n1"), web, statetest.Revision(web), task)
	w := New(store, statetest.NewProposer(store))
	go w.Run(t.Context())
	return w
}

// send sends the same report several times, and returns the condition of the service.
func (w *Worker) send(count int, t tally) *warrenv1.Condition {
	for range count {
		time.Sleep(reportTime - decideInterval)
		w.Receive("n1", &warrenv1.LoadReport{
			Bottleneck: warrenv1.Bottleneck_BOTTLENECK_PROCESSOR, Tasks: []*warrenv1.TaskLoad{{TaskId: "t1", Amount: 1900}},
			Routes: []*warrenv1.RouteRequests{{
				ServiceId: "web", Route: "shop.test", Requests: t.requests, Unanswered: t.unanswered, Clients: t.clients, FailedClients: t.failedClients,
			}},
		})
		time.Sleep(decideInterval)
		synctest.Wait()
	}
	s := w.store.Snapshot()
	return condition.New(s, time.Now()).OfService(s.Service("web"), nil)
}

func TestConditionAfterUnansweredRequests(t *testing.T) {
	for name, c := range map[string]struct {
		reports int
		each    tally
		want    warrenv1.ConditionState
	}{
		"all for a minute":   {4, tally{10, 10, 1, 1}, condition.Down},
		"most for a minute":  {4, tally{10, 7, 3, 2}, condition.Degraded},
		"all for 45 seconds": {3, tally{10, 10, 1, 1}, condition.Working},
		"one client of two":  {10, tally{1000, 990, 2, 1}, condition.Working},
		"four requests":      {4, tally{1, 1, 1, 1}, condition.Working},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := startWorker(t).send(c.reports, c.each); got.GetState() != c.want {
				t.Errorf("%s: got %v, want %v", name, got, c.want)
			}
		})
	}
}

func TestOutageEndsWithAnswersOrSilence(t *testing.T) {
	for reports, each := range map[int]tally{2: {10, 0, 1, 0}, 7: {}} {
		synctest.Test(t, func(t *testing.T) {
			w := startWorker(t)
			w.send(4, tally{10, 10, 1, 1})
			written := w.store.Snapshot().Index()
			w.resume(w.store.Snapshot(), time.Now()) // as a new leader does
			if w.send(8, tally{10, 10, 1, 1}); w.store.Snapshot().Index() != written {
				t.Error("an unchanged outage was written again")
			}
			if got := w.send(reports, each); got.GetState() != condition.Working {
				t.Errorf("after %d reports of %v: %v", reports, each, got)
			}
		})
	}
}

func TestOverloadNamesOnlyVisibleTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := startWorker(t)
		if got := w.send(4, tally{10, 10, 1, 1}); !strings.Contains(got.GetReason(), "is overloaded (processor)") {
			t.Errorf("the condition is %v", got)
		}
		for want, sees := range map[string]scope.Scope{"web.1 (1.90 CPUs)": {}, "another task (1.90 CPUs)": {Limited: true}} {
			if got := fmt.Sprint(w.Causes(w.store.Snapshot(), sees, &warrenv1.ExplainResponse{Id: "web"})); !strings.Contains(got, want) {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	})
}

func TestOnePathNeedsTwoClientsAmongAllNodes(t *testing.T) {
	for second, want := range map[uint32]bool{1: false, 2: true} {
		synctest.Test(t, func(t *testing.T) {
			w := startWorker(t)
			for range 5 {
				for node, client := range map[string]uint32{"n1": 1, "n2": second} {
					w.Receive(node, &warrenv1.LoadReport{Routes: []*warrenv1.RouteRequests{{
						ServiceId: "web", Route: "shop.test", Requests: 9, Unanswered: 9, Clients: 1, FailedClients: 1, OnlyClient: &client,
					}}})
				}
				time.Sleep(reportTime)
			}
			if got := w.store.Snapshot().Service("web").GetOutage(); (got != nil) != want {
				t.Errorf("with the clients 1 and %d, the outage is %v", second, got)
			}
		})
	}
}
