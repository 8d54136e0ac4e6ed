package logstream

import (
	"testing"
	"testing/synctest"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func ingress(id string) *warrenv1.Node {
	return statetest.Node(id, func(n *warrenv1.Node) { n.Facts.IngressVersion = "1" })
}

func TestAccessLogsOfNodesMergedByTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, ingress("n1"), ingress("n2"), statetest.Node("n3"), statetest.Task("t1", "web", 1, "n3"),
			statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Spec.Routes = []*warrenv1.Route{{Host: "a.test"}} }))
		b.read(&warrenv1.StreamLogsRequest{
			Target: &warrenv1.StreamLogsRequest_Service{Service: "web"}, Access: true, Selection: &warrenv1.LogSelection{Follow: true},
		})
		first, second := <-b.opened, <-b.opened
		if first.node > second.node {
			first, second = second, first
		}
		if first.access != "web" || first.task != "" || first.node != "n1" || second.node != "n2" {
			t.Fatalf("got the streams %+v and %+v", first, second)
		}
		go first.caughtUp("1 a", "4 d")
		go second.caughtUp("2 b", "3 c")
		b.expect(":a", ":b", ":c", ":d")
		go second.send("5 e")
		b.expect(":e")

		statetest.Put(t, b.store, ingress("n3"))
		if third := <-b.opened; third.node != "n3" || third.access != "web" {
			t.Errorf("a new node with warren-ingress: got the stream %+v", third)
		}
		b.cancel()
		<-b.done
	})
}

func TestAccessLogWithoutIngress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, statetest.Node("n1"), statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Spec.Routes = []*warrenv1.Route{{Host: "a.test"}} }))
		b.read(&warrenv1.StreamLogsRequest{Target: &warrenv1.StreamLogsRequest_Service{Service: "web"}, Access: true})
		b.notice("no node with warren-ingress is up")
		b.ended(true)
	})
}
