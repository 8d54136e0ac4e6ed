package events

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// withDetails adds the details of the changed object to those events that are about this object. s
// is the state after the change. The details share their labels with the state.
func withDetails(s state.Snapshot, c state.Change, events []*warrenv1.Event) []*warrenv1.Event {
	object := cmp.Or(c.After, c.Before)
	first := true
	for _, e := range events {
		if e.GetObjectId() != object.GetMeta().GetId() {
			continue
		}
		d := &warrenv1.EventDetails{CreatedAt: object.GetMeta().GetCreatedAt()}
		switch o := object.(type) {
		case *warrenv1.Service:
			d.Labels = o.GetSpec().GetLabels()
		case *warrenv1.Network:
			d.Labels = o.GetSpec().GetLabels()
		case *warrenv1.Task:
			container := s.Revision(o.GetServiceId(), o.GetRevision()).GetTask().GetContainer()
			d.Labels = s.Service(o.GetServiceId()).GetSpec().GetLabels()
			d.Slot, d.Image, d.ContainerLabels = o.GetSlot(), container.GetImage(), container.GetLabels()
			if before, _ := c.Before.(*warrenv1.Task); first {
				d.Ended = endedAttempts(before.GetStatus(), o.GetStatus())
			}
		}
		e.Details, first = d, false
	}
	return events
}

// endedAttempts returns the attempts whose program has ended between two statuses of a task. There
// can be several, because an agent reports only the newest status.
func endedAttempts(was, now *warrenv1.TaskStatus) (ended []*warrenv1.EndedAttempt) {
	last := now.GetExit()
	if last == nil || proto.Equal(last.GetAt(), was.GetExit().GetAt()) {
		return nil
	}
	started := now.GetStartedAt()
	for _, i := range now.GetIncidents() {
		switch {
		case i.GetKind() != warrenv1.IncidentKind_INCIDENT_KIND_EXIT, i.GetAttempt() < was.GetAttempt():
		case i.GetStartedAt() == nil: // a step of pre_start has failed
			if proto.Equal(i.GetAt(), last.GetAt()) {
				last = nil
			}
		case proto.Equal(i.GetAt(), last.GetAt()):
			started = i.GetStartedAt()
		default:
			ended = append(ended, &warrenv1.EndedAttempt{
				At: i.GetAt(), StartedAt: i.GetStartedAt(), Code: i.GetReason().GetExit().GetCode(),
				OomKilled: i.GetReason().GetCode() == warrenv1.ReasonCode_REASON_CODE_OUT_OF_MEMORY,
			})
		}
	}
	if last != nil { // it has no incident if the agent has stopped the program
		ended = append(ended, &warrenv1.EndedAttempt{
			At: last.GetAt(), StartedAt: started, Code: last.GetCode(), OomKilled: last.GetOomKilled(),
		})
	}
	if len(ended) > 0 && was.GetState() >= warrenv1.TaskState_TASK_STATE_RUNNING {
		ended[0].StartedAt = nil
	}
	return ended
}
