package condition

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	runRunning = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING
	runFailed  = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED
	runSkipped = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED
)

// ExplainSchedule explains why the last runs of a schedule have failed or did not start.
func (s Judge) ExplainSchedule(schedule *warrenv1.Schedule) *warrenv1.ExplainResponse {
	name := schedule.GetMeta().GetId()
	return &warrenv1.ExplainResponse{
		Object: warrenv1.EventObject_EVENT_OBJECT_SCHEDULE, Id: name, Name: name,
		Wanted: s.wantedOfSchedule(schedule), Actual: s.actualOfSchedule(schedule),
		Causes: s.scheduleCauses(schedule).list(),
	}
}

func (s Judge) wantedOfSchedule(schedule *warrenv1.Schedule) string {
	spec, action := schedule.GetSpec(), "back up the cluster"
	switch {
	case spec.GetJob() != nil:
		action = "run " + texts.ShortDigests(spec.GetJob().GetTask().GetContainer().GetImage())
	case spec.GetVolumeBackup() != nil:
		action = "back up volume " + spec.GetVolumeBackup().GetVolume()
	case spec.GetRehearsal() != nil:
		action = "rehearse the backups of stack " + spec.GetRehearsal().GetStack()
	case spec.GetStackBackup() != nil:
		action = "back up stack " + spec.GetStackBackup().GetStack()
	}
	switch {
	case specs.LostCopy(schedule) != "":
		return action + ": paused"
	case spec.GetPaused():
		return "paused" + by(schedule.GetWrittenBy())
	case schedule.GetNextAt() == nil:
		return fmt.Sprintf("%s: %s", action, spec.GetCron())
	}
	return fmt.Sprintf("%s: %s %s, next at %s", action, spec.GetCron(), cmp.Or(spec.GetTimezone(), "UTC"), s.Time(schedule.GetNextAt()))
}

func (s Judge) actualOfSchedule(schedule *warrenv1.Schedule) string {
	runs := schedule.GetRuns()
	if len(runs) == 0 {
		return "no run yet"
	}
	last := runs[len(runs)-1]
	text := fmt.Sprintf("run %d %s%s", last.GetNumber(), texts.Enum(last.GetState()), s.since(last.GetStartedAt()))
	if !isRunning(last) {
		text = fmt.Sprintf("run %d %s at %s", last.GetNumber(), texts.Enum(last.GetState()), s.Time(last.GetEndedAt()))
	}
	return text
}

func isRunning(run *warrenv1.ScheduleRun) bool { return run.GetState() == runRunning }

// scheduleCauses returns the problems of a schedule's last runs.
func (s Judge) scheduleCauses(schedule *warrenv1.Schedule) causes {
	var all causes
	name := schedule.GetMeta().GetId()
	if _, err := cron.Parse(schedule.GetSpec().GetCron(), schedule.GetSpec().GetTimezone()); err != nil {
		all.add(cause{rank: intended, key: "cron", message: "no run can start: " + err.Error()})
	}
	if schedule.GetSpec().GetStackBackup() != nil {
		return append(all, s.stackBackupCauses(schedule)...)
	}
	if schedule.GetSpec().GetRehearsal() != nil {
		return append(all, s.rehearsalCauses(schedule)...)
	}
	if lost := specs.LostCopy(schedule); lost != "" {
		v := schedule.GetSpec().GetVolumeBackup()
		all.add(cause{
			rank: intended, key: "lost copy", message: "paused, so that the good backups are kept: " + lost,
			remedy: fmt.Sprintf("restore the last backup, which also resumes the schedule: `warrenctl volume restore %s --latest --replace --stop`; "+
				"or accept the loss: `warrenctl schedule resume %s`", v.GetVolume(), name),
		})
	}
	for _, run := range schedule.GetRuns() {
		if service := s.Service(run.GetServiceId()); isRunning(run) && service != nil {
			all = append(all, s.serviceCauses(service, progress.Summary(s.Snapshot, service))...)
		}
	}
	failures, last := 0, (*warrenv1.ScheduleRun)(nil)
	for _, run := range slices.Backward(schedule.GetRuns()) {
		if run.GetState() == runFailed {
			failures++
			last = cmp.Or(last, run)
		} else if run.GetState() == warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE {
			break
		}
	}
	if last != nil {
		message := fmt.Sprintf("run %d failed at %s%s", last.GetNumber(), s.Time(last.GetEndedAt()), reasonSuffix(bounded(last.GetMessage())))
		if failures > 1 {
			message += fmt.Sprintf("; %d runs have failed since the last success", failures)
		}
		remedy := fmt.Sprintf("correct the cause, and run it again: `warrenctl schedule run %s`", name)
		if s.Service(last.GetServiceId()) != nil {
			remedy = fmt.Sprintf("see what happened: `warrenctl why %s` and `warrenctl job logs %[1]s`; then run it again: `warrenctl schedule run %s`", last.GetServiceName(), name)
		}
		all.add(cause{rank: programExit, key: "failed", message: message, remedy: remedy, at: last.GetEndedAt().AsTime().UnixNano()})
	}
	if runs := schedule.GetRuns(); len(runs) > 0 && runs[len(runs)-1].GetState() == runSkipped {
		run := runs[len(runs)-1]
		all.add(cause{
			rank: inProgress, key: "skipped", message: fmt.Sprintf("run %d was skipped at %s%s", run.GetNumber(), s.Time(run.GetEndedAt()), reasonSuffix(run.GetMessage())),
			remedy: fmt.Sprintf("run it now: `warrenctl schedule run %s`; `warrenctl schedule update %[1]s` has the settings --overlap and --missed", name),
		})
	}
	return all
}
