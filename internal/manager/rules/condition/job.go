package condition

import (
	"fmt"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// wantedOfJob returns what a job should do.
func wantedOfJob(job *warrenv1.Service, p *warrenv1.ServiceProgress) string {
	return fmt.Sprintf("%s, run %d", wantedTasks(job, p, "completed task", "a completed task"), job.GetRevision())
}

// actualOfJob returns how far the current run of a job has come.
func actualOfJob(job *warrenv1.Service, p *warrenv1.ServiceProgress) string {
	run := job.GetJob()
	if run.GetRevision() != job.GetRevision() {
		run = nil
	}
	text := fmt.Sprintf("%s, %d complete, %d running", texts.Enum(max(run.GetState(), warrenv1.JobState_JOB_STATE_RUNNING)), run.GetCompleted(), p.GetRunning())
	if run.GetFailed() > 0 {
		text += fmt.Sprintf(", %d failed", run.GetFailed())
	}
	if run.GetInterrupted() > 0 {
		text += ", " + texts.Plural(int(run.GetInterrupted()), "interruption")
	}
	return text
}

// jobCauses adds the reasons why the current run of a job has failed, or is not complete yet.
func (s Judge) jobCauses(all *causes, job *warrenv1.Service, slots []slot.Slot) {
	run, name := job.GetJob(), job.GetSpec().GetName()
	if run.GetRevision() != job.GetRevision() {
		run = nil
	}
	again := fmt.Sprintf("run it again: `warrenctl job rerun %s`", name)
	if !specs.JobEnded(job) || run.GetState() == warrenv1.JobState_JOB_STATE_FAILED {
		for i := range slots {
			s.jobSlotCauses(all, job, &slots[i])
		}
	}
	switch run.GetState() {
	case warrenv1.JobState_JOB_STATE_FAILED:
		if run.GetFailed() == 0 {
			all.add(cause{rank: intended, key: "job", message: "the job " + run.GetMessage(), remedy: fmt.Sprintf("give it more time: `warrenctl service update %s --job-timeout DURATION`; then %s", name, again)})
		} else {
			all.add(cause{rank: inProgress, key: "job", message: fmt.Sprintf("the job failed with exit code %d at %s", run.GetExitCode(), s.Time(run.GetEndedAt())), remedy: "correct what failed, and " + again})
		}
		return
	case warrenv1.JobState_JOB_STATE_STOPPED:
		all.add(cause{rank: intended, key: "job", message: "was " + run.GetMessage() + " at " + s.Time(run.GetEndedAt()), remedy: again})
		return
	}
	switch {
	case run.GetFailed() > 0:
		all.add(cause{rank: inProgress, key: "job", message: "no more tasks start, because a task has failed: the job ends with its running tasks", remedy: fmt.Sprintf("stop them: `warrenctl job stop %s`", name)})
	case run.GetInterrupted() > 0:
		all.add(cause{rank: nodeDown, key: "interrupted", message: run.GetMessage()})
	}
}

// jobSlotCauses adds the problems of one slot of a job's current run.
func (s Judge) jobSlotCauses(all *causes, job *warrenv1.Service, in *slot.Slot) {
	for _, t := range in.Live {
		if t.GetRevision() != job.GetRevision() {
			continue
		}
		c, wrong := s.diagnose(t)
		if last, failed := s.lastEnd(job, in); failed && wrong && c.rank == inProgress {
			c = last
		}
		if wrong {
			all.add(c)
		}
		return
	}
	last, failed := s.lastEnd(job, in)
	if !failed || last.rank == completed {
		return
	}
	if !specs.JobEnded(job) {
		last.message += s.nextAttempt(job, in)
	}
	all.add(last)
}
