package liveness

import (
	"time"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// waits reports whether t waits for its node n, instead of being marked as lost. A task can wait
// only while n is down, and only if its service is configured to wait (--on-node-loss) or keeps
// data on the node. waitEnd returns the end of the wait. A task that should stop does not wait. A
// pending task does not wait either, because its node has not received it yet.
func waits(s state.Snapshot, service *warrenv1.Service, n *warrenv1.Node, t *warrenv1.Task) bool {
	return service != nil && !service.GetRemoving() && n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN &&
		lifecycle.Wanted(t) && t.GetStatus().GetState() > warrenv1.TaskState_TASK_STATE_PENDING &&
		slot.WaitsForNode(s, service)
}

// waitEnd returns the time until which the tasks of a service wait for a node that is down since
// downSince. The zero time means that they wait without limit.
func waitEnd(service *warrenv1.Service, downSince time.Time) time.Time {
	wait := service.GetSpec().GetNodeLoss().GetWait().AsDuration()
	if wait <= 0 {
		return time.Time{}
	}
	return downSince.Add(wait)
}
