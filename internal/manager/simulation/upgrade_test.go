package simulation

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// upgrade restarts the agent with the newest version.
func (a *agent) upgrade() {
	a.mu.Lock()
	a.facts = proto.CloneOf(a.facts)
	a.facts.AgentVersion = newest.Version
	a.mu.Unlock()
	a.restart(time.Second)
}

// Two nodes are upgraded while the third is down. The managers change to newer data formats when the
// third is upgraded too, or has been away for a day.
func TestNewDataFormatsAfterUpgrade(t *testing.T) {
	for _, c := range []struct {
		name    string
		away    time.Duration
		changes time.Duration // the earliest time of the change
	}{
		{"node returns", 20 * time.Hour, 21 * time.Hour},
		{"node stays away", 30 * time.Hour, 24 * time.Hour},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1, scale{nodes: 3})
				configure := func(edit func(*warrenv1.Cluster)) {
					transaction := state.New(time.Now())
					state.Update(transaction, w.store.Snapshot().Cluster(), edit)
					if !w.propose(transaction) {
						t.Fatal("the cluster cannot be changed")
					}
				}
				// Few heartbeats make long times quick to simulate.
				configure(func(c *warrenv1.Cluster) {
					c.Spec.HeartbeatInterval, c.Spec.NodeGrace = durationpb.New(time.Minute), durationpb.New(5*time.Minute)
				})
				for _, a := range w.agents {
					a.facts.AgentVersion = "v1"
				}
				defer w.start()()
				w.expect("all nodes to be ready", w.whole)
				// The managers changed the formats while the cluster had no nodes.
				configure(func(c *warrenv1.Cluster) { c.Format, c.AgentFormat = newest.Manager-1, newest.Agent-1 })
				changed := func() bool { return w.store.Snapshot().Cluster().GetAgentFormat() == newest.Agent }

				began, last := time.Now(), w.agents[2]
				last.cut(c.away)
				w.agents[0].upgrade()
				w.agents[1].upgrade()
				time.Sleep(time.Until(began.Add(c.changes - time.Minute)))
				if changed() {
					t.Errorf("the formats changed too early, while the cluster waits for %q", newest.WaitsFor(w.store.Snapshot(), time.Now()))
				}
				if c.away < c.changes {
					last.upgrade()
				}
				time.Sleep(time.Hour)
				if !changed() {
					t.Errorf("the formats did not change: the cluster waits for %q", newest.WaitsFor(w.store.Snapshot(), time.Now()))
				}
				time.Sleep(time.Until(began.Add(c.away + time.Hour)))
				w.expect("all nodes to be ready again", w.whole)
			})
		})
	}
}

// While a manager of 0.3.0 can become the leader, the control loops write nothing that it would understand
// differently: no held task, and no migration that counts as done without a task that shows this.
func TestLoopsWriteOnlyWhatOldFormatHas(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, w *world) {
		transaction := state.New(time.Now())
		transaction.Create(&statev1.Member{Meta: &warrenv1.Meta{Id: "old"}, Version: "v1", Format: 3})
		state.Update(transaction, w.store.Snapshot().Cluster(), func(c *warrenv1.Cluster) { c.Format = 3 })
		if !w.propose(transaction) {
			t.Fatal("the cluster cannot be changed")
		}
		w.betweenCommits(func() {
			w.watch = func(s state.Snapshot) {
				for o := range s.Objects() {
					if err := admission.CheckFormatFor(s, o); err != nil {
						w.breaks(&breach{rule: "the test's own", err: err})
					}
				}
			}
		})
		w.shop(false)
		for _, tag := range []string{":1", ":0"} {
			w.deploy(map[string]string{"db": goodImage + tag, "migrate": onceImage + tag, "web": goodImage + tag})
			w.expect("the deploy of "+tag, w.converged("db", "migrate", "web"))
			s := w.store.Snapshot()
			seen := proto.CloneOf(s.Service("migrate"))
			seen.SucceededRevisions = nil
			if first := slot.At(s, "migrate", slot.Key{Number: 1}); !first.Done(seen, seen.GetRevision()) {
				t.Errorf("an older leader would run the migration %s now:\n%s", tag, account(s, seen))
			}
		}
	})
}
