package deploycmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/lookcmd"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Job has the commands for jobs.
type Job struct {
	Run      JobRun      `cmd:"" aliases:"create,start" help:"Run a job."`
	Ls       JobLs       `cmd:"" aliases:"list" help:"List jobs, with their results."`
	Ps       JobPs       `cmd:"" aliases:"tasks" help:"List the tasks of jobs, with their errors."`
	Logs     JobLogs     `cmd:"" aliases:"log" help:"Show the logs of a job."`
	Inspect  JobInspect  `cmd:"" aliases:"get" help:"Show jobs as JSON."`
	Describe JobDescribe `cmd:"" help:"Show details of jobs."`
	Stop     JobStop     `cmd:"" aliases:"cancel" help:"Stop jobs, and keep their logs."`
	Rerun    JobRerun    `cmd:"" aliases:"restart" help:"Run a job again."`
	Rm       JobRm       `cmd:"" aliases:"remove,delete" help:"Stop jobs, and remove them with their logs."`
}

// getJob returns a job. If the name belongs to a service that is not a job, the error suggests the
// command `warrenctl service`, followed by the subcommand in the parameter `do`.
func getJob(ctx context.Context, s *command.Session, ref, do string) (*warrenv1.ServiceEntry, error) {
	e, err := s.Service(ctx, ref)
	if err != nil {
		return nil, err
	}
	if name := e.GetService().GetSpec().GetName(); !specs.IsJob(e.GetService().GetSpec()) {
		return nil, fmt.Errorf("%s is a service, not a job: use `warrenctl service %s %s`", name, do, name)
	}
	return e, nil
}

// jobNames returns the jobs that refs name, and the errors for those that could not be read.
func jobNames(ctx context.Context, s *command.Session, refs []string, do string) ([]string, error) {
	return command.Collect(refs, func(ref string) (string, error) {
		e, err := getJob(ctx, s, ref, do)
		return e.GetService().GetMeta().GetId(), err
	})
}

// JobLs is the command `job ls`.
type JobLs struct {
	output.ListFlags `set:"columns={{.Name}}: {{.State}}"`
	Filter           []string `short:"f" sep:"none" help:"Filter the list, such as state=failed. Keys: id, name (or a prefix of it), mode, label, state (pending, running, complete, failed or stopped)." placeholder:"KEY=VALUE"`
}

// Help returns the text below the usage line.
func (JobLs) Help() string {
	return "A finished job stays in the list for 24 hours, unless you started it with another --keep time.\n\n" +
		"Example:\n\n    warrenctl job ls --filter state=failed"
}

// Run runs the command.
func (c *JobLs) Run(ctx context.Context, s *command.Session) error {
	return listServices(ctx, s, jobs, c.ListFlags, c.Filter)
}

// jobs describes the services that are jobs.
var jobs = func() *command.Kind[*warrenv1.ServiceEntry] {
	k := *services
	k.All = func(ctx context.Context, s *command.Session) ([]*warrenv1.ServiceEntry, error) {
		entries, err := s.ListServices(ctx)
		return slices.DeleteFunc(entries, func(e *warrenv1.ServiceEntry) bool { return !specs.IsJob(e.GetService().GetSpec()) }), err
	}
	k.Filters = maps.Clone(services.Filters)
	k.Filters["state"] = func(e *warrenv1.ServiceEntry, v string) bool {
		return strings.EqualFold(view.JobState(e.GetService()), v)
	}
	k.Words, k.Table = command.FilterWords{"state": view.JobStates, "mode": view.Modes[2:]}, view.Jobs
	return command.Completed("job", &k)
}()

// JobPs is the command `job ps`.
type JobPs struct {
	Jobs []string `arg:"" name:"job" complete:"job" help:"Name, id or the first characters of an id."`
	lookcmd.TaskList
}

// Run runs the command.
func (c *JobPs) Run(ctx context.Context, s *command.Session) error {
	perJob, failed := command.Collect(c.Jobs, func(ref string) ([]*warrenv1.TaskEntry, error) {
		return s.ListTasks(ctx, ref, "", c.RunningOnly())
	})
	return c.Show(ctx, s, perJob, failed)
}

// JobLogs is the command `job logs`.
type JobLogs struct {
	lookcmd.LogFlags
	NoTaskNames bool   `aliases:"no-task-ids,raw" help:"Leave out the names of the tasks."`
	Job         string `arg:"" complete:"job" help:"Job, or one of its tasks (report.1)."`
}

// Help returns the text below the usage line.
func (JobLogs) Help() string {
	return "Example:\n\n    warrenctl job logs -f migrate"
}

// Run runs the command.
func (c *JobLogs) Run(ctx context.Context, s *command.Session) error {
	return c.OfService(ctx, s, c.Job, !c.NoTaskNames)
}

// JobInspect is the command `job inspect`.
type JobInspect struct {
	output.InspectFlags
	Jobs []string `arg:"" name:"job" complete:"job" help:"Name, id or the first characters of an id."`
}

// Run runs the command.
func (c *JobInspect) Run(ctx context.Context, s *command.Session) error {
	return services.Inspect(ctx, s, c.InspectFlags, c.Jobs)
}

// JobDescribe is the command `job describe`.
type JobDescribe struct {
	output.DescribeFlags
	Jobs []string `arg:"" name:"job" complete:"job" help:"Name, id or the first characters of an id."`
}

// Run runs the command.
func (c *JobDescribe) Run(ctx context.Context, s *command.Session) error {
	return services.Inspect(ctx, s, c.Inspect(), c.Jobs)
}

// JobStop is the command `job stop`.
type JobStop struct {
	command.Planned
	command.LookOn
	Jobs []string `arg:"" name:"job" complete:"job" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (JobStop) Help() string {
	return "The job stays in the list with its logs, and `job rerun` runs it again.\n\nExample:\n\n    warrenctl job stop report"
}

// Run runs the command.
func (c *JobStop) Run(ctx context.Context, s *command.Session) error {
	targets, failed := command.Collect(c.Jobs, func(ref string) (progress.Target, error) {
		res, err := s.Services.StopJob(ctx, &warrenv1.StopJobRequest{Ref: ref})
		if err != nil {
			return progress.Target{}, err
		}
		t := command.TargetOf(res.GetService())
		t.Stop = true
		return t, s.Print(t.Name)
	})
	return errors.Join(failed, c.Follow(ctx, s, targets))
}

// JobRm is the command `job rm`.
type JobRm struct {
	command.Planned
	command.LookOn
	Jobs []string `arg:"" name:"job" complete:"job" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (JobRm) Help() string { return "Example:\n\n    warrenctl job rm report import" }

// Run runs the command.
func (c *JobRm) Run(ctx context.Context, s *command.Session) error {
	ids, failed := jobNames(ctx, s, c.Jobs, "rm")
	return errors.Join(failed, removeServices(ctx, c.LookOn, s, ids))
}
