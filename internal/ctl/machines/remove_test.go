package machines

import (
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestLastIngressNode(t *testing.T) {
	a := &warrenv1.Node{Facts: &warrenv1.NodeFacts{IngressVersion: "v1.0.0"}}
	b := &warrenv1.Node{Facts: &warrenv1.NodeFacts{IngressVersion: "v1.0.0"}}
	plain := &warrenv1.Node{}
	all := []*warrenv1.NodeEntry{{Node: a}, {Node: b}, {Node: plain}}
	if lastIngress([]*warrenv1.Node{a}, all) || lastIngress([]*warrenv1.Node{plain}, all[2:]) || !lastIngress([]*warrenv1.Node{a, b}, all) {
		t.Error("only the removal of both ingress nodes needs a warning")
	}
}
