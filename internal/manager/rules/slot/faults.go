package slot

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// WritesToNode reports whether a task with the template `spec`, in the slot and on the node of t, writes
// to a named volume whose data is on this node.
func WritesToNode(s state.Snapshot, t *warrenv1.Task, spec *warrenv1.TaskSpec) bool {
	volumes := Volumes(s, t, spec)
	for m := range specs.WrittenMounts(spec) {
		if v := volumes[m.GetSource()]; v != nil && s.VolumeCopy(v.GetMeta().GetId(), t.GetNodeId()) != nil {
			return true
		}
	}
	return false
}

// RestartFault returns the fault of a node because of which an update must not stop the serving task t,
// or nil. With stop-first order, the slot would have no working task until the fault ends:
//   - If containerd does not answer, the old task loses its connections, but never ends.
//   - If a disk is full, a new task that must run on the same node fails, and so does the rollback.
func RestartFault(s state.Snapshot, service *warrenv1.Service, t *warrenv1.Task) *warrenv1.NodeFault {
	n := s.Node(t.GetNodeId())
	faults, next := n.GetStatus().GetFaults(), service.GetSpec().GetTask()
	if len(faults) == 0 || !Serving(t) || !StopFirst(service) || rolloutpolicy.SideBySide(service) || Silent(n) ||
		service.GetOrders().GetOverrides().GetUnavailable() {
		return nil
	}
	needsDisk := func(fs *warrenv1.NodeFileSystem) bool {
		return WritesToNode(s, t, next) || !specs.HasOnlyVolumes(fs) && !canMove(s, service, t)
	}
	i := slices.IndexFunc(faults, func(f *warrenv1.NodeFault) bool {
		fs := specs.FileSystemOf(n, f)
		return f.GetKind() == specs.RuntimeFault || specs.RefusesWrites(f, fs) && needsDisk(fs)
	})
	if i < 0 {
		return nil
	}
	return faults[i]
}

// canMove reports whether the placement of a service allows another node for the slot of t, which accepts
// tasks and has no fault.
func canMove(s state.Snapshot, service *warrenv1.Service, t *warrenv1.Task) bool {
	rules, err := placement.Compile(service.GetSpec().GetPlacement())
	if err != nil || t.GetSlot() == 0 {
		return false
	}
	for n := range s.Nodes() {
		if placement.Open(n) && len(n.GetStatus().GetFaults()) == 0 && rules.Admits(n) {
			return true
		}
	}
	return false
}

// WaitsForFault returns a task of an old revision that has a RestartFault, and this fault. Both are nil
// if there is no such task.
func WaitsForFault(s state.Snapshot, service *warrenv1.Service) (*warrenv1.Task, *warrenv1.NodeFault) {
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if lifecycle.Wanted(t) && t.GetRevision() != service.GetRevision() {
			if f := RestartFault(s, service, t); f != nil {
				return t, f
			}
		}
	}
	return nil, nil
}

// FaultReason returns the reason of a rollout that waits because the task t has the RestartFault f. The
// reason has only a text, because clients of earlier versions show the text of a code that they do not know
// only if it has no details.
func FaultReason(s state.Snapshot, t *warrenv1.Task, f *warrenv1.NodeFault) *warrenv1.Reason {
	node := s.Hostname(t.GetNodeId())
	return &warrenv1.Reason{
		Code: warrenv1.ReasonCode_REASON_CODE_ROLLOUT_NODE_FAULT,
		Text: reason.Clip("does not stop " + lifecycle.Name(t, node) + ", because a new task could not start on node " +
			node + ": " + reason.Fault(f, specs.FileSystemOf(s.Node(t.GetNodeId()), f))),
	}
}
