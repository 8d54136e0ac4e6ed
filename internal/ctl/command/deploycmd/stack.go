package deploycmd

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/datacmd"
	"github.com/cuemby/warren/internal/ctl/command/lookcmd"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/logtail"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Stack has the commands for stacks.
type Stack struct {
	// Docker had this flag while it could also deploy to Kubernetes. Old scripts still use it.
	Orchestrator string `hidden:"" enum:"swarm,all" default:"swarm"`

	Deploy   StackDeploy         `cmd:"" aliases:"up" help:"Create or update a stack from Compose files."`
	Follow   StackFollow         `cmd:"" help:"Deploy each new commit of a Git branch."`
	Encrypt  StackEncrypt        `cmd:"" help:"Encrypt secret files for the Git repository of a stack."`
	Ls       StackLs             `cmd:"" aliases:"list" help:"List stacks."`
	Ps       StackPs             `cmd:"" aliases:"tasks" help:"List the tasks of a stack, with their errors."`
	Services StackServices       `cmd:"" help:"List the services of a stack."`
	Logs     StackLogs           `cmd:"" aliases:"log" help:"Show the logs of all services of a stack."`
	Config   StackConfig         `cmd:"" manager:"none" help:"Check Compose files, and print them as one file."`
	Import   StackImport         `cmd:"" manager:"none" help:"Write Compose files for the stacks of a Docker Swarm."`
	History  StackHistory        `cmd:"" help:"List the stored deploys of a stack."`
	Diff     StackDiff           `cmd:"" help:"Show the differences between two deploys of a stack."`
	Rollback StackRollback       `cmd:"" aliases:"undo" help:"Return a stack to an earlier deploy."`
	Backup   datacmd.StackBackup `cmd:"" aliases:"backups" help:"Back up a stack with its data, now or on a schedule."`
	Restore  StackRestore        `cmd:"" help:"Return a stack with its data to a backup."`
	Copy     StackCopy           `cmd:"" aliases:"clone,cp" help:"Run an isolated copy of a stack with its data."`
	Mirror   datacmd.StackMirror `cmd:"" help:"Keep the data of a stack on two nodes."`
	Quota    StackQuota          `cmd:"" aliases:"quotas" help:"Set or list quotas: limits for a stack's CPUs, memory and tasks."`
	Rm       StackRm             `cmd:"" aliases:"remove,delete,down" help:"Remove stacks."`
}

// stackFiles contains the flags that select Compose files.
type stackFiles struct {
	ComposeFile []string `short:"c" help:"Compose file, or - for standard input. If there are several, later files override earlier ones. Default: compose.yaml or docker-compose.yml in this directory." placeholder:"FILE"`
	EnvFile     []string `sep:"none" help:"File with variables for the Compose files, instead of .env." placeholder:"FILE"`
	Profile     []string `help:"Also use the services with this profile." placeholder:"NAME"`
	Ignore      []string `help:"Ignore an unsupported Compose key, such as userns_mode. Otherwise Warren refuses the files." placeholder:"KEY"`

	building bool                       // whether the command builds images
	supports func(*warrenv1.Route) bool // see compose.Options
}

func (f *stackFiles) options(s *command.Session, name string) compose.Options {
	return compose.Options{
		Name: name, Files: f.ComposeFile, Stdin: s.In, Env: os.Environ(), EnvFiles: f.EnvFile, Profiles: f.Profile, Ignore: f.Ignore, Build: f.building,
		Supports: f.supports,
	}
}

// load reads the files, and prints a note about each key that has no effect. If the files have
// problems, it can still return a stack: see compose.Load.
func (f *stackFiles) load(ctx context.Context, s *command.Session, name string, quiet bool) (*compose.Stack, error) {
	stack, err := compose.Load(ctx, f.options(s, name))
	if err != nil {
		return stack, composeProblems(err)
	}
	printNotes(s, stack, quiet)
	return stack, nil
}

func printNotes(s *command.Session, stack *compose.Stack, quiet bool) {
	for _, n := range stack.Notes {
		if n.Warning {
			s.Err.Printf("%s %s: %s", s.Err.Paint(output.Warning, "warning:"), n.Position, output.OneLine(n.Text))
		} else if !quiet {
			text := n.Text
			if strings.HasPrefix(text, "ignored") { // other texts name what they are about
				text = n.Key + ": " + text
			}
			s.Err.Printf("%s %s: %s", s.Err.Paint(output.Warning, "note:"), n.Position, output.OneLine(text))
		}
	}
}

// composeProblems returns one error for each problem of Compose files.
func composeProblems(err error) error {
	wrong := new(compose.Problems)
	if !errors.As(err, &wrong) {
		return err
	}
	var all []error
	for _, p := range wrong.List {
		all = append(all, failure.Usagef("%s", p))
	}
	return errors.Join(all...)
}

// getStack returns a stack with its services and its current deploy.
func getStack(ctx context.Context, s *command.Session, name string) (*warrenv1.GetStackResponse, error) {
	res, err := s.Stacks.GetStack(ctx, &warrenv1.GetStackRequest{Name: name})
	if err != nil {
		return nil, err
	}
	return res, nil
}

// stacks lists stacks without their services.
var stacks = command.Completed("stack", &command.Kind[*warrenv1.StackEntry]{
	All: func(ctx context.Context, s *command.Session) ([]*warrenv1.StackEntry, error) {
		return rpc.All(ctx, s.Stacks.ListStacks, func(page string) *warrenv1.ListStacksRequest {
			return &warrenv1.ListStacksRequest{PageToken: page}
		}, (*warrenv1.ListStacksResponse).GetStacks)
	},
	Name:  func(e *warrenv1.StackEntry) string { return e.GetStack().GetMeta().GetId() },
	Table: view.Stacks,
})

// StackLs is the command `stack ls`.
type StackLs struct {
	output.ListFlags `set:"columns={{.Name}}: {{.Services}}"`
}

// Run runs the command.
func (c *StackLs) Run(ctx context.Context, s *command.Session) error {
	_, err := stacks.List(ctx, s, c.ListFlags, nil)
	return err
}

// StackPs is the command `stack ps`.
type StackPs struct {
	lookcmd.TaskList
	NoResolve bool   `help:"Show ids of services and nodes instead of names."`
	Stack     string `arg:"" complete:"stack" help:"Name of the stack."`
}

// Help returns the text below the usage line.
func (StackPs) Help() string {
	return "Example:\n\n    warrenctl stack ps shop --filter desired-state=running"
}

// callsAtOnce is the maximum number of calls about the services of a stack that are made at the
// same time.
const callsAtOnce = 16

// Run runs the command.
func (c *StackPs) Run(ctx context.Context, s *command.Session) error {
	stack, err := getStack(ctx, s, c.Stack)
	if err != nil {
		return err
	}
	found := make([][]*warrenv1.TaskEntry, len(stack.GetEntry().GetServices()))
	all, calls := errgroup.WithContext(ctx)
	all.SetLimit(callsAtOnce)
	for i, e := range stack.GetEntry().GetServices() {
		all.Go(func() (err error) {
			found[i], err = s.ListTasks(calls, e.GetService().GetMeta().GetId(), "", c.RunningOnly())
			if connect.CodeOf(err) == connect.CodeNotFound {
				return nil // the service was removed in the meantime
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	entries := slices.Concat(found...)
	if c.NoResolve {
		for _, e := range entries {
			e.Task.ServiceName, e.NodeHostname = e.GetTask().GetServiceId(), e.GetTask().GetNodeId()
		}
	}
	return c.Show(ctx, s, [][]*warrenv1.TaskEntry{entries}, nil)
}

// StackServices is the command `stack services`.
type StackServices struct {
	output.ListFlags `set:"columns={{.Name}}: {{.Replicas}}"`
	Filter           []string `short:"f" sep:"none" help:"Filter the list, such as name=web. Keys: id, name (or a prefix of it), mode, label." placeholder:"KEY=VALUE"`
	Stack            string   `arg:"" complete:"stack" help:"Name of the stack."`
}

// Help returns the text below the usage line.
func (StackServices) Help() string {
	return "Example:\n\n    warrenctl stack services shop"
}

// Run runs the command.
func (c *StackServices) Run(ctx context.Context, s *command.Session) error {
	stack, err := getStack(ctx, s, c.Stack)
	if err != nil {
		return err
	}
	entries, err := services.Filters.Apply(stack.GetEntry().GetServices(), c.Filter, services.Words)
	if err != nil {
		return err
	}
	if err := c.List(s.Out, view.Services(entries, s.Now())); err != nil {
		return err
	}
	var schedules []string
	for _, schedule := range stack.GetDeploy().GetSpec().GetSchedules() {
		schedules = append(schedules, schedule.GetName())
	}
	if len(schedules) > 0 && !c.Quiet && c.Output == "table" && c.Format == "" {
		s.Err.Printf("Schedules: %s. See `warrenctl schedule ls`.", strings.Join(schedules, ", "))
	}
	return nil
}

// StackLogs is the command `stack logs`.
type StackLogs struct {
	lookcmd.LogFlags
	NoTaskNames bool     `aliases:"no-task-ids,raw" help:"Leave out the names of the tasks."`
	Stack       string   `arg:"" complete:"stack" help:"Name of the stack."`
	Services    []string `arg:"" optional:"" name:"service" help:"Show only these services, such as web or shop_web."`
}

// Help returns the text below the usage line.
func (StackLogs) Help() string {
	return "Existing log lines are sorted by time. --tail applies to each task.\n\nExample:\n\n    warrenctl stack logs -f --tail 20 shop"
}

// Run runs the command.
func (c *StackLogs) Run(ctx context.Context, s *command.Session) error {
	selection, err := c.Selection(s.Now())
	if err != nil {
		return err
	}
	stack, err := getStack(ctx, s, c.Stack)
	if err != nil {
		return err
	}
	var reqs []*warrenv1.StreamLogsRequest
	known := map[string]bool{}
	for _, e := range stack.GetEntry().GetServices() {
		name := e.GetService().GetSpec().GetName()
		short := strings.TrimPrefix(name, c.Stack+"_")
		known[name], known[short] = true, true
		if len(c.Services) == 0 || slices.Contains(c.Services, name) || slices.Contains(c.Services, short) {
			reqs = append(reqs, &warrenv1.StreamLogsRequest{
				Target: &warrenv1.StreamLogsRequest_Service{Service: e.GetService().GetMeta().GetId()}, Selection: selection,
			})
		}
	}
	for _, name := range c.Services {
		if !known[name] {
			return failure.Usagef("stack %s has no service %s: see `warrenctl stack services %s`", c.Stack, name, c.Stack)
		}
	}
	look := logtail.Look{Names: !c.NoTaskNames, Times: c.Timestamps}
	if c.Output != "text" {
		look.Form = c.Output
	}
	return logtail.RunAll(ctx, s.Client, s.Streams, reqs, look)
}

// StackConfig is the command `stack config`.
type StackConfig struct {
	stackFiles
	SkipInterpolation bool   `help:"Do not replace variables, and do not check the files."`
	Quiet             bool   `short:"q" help:"Only check the files."`
	Stack             string `arg:"" optional:"" help:"Name of the stack. It becomes part of network and volume names. Default: the top-level \"name:\" in the files, or their directory's name."`
}

// Help returns the text below the usage line.
func (StackConfig) Help() string {
	return "All variables are replaced, and all files are merged. The output is a Compose file that you can deploy.\n\nExample:\n\n    warrenctl stack config -c compose.yaml -c production.yaml"
}

// Run runs the command.
func (c *StackConfig) Run(ctx context.Context, s *command.Session) error {
	if c.SkipInterpolation {
		text, err := compose.Merge(ctx, c.options(s, c.Stack))
		if err == nil && !c.Quiet {
			_, err = s.Out.Write(text)
		}
		return composeProblems(err)
	}
	c.building = true // the result can be deployed with --build
	stack, err := c.load(ctx, s, c.Stack, false)
	if err != nil || c.Quiet {
		return err
	}
	text, err := stack.YAML()
	if err != nil {
		return err
	}
	_, err = s.Out.Write(text)
	return err
}
