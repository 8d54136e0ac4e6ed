package notifier

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestAlertIsRepeatedWithNewRemedy(t *testing.T) {
	play(t, func(l *timeline) {
		away := statetest.Task("db1", "db", 1, "n2")
		l.put(append(service("db", 1), away)...)
		l.expect(time.Hour)
		l.put(lost("n2"))
		l.expect(48*time.Hour, "problem: node n2 is down", "problem: service db is down: db.1: waits for node n2")

		l.put(running("db", 1)) // it works, but not long enough to count as solved
		l.expect(40 * time.Second)
		l.put(crashed("db", 1, time.Hour, "panic"))
		l.expect(15 * time.Second)
		if got := l.expect(7*time.Second, "problem: service db is down: db.1: panic")[0]; strings.Contains(got.Remedy, "n2") {
			l.Errorf("got the old remedy: %s", got.Remedy)
		}
		l.put(crashed("db", 1, time.Hour, "other words, same remedy"))
		l.expect(time.Hour)

		// Two causes alternate every 40 seconds. After one more repetition, the wait is longer than that.
		for range 30 {
			l.put(away)
			time.Sleep(40 * time.Second)
			l.put(crashed("db", 1, time.Hour, "panic"))
			time.Sleep(40 * time.Second)
		}
		l.expect(0, "problem: service db is down: db.1: waits for node n2")
		l.expect(time.Hour, "problem: service db is down: db.1: panic")
	})
}

func TestAlertForPublishedServiceWhoseOnlyTaskIsCutOff(t *testing.T) {
	play(t, func(l *timeline) {
		published := func(s *warrenv1.Service) {
			s.Endpoint = &warrenv1.ServiceEndpoint{Ports: []*warrenv1.PublishedPort{{}}}
		}
		l.put(append(service("web", 1, published), running("web", 1, func(t *warrenv1.Task) { t.Status.Address = "10.208.0.2" }))...)
		l.expect(time.Hour)
		l.put(statetest.Node("n1", func(n *warrenv1.Node) {
			n.Status.Faults = []*warrenv1.NodeFault{{Kind: specs.OverlayFault, Since: timestamppb.Now(), Confirmed: true, Isolated: true}}
		}))
		got := l.expect(40*time.Second, "problem: node n1 is degraded", "problem: service web is degraded")
		if !strings.Contains(got[1].Remedy, "`warrenctl service update web --force`") {
			l.Errorf("got the remedy %s", got[1].Remedy)
		}
	})
}
