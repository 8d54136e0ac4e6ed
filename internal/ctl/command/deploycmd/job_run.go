package deploycmd

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/alecthomas/kong"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/ctl/output/logtail"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// waitFlag is the flag --wait of commands that start a job.
type waitFlag struct {
	Wait bool `help:"Wait for the job, print its logs, and return its exit code."`
}

// JobRun is the command `job run`.
type JobRun struct {
	specflags.Job
	imageFlags `set:"resolve=changed"`
	waitFlag
	// The image and its arguments are one list, so that words after the image are not read as
	// flags.
	Words []string `arg:"" name:"image" passthrough:"partial" help:"Image, then optional arguments that replace the image's CMD. Flags must come before the image."`
}

// Help returns the text below the usage line.
func (JobRun) Help() string {
	return "A job runs one or more tasks (containers) until they exit, on any nodes. The job is complete when all its tasks have exited " +
		"with code 0. Without --wait, the command prints the job's name and returns at once. With --wait, Ctrl-C stops watching; the " +
		"job continues.\n\n" +
		"In each task, the environment variable WARREN_JOB_INDEX contains the task's number, starting at 0. WARREN_JOB_TASKS contains " +
		"the number of tasks." + `

Examples:

    warrenctl job run --wait --env DATABASE=db migrate:3 up
    warrenctl job run --name report --replicas 10 --max-concurrent 3 --retries 2 --timeout 1h report:2`
}

// Run runs the command.
func (c *JobRun) Run(ctx context.Context, s *command.Session, parsed *kong.Context) error {
	c.AddHosts(s.Connection.Host.Lines)
	spec, err := c.specOf(ctx, s, parsed, c.Words, c.Spec, false)
	if err != nil {
		return err
	}
	res, err := createService(ctx, s, spec)
	if err != nil {
		return err
	}
	s.Warn(res.GetWarnings()...)
	return c.started(ctx, s, res.GetService(), nil)
}

// JobRerun is the command `job rerun`.
type JobRerun struct {
	command.Planned
	waitFlag
	Replace bool   `help:"Stop the job first if it is still running. Without this flag, rerun refuses a running job."`
	Job     string `arg:"" complete:"job" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (JobRerun) Help() string {
	return "Runs the job again with the same settings. To change the settings, use `service update`. If you change a container setting " +
		"there, such as the image, the job runs again automatically.\n\nExample:\n\n    warrenctl job rerun --wait report"
}

// Run runs the command.
func (c *JobRerun) Run(ctx context.Context, s *command.Session) error {
	earlier := map[string]bool{}
	if c.Wait { // the output of earlier runs must not be printed again
		tasks, err := s.ListTasks(ctx, c.Job, "", false)
		if err != nil {
			return err
		}
		for _, e := range tasks {
			earlier[e.GetTask().GetMeta().GetId()] = true
		}
	}
	res, err := s.Services.RerunJob(ctx, &warrenv1.RerunJobRequest{Ref: c.Job, Replace: c.Replace})
	if err != nil {
		return err
	}
	return c.started(ctx, s, res.GetService(), earlier)
}

// clockSkew is how much the clocks of the managers and nodes may differ. Within this limit, no output
// of a new run is missing.
const clockSkew = time.Minute

// started does the last steps of a command that has started a run of a job. With
// --wait, it prints the output of the tasks until the run ends. The parameter `earlier` contains
// the tasks of earlier runs.
func (f waitFlag) started(ctx context.Context, s *command.Session, job *warrenv1.Service, earlier map[string]bool) error {
	name := job.GetSpec().GetName()
	if !f.Wait {
		s.Err.Printf("The job %s has started. `warrenctl job logs -f %s` shows its output.", name, name)
		return s.Print(name)
	}
	request := &warrenv1.StreamLogsRequest{
		Target:    &warrenv1.StreamLogsRequest_Service{Service: job.GetMeta().GetId()},
		Selection: &warrenv1.LogSelection{Follow: true},
	}
	look := logtail.Look{Names: job.GetSpec().GetReplicatedJob().GetReplicas() != 1}
	if earlier != nil {
		began := job.GetMeta().GetUpdatedAt().AsTime()
		request.Selection.Since = timestamppb.New(began.Add(-clockSkew))
		look.Skip = ofEarlierRun(ctx, s, began, earlier)
	}
	ended, printed, streams := make(chan struct{}), make(chan error, 1), s.Shared()
	go func() {
		printed <- logtail.RunUntil(ctx, ended, s.Client, streams, request, look)
	}()
	result := progress.AwaitJob(ctx, s.Client, streams, command.RollingTarget(job))
	close(ended)
	if err := <-printed; ctx.Err() == nil {
		return errors.Join(result, err)
	}
	return result
}

// ofEarlierRun returns a function that recognizes the lines of the runs before the time `began`.
//
// `earlier` does not contain deleted tasks, but nodes still send their output. A line that is older
// than `began` can also come from a new task on a node whose clock is behind. So the function asks
// the manager whether the task exists.
func ofEarlierRun(ctx context.Context, s *command.Session, began time.Time, earlier map[string]bool) func(*warrenv1.LogLine) bool {
	return func(line *warrenv1.LogLine) bool {
		task := line.GetTaskId()
		if _, known := earlier[task]; !known && line.GetTime().AsTime().Before(began) {
			_, err := s.Tasks.GetTask(ctx, &warrenv1.GetTaskRequest{Ref: task})
			// For a deleted task, the user of a stack gets PermissionDenied instead of NotFound.
			earlier[task] = connect.CodeOf(err) == connect.CodeNotFound || connect.CodeOf(err) == connect.CodePermissionDenied
		}
		return earlier[task]
	}
}
