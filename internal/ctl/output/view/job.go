package view

import (
	"fmt"
	"strconv"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// JobState returns the state of a job as a word. A new run that has not started is pending.
func JobState(s *warrenv1.Service) string {
	switch run := currentRun(s); {
	case s.GetRemoving():
		return "removing"
	case run.GetStartedAt() == nil && run.GetState() <= warrenv1.JobState_JOB_STATE_RUNNING:
		return "pending"
	default:
		return texts.Enum(run.GetState())
	}
}

// JobStates are the possible results of JobState.
var JobStates = []string{"pending", "running", "complete", "failed", "stopped", "removing"}

// currentRun returns the latest run of a job; nil if it has not started.
func currentRun(s *warrenv1.Service) *warrenv1.JobRun {
	if run := s.GetJob(); run.GetRevision() == s.GetRevision() {
		return run
	}
	return nil
}

// JobCompleted returns how many tasks of a job have completed, such as 3/10.
func JobCompleted(s *warrenv1.Service, p *warrenv1.ServiceProgress) string {
	return fmt.Sprintf("%d/%d", currentRun(s).GetCompleted(), p.GetDesired())
}

// Jobs returns the table of `job ls`.
func Jobs(entries []*warrenv1.ServiceEntry, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "NAME", Key: "Name"}, {Title: "STATE", Key: "State"}, {Title: "COMPLETED", Key: "Completed"},
		{Title: "STARTED", Key: "Started"}, {Title: "DURATION", Key: "Duration"}, {Title: "EXIT CODE", Key: "ExitCode"},
		{Title: "REASON", Key: "Reason", Elastic: true},
		{Title: "ID", Key: "ID", Wide: true}, {Title: "MODE", Key: "Mode", Wide: true}, {Title: "IMAGE", Key: "Image", Wide: true},
	}}
	for _, e := range entries {
		s, run := e.GetService(), currentRun(e.GetService())
		state := JobState(s)
		exit := ""
		if run.GetEndedAt() != nil {
			exit = strconv.FormatUint(uint64(run.GetExitCode()), 10)
		}
		t.Rows = append(t.Rows, output.Row{
			ID: s.GetMeta().GetId(), Name: s.GetSpec().GetName(), Object: e,
			Cells: []output.Cell{
				cell(s.GetSpec().GetName()), {Text: state, Colour: conditionColour(e.GetCondition())}, cell(JobCompleted(s, e.GetProgress())),
				cell(Ago(run.GetStartedAt(), now)), cell(runDuration(run, now)), cell(exit), cell(e.GetProgress().GetReason()),
				id(s.GetMeta().GetId()), cell(Mode(s.GetSpec())), cell(Image(s.GetSpec().GetTask().GetContainer().GetImage())),
			},
		})
	}
	return t
}

// runDuration returns how long a run has taken, or takes so far.
func runDuration(run *warrenv1.JobRun, now time.Time) string {
	if run.GetStartedAt() == nil {
		return ""
	}
	if run.GetEndedAt() != nil {
		now = run.GetEndedAt().AsTime()
	}
	took := max(0, now.Sub(run.GetStartedAt().AsTime()))
	if took < 10*time.Second {
		return took.Round(100 * time.Millisecond).String()
	}
	return took.Round(time.Second).String()
}

// jobReplicas returns the number of a job's tasks in `service ls` as Docker does: those that run and
// should run now, and those that have completed (the list of services in docker/cli,
// docs/reference/commandline/service_ls.md).
func jobReplicas(s *warrenv1.Service, p *warrenv1.ServiceProgress) string {
	state, run := JobState(s), currentRun(s)
	now := uint32(0)
	if run.GetEndedAt() == nil {
		now = p.GetDesired() - min(p.GetDesired(), run.GetCompleted()+run.GetFailed())
		if most := s.GetSpec().GetReplicatedJob().GetMaxConcurrent(); most > 0 {
			now = min(now, most)
		}
	}
	said := JobCompleted(s, p) + " completed"
	if state == "failed" || state == "stopped" {
		said += ", " + state
	}
	return fmt.Sprintf("%d/%d (%s)", p.GetRunning(), now, said)
}

// job adds the state of a job's latest run to the page.
func (p *page) job(e *warrenv1.ServiceEntry, now time.Time) {
	s := e.GetService()
	if !specs.IsJob(s.GetSpec()) {
		return
	}
	run := currentRun(s)
	p.under("Latest run", func() {
		p.say("State", JobState(s))
		p.say("Completed", JobCompleted(s, e.GetProgress())+" tasks")
		p.amount("Running", int64(e.GetProgress().GetRunning()))
		p.amount("Failed", int64(run.GetFailed()))
		p.amount("Interrupted", int64(run.GetInterrupted()))
		p.say("Started", when(run.GetStartedAt(), now))
		p.say("Ended", when(run.GetEndedAt(), now))
		p.say("Duration", runDuration(run, now))
		if run.GetEndedAt() != nil {
			p.say("Exit code", strconv.FormatUint(uint64(run.GetExitCode()), 10))
		}
	})
}
