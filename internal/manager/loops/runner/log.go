package runner

import (
	"context"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// logDecision logs how an applied decision has changed tasks, rollouts and nodes. It logs at the
// debug level. The log contains the reasons that are stored in these objects.
func logDecision(ctx context.Context, logger *slog.Logger, s state.Snapshot, p Proposal) {
	if !logger.Enabled(ctx, slog.LevelDebug) {
		return
	}
	for _, op := range p.Transaction.Message().GetOperations() {
		if t := op.GetCreate().GetTask(); t != nil {
			logger.DebugContext(ctx, "created a task", taskAttrs(s, t, "revision", t.GetRevision())...)
		}
		switch o := op.GetUpdate().GetKind().(type) {
		case *statev1.Object_Task:
			logTask(ctx, logger, s, s.Task(o.Task.GetMeta().GetId()), o.Task)
		case *statev1.Object_Service:
			if r := o.Service.GetRollout(); !proto.Equal(r, s.Service(o.Service.GetMeta().GetId()).GetRollout()) {
				logger.DebugContext(ctx, "updated a rollout", "service", o.Service.GetSpec().GetName(), "from", r.GetFrom(), "to", r.GetTo(),
					"state", r.GetState().String(), "weight", r.GetWeight(), "failed", r.GetFailed(), "why", r.GetMessage())
			}
		case *statev1.Object_Node:
			if is := o.Node.GetStatus(); is.GetState() != s.Node(o.Node.GetMeta().GetId()).GetStatus().GetState() {
				logger.DebugContext(ctx, "changed the state of a node", "node", o.Node.GetMeta().GetId(), "hostname", o.Node.GetFacts().GetHostname(),
					"state", is.GetState().String(), "why", is.GetMessage())
			}
		}
	}
}

// logTask logs how an update changed a task.
func logTask(ctx context.Context, logger *slog.Logger, s state.Snapshot, before, t *warrenv1.Task) {
	was, is := before.GetStatus(), t.GetStatus()
	switch {
	case t.GetNodeId() != before.GetNodeId():
		there, ofService := 0, 0
		for other := range s.TasksByNode(t.GetNodeId()) {
			if !lifecycle.Wanted(other) {
				continue
			}
			there++
			if other.GetServiceId() == t.GetServiceId() {
				ofService++
			}
		}
		logger.DebugContext(ctx, "assigned a task", taskAttrs(s, t, "of_its_service_there", ofService, "tasks_there", there, "note", is.GetMessage())...)
	case t.GetDesired() != before.GetDesired():
		logger.DebugContext(ctx, "changed the desired state of a task", taskAttrs(s, t, "desired", t.GetDesired().String(), "revision", t.GetRevision(), "state", was.GetState().String())...)
	case is.GetState() != was.GetState():
		logger.DebugContext(ctx, "changed the state of a task", taskAttrs(s, t, "state", is.GetState().String(), "why", is.GetError())...)
	case is.GetMessage() != was.GetMessage():
		logger.DebugContext(ctx, "left a task waiting", taskAttrs(s, t, "why", is.GetMessage())...)
	}
}

// taskAttrs returns the log attributes that identify a task, followed by the attributes in `more`.
func taskAttrs(s state.Snapshot, t *warrenv1.Task, more ...any) []any {
	keys := []any{"service", t.GetServiceName(), "task", lifecycle.Name(t, s.Hostname(t.GetNodeId())), "id", t.GetMeta().GetId()}
	if t.GetNodeId() != "" {
		keys = append(keys, "node", t.GetNodeId(), "hostname", s.Hostname(t.GetNodeId()))
	}
	return append(keys, more...)
}
