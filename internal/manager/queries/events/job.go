package events

import warrenv1 "github.com/cuemby/warren/proto/warren/v1"

// jobRun adds the events of a job's current run: its start, its end, and each interruption.
func (w *recorder) jobRun(add func(action, format string, args ...any), was, is *warrenv1.JobRun) {
	if was.GetRevision() != is.GetRevision() {
		was = nil
	}
	if is.GetStartedAt() != nil && was.GetStartedAt() == nil {
		add("started", "started")
	}
	if is.GetInterrupted() > was.GetInterrupted() {
		add("interrupted", "was interrupted%s", because(is.GetMessage()))
	}
	if is.GetState() == was.GetState() {
		return
	}
	switch is.GetState() {
	case warrenv1.JobState_JOB_STATE_COMPLETE:
		add("complete", "is complete")
	case warrenv1.JobState_JOB_STATE_FAILED:
		add("failed", "failed with exit code %d%s", is.GetExitCode(), because(is.GetMessage()))
	case warrenv1.JobState_JOB_STATE_STOPPED:
		add("stopped", "was %s", is.GetMessage())
	}
}
