package view

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestJobsTableAndDescription(t *testing.T) {
	job := func(name string, revision uint64, mode *warrenv1.ReplicatedJobMode, run *warrenv1.JobRun, p *warrenv1.ServiceProgress) *warrenv1.ServiceEntry {
		return &warrenv1.ServiceEntry{
			Service: &warrenv1.Service{
				Meta: meta("abcdefghijklmnop", 3*time.Hour), Revision: revision, Job: run,
				Spec: &warrenv1.ServiceSpec{
					Name: name, Mode: &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: mode}, Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "work:1"}},
				},
			},
			Progress: p,
		}
	}
	const running, complete, failed, stopped = warrenv1.JobState_JOB_STATE_RUNNING, warrenv1.JobState_JOB_STATE_COMPLETE, warrenv1.JobState_JOB_STATE_FAILED, warrenv1.JobState_JOB_STATE_STOPPED
	report := job("report", 1, &warrenv1.ReplicatedJobMode{Replicas: 10, MaxConcurrent: 3},
		&warrenv1.JobRun{Revision: 1, State: running, StartedAt: ago(time.Minute), Completed: 4, Interrupted: 1}, &warrenv1.ServiceProgress{Desired: 10, Running: 2})
	report.Service.Spec.Job = &warrenv1.JobPolicy{Timeout: durationpb.New(time.Hour), Keep: durationpb.New(0)}
	entries := []*warrenv1.ServiceEntry{
		report,
		job("migrate", 2, &warrenv1.ReplicatedJobMode{Replicas: 1},
			&warrenv1.JobRun{Revision: 2, State: complete, StartedAt: ago(time.Hour), EndedAt: ago(time.Hour - 1234*time.Millisecond), Completed: 1}, &warrenv1.ServiceProgress{Desired: 1, Converged: true}),
		job("import", 1, &warrenv1.ReplicatedJobMode{Replicas: 2},
			&warrenv1.JobRun{Revision: 1, State: failed, StartedAt: ago(time.Hour), EndedAt: ago(time.Hour - 90*time.Second), Completed: 1, Failed: 1, ExitCode: 3, Message: "import.2 failed: exit code 3"},
			&warrenv1.ServiceProgress{Desired: 2, Reason: "import.2 failed: exit code 3"}),
		job("clean", 1, &warrenv1.ReplicatedJobMode{Replicas: 1},
			&warrenv1.JobRun{Revision: 1, State: stopped, StartedAt: ago(time.Hour), EndedAt: ago(0), ExitCode: 143, Message: "stopped by ann"}, &warrenv1.ServiceProgress{Desired: 1, Reason: "stopped by ann"}),
		// The record still belongs to the previous run.
		job("again", 2, &warrenv1.ReplicatedJobMode{Replicas: 1}, &warrenv1.JobRun{Revision: 1, State: complete, StartedAt: ago(time.Hour), EndedAt: ago(time.Hour), Completed: 1}, &warrenv1.ServiceProgress{Desired: 1}),
	}
	table(t, "jobs", Jobs(entries, now))
	table(t, "jobs-as-services", Services(entries, now))
	golden(t, "job", Service(report, nil, now)+"\n"+Service(entries[2], nil, now))
}
