package explain

import (
	"cmp"
	"slices"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// entry is one line of a history, with its position among the other lines. The position can differ
// from the time: clocks of managers and nodes differ, but a program cannot end before it has
// started.
type entry struct {
	*warrenv1.Happening
	position time.Time
}

// step is a task's progress: the number of the attempt, and the stage in this attempt.
type step struct {
	attempt uint32
	stage   int
}

func (s step) compare(other step) int {
	return cmp.Or(cmp.Compare(s.attempt, other.attempt), cmp.Compare(s.stage, other.stage))
}

// stages orders the events of one attempt of a task. Events that are not in stages do not affect
// the order.
var stages = map[string]int{
	"created": 0, "waiting": 0, "assigned": 1, "restarted": 1, "preparing": 2, "starting": 3, "running": 4,
	"stopping": 7, "complete": 8, "failed": 8, "shutdown": 8, "rejected": 8,
}

// The stages of incidents. An incident happens after an attempt has started and before it ends, so
// these numbers are between the stages "running" (4) and "stopping" (7).
const (
	stageHealth = 5
	stageExit   = 6
)

func stepOf(i *warrenv1.Incident) step {
	if i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_EXIT || i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_REJECTED {
		return step{i.GetAttempt(), stageExit}
	}
	return step{i.GetAttempt(), stageHealth}
}

// mark is a step that a task has completed, and the position of the event that reports this.
type mark struct {
	step
	position time.Time
}

// setPositions gives each event a position in the history. The positions follow the order in which
// the events were written, and not their times, because the times may come from different clocks.
// It also records which steps the tasks have completed according to the events.
func (h *history) setPositions() {
	var last time.Time
	for _, e := range h.events {
		last = later(last.Add(1), e.GetTime().AsTime()) // each event has its own position
		h.positions = append(h.positions, last)
		stage, known := stages[e.GetAction()]
		if e.GetObject() == warrenv1.EventObject_EVENT_OBJECT_TASK && known {
			h.marks[e.GetObjectId()] = append(h.marks[e.GetObjectId()], mark{step{e.GetAttempt(), stage}, last})
		}
	}
}

// positionOf returns the position of a task's step in the history. The argument `at` is the time of
// the step by the node's clock, which may be wrong. If necessary, positionOf corrects this time:
// the position is after all events that must have happened before the step, and before all events
// that can only have happened after the step.
func (h *history) positionOf(task string, s step, at time.Time) time.Time {
	position := at
	for _, m := range slices.Backward(h.marks[task]) {
		if m.compare(s) > 0 && !position.Before(m.position) {
			position = m.position.Add(-1)
		}
	}
	for _, m := range h.marks[task] {
		if m.compare(s) < 0 && !position.After(m.position) {
			position = m.position.Add(1)
		}
	}
	return position
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
