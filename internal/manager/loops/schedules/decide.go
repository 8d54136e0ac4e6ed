package schedules

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// history is the number of ended runs that a schedule keeps.
	history = 20
	// tolerance is how late a run may start without counting as missed. The managers need up to
	// some seconds to elect a new leader.
	tolerance = time.Minute
	// longestSleep limits the time until the next decision. If the machine's clock is set, timers
	// do not notice this. So the loop looks at the clock every minute, like cron.
	longestSleep = time.Minute
	// maxMessage limits the length of a run's message, in bytes.
	maxMessage = 1000

	running = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING
	failed  = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED
	skipped = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED
	stopped = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED
)

// decision collects the writes for one schedule.
type decision struct {
	s           state.Snapshot
	now         time.Time
	newID       func() string
	transaction *state.Transaction
	schedule    *warrenv1.Schedule // a copy, with the changes so far
}

// decide returns the writes that start the runs of a schedule and record their results. It also
// returns when to decide again.
func decide(s state.Snapshot, name string, now time.Time, newID func() string) (*state.Transaction, time.Time) {
	before := s.Schedule(name)
	if before == nil {
		return nil, time.Time{}
	}
	d := &decision{s: s, now: now, newID: newID, transaction: state.New(now), schedule: proto.CloneOf(before)}
	d.readResults()
	var wake time.Time
	if len(d.schedule.GetOrders()) > 0 {
		// Start only one run in each transaction. Otherwise, two new jobs could write the same
		// network, which one transaction cannot do. The loop decides again when this run is
		// written. Runs that users have requested come first, because RunSchedule has already
		// returned their numbers.
		order := d.schedule.Orders[0]
		d.schedule.Orders = d.schedule.Orders[1:]
		d.start(order.GetAt(), order.GetBy())
	} else {
		wake = d.followClock()
	}
	d.forget()
	if !proto.Equal(d.schedule, before) {
		state.Update(d.transaction, before, func(after *warrenv1.Schedule) {
			after.NextAt, after.Runs, after.LastRun, after.Orders = d.schedule.NextAt, d.schedule.Runs, d.schedule.LastRun, d.schedule.Orders
			after.LostCopy = d.schedule.LostCopy
			after.Spec.Paused = d.schedule.GetSpec().GetPaused()
		})
	}
	return d.transaction, wake
}

func isRunning(run *warrenv1.ScheduleRun) bool { return run.GetState() == running }

// readResults records the results of jobs that have ended.
func (d *decision) readResults() {
	for _, run := range d.schedule.GetRuns() {
		if !isRunning(run) || run.GetServiceId() == "" {
			continue
		}
		service := d.s.Service(run.GetServiceId())
		job := service.GetJob()
		switch job.GetState() {
		case warrenv1.JobState_JOB_STATE_COMPLETE:
			run.State = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE
		case warrenv1.JobState_JOB_STATE_FAILED:
			run.State = failed
		case warrenv1.JobState_JOB_STATE_STOPPED:
			run.State = stopped
		default:
			if service == nil || service.GetRemoving() {
				d.end(run, stopped, "the job was removed before it ended")
			}
			continue
		}
		run.EndedAt, run.ExitCode, run.Message = cmp.Or(job.GetEndedAt(), timestamppb.New(d.now)), job.GetExitCode(), job.GetMessage()
	}
}

func (d *decision) end(run *warrenv1.ScheduleRun, s warrenv1.ScheduleRunState, message string) {
	run.State, run.EndedAt, run.Message = s, timestamppb.New(d.now), texts.Shorten(message, maxMessage)
}

// followClock starts a run if one is due, and sets the time of the next run. It returns when to
// look at the clock again.
func (d *decision) followClock() (wake time.Time) {
	d.checkCopy()
	if d.schedule.GetSpec().GetPaused() {
		d.schedule.NextAt = nil
		return time.Time{}
	}
	wake = d.now.Add(longestSleep)
	all, err := cron.Parse(d.schedule.GetSpec().GetCron(), d.schedule.GetSpec().GetTimezone())
	if err != nil {
		// The API has already checked the cron expression and the time zone. So this error means
		// that the time zone is not installed on this machine. Keep the time of the next run for a
		// leader whose machine has the time zone.
		return wake
	}
	var due time.Time
	if d.schedule.GetNextAt() != nil {
		due = d.schedule.GetNextAt().AsTime()
	}
	if !due.IsZero() && !due.After(d.now) {
		d.startDue(due)
	}
	next := d.next(all, due)
	if next.IsZero() {
		d.schedule.NextAt = nil
		return time.Time{}
	}
	if !next.Equal(due) {
		d.schedule.NextAt = timestamppb.New(next)
	}
	return times.Earlier(wake, next)
}

// next returns the first time after now for which no run has started yet. It does not use the
// stored time of the next run, because users may have changed the schedule. If the clock of an
// earlier leader was ahead, runs whose scheduled time is still in the future may have started
// already.
func (d *decision) next(all *cron.Times, last time.Time) time.Time {
	next := all.Next(last, d.now)
	for !next.IsZero() && d.hasStarted(next) {
		next = all.Next(next, next)
	}
	return next
}

func (d *decision) hasStarted(due time.Time) bool {
	return slices.ContainsFunc(d.schedule.GetRuns(), func(run *warrenv1.ScheduleRun) bool {
		return isOfTime(run) && run.GetDueAt().AsTime().Equal(due)
	})
}

// isOfTime reports whether a run was started by the schedule, and not requested by a user.
func isOfTime(run *warrenv1.ScheduleRun) bool { return run.GetStartedAt() != nil && run.GetBy() == "" }

// startDue starts the run that was due at the given time, unless the schedule skips missed runs.
func (d *decision) startDue(due time.Time) {
	if d.schedule.GetSpec().GetMissed() == warrenv1.MissedRunPolicy_MISSED_RUN_POLICY_SKIP && d.now.Sub(due) > tolerance {
		d.end(d.add(timestamppb.New(due), ""), skipped, "no manager could start the run when it was due, and the schedule skips missed runs")
		return
	}
	d.start(timestamppb.New(due), "")
}

func (d *decision) add(due *timestamppb.Timestamp, by string) *warrenv1.ScheduleRun {
	d.schedule.LastRun++
	run := &warrenv1.ScheduleRun{Number: d.schedule.GetLastRun(), DueAt: due, By: by}
	d.schedule.Runs = append(d.schedule.Runs, run)
	return run
}

// start starts a run, or skips it if the schedule does not allow it beside an earlier run. `by` is
// the user who has requested the run, or empty.
func (d *decision) start(due *timestamppb.Timestamp, by string) {
	var earlier []*warrenv1.ScheduleRun
	for _, run := range d.schedule.GetRuns() {
		if isRunning(run) {
			earlier = append(earlier, run)
		}
	}
	if len(earlier) > 0 {
		switch d.schedule.GetSpec().GetOverlap() {
		case warrenv1.OverlapPolicy_OVERLAP_POLICY_ALLOW:
		case warrenv1.OverlapPolicy_OVERLAP_POLICY_REPLACE:
			for _, run := range earlier {
				d.stop(run)
			}
		default:
			d.skip(due, by, earlier[len(earlier)-1])
			return
		}
	}
	run := d.add(due, by)
	run.StartedAt, run.State = timestamppb.New(d.now), running
	if d.schedule.GetSpec().GetJob() != nil {
		d.createJob(run)
	}
}

// skip records that a run did not start because of an earlier one. If several runs in a row do not
// start, one record describes all of them. Otherwise they would displace the results of earlier
// runs from the history.
func (d *decision) skip(due *timestamppb.Timestamp, by string, earlier *warrenv1.ScheduleRun) {
	why := fmt.Sprintf("run %d had not ended", earlier.GetNumber())
	if last := d.schedule.Runs[len(d.schedule.Runs)-1]; by == "" && last.GetState() == skipped && last.GetBy() == "" {
		d.end(last, skipped, fmt.Sprintf("%s; the runs that were due until %s were skipped, too", why, due.AsTime().Format("2006-01-02 15:04:05 UTC")))
		return
	}
	d.end(d.add(due, by), skipped, why)
}

// stop stops a run because the next one replaces it. The jobs loop stops the tasks of a job, and
// the leader's worker stops a backup.
func (d *decision) stop(run *warrenv1.ScheduleRun) {
	d.end(run, stopped, fmt.Sprintf("run %d has replaced it", d.schedule.GetLastRun()+1))
	if service := d.s.Service(run.GetServiceId()); service != nil && !service.GetRemoving() {
		state.Update(d.transaction, service, func(after *warrenv1.Service) {
			after.JobOrders = &warrenv1.JobOrders{StoppedRevision: service.GetRevision(), By: "schedule " + d.schedule.GetSpec().GetName()}
		})
	}
}

// createJob creates the job of a run. If the cluster cannot accept the job, the run has failed. Whoever has
// requested the run, the job has the rights of the schedule's author in Docker's API.
func (d *decision) createJob(run *warrenv1.ScheduleRun) {
	spec := specs.ScheduledJob(d.schedule.GetSpec(), run.GetNumber())
	created := state.New(d.now) // stays separate until the job is accepted
	by, rightsOf := cmp.Or(run.GetBy(), d.schedule.GetWrittenBy()), cmp.Or(d.schedule.GetRightsOf(), d.schedule.GetWrittenBy())
	service, err := admission.Create(d.s, created, d.newID(), spec, by, rightsOf, "")
	if err != nil {
		d.end(run, failed, fmt.Sprintf("the job %s could not be created: %s", spec.GetName(), refusal.Messages(err)))
		return
	}
	d.transaction.Append(created)
	run.ServiceId, run.ServiceName = service.GetMeta().GetId(), spec.GetName()
}

// forget removes the oldest ended runs from the history. It keeps the last successful run, because
// alerts need the time of this run. It also keeps runs whose scheduled time is in the future,
// because these runs must not start again: see the method `next`.
func (d *decision) forget() {
	var success *warrenv1.ScheduleRun
	ended := 0
	for _, run := range d.schedule.GetRuns() {
		if !isRunning(run) {
			ended++
		}
		if run.GetState() == warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE {
			if success != nil {
				success.Saved = nil // only the list of the last backup is needed
			}
			success = run
		}
	}
	d.schedule.Runs = slices.DeleteFunc(d.schedule.GetRuns(), func(run *warrenv1.ScheduleRun) bool {
		if ended <= history || isRunning(run) || run == success || isOfTime(run) && run.GetDueAt().AsTime().After(d.now) {
			return false
		}
		ended--
		return true
	})
}
