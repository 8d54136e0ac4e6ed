package taskops

import (
	"context"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ExecHandler gives users access to running tasks. Each of its calls has a file of its own.
type ExecHandler struct {
	warrenv1connect.UnimplementedExecServiceHandler
	Store    *state.Store
	Exchange *relay.Exchange
}

// target returns the task that ref means: see FindServiceOrTask. If ref is the name of a slot, target
// prefers the slot's running task. If ref is the name of a service, target returns one of its
// running tasks, preferably one that receives connections.
func target(s state.Snapshot, ref string) (*warrenv1.Task, error) {
	service, t, err := requests.FindServiceOrTask(s, ref)
	if err != nil || t != nil && strings.HasPrefix(t.GetMeta().GetId(), ref) {
		return t, err
	}
	if t != nil {
		return runningInSlot(s, t), nil
	}
	var best *warrenv1.Task
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if !isRunning(t) || t.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING {
			continue
		}
		if best == nil || usefulness(s, t) > usefulness(s, best) {
			best = t
		}
	}
	if best == nil {
		return nil, refusal.NotPossible("service %s has no running task: `warrenctl why %s` shows the reason", ref, ref)
	}
	return best, nil
}

// usefulness orders the running tasks of a service. The higher the result, the better a user can enter t.
func usefulness(s state.Snapshot, t *warrenv1.Task) int {
	switch {
	case requests.NotReady(s.Node(t.GetNodeId())) != "" || checkRuntime(s, t) != nil:
		return 0
	case !t.GetStatus().GetServing():
		return 1
	}
	return 2
}

// checkRuntime returns an error if no program can start in a task, because containerd does not answer.
func checkRuntime(s state.Snapshot, t *warrenv1.Task) error {
	node := s.Node(t.GetNodeId())
	if specs.Fault(node, specs.RuntimeFault) == nil {
		return nil
	}
	return refusal.NotPossible("no program can start in task %s, because containerd on %s does not answer: "+
		"run `systemctl restart containerd` there, which stops no container", requests.TaskName(s, t), requests.NodeName(node))
}

// runningInSlot returns the newest running task in the slot of t, or t if none runs. During a
// rollout with the order start-first, the slot has a second task that may still be pulling its
// image.
func runningInSlot(s state.Snapshot, t *warrenv1.Task) *warrenv1.Task {
	best := t
	for other := range s.TasksBySlot(t.GetServiceId(), t.GetSlot()) {
		if !isRunning(other) || t.GetSlot() == 0 && other.GetNodeId() != t.GetNodeId() { // slot 0: a global service
			continue
		}
		if !isRunning(best) || requests.CompareAge(best, other) < 0 {
			best = other
		}
	}
	return best
}

func isRunning(t *warrenv1.Task) bool {
	return t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_RUNNING
}

// open opens a stream to the agent of a task's node.
func (h *ExecHandler) open(ctx context.Context, t *warrenv1.Task, ask *warrenv1.OpenStream) (*relay.Stream, error) {
	s := h.Store.Snapshot()
	if err := requests.CheckEntry(ctx, s, t, ask); err != nil {
		return nil, err
	}
	if t.GetNodeId() == "" {
		name := requests.TaskName(s, t)
		return nil, refusal.NotPossible("task %s does not run yet, because it has no node: `warrenctl why task %[1]s` shows the reason", name)
	}
	if start := ask.GetExec().GetStart(); start.GetDebugImage() != "" {
		image, err := requests.DebugImage(ctx, s, t, start.GetDebugImage())
		if err != nil {
			return nil, err
		}
		start.DebugImage = image
	}
	node := s.Node(t.GetNodeId())
	if problem := requests.NotReady(node); problem != "" {
		return nil, refusal.Errorf(refusal.Away, "the task runs on %s, which cannot be reached now: %s", requests.NodeName(node), problem)
	}
	if err := checkRuntime(s, t); err != nil && ask.GetExec() != nil {
		return nil, err
	}
	if !slices.Contains(node.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_EXEC) {
		return nil, refusal.NotPossible("the agent of %s is too old to give access to its tasks: upgrade it", requests.NodeName(node))
	}
	stream, err := h.Exchange.Open(ctx, t.GetNodeId(), ask)
	if err != nil {
		return nil, requests.StreamError(ctx, h.Store, t.GetNodeId(), err, requests.ConnectionEnded)
	}
	return stream, nil
}
