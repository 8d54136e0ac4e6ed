// Command warren-agent is the daemon of a node: it runs the containers that the managers assign to
// this machine.
//
// Package internal/agent does the work. This package has the flags, logging, signals and exit
// codes. "warren-agent wireguard" runs the node's WireGuard device instead (wireguard.go), and
// "warren-agent shut-down" tells a running agent that the machine shuts down (shutdown.go).
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime/debug"
	"sync"
	"syscall"

	systemd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/cuemby/warren/internal/agent"
	"github.com/cuemby/warren/internal/agent/backups/localcopy"
	"github.com/cuemby/warren/internal/agent/mirrors"
	"github.com/cuemby/warren/internal/agent/runtime"
	"github.com/cuemby/warren/internal/agent/runtime/freezer"
	"github.com/cuemby/warren/internal/agent/tasks/exec"
	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/daemon"
	"github.com/cuemby/warren/internal/daemon/daemonflags"
	"github.com/cuemby/warren/internal/version"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Exit codes.
const (
	exitDone   = 0
	exitFailed = 1
	exitUsage  = 2
)

// helpers contains the helper processes that the agent starts from its own binary, by their argument.
var helpers = map[string]func(stdin io.Reader, stdout io.Writer) int{
	volumes.HelperCommand: volumes.Help, mirrors.HelperCommand: mirrors.Help, exec.HelperCommand: exec.Help,
	localcopy.HelperCommand: localcopy.Help, freezer.HelperCommand: freezer.Help,
}

func run(args []string, stdout, stderr io.Writer) int {
	if len(args) > 0 && args[0] == wireguardCommand {
		return runWireguard(args[1:], stdout, stderr)
	}
	if len(args) > 0 && args[0] == shutDownCommand {
		return runShutDown(args[1:], stderr)
	}
	if len(args) > 0 && helpers[args[0]] != nil {
		return helpers[args[0]](os.Stdin, stdout)
	}
	disconnect := len(args) > 0 && args[0] == disconnectCommand
	endTasks := len(args) > 0 && args[0] == endTasksCommand
	if disconnect || endTasks {
		args = args[1:]
	}
	args, check := daemonflags.TakeCheck(args)
	// Listen at once, because a Go program ignores this signal until then.
	machine, stopListening := untilShutdownSignal()
	defer stopListening()
	var f flags
	err := program().Parse(&f, args, stdout)
	if errors.Is(err, daemonflags.ErrHelp) {
		return exitDone
	}
	if err != nil {
		return misused(stderr, "warren-agent", err)
	}
	if f.Version {
		fmt.Fprintln(stdout, version.String("warren-agent"))
		return exitDone
	}
	if f.OCIRuntime == "crun" && !disconnect && !endTasks {
		if err := runtime.CheckCrun(); err != nil {
			return misused(stderr, "warren-agent", fmt.Errorf("--oci-runtime: %w", err))
		}
	}
	if check {
		fmt.Fprintln(stdout, f.Config.InOrder())
		return exitDone
	}

	tuneMemory()
	log, err := f.Log(stderr)
	if err != nil {
		return misused(stderr, "warren-agent", err)
	}
	logger := log.Logger()
	if disconnect {
		return runOnce(f.agent(logger), agent.Disconnect)
	}
	if endTasks {
		return runOnce(f.agent(logger), agent.EndTasks)
	}
	ctx, stop := signal.NotifyContext(machine, syscall.SIGTERM, syscall.SIGINT)
	defer daemonflags.Reloader{Program: program(), Running: &f, Parse: func() (any, daemonflags.Logging, error) { return reparse(args) }, Log: log}.Start(ctx)()
	defer stop()
	context.AfterFunc(ctx, func() {
		stop() // a second signal ends the process at once
		notify(logger, systemd.SdNotifyStopping)
		if errors.Is(context.Cause(ctx), agent.ErrShutdown) {
			notify(logger, fmt.Sprint("EXTEND_TIMEOUT_USEC=", agent.ShutdownTime.Microseconds()))
		}
	})
	config := f.agent(logger)
	config.Status = func(status string) { notify(logger, "STATUS="+status) }
	var watching sync.WaitGroup
	err = agent.Run(ctx, config, func() {
		notify(logger, systemd.SdNotifyReady)
		watching.Go(func() { daemon.FeedWatchdog(ctx, f.Socket, warrenv1connect.AgentServiceGetAgentProcedure, logger) })
	})
	stop()
	watching.Wait()
	if err != nil {
		logger.Error("the agent cannot run", "error", err)
		return exitFailed
	}
	return exitDone
}

// reparse parses the settings again while the agent runs. A daemonflags.Reloader calls it when the
// process receives SIGHUP.
func reparse(args []string) (any, daemonflags.Logging, error) {
	var f flags
	err := program().Parse(&f, args, io.Discard)
	return &f, f.Logging, err
}

// These commands clean up a machine on which the agent was stopped: "disconnect" removes the
// overlay's links and packet rules, and "end-tasks" removes the containers. They accept the agent's
// flags. When a user removes the agent's package, the package first runs both commands.
const (
	disconnectCommand = "disconnect"
	endTasksCommand   = "end-tasks"
)

func runOnce(c agent.Config, do func(context.Context, agent.Config) error) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if err := do(ctx, c); err != nil {
		c.Logger.Error("some resources could not be removed from this machine", "error", err)
		return exitFailed
	}
	return exitDone
}

// misused reports that a command was called with wrong arguments, and returns the exit code for
// this.
func misused(stderr io.Writer, command string, err error) int {
	fmt.Fprintf(stderr, "%s: %v\nSee %s --help.\n", command, err, command)
	return exitUsage
}

// tuneMemory makes the garbage collector run more often, which saves memory and costs a little
// processor time. An agent is idle most of the time, and the machine's memory is for the
// containers. If the environment contains GOGC, tuneMemory changes nothing.
func tuneMemory() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(50)
	}
}

// notify reports the agent's state to systemd, if systemd started the agent.
func notify(logger *slog.Logger, state string) {
	if _, err := systemd.SdNotify(false, state); err != nil {
		logger.Warn("cannot notify systemd", "error", err)
	}
}
