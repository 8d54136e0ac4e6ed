package ingresslink

import (
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestRequestCountsAreKeptDuringRollout(t *testing.T) {
	n := newNode(t, t.TempDir())
	shop := routed("shop")
	shop.Compared = &warrenv1.ComparedRollout{From: 1, To: 2}
	n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{shop}})
	n.services.SetComplete()
	c := attend(t, n.run(t))
	compared := c.update().GetServices()[0].GetCompared()
	for _, rollout := range []*warrenv1.ComparedRollout{{From: 1, To: 7}, compared} {
		counts := &warrenv1.RequestCounts{ServiceId: "shop", Rollout: rollout, Process: rollout.GetTo()}
		c.send(&warrenv1.AttendIngressRequest{Message: &warrenv1.AttendIngressRequest_Requests{Requests: counts}})
	}
	<-n.RequestsChanged()
	if got := n.TakeRequests(false); len(got) != 1 || got[0].GetProcess() != 2 {
		t.Errorf("got %v, want the counts of the current rollout", got)
	}
	if changed, all := n.TakeRequests(false), n.TakeRequests(true); len(changed) != 0 || len(all) != 1 {
		t.Errorf("got %v as changed, and %v for a new leader", changed, all)
	}
	n.services.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{routed("shop")}})
	c.update()
	if got := n.TakeRequests(true); len(got) != 0 {
		t.Errorf("after the rollout: got %v", got)
	}
}
