package notifier

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/alerts"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func (l *timeline) pause(paused bool) {
	t := state.New(time.Now())
	state.Update(t, l.store.Snapshot().Cluster(), func(c *warrenv1.Cluster) { c.Spec.Alerts[0].Paused = paused })
	statetest.Commit(l, l.proposer, t)
}

func TestResumedReceiverHearsOfSolutions(t *testing.T) {
	play(t, func(l *timeline) {
		l.put(lost("n1"))
		l.expect(time.Hour, "problem: node n1 is down")
		l.pause(true)
		l.put(lost("n2"))
		l.expect(time.Hour)
		l.put(statetest.Node("n1"), statetest.Node("n2"))
		l.expect(time.Hour)
		l.pause(false)
		l.expect(time.Hour, "solved: node n1 is down")
		if left := l.store.Snapshot().Cluster().GetAlerts().GetAlerts(); len(left) > 0 {
			l.Errorf("these alerts are left: %v", left)
		}

		// The problem ends after the pause, but before it is repeated.
		l.put(lost("n1"))
		l.expect(time.Hour, "problem: node n1 is down")
		l.pause(true)
		l.expect(time.Hour)
		l.pause(false)
		l.expect(2 * time.Second)
		l.put(statetest.Node("n1"))
		l.expect(time.Hour, "solved: node n1 is down")
	})
}

// stopping returns a task that the managers have told to stop.
func stopping(service string, edits ...func(*warrenv1.Task)) *warrenv1.Task {
	return running(service, 1, append(edits, statetest.NotServing, statetest.Desired(warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN))...)
}

func TestPlannedStopDoesNotMoveSolvedAt(t *testing.T) {
	play(t, func(l *timeline) {
		l.put(append(service("db", 1), running("db", 1))...)
		l.expect(time.Hour)
		l.put(crashed("db", 1, time.Hour, "panic"))
		l.expect(time.Minute, "problem: service db is down")
		l.put(running("db", 1))
		healthy := time.Now()
		l.expect(28 * time.Second)
		l.put(stopping("db"), statetest.Task("next", "db", 1, "n1", statetest.NotServing))
		l.expect(5 * time.Second)
		l.put(statetest.Task("next", "db", 1, "n1"))
		if got := l.expect(time.Hour, "solved: service db is down")[0]; !got.SolvedAt.Equal(healthy) {
			l.Errorf("solved at %v, want %v", got.SolvedAt, healthy)
		}
	})
}

// The task ignores SIGTERM, so its status changes again after 10 seconds.
func TestOutageWhileTasksStop(t *testing.T) {
	play(t, func(l *timeline) {
		l.put(append(service("web", 1), running("web", 1))...)
		l.expect(time.Hour)
		l.put(stopping("web"), statetest.Task("next", "web", 1, "", pending("no node fits", 0)))
		began := time.Now()
		l.expect(9 * time.Second)
		l.put(stopping("web", statetest.Ended(warrenv1.TaskState_TASK_STATE_SHUTDOWN, time.Now())))
		if got := l.expect(9*time.Second, "problem: service web is down")[0]; !got.Since.Equal(began) {
			l.Errorf("since %v, want %v", got.Since, began)
		}
	})
}

func TestNoAlertIfOnlyDependencyIsDownBeforeMessage(t *testing.T) {
	play(t, func(l *timeline) {
		l.put(append(service("db", 1), running("db", 1))...)
		l.put(append(service("web", 1, needsDB, started), running("web", 1))...)
		l.expect(time.Hour)
		l.put(crashed("db", 1, time.Hour, "panic"))
		l.expect(time.Minute, "problem: service db is down")
		l.put(crashed("web", 1, time.Hour, "panic"))
		l.expect(7 * time.Second)
		l.put(running("web", 1))
		l.expect(time.Hour)

		l.put(stopping("web"), statetest.Task("next", "web", 1, "", pending("no node fits", 0)))
		l.expect(time.Minute, "problem: service web is down")
		for _, a := range alerts.List(l.store.Snapshot(), time.Now()) {
			if len(a.GetAffected()) > 0 {
				l.Errorf("web is down for its own reason: %s", a.GetProblem())
			}
		}
	})
}

func TestOneAlertForBlockedOverlay(t *testing.T) {
	blocked := func(faults ...*warrenv1.NodeFault) *warrenv1.Node {
		return statetest.Node("n1", func(n *warrenv1.Node) {
			n.Status.Overlay = &warrenv1.OverlayStatus{Firewall: "nftables blocks port 7421/udp"}
			n.Status.Faults = faults
		})
	}
	published := func(s *warrenv1.Service) {
		s.Endpoint = &warrenv1.ServiceEndpoint{Ports: []*warrenv1.PublishedPort{{}}}
	}
	play(t, func(l *timeline) {
		l.put(append(service("web", 1, published), statetest.Task("web1", "web", 1, "n2"))...)
		l.put(append(service("worker", 1), running("worker", 1))...)
		l.expect(time.Hour)
		l.put(blocked())
		l.expect(9 * time.Second)
		l.put(blocked(&warrenv1.NodeFault{Kind: specs.OverlayFault, Since: timestamppb.Now(), Confirmed: true, Isolated: true}))
		got := l.expect(2*time.Second, "problem: node n1 is degraded")[0]
		if !strings.Contains(got.Problem, "requests that enter through this node fail") || !strings.Contains(got.Problem, "service web") ||
			!strings.Contains(got.Remedy, "nftables blocks") || !strings.Contains(got.Remedy, "load balancer") {
			l.Errorf("got %+v", got)
		}
		l.expect(time.Hour)
		l.put(statetest.Node("n1"))
		l.expect(time.Hour, "solved: node n1 is degraded")
	})
}

func TestRollbackAlert(t *testing.T) {
	const complete = warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE
	image := func(tag string) func(*warrenv1.Service) {
		return func(s *warrenv1.Service) { s.Spec.Task.Container.Image = "web:" + tag }
	}
	play(t, func(l *timeline) {
		web := statetest.Replicated("web", 0, image("1.0.1"))
		l.put(web, statetest.Revision(web))
		fail := func(number uint64, tag, author string) {
			failed := statetest.Revision(statetest.Replicated("web", 0, image(tag), func(s *warrenv1.Service) { s.Revision = number }))
			failed.Failure, failed.WrittenBy = "web.1: exit code 255", author
			web.Rollout = &warrenv1.Rollout{From: number, To: 1, Rollback: true, State: complete, Reason: &warrenv1.Reason{}, StartedAt: timestamppb.Now()}
			l.put(web, failed, running("web", 1, statetest.Of(number), statetest.Ended(warrenv1.TaskState_TASK_STATE_FAILED, time.Now()), func(t *warrenv1.Task) {
				t.Status.Exit = &warrenv1.TaskExit{Code: 255, LastOutput: "starting\nFatal error: boom\n"}
			}))
		}
		update := func(to uint64, state warrenv1.RolloutState) {
			web.Rollout = &warrenv1.Rollout{From: 1, To: to, State: state, StartedAt: timestamppb.Now()}
			l.put(web)
		}
		fail(2, "1.0.2", specs.WrittenByWarren)
		got := l.expect(time.Hour,
			"problem: the automatic update of service web to web:1.0.2 was rolled back to web:1.0.1: web.1: exit code 255: Fatal error: boom")
		if !strings.HasSuffix(got[0].Remedy, "`warrenctl service accept web`") {
			l.Errorf("got the remedy %q", got[0].Remedy)
		}
		update(3, warrenv1.RolloutState_ROLLOUT_STATE_RUNNING)
		l.expect(time.Hour)
		fail(3, "1.0.3", "ann")
		l.expect(time.Hour, "problem: the update of service web to web:1.0.3 was rolled back")
		web.Orders = &warrenv1.RolloutOrders{AcceptedRollback: web.GetRollout().GetStartedAt()}
		l.put(web)
		l.expect(10*time.Second, "solved: the update of service web to web:1.0.3")

		fail(4, "1.0.4", "ann")
		l.expect(time.Hour, "problem: the update of service web to web:1.0.4")
		update(5, warrenv1.RolloutState_ROLLOUT_STATE_RUNNING)
		l.expect(time.Hour)
		update(5, complete)
		l.expect(time.Hour, "solved: the update of service web to web:1.0.4")
	})
}

func TestClustersWithOnePagerDutyKeyHaveOwnIncidents(t *testing.T) {
	keys := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var event map[string]any
		_ = json.NewDecoder(r.Body).Decode(&event)
		keys <- event["dedup_key"].(string)
	}))
	defer server.Close()
	defer func(before string) { pagerDuty = before }(pagerDuty)
	pagerDuty = server.URL
	to := &warrenv1.AlertReceiver{Name: "ops", Kind: warrenv1.AlertKind_ALERT_KIND_PAGERDUTY, Secret: "x"}
	keyOf := func(s state.Snapshot, alerts ...*warrenv1.Alert) string {
		if _, err := sender("key").Send(t.Context(), s, to, alerts); err != nil {
			t.Fatal(err)
		}
		return <-keys
	}
	seen := map[string]bool{}
	for _, id := range []string{"first", "second"} {
		store := statetest.New(t, lost("n1"), statetest.Cluster(func(c *warrenv1.Cluster) { c.Meta.Id, c.Spec.Alerts = id, []*warrenv1.AlertReceiver{to} }))
		loop := alerts.New()
		loop.Reset(store.Snapshot())
		now := time.Now().Add(time.Hour).Truncate(time.Hour)
		statetest.Commit(t, statetest.NewProposer(store), loop.Decide(store.Snapshot(), now).Proposals[0].Transaction)
		s := store.Snapshot()
		trigger := keyOf(s, alerts.Prepare(s, state.New(now), "ops", now).Alerts...)
		if resolve := keyOf(s, s.Cluster().GetAlerts().GetAlerts()...); seen[trigger] || resolve != trigger {
			t.Errorf("cluster %s triggers %s and resolves %s, after %v", id, trigger, resolve, seen)
		}
		seen[trigger] = true
		if got := keyOf(s, alert()); got != alert().GetKey() {
			t.Errorf("an alert of an earlier version has the key %s", got)
		}
	}
}
