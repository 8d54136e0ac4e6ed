package requests

import (
	"cmp"
	"strings"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// NodeName returns the name of a node in texts for users.
func NodeName(n *warrenv1.Node) string {
	return "node " + cmp.Or(n.GetFacts().GetHostname(), n.GetMeta().GetId())
}

// NotReady returns why a node cannot answer requests now, or "" if it can.
func NotReady(node *warrenv1.Node) string {
	if now := node.GetStatus().GetState(); now != warrenv1.NodeState_NODE_STATE_READY {
		return "the node is " + texts.Enum(now)
	}
	return ""
}

// Revision identifies a revision of a service.
type Revision struct {
	Service string
	Number  uint64
}

// TaskName returns the name of a task for users, such as web.1.
func TaskName(s state.Snapshot, t *warrenv1.Task) string {
	return lifecycle.Name(t, s.Hostname(t.GetNodeId()))
}

// CompareAge orders tasks by their time of creation, the oldest first.
func CompareAge(a, b *warrenv1.Task) int {
	return cmp.Or(
		a.GetMeta().GetCreatedAt().AsTime().Compare(b.GetMeta().GetCreatedAt().AsTime()),
		strings.Compare(a.GetMeta().GetId(), b.GetMeta().GetId()),
	)
}
