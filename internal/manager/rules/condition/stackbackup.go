package condition

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// retryPeriod is how soon the next run must follow a single failed backup, so that nobody gets an alert.
	retryPeriod = 15 * time.Minute
	// hangTime is how long a backup may keep later runs from starting, until it counts as failed.
	hangTime = time.Hour
)

// BackupAge describes the last good backup of a stack. It returns "" if the stack has no schedule for backups.
func (s Judge) BackupAge(stack string) string {
	schedules, text := stackdata.Schedules(s.Snapshot, stack), "no good backup yet"
	if len(schedules) == 0 {
		return ""
	}
	if at := stackdata.LastBackup(s.Snapshot, stack).GetAt(); at != nil {
		text = fmt.Sprintf("last good backup %s ago, at %s", texts.Age(s.now.Sub(at.AsTime())), s.Time(at))
	}
	if !slices.ContainsFunc(schedules, func(schedule *warrenv1.Schedule) bool { return !schedule.GetSpec().GetPaused() }) {
		text += "; its schedule is paused"
	}
	return text + texts.WithPrefix("; ", s.RehearsalAge(stack))
}

// stackBackupCauses returns at most one cause: why a schedule does not back up its stack. The key is "failed"
// if this needs a person. That depends only on the runs, and not on the clock, so an alert lasts until the
// next success.
func (s Judge) stackBackupCauses(schedule *warrenv1.Schedule) causes {
	var running, failed, success *warrenv1.ScheduleRun
	var blocked time.Time // when the last run was skipped because another had not ended
	failures := 0
	for _, run := range schedule.GetRuns() {
		switch run.GetState() {
		case runRunning:
			running = run
		case runFailed:
			failed, failures = run, failures+1
		case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE:
			success, failed, failures = run, nil, 0
		case runSkipped:
			if blocked = run.GetEndedAt().AsTime(); run.GetStartedAt() != nil { // the stack did not exist
				failed, failures = nil, 0
			}
		}
	}
	stack := schedule.GetSpec().GetStackBackup().GetStack()
	command := "warrenctl stack backup " + stack
	if len(stackdata.Schedules(s.Snapshot, stack)) > 1 {
		command += " --name " + schedule.GetMeta().GetId()
	}
	c := cause{rank: programExit, key: "failed", remedy: "correct the cause, and make a backup: `" + command + "`"}
	switch {
	case running != nil && blocked.Sub(running.GetStartedAt().AsTime()) >= hangTime:
		c.message = fmt.Sprintf("run %d has not ended%s%s", running.GetNumber(), s.since(running.GetStartedAt()), reasonSuffix(running.GetMessage()))
		c.remedy, c.at = "see its progress: `"+command+"`", running.GetStartedAt().AsTime().UnixNano()
	case failed != nil:
		c.message = fmt.Sprintf("run %d failed%s", failed.GetNumber(), reasonSuffix(failed.GetMessage()))
		if schedule.GetSpec().GetStackBackup().GetBackup().GetS3() != nil {
			c.remedy += "; its flag --s3-credentials-file replaces wrong keys"
		}
		c.at = cmp.Or(success, failed).GetEndedAt().AsTime().UnixNano()
		if failures == 1 && success != nil && isRetriedSoon(schedule.GetSpec(), failed) {
			c.key = "failed once"
		}
	case running.GetMessage() != "":
		c = cause{rank: inProgress, message: fmt.Sprintf("run %d is %s", running.GetNumber(), running.GetMessage())}
	default:
		return nil
	}
	last := "no good backup of stack " + stack + " yet"
	if success != nil {
		last = "the last good backup of stack " + stack + " is from " + s.Time(success.GetStartedAt())
	}
	c.message = last + "; " + c.message
	return causes{c}
}

func isRetriedSoon(spec *warrenv1.ScheduleSpec, run *warrenv1.ScheduleRun) bool {
	due, err := cron.Parse(spec.GetCron(), spec.GetTimezone())
	return err == nil && due.Next(run.GetDueAt().AsTime(), run.GetEndedAt().AsTime()).Sub(run.GetStartedAt().AsTime()) <= retryPeriod
}

// backupNotes returns the problems of a stack's backups that do not degrade the stack.
func (s Judge) backupNotes(stack string) (notes causes) {
	for _, schedule := range stackdata.Schedules(s.Snapshot, stack) {
		if _, degrades := s.failedRun(schedule); !degrades {
			notes = append(notes, s.stackBackupCauses(schedule)...)
		}
	}
	return append(notes, s.rehearsalCauses(stackdata.Rehearsals(s.Snapshot, stack))...)
}
