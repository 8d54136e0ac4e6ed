package simulation

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/alerts"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/workers/notifier"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// inbox is a program that receives alerts.
type inbox struct {
	mu       sync.Mutex
	away     bool
	received []string
}

func (i *inbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var message struct {
		Alerts []struct{ Status, Problem string }
	}
	err := json.NewDecoder(r.Body).Decode(&message)
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.away || err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	for _, alert := range message.Alerts {
		i.received = append(i.received, alert.Status+": "+alert.Problem)
	}
}

// take returns what has arrived since the last call.
func (i *inbox) take() []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	received := i.received
	i.received = nil
	return received
}

func (i *inbox) setAway(away bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.away = away
}

// opsReceiver returns the list of receivers with one program.
func opsReceiver() []*warrenv1.AlertReceiver {
	return []*warrenv1.AlertReceiver{{Name: "ops", Kind: warrenv1.AlertKind_ALERT_KIND_WEBHOOK, Secret: "url"}}
}

// newAlertWorker returns the worker of one leader, which sends all messages to this URL.
func newAlertWorker(store *state.Store, proposer state.Proposer, url string) *notifier.Worker {
	return notifier.New(notifier.Options{Store: store, Proposer: proposer, Logger: slog.New(slog.DiscardHandler), Sender: &notifier.Sender{
		Secret: func(state.Snapshot, string, uint64) ([]byte, error) { return []byte(url), nil },
	}})
}

func TestAlertsArriveOnceDespiteNewLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ops := &inbox{}
		receiver := &wire{handler: ops}
		defer func(before http.RoundTripper) { http.DefaultTransport = before }(http.DefaultTransport)
		http.DefaultTransport = receiver
		defer receiver.calls.Wait()

		w := newWorld(t, 1, scale{nodes: 3})
		created := state.New(time.Now())
		state.Update(created, w.store.Snapshot().Cluster(), func(c *warrenv1.Cluster) {
			c.Spec.Alerts = opsReceiver()
		})
		if !w.propose(created) {
			t.Fatal("the cluster cannot be changed")
		}
		defer w.start()()
		// send starts the worker of a leader. The returned function stops it.
		send := func() (resign func()) {
			ctx, cancel := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() {
				_ = newAlertWorker(w.store, w.manager.proposer, "https://ops.example.com").Run(ctx)
			})
			return func() {
				cancel()
				running.Wait()
			}
		}
		resign := send()
		expect := func(what string, after time.Duration, want ...string) {
			t.Helper()
			time.Sleep(after)
			if got := ops.take(); !slices.Equal(got, want) {
				t.Errorf("%s: received %q, want %q", what, got, want)
			}
		}
		w.expect("all nodes to be ready", w.whole)

		w.agents[0].restart(2 * time.Minute) // longer than restart_grace, so the node is down for some time
		expect("a machine restarts", 10*time.Minute)

		w.agents[0].crash(5 * time.Minute)
		expect("a machine fails", time.Minute, "problem: node n0 is down")
		expect("it is back", 10*time.Minute, "solved: node n0 is down")

		ops.setAway(true)
		w.agents[1].crash(2 * time.Hour)
		expect("the receiver is away", time.Minute)
		resign()
		w.manager.resign()
		w.manager.lead()
		resign = send()
		expect("the receiver is away, and there is a new leader", 30*time.Minute)
		ops.setAway(false)
		expect("the receiver is back", 15*time.Minute, "problem: node n1 is down")
		resign()
		w.manager.resign()
		w.manager.lead()
		resign = send()
		expect("there is another leader", 30*time.Minute)
		resign()
	})
}

// The real control loops deploy, update and move a stack. Only the loss of a machine needs a person.
func TestNoAlertsForPlannedChanges(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, w *world) {
		for subscribed := false; !subscribed; {
			change := state.New(time.Now())
			state.Update(change, w.store.Snapshot().Cluster(), func(c *warrenv1.Cluster) { c.Spec.Alerts = opsReceiver() })
			subscribed = w.propose(change)
		}
		ops := &inbox{}
		receiver := &wire{handler: ops}
		defer func(before http.RoundTripper) { http.DefaultTransport = before }(http.DefaultTransport)
		http.DefaultTransport = receiver
		defer receiver.calls.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		var worker sync.WaitGroup
		defer worker.Wait()
		defer cancel()
		worker.Go(func() { _ = newAlertWorker(w.store, w.manager.proposer, "https://ops.example.com").Run(ctx) })
		quiet := func(what string) {
			t.Helper()
			w.expect(what, w.converged("db", "migrate", "web"))
			time.Sleep(15 * time.Minute)
			if got := ops.take(); len(got) > 0 {
				t.Errorf("%s: received %q", what, got)
			}
		}
		w.shop(false)
		quiet("the first deploy")
		w.deploy(map[string]string{"db": goodImage + ":1", "migrate": onceImage + ":1", "web": goodImage + ":1"})
		quiet("an update")
		w.change("web", func(s *warrenv1.Service) { s.Spec.GetReplicated().Replicas += 2 })
		quiet("more replicas")
		home, _ := w.agentOf("db", 1)
		other := w.agents[(slices.Index(w.agents, home)+1)%len(w.agents)]
		w.edit(other.id, func(n *warrenv1.Node) { n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN })
		quiet("a drain")
		other.crash(5 * time.Minute)
		quiet("the loss of the drained machine")

		home.crash(time.Hour)
		time.Sleep(20 * time.Second)
		if got := strings.Join(ops.take(), "\n"); !strings.Contains(got, "down with it: service db\nproblem: service db is down") {
			t.Errorf("a machine is lost: received %q", got)
		}
	})
}

// slowestAnswer is how long a slowInbox may take to answer.
const slowestAnswer = 10 * time.Second

// slowInbox is a program that answers some time after it has received a message. It is away for an hour
// in three.
type slowInbox struct {
	mu       sync.Mutex
	random   *rand.Rand
	received []letter
}

// letter is what a message says about one problem.
type letter struct {
	Key, Status string
	Since       time.Time
	SolvedAt    time.Time `json:"solved_at"`

	at     time.Time
	leader string // the leader that has sent the message
}

func (i *slowInbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var message struct{ Alerts []letter }
	if err := json.NewDecoder(r.Body).Decode(&message); err != nil || time.Now().Hour()%3 == 0 {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	i.mu.Lock()
	for _, l := range message.Alerts {
		l.at, l.leader = time.Now(), path.Base(r.URL.Path)
		i.received = append(i.received, l)
	}
	answer := time.Duration(i.random.Int64N(int64(slowestAnswer)))
	i.mu.Unlock()
	time.Sleep(answer)
}

// Leaders fail at any moment, also while they send a message or write its result. Each problem and its
// solution must arrive nevertheless, and only once, unless the leader fails between the two.
func TestNoAlertIsLostDespiteFailingLeaders(t *testing.T) {
	for seed := firstOr(usualSeed); seed < firstOr(usualSeed)+10; seed++ {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
			ops := &slowInbox{random: rand.New(rand.NewPCG(seed, 2))}
			receiver := &wire{handler: ops}
			defer func(before http.RoundTripper) { http.DefaultTransport = before }(http.DefaultTransport)
			http.DefaultTransport = receiver

			store := statetest.New(t, statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.Alerts = opsReceiver() }))
			writes := statetest.NewProposer(store)
			type problem struct {
				key   string
				since time.Time
			}
			// known contains the problems that the leaders have noticed, with the times of their solutions.
			known := map[problem][]time.Time{}
			writes.OnCommit(func(_, after state.Snapshot) {
				for _, a := range after.Cluster().GetAlerts().GetAlerts() {
					p := problem{a.GetKey(), a.GetSince().AsTime()}
					solutions := known[p]
					if a.GetSolvedAt() != nil {
						solutions = append(solutions, time.Now())
					}
					known[p] = solutions
				}
			})
			proposer := &unreliable{slow: slow{Proposer: writes, random: rand.New(rand.NewPCG(seed, 3))}}
			ended := map[string]time.Time{}
			lead := func(d time.Duration) {
				ctx, cancel := context.WithTimeout(t.Context(), d)
				defer cancel()
				name := fmt.Sprintf("leader%d", len(ended))
				var running sync.WaitGroup
				running.Go(func() {
					defer cancel() // a failed write ends the leadership
					_ = runner.Run(ctx, store, proposer, alerts.New(), slog.New(slog.DiscardHandler))
				})
				running.Go(func() { _ = newAlertWorker(store, proposer, "https://ops.example.com/"+name).Run(ctx) })
				running.Wait()
				ended[name] = time.Now()
			}

			var nodes sync.WaitGroup
			change := rand.New(rand.NewPCG(seed, 4))
			end := time.Now().Add(24 * time.Hour)
			nodes.Go(func() {
				down := map[int]bool{}
				for time.Now().Before(end) {
					i := change.IntN(4)
					down[i] = !down[i]
					setNodeDown(t, writes, store, i, down[i])
					time.Sleep(time.Duration(change.Int64N(int64(10 * time.Minute))))
				}
				for i := range down {
					setNodeDown(t, writes, store, i, false)
				}
			})
			for time.Now().Before(end) {
				proposer.mu.Lock()
				proposer.failing = upTo(3) == 0
				proposer.mu.Unlock()
				lead(time.Second << upTo(13)) // at most 68 minutes
				time.Sleep(upTo(10 * time.Second))
			}
			nodes.Wait()
			proposer.failing = false
			lead(3 * time.Hour)
			receiver.calls.Wait()

			last := map[problem]letter{}
			for _, l := range ops.received {
				p := problem{l.Key, l.Since}
				before := last[p]
				failed := ended[before.leader].Sub(before.at) <= slowestAnswer+time.Second
				// While the receiver was away, the problem was solved and came back.
				back := slices.ContainsFunc(known[p], func(solved time.Time) bool { return solved.After(before.at) && solved.Before(l.at) })
				if before.Status == l.Status && before.SolvedAt.Equal(l.SolvedAt) && !failed && !back {
					t.Errorf("%s: %s (%s) arrived at %s from %s, and at %s from %s", l.Key, l.Status, l.Since, before.at, before.leader, l.at, l.leader)
				}
				last[p] = l
			}
			for p := range known {
				// A problem that ends before its message is sent needs no message.
				if last[p].Status != "solved" && (last[p].Status != "" || len(known[p]) > 0) {
					t.Errorf("%s (%s): the last message is %q, not that it is solved", p.key, p.since, last[p].Status)
				}
			}
			if len(known) < 50 {
				t.Errorf("only %d problems", len(known))
			}
			if t.Failed() {
				t.Logf("replay with: go test ./internal/manager/simulation -run NoAlertIsLost -seed %d", seed)
			}
		})
	}
}

// setNodeDown marks a node as down or as ready.
func setNodeDown(t *testing.T, proposer *statetest.Proposer, store *state.Store, number int, down bool) {
	t.Helper()
	id := fmt.Sprintf("n%d", number)
	changed := state.New(time.Now())
	set := func(n *warrenv1.Node) {
		n.Status.State, n.Status.Since = warrenv1.NodeState_NODE_STATE_READY, timestamppb.Now()
		if down {
			n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN
		}
	}
	if n := store.Snapshot().Node(id); n != nil {
		state.Update(changed, n, set)
	} else {
		changed.Create(statetest.Node(id, set))
	}
	statetest.Commit(t, proposer, changed)
}
