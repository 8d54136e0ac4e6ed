package liveness

import (
	"time"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// withdrawAll marks the tasks of a machine that shuts down as not serving, so that they get no new
// connections while the node has time to return. Its agent has stopped, and cannot report this. The
// result is `now` if one transaction cannot contain all tasks, and otherwise the zero time.
func withdrawAll(s state.Snapshot, n *warrenv1.Node, transaction *state.Transaction, now time.Time) (wake time.Time) {
	if !n.GetStatus().GetShuttingDown() {
		return time.Time{}
	}
	why := &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NODE_DOWN, Details: &warrenv1.Reason_Node{
		Node: &warrenv1.NodeReason{Node: s.Hostname(n.GetMeta().GetId()), DownSince: n.GetStatus().GetSince()},
	}}
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		if transaction.Len() >= state.MaxOperations {
			return now
		}
		if slot.Serving(t) {
			markWaiting(transaction, t, why)
		}
	}
	return time.Time{}
}
