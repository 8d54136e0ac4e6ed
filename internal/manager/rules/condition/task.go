package condition

import (
	"fmt"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ExplainTask explains why a task does not run, or why it is being stopped.
func (s Judge) ExplainTask(t *warrenv1.Task) *warrenv1.ExplainResponse {
	return &warrenv1.ExplainResponse{
		Object: warrenv1.EventObject_EVENT_OBJECT_TASK, Id: t.GetMeta().GetId(), Name: s.TaskName(t),
		Wanted: s.wantedOfTask(t), Actual: s.actualOfTask(t),
		Causes: s.taskCauses(t).listFor(s.Service(t.GetServiceId())),
	}
}

func (s Judge) wantedOfTask(t *warrenv1.Task) string {
	what := fmt.Sprintf("%s of %s, revision %d", t.GetServiceName(),
		texts.ShortDigests(s.Revision(t.GetServiceId(), t.GetRevision()).GetTask().GetContainer().GetImage()), t.GetRevision())
	switch t.GetDesired() {
	case warrenv1.DesiredState_DESIRED_STATE_RUNNING:
		return "running: " + what
	case warrenv1.DesiredState_DESIRED_STATE_REMOVE:
		return "to be stopped and deleted: " + what
	}
	return "to be stopped: " + what
}

func (s Judge) actualOfTask(t *warrenv1.Task) string {
	status := t.GetStatus()
	if slot.OnDownNode(s.Snapshot, t) {
		return "unknown, because node " + s.NodeName(t.GetNodeId()) + " is down"
	}
	text := texts.Enum(status.GetState())
	if t.GetNodeId() != "" {
		text += " on node " + s.NodeName(t.GetNodeId())
	}
	text += s.since(status.GetSince())
	if status.GetAttempt() > 1 {
		text += fmt.Sprintf(", attempt %d", status.GetAttempt())
	}
	if health := status.GetHealth().GetState(); health != warrenv1.HealthState_HEALTH_STATE_UNSPECIFIED && slot.Running(t) {
		text += ", health: " + texts.Enum(health)
	}
	switch closed := status.GetClosedPorts(); {
	case slot.Running(t) && !slot.Serving(t) && !specs.IsJob(s.Service(t.GetServiceId()).GetSpec()):
		text += ", takes no connections"
	case len(closed) > 0:
		text += ", does not listen on " + reason.JoinPorts(reason.PortNames(closed))
	}
	return text
}

// taskCauses returns why a task does not run, or why it is being stopped.
func (s Judge) taskCauses(t *warrenv1.Task) causes {
	var all causes
	add := func(c cause) {
		c.objects = nil // the cause concerns the explained task itself
		all.add(c)
	}
	c, wrong := s.diagnose(t)
	switch {
	case wrong && (lifecycle.Wanted(t) || lifecycle.Ended(t.GetStatus().GetState())):
		add(c)
	case !lifecycle.Wanted(t) && t.GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_COMPLETE:
		add(s.unwanted(t))
	}
	if c, slow := s.slowStop(t); slow {
		add(c)
	}
	if c, wrong := s.outputCause(t); wrong {
		add(c)
	}
	if c, down := s.runtimeDown(t); down && slot.Running(t) {
		add(c)
	}
	if lifecycle.Wanted(t) && t.GetDisplaced() {
		add(cause{rank: intended, key: "displaced", message: "is being moved to balance its service"})
	}
	if lifecycle.Wanted(t) {
		if service := s.Service(t.GetServiceId()); service != nil && service.GetRevision() != t.GetRevision() {
			s.rolloutCauses(&all, service, false)
		}
		in := slot.At(s.Snapshot, t.GetServiceId(), slot.KeyOf(t))
		switch next := successor(&in, t); {
		case next == nil:
			s.addFailedMove(&all, s.Service(t.GetServiceId()), &in)
		case slot.Unassigned(next):
			s.addStuckTask(&all, in.Live, next)
		}
	}
	return all
}

// unwanted returns why the managers stop a task.
func (s Judge) unwanted(t *warrenv1.Task) cause {
	c := cause{rank: intended, key: "unwanted"}
	service := s.Service(t.GetServiceId())
	n := s.Node(t.GetNodeId())
	in := slot.At(s.Snapshot, t.GetServiceId(), slot.KeyOf(t))
	switch {
	case service == nil || service.GetRemoving():
		c.message = "its service is removed"
	case mirroring.Released(s.Snapshot, t) != nil:
		c.message = "its mirrored volume switches to another node"
	case t.GetDisplaced():
		c.message = "was moved to balance its service"
	case specs.IsJob(service.GetSpec()) && t.GetRevision() == service.GetRevision() && specs.JobEnded(service):
		c.message = "its job has ended" + reasonSuffix(service.GetJob().GetMessage())
	case t.GetRevision() != service.GetRevision():
		c.message = fmt.Sprintf("its service is at revision %d now%s", service.GetRevision(), by(service.GetWrittenBy()))
	case n.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
		c.message = fmt.Sprintf("node %s is drained%s", s.NodeName(t.GetNodeId()), by(n.GetWrittenBy()))
	case t.GetDesired() == warrenv1.DesiredState_DESIRED_STATE_REMOVE && len(in.Live) == 0:
		c.message = "its service has fewer replicas now, or its placement does not allow the node any more"
	case len(in.Live) > 0:
		c.message = "another task replaces it"
	default:
		c.message = "the managers want it stopped"
	}
	if len(in.Live) > 0 && in.Live[0] != t {
		c.message += fmt.Sprintf("; it is replaced by task %s, %s on node %s", in.Live[0].GetMeta().GetId(),
			texts.Enum(in.Live[0].GetStatus().GetState()), s.NodeName(in.Live[0].GetNodeId()))
	}
	return c
}
