package events

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// schedule adds the events of a schedule and of its runs.
func (w *recorder) schedule(before, s *warrenv1.Schedule, removed bool) {
	name := s.GetMeta().GetId()
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_SCHEDULE, "schedule", name, name)
	if removed {
		add("removed", "removed")
		return
	}
	if !proto.Equal(before.GetSpec(), s.GetSpec()) {
		if specs.LostCopy(s) == "" {
			w.by = cmp.Or(w.by, s.GetWrittenBy())
		}
		switch was, is := before.GetSpec().GetPaused(), s.GetSpec().GetPaused(); {
		case before == nil:
			add("created", "created: %s%s", s.GetSpec().GetCron(), inZone(s.GetSpec().GetTimezone()))
		case is && !was:
			add("paused", "is paused%s", because(specs.LostCopy(s)))
		case was && !is:
			add("updated", "is no longer paused")
		default:
			add("updated", "updated")
		}
	}
	earlier := map[uint64]*warrenv1.ScheduleRun{}
	for _, run := range before.GetRuns() {
		earlier[run.GetNumber()] = run
	}
	for _, run := range s.GetRuns() {
		was, known := earlier[run.GetNumber()]
		w.by = ""
		if known && was.GetState() == run.GetState() {
			if specs.BackupOf(s.GetSpec()) != nil && was.GetMessage() == "" && run.GetMessage() != "" {
				add("delayed", "delays run %d%s", run.GetNumber(), because(run.GetMessage()))
			}
			continue
		}
		if !known {
			w.by = run.GetBy()
		}
		w.run(add, run, known)
	}
}

// run adds the events of a run that has a new state. `known` is set if the run has started earlier.
func (w *recorder) run(add func(action, format string, args ...any), run *warrenv1.ScheduleRun, known bool) {
	number, why := run.GetNumber(), because(run.GetMessage())
	if !known && run.GetStartedAt() != nil {
		add("started", "started run %d%s", number, because(run.GetServiceName()))
	}
	switch run.GetState() {
	case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE:
		add("complete", "completed run %d%s", number, because(run.GetFile()))
	case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED:
		add("failed", "failed in run %d%s", number, why)
	case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED:
		add("skipped", "skipped run %d%s", number, why)
	case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED:
		add("stopped", "stopped run %d%s", number, why)
	}
}

func inZone(timezone string) string {
	if timezone == "" {
		return ""
	}
	return " in " + timezone
}
