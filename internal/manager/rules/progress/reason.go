package progress

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxQuoteBytes limits the line of output that an explanation quotes.
const maxQuoteBytes = 200

// explanation is one reason why a service has not converged.
type explanation struct {
	text string
	task string // the task's id; empty if the explanation concerns the rollout
	at   *timestamppb.Timestamp
	// status is the task's status if the text comes from it, or else nil.
	status *warrenv1.TaskStatus
}

// latestExplanation returns the latest explanation for a slot that is not as desired. The result is
// empty if all slots are as desired, or if no reason is known.
func latestExplanation(service *warrenv1.Service, slots []slot.Slot, wanted demand, m *mover) explanation {
	var latest explanation
	for i := range slots {
		if !wanted.includes(&slots[i]) || satisfied(service, &slots[i], m) {
			continue
		}
		for _, e := range explanations(service, &slots[i], m) {
			if e.text != "" && (latest.text == "" || compareTime(e.at, latest.at) > 0) {
				latest = e
			}
		}
	}
	return latest
}

// rolloutExplanation returns the message of the rollout to the current revision, if this rollout is
// not complete. For example, the message says why the rollout is paused.
func rolloutExplanation(service *warrenv1.Service) explanation {
	r := service.GetRollout()
	if rolledOut(service) || r.GetTo() != service.GetRevision() {
		return explanation{}
	}
	return explanation{text: r.GetMessage(), at: r.GetSince()}
}

// explain stores an explanation in a service's progress.
func explain(p *warrenv1.ServiceProgress, service *warrenv1.Service, e explanation) {
	p.Reason, p.ReasonTaskId, p.ReasonAt = e.text, e.task, e.at
	switch {
	case e.status != nil:
		p.ReasonDetails = reason.Of(e.status)
	case e.text != "" && e.task == "":
		p.ReasonDetails = reason.OfRollout(service.GetRollout())
	}
}

// explainClosedPorts names the ports of a converged service on which none of its tasks listens. A
// service converges without them, because some programs open ports only on demand.
func explainClosedPorts(p *warrenv1.ServiceProgress, service *warrenv1.Service, slots []slot.Slot) {
	var closed []string
	var latest *warrenv1.Task // the task that has started last
	for i := range slots {
		for _, t := range slots[i].Live {
			ports := t.GetStatus().GetClosedPorts()
			switch {
			case !slot.Running(t) || kept(service, t):
				continue
			case len(ports) == 0:
				return
			case latest == nil:
				closed, latest = reason.PortNames(ports), t
				continue
			}
			names := reason.PortNames(ports)
			closed = slices.DeleteFunc(closed, func(port string) bool { return !slices.Contains(names, port) })
			if compareTime(t.GetStatus().GetStartedAt(), latest.GetStatus().GetStartedAt()) > 0 {
				latest = t
			}
		}
	}
	if len(closed) == 0 {
		return
	}
	p.ReasonDetails = &warrenv1.Reason{
		Code:    warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING,
		Details: &warrenv1.Reason_Listening{Listening: &warrenv1.ListeningReason{Ports: closed}},
	}
	p.Reason, p.ReasonTaskId, p.ReasonAt = reason.Text(p.ReasonDetails), latest.GetMeta().GetId(), latest.GetStatus().GetStartedAt()
}

// satisfied reports whether a slot has a task that matches the spec. For a job, it reports whether
// the slot has a task that has completed. If so, earlier problems of the slot no longer matter.
func satisfied(service *warrenv1.Service, s *slot.Slot, m *mover) bool {
	if specs.IsJob(service.GetSpec()) && succeeded(service, s) {
		return true
	}
	for _, t := range s.Live {
		if slot.Serving(t) && t.GetRevision() == service.GetRevision() && m.moveReason(t) == "" {
			return true
		}
	}
	return false
}

// explanations lists the known problems of a slot, the most important first. They come from tasks
// that are starting or must move, and from the task that ended last if it is of the current
// revision.
func explanations(service *warrenv1.Service, s *slot.Slot, m *mover) []explanation {
	var found []explanation
	for _, t := range s.Live {
		id, status := t.GetMeta().GetId(), t.GetStatus()
		switch {
		case !slot.Running(t):
			found = append(found,
				explanation{failure(status), id, status.GetSince(), status},
				explanation{status.GetMessage(), id, status.GetSince(), status})
		// Tasks of older revisions will be replaced, unless they wait for their node.
		case !slot.Serving(t) && (t.GetRevision() == service.GetRevision() || status.GetReason().GetNode().GetWaits()):
			found = append(found, explanation{notServing(service, status), id, status.GetSince(), status})
		case !kept(service, t) && len(s.Live) == 1: // if there is a second task, it explains more than the old one
			found = append(found, explanation{m.moveReason(t), id, status.GetSince(), nil})
		}
	}
	if len(s.Ended) > 0 && s.Ended[0].GetRevision() == service.GetRevision() && !overtaken(s) {
		id, status := s.Ended[0].GetMeta().GetId(), s.Ended[0].GetStatus()
		found = append(found, explanation{ending(status), id, status.GetSince(), status})
	}
	return found
}

// overtaken reports whether the end of a slot's last task no longer explains anything: a later task
// serves, or the task was lost with its node and its replacement has another node.
func overtaken(s *slot.Slot) bool {
	lost := s.Ended[0].GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_LOST
	return slices.ContainsFunc(s.Live, func(t *warrenv1.Task) bool {
		return compareAge(s.Ended[0], t) < 0 && (slot.Serving(t) || lost && !slot.Unassigned(t))
	})
}

// notServing returns a text that says why a running task receives no connections.
func notServing(service *warrenv1.Service, status *warrenv1.TaskStatus) string {
	if h := status.GetHealth(); h.GetState() == warrenv1.HealthState_HEALTH_STATE_UNHEALTHY {
		if line := lastLine(h.GetOutput()); line != "" {
			return "is unhealthy: " + line
		}
		return cmp.Or(status.GetMessage(), "is unhealthy")
	}
	if specs.IsJob(service.GetSpec()) { // a job needs no connections
		return status.GetMessage()
	}
	return cmp.Or(status.GetMessage(), "runs, but does not take connections yet")
}

// ending returns a text that says why a task ended. The text is empty if the task was stopped on
// purpose.
func ending(status *warrenv1.TaskStatus) string {
	switch status.GetState() {
	case warrenv1.TaskState_TASK_STATE_SHUTDOWN:
		return ""
	case warrenv1.TaskState_TASK_STATE_COMPLETE:
		return "its program ended by itself with exit code 0"
	case warrenv1.TaskState_TASK_STATE_LOST:
		return cmp.Or(failure(status), "its node is gone")
	}
	return failure(status)
}

// failure returns a task's last error and the last line that its program printed.
func failure(status *warrenv1.TaskStatus) string {
	text := status.GetError()
	if text == "" {
		return ""
	}
	if line := lastLine(status.GetExit().GetLastOutput()); line != "" && !strings.Contains(text, line) {
		text += ": " + line
	}
	return text
}

func lastLine(output string) string {
	output = strings.TrimRight(output, "\r\n\t ")
	line := strings.TrimSpace(output[strings.LastIndexByte(output, '\n')+1:])
	if len(line) > maxQuoteBytes {
		line = strings.ToValidUTF8(line[:maxQuoteBytes], "") + "…"
	}
	return line
}
