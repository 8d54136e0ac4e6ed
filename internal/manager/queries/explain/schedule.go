package explain

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// runActions contains the actions of events about runs. The history lists the runs that the state
// contains instead, because a manager remembers only the latest events.
var runActions = map[string]bool{"started": true, "complete": true, "failed": true, "skipped": true, "stopped": true}

// scheduleHistory returns what happened to a schedule, and its runs.
func (s sources) scheduleHistory(schedule *warrenv1.Schedule) []*warrenv1.Happening {
	const object = warrenv1.EventObject_EVENT_OBJECT_SCHEDULE
	h, name := s.history(), schedule.GetMeta().GetId()
	created := schedule.GetMeta().GetCreatedAt()
	h.addEvents(func(e *warrenv1.Event) bool {
		return e.GetObject() == object && e.GetObjectId() == name && !runActions[e.GetAction()] && !e.GetTime().AsTime().Before(created.AsTime())
	})
	if !h.seen[name+" created"] {
		h.add(created, object, name, "", "schedule %s created", name)
	}
	for _, run := range schedule.GetRuns() {
		add := func(at *timestamppb.Timestamp, by, what string) {
			h.add(at, object, name, by, "run %d %s", run.GetNumber(), what)
		}
		add(run.GetStartedAt(), run.GetBy(), "started"+reasonSuffix(run.GetServiceName()))
		if run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING {
			add(run.GetEndedAt(), "", texts.Enum(run.GetState())+reasonSuffix(oneLine(cmp.Or(run.GetMessage(), run.GetFile()))))
		}
	}
	return h.list()
}
