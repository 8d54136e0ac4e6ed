package liveness

import (
	"cmp"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The shortest and the longest time for which a task stays on a node whose containerd had failed before
// the task was created. No other node had room then, and its replacement would probably return.
const (
	shortestStay = 30 * time.Second
	longestStay  = 10 * time.Minute
)

// stuck reports whether a task cannot start, because containerd on its node does not answer. The agent
// cannot end such a task either. With all other faults, it rejects the tasks that it cannot start.
func stuck(s state.Snapshot, t *warrenv1.Task) bool {
	return lifecycle.Wanted(t) && !slot.Unassigned(t) && t.GetStatus().GetState() < warrenv1.TaskState_TASK_STATE_RUNNING &&
		specs.Fault(s.Node(t.GetNodeId()), specs.RuntimeFault) != nil
}

// moveStuck marks the stuck tasks of a ready node as lost, so that they are replaced on other nodes. It
// returns when to check the node again.
func moveStuck(s state.Snapshot, n *warrenv1.Node, transaction *state.Transaction, now time.Time) (wake time.Time) {
	fault := specs.Fault(n, specs.RuntimeFault)
	if fault == nil {
		return time.Time{}
	}
	why := &warrenv1.Reason{
		Code:    warrenv1.ReasonCode_REASON_CODE_RUNTIME_DOWN,
		Details: &warrenv1.Reason_Node{Node: &warrenv1.NodeReason{Node: cmp.Or(n.GetFacts().GetHostname(), n.GetMeta().GetId())}},
	}
	alternative := map[string]bool{} // by service
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		service := s.Service(t.GetServiceId())
		if !stuck(s, t) || !mayMove(s, service, t) {
			continue
		}
		if _, known := alternative[t.GetServiceId()]; !known {
			alternative[t.GetServiceId()] = hasWorkingNode(s, service)
		}
		switch at := moveTime(t, fault); {
		case !alternative[t.GetServiceId()]:
			wake = times.Earlier(wake, now.Add(shortestStay))
		case at.After(now):
			wake = times.Earlier(wake, at)
		case transaction.Len() >= state.MaxOperations:
			return now
		default:
			markLost(transaction, t, now, why)
		}
	}
	return wake
}

// mayMove reports whether a stuck task may be replaced on another node. Tasks of global services and
// tasks with data on the node may not. The program of a starting task may run already, so the task also
// stays if a second copy could do harm.
func mayMove(s state.Snapshot, service *warrenv1.Service, t *warrenv1.Task) bool {
	spec := service.GetSpec()
	replaces := spec.GetNodeLoss().GetAction() == warrenv1.NodeLossAction_NODE_LOSS_ACTION_REPLACE
	if service == nil || t.GetSlot() == 0 || slot.WaitsForNode(s, service) || replaces && specs.HasLocalVolumes(spec.GetTask()) {
		return false
	}
	return t.GetStatus().GetState() < warrenv1.TaskState_TASK_STATE_STARTING || !specs.IsJob(spec) && !slot.StopFirst(service)
}

// moveTime returns when a stuck task is replaced. A task that was created during the fault stays as long
// as the fault had lasted then. So the time between the attempts doubles.
func moveTime(t *warrenv1.Task, fault *warrenv1.NodeFault) time.Time {
	created := t.GetMeta().GetCreatedAt().AsTime()
	lasted := created.Sub(fault.GetSince().AsTime())
	if lasted < 0 {
		return time.Time{}
	}
	return created.Add(min(max(lasted, shortestStay), longestStay))
}

// hasWorkingNode reports whether a node with a working containerd accepts tasks of the service.
func hasWorkingNode(s state.Snapshot, service *warrenv1.Service) bool {
	rules, err := placement.Compile(service.GetSpec().GetPlacement())
	if err != nil {
		return false
	}
	for n := range s.Nodes() {
		if placement.Open(n) && specs.Fault(n, specs.RuntimeFault) == nil && rules.Admits(n) {
			return true
		}
	}
	return false
}
