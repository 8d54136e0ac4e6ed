// Command warrenctl is the command line of Warren.
//
// # Which manager
//
// It connects to the manager on this machine through its unix socket (/run/warren/manager.sock), or
// to the managers of a context. A context contains the managers' addresses and the user's
// certificate (see warrenctl context). The first of these that is set decides: --socket or --host,
// --context, WARREN_CONTEXT, WARREN_HOST or WARREN_SOCKET, the context chosen with `warrenctl
// context use`. --host names one or more managers, which replace those of the context. If warrenctl
// loses the connection to one of several managers, it continues with another.
//
// # Output
//
// Results go to standard output, everything else (progress, warnings, errors) to standard error.
// Lists accept -o table|wide|json|yaml|name, -q for ids, --format for a Go template, and --filter.
// Colours appear only on terminals, and not if NO_COLOR is set.
//
// # Exit codes
//
//	0    done
//	1    failed, or not done in time; standard error shows why
//	2    the command line, or a value in it, is wrong; nothing was done
//	130  interrupted with Ctrl-C; operations that the command has already started continue
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"connectrpc.com/connect/v2"
	"github.com/alecthomas/kong"

	"github.com/cuemby/warren/docs"
	"github.com/cuemby/warren/internal/ctl/attach/terminal"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/accesscmd"
	"github.com/cuemby/warren/internal/ctl/command/datacmd"
	"github.com/cuemby/warren/internal/ctl/command/deploycmd"
	"github.com/cuemby/warren/internal/ctl/command/help"
	"github.com/cuemby/warren/internal/ctl/command/lookcmd"
	"github.com/cuemby/warren/internal/ctl/command/machinecmd"
	"github.com/cuemby/warren/internal/ctl/command/networkcmd"
	"github.com/cuemby/warren/internal/ctl/input/numberflags"
	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/ctl/manual"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const description = `Run containers on a cluster of machines.

Exit codes: 0 success, 1 failure, 2 wrong usage, 130 interrupted (started operations continue).`

var builtInManual = manual.Manual{Files: docs.Pages}

// cli is the definition of the whole command line. guide.go arranges it in the help.
type cli struct {
	command.Connection `group:"Connection"`

	Service  deploycmd.Service  `cmd:"" aliases:"services,svc" help:"Manage services: sets of identical containers."`
	Job      deploycmd.Job      `cmd:"" aliases:"jobs" help:"Run jobs: programs that exit when their work is done."`
	Schedule deploycmd.Schedule `cmd:"" aliases:"schedules,cron,cronjob" help:"Manage schedules, which start jobs and backups at certain times."`
	Stack    deploycmd.Stack    `cmd:"" aliases:"stacks" help:"Manage stacks: services that are deployed together from Compose files."`
	Task     lookcmd.Task       `cmd:"" aliases:"tasks" help:"Show tasks: the individual containers of services."`
	Node     machinecmd.Node    `cmd:"" aliases:"nodes" help:"Manage nodes: the machines that run containers."`
	Network  networkcmd.Network `cmd:"" aliases:"networks,net" help:"Manage networks: groups of services that can connect to each other."`
	Address  networkcmd.Address `cmd:"" aliases:"addresses,addr" help:"Manage floating IP addresses, which move when their node fails."`
	Route    networkcmd.Route   `cmd:"" aliases:"routes" help:"Manage routes (host names of services) and their certificates."`
	Secret   datacmd.Secret     `cmd:"" aliases:"secrets" help:"Manage secrets: passwords and keys that only tasks can read."`
	Config   datacmd.Config     `cmd:"" aliases:"configs" help:"Manage configs: files that tasks receive and users can read."`
	Volume   datacmd.Volume     `cmd:"" aliases:"volumes,vol" help:"Manage volumes: folders for the data of tasks."`
	Image    deploycmd.Image    `cmd:"" aliases:"images" help:"Push images to the cluster, and find newer images."`
	Registry accesscmd.Registry `cmd:"" aliases:"registries" help:"Manage the cluster's logins for image registries."`
	Alert    lookcmd.Alert      `cmd:"" aliases:"alerts" help:"Manage alerts about problems, and who receives them."`
	Cluster  machinecmd.Cluster `cmd:"" help:"Create, join, configure and back up a cluster."`
	Machine  machinecmd.Machine `cmd:"" aliases:"machines" help:"Add machines to the cluster, or remove them, over SSH."`
	Manager  machinecmd.Manager `cmd:"" aliases:"managers" help:"Manage managers: the machines that control the cluster."`
	User     accesscmd.User     `cmd:"" aliases:"users" help:"Manage users and their roles."`
	Context  accesscmd.Context  `cmd:"" aliases:"contexts,ctx" manager:"none" help:"Manage contexts: saved connections to clusters."`

	Exec        lookcmd.Exec        `cmd:"" help:"Run a command in a running task, on any node."`
	Run         deploycmd.Run       `cmd:"" help:"Run a one-off container on any node, like docker run."`
	Attach      lookcmd.Attach      `cmd:"" help:"Attach to the input and output of a running task."`
	Logs        lookcmd.Logs        `cmd:"" aliases:"log" help:"Show the logs of a service, job or task."`
	Cp          lookcmd.Cp          `cmd:"" aliases:"copy" help:"Copy files between this machine and a running task."`
	PortForward lookcmd.PortForward `cmd:"" help:"Forward local ports to a running task, even to unpublished ports."`

	Dashboard  lookcmd.Dashboard  `cmd:"" aliases:"ui" help:"Open the cluster's web dashboard in your browser."`
	Why        lookcmd.Why        `cmd:"" aliases:"explain" help:"Explain why a service, task or node is not in its desired state."`
	History    lookcmd.History    `cmd:"" aliases:"audit" help:"Show the changes, failures and alerts of a period."`
	Events     lookcmd.Events     `cmd:"" aliases:"event" help:"Show events of the cluster."`
	Top        lookcmd.Top        `cmd:"" aliases:"stats" help:"Show CPU, memory and network usage of nodes and tasks, live."`
	System     lookcmd.System     `cmd:"" help:"Show cluster status and disk usage; remove unused images."`
	Debug      lookcmd.Debug      `cmd:"" help:"Debug a task with extra tools, or collect data for a bug report."`
	Version    lookcmd.Version    `cmd:"" help:"Show the versions of warrenctl and of all managers and agents."`
	Help       help.Command       `cmd:"" manager:"none" help:"Read or search the manual, or show the help of a command."`
	Completion command.Completion `cmd:"" manager:"none" help:"Print a shell completion script."`
	GitUnit    deploycmd.GitUnit  `cmd:"" name:"__git" hidden:"" passthrough:"" manager:"none"`
	Complete   command.Complete   `cmd:"" name:"__complete" hidden:"" passthrough:"" manager:"optional"`
}

// run runs one command line and returns the exit code. When ctx ends, the command is interrupted.
func run(ctx context.Context, args []string, streams *output.Streams) int {
	var c cli
	ended := -1
	exit := func(code int) { ended = code }
	for _, arg := range args {
		if !utf8.ValidString(arg) { // its invalid bytes would be replaced on the way to the manager
			report(streams, failure.Usagef("%q is not valid UTF-8", arg))
			return failure.Usage
		}
	}
	if len(args) == 0 {
		args = []string{"--help"}
	}
	args = kindFirst(args)
	called := findCommand(args)
	parser := newParser(ctx, &c, streams, exit, called)
	parsed, err := parser.Parse(args)
	if err != nil && ended < 0 && len(called) > 0 {
		c = cli{}
		parser = newParser(ctx, &c, streams, exit, nil) // its errors can name all commands
		parsed, err = parser.Parse(args)
	}
	if ended >= 0 {
		return ended // the parser has printed the help
	}
	if err != nil {
		report(streams, failure.AsUsage(command.Reword(err)))
		streams.Err.Printf("See `%s --help`.", askedFor(parser, err))
		return failure.Usage
	}
	session := &command.Session{Streams: streams, Connection: c.Connection}
	if err := session.Connect(parsed); err != nil {
		report(streams, failure.AsUsage(err))
		return failure.Usage
	}
	err = parsed.Run(session)
	if ctx.Err() != nil && connect.CodeOf(err) == connect.CodeCanceled {
		err = failure.ErrInterrupted
	}
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		err = cmp.Or(refusedCommand(session.User, parsed), err)
	}
	reportTo(session.User.Role, streams, err)
	session.Close()
	return failure.ExitCode(err)
}

// refusedCommand returns an error if the user's role may not run the command, or use one of its flags.
func refusedCommand(user caller.Caller, parsed *kong.Context) error {
	var words, flags []string
	for _, p := range parsed.Path {
		if p.Command != nil && !p.Command.Hidden {
			words = append(words, p.Command.Name)
		} else if p.Flag != nil {
			flags = append(flags, " --"+p.Flag.Name)
		}
	}
	listed := false
	for _, flag := range append(flags, "") {
		name := strings.Join(words, " ") + flag
		// A listed flag replaces the roles of its command: a stack's operator may run `volume restore --at`.
		if flag == "" && listed {
			break
		}
		if err := access.CheckCommand(user, name); err != nil {
			return err
		}
		listed = listed || access.RolesFor(name) != nil
	}
	return nil
}

// newParser returns the parser of the command line. It knows the flags only of the called command,
// or of all commands if none is known. It calls `exit` with the exit code after it has printed the
// help.
func newParser(ctx context.Context, into *cli, streams *output.Streams, exit func(code int), called calledCommand) *kong.Kong {
	if called.mayBe("Service", "Create") {
		into.Service.Create.Create = specflags.NewCreate()
	}
	if called.mayBe("Service", "Update") {
		into.Service.Update.Update = specflags.NewUpdate()
	}
	if called.mayBe("Job", "Run") {
		into.Job.Run.Job = specflags.NewJob()
	}
	if called.mayBe("Run") {
		into.Run.Job = specflags.NewRun()
	}
	if called.mayBe("Schedule", "Create") {
		into.Schedule.Create.Job = specflags.NewJob()
	}
	if called.mayBe("Schedule", "Update") {
		into.Schedule.Update.JobUpdate = specflags.NewJobUpdate()
	}
	return kong.Must(into, append([]kong.Option{
		kong.Name("warrenctl"),
		kong.Description(description),
		kong.Help(guide.Printer(streams.Out)),
		kong.Bind(streams, guide, builtInManual),
		kong.Writers(streams.Out, streams.Err),
		kong.Exit(exit),
		kong.Vars{"detach_keys": terminal.DefaultKeys, "debug_image": lookcmd.DebugImage},
		kong.BindTo(ctx, (*context.Context)(nil)),
		numberflags.Flags(),
	}, called.only()...)...)
}

// askedFor returns the part of a wrong command line that names a command, such as "warrenctl
// service create". The error message then refers to the help of this command.
func askedFor(parser *kong.Kong, err error) string {
	path := []string{parser.Model.Name}
	var wrong *kong.ParseError
	if errors.As(err, &wrong) && wrong.Context != nil {
		for _, p := range wrong.Context.Path {
			if p.Command != nil && !p.Command.Hidden {
				path = append(path, p.Command.Name)
			}
		}
	}
	return strings.Join(path, " ")
}

// report prints an error.
func report(s *output.Streams, err error) { reportTo(warrenv1.Role_ROLE_UNSPECIFIED, s, err) }

// reportTo is like report, and says whom a user with this role can ask to run the recommended commands.
func reportTo(role warrenv1.Role, s *output.Streams, err error) {
	for _, said := range failure.Describe(err, specflags.FlagOf) {
		fmt.Fprintf(s.Err, "%s %s\n", s.Err.Paint(output.Bad, "error:"), texts.Clean(access.WithWhomToAsk(role, said), false))
	}
	for _, line := range failure.Excerpts(err) {
		s.Err.Printf("%s", line)
	}
}
