package events_test

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestEventMessagesOfJobRuns(t *testing.T) {
	run := func(s warrenv1.JobState, edits ...func(*warrenv1.JobRun)) *warrenv1.Service {
		r := &warrenv1.JobRun{Revision: 1, State: s, StartedAt: timestamppb.New(statetest.Epoch)}
		for _, edit := range edits {
			edit(r)
		}
		return statetest.Job("import", 3, func(s *warrenv1.Service) { s.Job = r })
	}
	says := func(message string) func(*warrenv1.JobRun) { return func(r *warrenv1.JobRun) { r.Message = message } }
	interrupted := func(r *warrenv1.JobRun) { r.Interrupted = 1 }
	running := run(warrenv1.JobState_JOB_STATE_RUNNING)
	for _, c := range []struct {
		name          string
		before, after *warrenv1.Service
		want          []string
	}{
		{"created", nil, statetest.Job("import", 3), []string{"created: job import created: image, 3 tasks"}},
		{"started", statetest.Job("import", 3), running, []string{"started: job import started"}},
		{"progress", running, run(warrenv1.JobState_JOB_STATE_RUNNING, func(r *warrenv1.JobRun) { r.Completed = 1 }), nil},
		{"interrupted", running, run(warrenv1.JobState_JOB_STATE_RUNNING, interrupted, says("import.1 was interrupted: node n1 is drained")),
			[]string{"interrupted: job import was interrupted: import.1 was interrupted: node n1 is drained"}},
		{"complete", running, run(warrenv1.JobState_JOB_STATE_COMPLETE), []string{"complete: job import is complete"}},
		{"failed", running, run(warrenv1.JobState_JOB_STATE_FAILED, says("import.2 failed: exit code 3"), func(r *warrenv1.JobRun) { r.ExitCode = 3 }),
			[]string{"failed: job import failed with exit code 3: import.2 failed: exit code 3"}},
		{"stopped", running, run(warrenv1.JobState_JOB_STATE_STOPPED, says("stopped by ann")), []string{"stopped: job import was stopped by ann"}},
	} {
		var before *warrenv1.Service
		if c.before != nil {
			before = c.before
		}
		var got []string
		if before == nil {
			got = told(t, nil, c.after)
		} else {
			got = told(t, before, c.after)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
