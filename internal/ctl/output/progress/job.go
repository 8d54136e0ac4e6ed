package progress

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// isJob reports whether the target is a job that must run to its end.
func (t *Tracker) isJob() bool {
	return !t.target.Removal && specs.IsJob(t.latest.GetService().GetSpec())
}

// decideJob sets the verdict if the run of a job has ended. It reports whether it has set the
// verdict.
func (t *Tracker) decideJob() bool {
	s, run := t.latest.GetService(), t.latest.GetService().GetJob()
	name := t.target.Name
	switch {
	case t.target.Revision != 0 && s.GetRevision() != t.target.Revision:
		t.verdict, t.over, t.gist = Stuck, true, "another run has replaced this one"
		t.why = t.gist + fmt.Sprintf(": watch it with `warrenctl job logs -f %s`", name)
	case run.GetRevision() != s.GetRevision():
		return false
	case run.GetState() == warrenv1.JobState_JOB_STATE_COMPLETE, t.target.Stop && run.GetState() > warrenv1.JobState_JOB_STATE_RUNNING:
		t.verdict = Arrived
	case run.GetState() > warrenv1.JobState_JOB_STATE_RUNNING:
		t.verdict, t.over, t.gist = Stuck, true, view.JobState(s)
		if run.GetMessage() != "" {
			t.gist = output.OneLine(run.GetMessage())
		}
		t.why = t.gist + fmt.Sprintf(" (%s); see `warrenctl job logs %s`, and start the job again with `warrenctl job rerun %s`", t.Counts(), name, name)
	default:
		return false
	}
	return true
}

// restartPause is longer than the usual pauses between the restarts of a program that fails again and
// again.
const restartPause = 70 * time.Second

// works reports whether tasks of a job run, and none of them has restarted recently. Their programs
// may take any time.
func (t *Tracker) works(now time.Time) bool {
	return t.latest.GetProgress().GetRunning() > 0 && now.Sub(t.restarted) > restartPause
}

// restarted reports whether a task has restarted between two messages about its service.
func restarted(before, after []slotState) bool {
	return slices.ContainsFunc(after, func(now slotState) bool {
		return now.attempt > 1 && slices.ContainsFunc(before, func(was slotState) bool { return was.task == now.task && was.attempt < now.attempt })
	})
}

// jobCounts returns how far the run of a job is, such as "3/10 complete, 2 running".
func (t *Tracker) jobCounts() string {
	p := t.latest.GetProgress()
	said := view.JobCompleted(t.latest.GetService(), p) + " complete"
	if n := p.GetRunning(); n > 0 {
		said += fmt.Sprintf(", %d running", n)
	}
	return said
}

// AwaitJob waits until the run of a job has ended, while another part of the program prints the
// output of the tasks. It prints only why tasks do not run. If the run has failed, it returns a
// failure.ExitError with the exit code of the job.
func AwaitJob(ctx context.Context, c *client.Client, s *output.Streams, target Target) error {
	t, inbox := NewTracker(target, Limits{}, s.Now()), make(chan []news)
	watching, stop := context.WithCancel(ctx)
	var watches errgroup.Group
	watches.Go(func() error {
		w := watch{target: target, inbox: inbox, culprits: culprits{client: c}}
		w.run(watching)
		return nil
	})
	defer func() {
		stop()
		_ = watches.Wait() // the watch reports its errors through the inbox
	}()
	var pace Pace
	for {
		select {
		case <-ctx.Done():
			if s.Err.Terminal {
				s.Err.Printf("") // end the line on which the terminal has printed ^C
			}
			s.Err.Printf("Stopped watching; the job %s continues. Stop it with `warrenctl job stop %s`.", target.Name, target.Name)
			return failure.ErrInterrupted
		case all := <-inbox:
			for _, n := range all {
				if n.err != nil {
					return n.err
				}
				t.process(n, s.Now())
			}
		}
		switch verdict, why := t.Verdict(s.Now()); {
		case verdict == Arrived:
			return nil
		case verdict == Stuck && t.over && t.latest.GetService().GetRevision() == target.Revision:
			return &failure.ExitError{Code: max(1, int(t.latest.GetService().GetJob().GetExitCode())), Text: target.Name + ": " + why}
		case verdict == Stuck:
			return errors.New(target.Name + ": " + why)
		}
		if reason := t.Reason(); pace.Due(reason, s.Now()) {
			s.Err.Printf("%s: %s", target.Name, reason)
		}
	}
}
