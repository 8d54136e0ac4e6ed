package lookcmd

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"strings"

	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Task contains the commands about tasks.
type Task struct {
	Ls       TaskLs       `cmd:"" aliases:"list,ps" help:"List the tasks of all services."`
	Inspect  TaskInspect  `cmd:"" aliases:"get" help:"Show tasks as JSON."`
	Describe TaskDescribe `cmd:"" help:"Show details of tasks."`
	Logs     TaskLogs     `cmd:"" aliases:"log" help:"Show the logs of a task."`
	Exec     Exec         `cmd:"" help:"Run a command in a task."`
}

// TaskList contains the flags of commands that list tasks.
type TaskList struct {
	output.ListFlags `set:"columns={{.Name}}: {{.CurrentState}}"`
	Filter           []string `short:"f" sep:"none" help:"Filter the list, such as node=n1. Keys: id, name (or a prefix of it), node, service, state, desired-state, health (starting, healthy, unhealthy or none)." placeholder:"KEY=VALUE"`
}

// allTasks lists the tasks that run or should run.
var allTasks = command.Completed("task", &command.Kind[*warrenv1.TaskEntry]{
	All: func(ctx context.Context, s *command.Session) ([]*warrenv1.TaskEntry, error) {
		return s.ListTasks(ctx, "", "", true)
	},
	Name: func(e *warrenv1.TaskEntry) string { return view.TaskName(e.GetTask(), e.GetNodeHostname()) },
	Filters: command.Filters[*warrenv1.TaskEntry]{
		"id": func(e *warrenv1.TaskEntry, v string) bool {
			return strings.HasPrefix(e.GetTask().GetMeta().GetId(), v)
		},
		"name": func(e *warrenv1.TaskEntry, v string) bool {
			return strings.HasPrefix(view.TaskName(e.GetTask(), e.GetNodeHostname()), v)
		},
		"node": func(e *warrenv1.TaskEntry, v string) bool {
			return v != "" && (e.GetNodeHostname() == v || strings.HasPrefix(e.GetTask().GetNodeId(), v))
		},
		"service": func(e *warrenv1.TaskEntry, v string) bool {
			return e.GetTask().GetServiceName() == v || e.GetTask().GetServiceId() == v
		},
		"state": func(e *warrenv1.TaskEntry, v string) bool {
			return strings.EqualFold(view.State(e.GetTask().GetStatus().GetState()), v)
		},
		"health": func(e *warrenv1.TaskEntry, v string) bool {
			return strings.EqualFold(view.HealthState(e.GetTask().GetStatus().GetHealth().GetState()), v)
		},
		"desired-state": func(e *warrenv1.TaskEntry, v string) bool {
			return strings.EqualFold(view.Desired(lifecycle.Desired(e.GetTask())), v)
		},
	},
	Words: command.FilterWords{
		"state":         command.WordsOf(warrenv1.TaskState_name, view.State),
		"desired-state": command.WordsOf(warrenv1.DesiredState_name, view.Desired),
		"health":        command.WordsOf(warrenv1.HealthState_name, view.HealthState),
	},
})

// RunningOnly reports whether the manager can leave out all tasks whose desired state is not
// running, because the filters exclude them.
func (l *TaskList) RunningOnly() bool {
	only := false
	for _, f := range l.Filter {
		if key, value, _ := strings.Cut(f, "="); key == "desired-state" {
			if !strings.EqualFold(value, "running") {
				return false
			}
			only = true
		}
	}
	return only
}

// Show lists the tasks of the services or nodes that the user has named. The parameter `failed`
// contains the errors for services or nodes that could not be read.
func (l *TaskList) Show(ctx context.Context, s *command.Session, found [][]*warrenv1.TaskEntry, failed error) error {
	if len(found) == 0 {
		return failed
	}
	var entries []*warrenv1.TaskEntry
	for _, some := range found {
		entries = append(entries, some...)
	}
	entries, err := l.filters(ctx, s, entries).Apply(entries, l.Filter, allTasks.Words)
	if err != nil {
		return err
	}
	return errors.Join(failed, l.List(s.Out, view.Tasks(entries, s.Now())))
}

// filters returns the filters for a list of tasks. A node's hostname takes precedence over the ids of other
// nodes that begin with it.
func (l *TaskList) filters(ctx context.Context, s *command.Session, entries []*warrenv1.TaskEntry) command.Filters[*warrenv1.TaskEntry] {
	hostnames := map[string]bool{}
	for _, e := range entries {
		hostnames[e.GetNodeHostname()] = true
	}
	for _, f := range l.Filter {
		if v, ok := strings.CutPrefix(f, "node="); ok && !hostnames[v] { // the node may have no tasks
			node, _ := s.Node(ctx, v) // users of a stack cannot read nodes
			hostnames[v] = node.GetNode().GetFacts().GetHostname() == v
		}
	}
	filters := maps.Clone(allTasks.Filters)
	filters["node"] = func(e *warrenv1.TaskEntry, v string) bool {
		return allTasks.Filters["node"](e, v) && (!hostnames[v] || e.GetNodeHostname() == v)
	}
	return filters
}

// TaskLs is the command `task ls`.
type TaskLs struct{ TaskList }

// Help returns the text below the usage line.
func (TaskLs) Help() string {
	return "Example:\n\n    warrenctl task ls --filter node=n2 --filter desired-state=running"
}

// Run runs the command.
func (c *TaskLs) Run(ctx context.Context, s *command.Session) error {
	entries, err := s.ListTasks(ctx, "", "", c.RunningOnly())
	if err != nil {
		return err
	}
	return c.Show(ctx, s, [][]*warrenv1.TaskEntry{entries}, nil)
}

// TaskInspect is the command `task inspect`.
type TaskInspect struct {
	output.InspectFlags
	Tasks []string `arg:"" name:"task" complete:"task" help:"Task name such as web.1, id or the first characters of an id."`
}

// Run runs the command.
func (c *TaskInspect) Run(ctx context.Context, s *command.Session) error {
	return taskDetails.Inspect(ctx, s, c.InspectFlags, c.Tasks)
}

// TaskDescribe is the command `task describe`.
type TaskDescribe struct {
	output.DescribeFlags
	Tasks []string `arg:"" name:"task" complete:"task" help:"Task name such as web.1, id or the first characters of an id."`
}

// Run runs the command.
func (c *TaskDescribe) Run(ctx context.Context, s *command.Session) error {
	return taskDetails.Inspect(ctx, s, c.Inspect(), c.Tasks)
}

// taskDetails shows tasks with their specs, which lists of tasks do not contain.
var taskDetails = &command.Kind[*warrenv1.GetTaskResponse]{
	Get: func(ctx context.Context, s *command.Session, ref string) (*warrenv1.GetTaskResponse, error) {
		return s.Tasks.GetTask(ctx, &warrenv1.GetTaskRequest{Ref: ref})
	},
	Page: func(_ context.Context, s *command.Session, r *warrenv1.GetTaskResponse) string {
		return view.Task(r, s.Now())
	},
	// Templates can use the fields of the task directly, as with Docker: {{.Status}} instead of
	// {{.Task.Status}}.
	Fields: func(r *warrenv1.GetTaskResponse) any {
		t, host := r.GetEntry().GetTask(), r.GetEntry().GetNodeHostname()
		return struct {
			*warrenv1.Task
			Name, Node string
			Spec       *warrenv1.TaskSpec
		}{t, view.TaskName(t, host), cmp.Or(host, t.GetNodeId()), r.GetSpec()}
	},
}
