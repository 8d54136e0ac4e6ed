package deploycmd

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/datacmd"
	"github.com/cuemby/warren/internal/ctl/command/lookcmd"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Service has the commands for services.
type Service struct {
	Create   ServiceCreate       `cmd:"" aliases:"run,add" help:"Create a service."`
	Ls       ServiceLs           `cmd:"" aliases:"list" help:"List services."`
	Ps       ServicePs           `cmd:"" aliases:"tasks" help:"List the tasks of services, with their errors."`
	Inspect  ServiceInspect      `cmd:"" aliases:"get" help:"Show services as JSON."`
	Describe ServiceDescribe     `cmd:"" help:"Show details of services."`
	Update   ServiceUpdate       `cmd:"" aliases:"set" help:"Change the settings of a service."`
	Scale    ServiceScale        `cmd:"" help:"Change the number of replicas of services."`
	Logs     lookcmd.ServiceLogs `cmd:"" aliases:"log" help:"Show the logs of a service."`
	Exec     lookcmd.Exec        `cmd:"" help:"Run a command in a task of a service."`

	Rollback  ServiceRollback  `cmd:"" aliases:"undo" help:"Roll a service back to an earlier revision."`
	History   ServiceHistory   `cmd:"" aliases:"revisions" help:"List the revisions (stored versions) of a service."`
	Diff      ServiceDiff      `cmd:"" help:"Show the changes between two revisions of a service."`
	Pause     ServicePause     `cmd:"" help:"Pause the rollouts (updates in progress) of services."`
	Resume    ServiceResume    `cmd:"" aliases:"continue,unpause" help:"Resume paused rollouts."`
	Abort     ServiceAbort     `cmd:"" aliases:"cancel" help:"Cancel rollouts in progress, and roll back."`
	Promote   ServicePromote   `cmd:"" help:"Continue a canary or blue-green rollout with its next step."`
	Accept    ServiceAccept    `cmd:"" help:"Close the alert about an update that failed and was rolled back."`
	Rebalance ServiceRebalance `cmd:"" help:"Spread the tasks of services evenly over the nodes."`

	Rm ServiceRm `cmd:"" aliases:"remove,delete" help:"Remove services."`
}

// ServiceLs is the command `service ls`.
type ServiceLs struct {
	output.ListFlags `set:"columns={{.Name}}: {{.Replicas}}"`
	Filter           []string `short:"f" sep:"none" help:"Filter the list, such as name=web. Keys: id, name (or a prefix of it), mode, label." placeholder:"KEY=VALUE"`
}

// Help returns the text below the usage line.
func (ServiceLs) Help() string {
	return "Example:\n\n    warrenctl service ls --filter label=team=shop --format '{{.Name}} {{.Replicas}}'"
}

var services = command.Completed("service", &command.Kind[*warrenv1.ServiceEntry]{
	All: func(ctx context.Context, s *command.Session) ([]*warrenv1.ServiceEntry, error) {
		return s.ListServices(ctx)
	},
	Get: func(ctx context.Context, s *command.Session, ref string) (*warrenv1.ServiceEntry, error) {
		return s.Service(ctx, ref)
	},
	Name: func(e *warrenv1.ServiceEntry) string { return e.GetService().GetSpec().GetName() },
	Filters: command.Filters[*warrenv1.ServiceEntry]{
		"id": func(e *warrenv1.ServiceEntry, v string) bool {
			return strings.HasPrefix(e.GetService().GetMeta().GetId(), v)
		},
		"name": func(e *warrenv1.ServiceEntry, v string) bool {
			return strings.HasPrefix(e.GetService().GetSpec().GetName(), v)
		},
		"mode": func(e *warrenv1.ServiceEntry, v string) bool {
			return strings.EqualFold(view.Mode(e.GetService().GetSpec()), v)
		},
		"label": func(e *warrenv1.ServiceEntry, v string) bool {
			return command.HasLabel(e.GetService().GetSpec().GetLabels(), v)
		},
	},
	Words: command.FilterWords{"mode": view.Modes},
	Table: view.Services,
	Page: func(ctx context.Context, s *command.Session, e *warrenv1.ServiceEntry) string {
		return view.Service(e, takenPorts(ctx, s, e.GetService()), s.Now()) + memoryAdvice(ctx, s, e.GetService().GetSpec())
	},
	// Templates can use the fields of the service directly, as with Docker: {{.Spec}} instead of
	// {{.Service.Spec}}.
	Fields: func(e *warrenv1.ServiceEntry) any {
		return struct {
			*warrenv1.Service
			Progress *warrenv1.ServiceProgress
		}{e.GetService(), e.GetProgress()}
	},
})

// Run runs the command.
func (c *ServiceLs) Run(ctx context.Context, s *command.Session) error {
	return listServices(ctx, s, services, c.ListFlags, c.Filter)
}

// listServices prints the services or jobs that match the filters. If a person reads the whole list,
// the finished runs of each schedule get only one row, because they would bury the services.
func listServices(
	ctx context.Context, s *command.Session, k *command.Kind[*warrenv1.ServiceEntry],
	flags output.ListFlags, filter []string,
) error {
	if !s.Out.Terminal || !flags.IsTable() || len(filter) > 0 {
		_, err := k.List(ctx, s, flags, filter)
		return err
	}
	entries, err := k.All(ctx, s)
	if err != nil {
		return err
	}
	table := view.FoldRuns(entries, k.Table, s.Now())
	if err := flags.List(s.Out, table); err != nil {
		return err
	}
	if len(table.Rows) < len(entries) {
		s.Err.Printf("To list all runs of schedules, add --filter label=%s", specs.ScheduleLabel)
	}
	return nil
}

// ServicePs is the command `service ps`.
type ServicePs struct {
	Services []string `arg:"" name:"service" complete:"service" help:"Name, id or the first characters of an id."`
	lookcmd.TaskList
}

// Help returns the text below the usage line.
func (ServicePs) Help() string {
	return "Tasks are sorted by replica number (slot), with the newest task of each replica first. The list includes recently ended " +
		"tasks.\n\n" +
		"Example:\n\n    warrenctl service ps web --no-trunc"
}

// Run runs the command.
func (c *ServicePs) Run(ctx context.Context, s *command.Session) error {
	perService, failed := command.Collect(c.Services, func(ref string) ([]*warrenv1.TaskEntry, error) {
		return s.ListTasks(ctx, ref, "", c.RunningOnly())
	})
	return c.Show(ctx, s, perService, failed)
}

// ServiceInspect is the command `service inspect`.
type ServiceInspect struct {
	output.InspectFlags
	Services []string `arg:"" name:"service" complete:"service" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (ServiceInspect) Help() string {
	return "Example:\n\n    warrenctl service inspect web --format '{{.Spec.Task.Container.Image}}'"
}

// Run runs the command.
func (c *ServiceInspect) Run(ctx context.Context, s *command.Session) error {
	return services.Inspect(ctx, s, c.InspectFlags, c.Services)
}

// ServiceDescribe is the command `service describe`.
type ServiceDescribe struct {
	output.DescribeFlags
	Services []string `arg:"" name:"service" complete:"service" help:"Name, id or the first characters of an id."`
}

// Run runs the command.
func (c *ServiceDescribe) Run(ctx context.Context, s *command.Session) error {
	return services.Inspect(ctx, s, c.Inspect(), c.Services)
}

// memoryAdvice returns the end of a service's description.
func memoryAdvice(ctx context.Context, s *command.Session, spec *warrenv1.ServiceSpec) string {
	const hours = 7 * 24
	of := &warrenv1.HistorySelection{
		Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, Name: spec.GetName(), Since: timestamppb.New(s.Now().Add(-(hours - 1) * time.Hour)),
	}
	res, _ := s.History.GetFigures(ctx, &warrenv1.GetFiguresRequest{Of: of, Points: hours}) // older managers have no history
	return view.MemoryAdvice(spec, res.GetSeries())
}

// takenPorts returns the published ports of a service that other programs use on some nodes. It
// returns nil if the nodes cannot be listed, because the ports are only additional information.
func takenPorts(ctx context.Context, s *command.Session, svc *warrenv1.Service) []string {
	if !view.Publishes(svc) {
		return nil
	}
	nodes, err := s.ListNodes(ctx)
	if err != nil {
		return nil
	}
	return view.Taken(svc, nodes)
}

// warnOfPorts prints warnings about published ports that do not work, for example because another
// program uses them.
func warnOfPorts(ctx context.Context, s *command.Session, svc *warrenv1.Service) {
	if !view.Publishes(svc) {
		return
	}
	if e, err := s.Service(ctx, svc.GetMeta().GetId()); err == nil {
		nodes, _ := s.ListNodes(ctx) // without them, the other warnings are still useful
		warnOfTaken(s, e.GetService(), nodes)
	}
}

// warnOfTaken prints warnings about published ports that could not be assigned, or that other
// programs use on the nodes.
func warnOfTaken(s *command.Session, svc *warrenv1.Service, nodes []*warrenv1.NodeEntry) {
	s.Warn(svc.GetEndpoint().GetProblems()...)
	for _, port := range view.Taken(svc, nodes) {
		s.Warn("a published port is taken: " + port + ", which receives its connections, not " + svc.GetSpec().GetName())
	}
}

// ServiceScale is the command `service scale`.
type ServiceScale struct {
	command.Planned
	command.LookOn
	Orders []string `arg:"" name:"service=replicas" complete:"service" help:"Service and its new number of replicas, such as web=3."`
}

// Help returns the text below the usage line.
func (ServiceScale) Help() string { return "Example:\n\n    warrenctl service scale web=3 api=2" }

// Run runs the command.
func (c *ServiceScale) Run(ctx context.Context, s *command.Session) error {
	// Check all arguments before the first service changes.
	replicas := make(map[string]uint32, len(c.Orders))
	refs := make([]string, 0, len(c.Orders))
	for _, order := range c.Orders {
		ref, number, ok := strings.Cut(order, "=")
		n, err := strconv.ParseUint(number, 10, 32)
		if !ok || ref == "" || err != nil {
			return failure.Usagef("%q is not SERVICE=REPLICAS, such as web=3", order)
		}
		if _, twice := replicas[ref]; twice {
			return failure.Usagef("%s is given twice", ref)
		}
		replicas[ref] = uint32(n)
		refs = append(refs, ref)
	}
	targets, failed := command.Collect(refs, func(ref string) (progress.Target, error) {
		res, err := s.Services.ScaleService(ctx, &warrenv1.ScaleServiceRequest{Ref: ref, Replicas: replicas[ref]})
		if err != nil {
			return progress.Target{}, err
		}
		datacmd.WarnOfReplicas(ctx, s, res.GetService().GetSpec())
		t := command.TargetOf(res.GetService())
		return t, s.Print(t.Name + " scaled to " + strconv.FormatUint(uint64(replicas[ref]), 10))
	})
	return errors.Join(failed, c.Follow(ctx, s, targets))
}

// ServiceRm is the command `service rm`.
type ServiceRm struct {
	command.Planned
	command.LookOn
	Services []string `arg:"" name:"service" complete:"service" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (ServiceRm) Help() string { return "Example:\n\n    warrenctl service rm web api" }

// Run runs the command.
func (c *ServiceRm) Run(ctx context.Context, s *command.Session) error {
	return removeServices(ctx, c.LookOn, s, c.Services)
}

// removeServices removes services and jobs, and shows the progress.
func removeServices(ctx context.Context, l command.LookOn, s *command.Session, refs []string) error {
	targets, failed := command.CollectInAnyOrder(refs, func(ref string) (progress.Target, error) {
		res, err := s.Services.DeleteService(ctx, &warrenv1.DeleteServiceRequest{Ref: ref})
		if err != nil {
			return progress.Target{}, err
		}
		t := command.TargetOf(res.GetService())
		t.Removal = true
		return t, s.Print(t.Name)
	})
	return errors.Join(failed, l.Follow(ctx, s, targets))
}
