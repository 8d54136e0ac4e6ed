package admission

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestIngressNoticeIncludesNodesThatAreDown(t *testing.T) {
	ingress := func(n *warrenv1.Node) { n.Facts.IngressVersion = "1" }
	down := func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }
	s := statetest.New(t, statetest.Cluster(), statetest.Node("n1", ingress, down), statetest.Node("n2", ingress), statetest.Node("n3"))
	if got := IngressNotice(s.Snapshot()); !strings.HasSuffix(got, "`warrenctl node update --ingress n1 n2`") {
		t.Errorf("got %q, want a command for n1 and n2", got)
	}
}
