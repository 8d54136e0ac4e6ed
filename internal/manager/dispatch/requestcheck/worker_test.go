package requestcheck

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// updated returns a service during a rollout that users have resumed so often.
func updated(resumes uint64) *warrenv1.Service {
	return statetest.Replicated("web", 1, func(s *warrenv1.Service) {
		s.Revision, s.ChecksRequests, s.Spec.Routes = 2, true, []*warrenv1.Route{{Host: "web.test"}}
		s.Rollout = &warrenv1.Rollout{From: 1, To: 2, State: warrenv1.RolloutState_ROLLOUT_STATE_RUNNING, Resumes: resumes}
	})
}

// leader is a running worker in a cluster with the ingress nodes n1 and n2, and the other node n3.
type leader struct {
	*Worker
	writes int
}

func startLeader(t *testing.T, service *warrenv1.Service) *leader {
	ingress := func(n *warrenv1.Node) { n.Facts = &warrenv1.NodeFacts{IngressVersion: "1"} }
	store := statetest.New(t, service, statetest.Node("n1", ingress), statetest.Node("n2", ingress), statetest.Node("n3"))
	proposer := statetest.NewProposer(store)
	l := &leader{Worker: NewWorker(store, proposer, slog.New(slog.DiscardHandler))}
	proposer.OnCommit(func(_, _ state.Snapshot) { l.writes++ })
	go func() { _ = l.Run(t.Context()) }()
	return l
}

// report lets a node send counts of the rollout without resumes, and returns the stored comparison.
func (l *leader) report(node string, process uint64, next, old *warrenv1.RequestTally) *warrenv1.RequestComparison {
	m := during(at(10, next, old))
	m.ServiceId, m.Rollout, m.Process = "web", rolloutpolicy.Compared(updated(0)), process
	l.Receive(node, m)
	synctest.Wait()
	return rolloutpolicy.Comparison(l.store.Snapshot().Service("web"))
}

func TestWorkerStoresVerdicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLeader(t, updated(0))
		read := l.store.Snapshot().Service("web").GetMeta().GetVersion()
		if c := l.report("n3", 1, counted(40, 5, 5, 4), counted(410)); c != nil {
			t.Errorf("a node without warren-ingress: got %v", c)
		}
		began := time.Now()
		l.report("n1", 1, counted(2, 1), counted(20))
		l.report("n1", 1, counted(4, 1, 1), counted(40)) // replaces the counts before
		time.Sleep(time.Second)
		c := l.report("n1", 2, counted(2, 0, 0, 1), counted(20))
		if c.GetVerdict() != suspect || c.GetNewRequests() != 6 || !c.GetSuspectSince().AsTime().Equal(began) {
			t.Errorf("two processes: got %v", c)
		}
		if c := l.report("n2", 1, counted(4, 1, 1, 1), counted(40)); c.GetVerdict() != worse || c.GetNewFailed() != 6 {
			t.Errorf("two nodes: got %v", c)
		}
		if c := l.report("n2", 1, counted(4000, 1, 1, 1), counted(40)); c.GetVerdict() != worse {
			t.Errorf("the verdict has changed to %v", c)
		}
		if got := l.store.Snapshot().Service("web").GetWrittenAt(); got != read {
			t.Errorf("users who have read version %d cannot update the service: written at %d", read, got)
		}
	})
}

func TestWorkerIgnoresCountsFromBeforeResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLeader(t, updated(1))
		if l.report("n1", 1, counted(40, 5, 5, 4), counted(410)); l.writes > 0 {
			t.Errorf("got %v", l.store.Snapshot().Service("web").GetRequestComparison())
		}
	})
}

func TestNewLeaderKeepsSuspicionUntilItHasAllCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		service := updated(0)
		service.RequestComparison = &warrenv1.RequestComparison{Rollout: rolloutpolicy.Compared(service), Verdict: suspect, NewRequests: 10}
		l := startLeader(t, service)
		if c := l.report("n1", 1, counted(3), counted(30)); c.GetVerdict() != suspect {
			t.Errorf("one node: got %v", c)
		}
		if c := l.report("n2", 1, counted(300, 1, 1), counted(3000)); c.GetVerdict() != notWorse {
			t.Errorf("both nodes: got %v", c)
		}
	})
}

func TestWorkerWritesRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLeader(t, updated(0))
		for n := range uint64(1000) {
			l.report("n1", 1, counted(25*n), counted(250*n))
		}
		if l.writes < 10 || l.writes > 40 {
			t.Errorf("got %d writes for 1,000 reports", l.writes)
		}
	})
}
