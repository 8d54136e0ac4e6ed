// Command warren-manager is the daemon of the control plane: the replicated state, the API,
// scheduling, and the sessions of agents.
//
// Package internal/manager does the work. This package has the flags, logging, signals and exit
// codes.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os/signal"
	"syscall"

	systemd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/cuemby/warren/internal/daemon"
	"github.com/cuemby/warren/internal/daemon/daemonflags"
	"github.com/cuemby/warren/internal/manager"
	"github.com/cuemby/warren/internal/version"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Exit codes.
const (
	exitDone   = 0
	exitFailed = 1
	exitUsage  = 2
)

// unitUser is the account under which the manager runs when it is installed from a package. If root
// runs "config check" without arguments, the check runs under this account, too. So the check also
// fails if the manager could not read its configuration file.
const unitUser = "warren-manager"

func run(args []string, stdout, stderr io.Writer) int {
	args, check := daemonflags.TakeCheck(args)
	if check && len(args) == 0 {
		if err := daemonflags.As(unitUser); err != nil {
			fmt.Fprintf(stderr, "warren-manager: check as the user of the service: %v\n", err)
			return exitFailed
		}
	}
	var f flags
	err := program().Parse(&f, args, stdout)
	if errors.Is(err, daemonflags.ErrHelp) {
		return exitDone
	}
	if err != nil {
		fmt.Fprintf(stderr, "warren-manager: %v\nSee warren-manager --help.\n", err)
		return exitUsage
	}
	if f.Version {
		fmt.Fprintln(stdout, version.String("warren-manager"))
		return exitDone
	}
	if check {
		fmt.Fprintln(stdout, f.Config.InOrder())
		return exitDone
	}

	finishStart := daemon.PaceGC() // the start needs much memory to compile the validation rules of the API
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	log, err := f.Log(stderr)
	if err != nil {
		fmt.Fprintf(stderr, "warren-manager: %v\n", err)
		return exitFailed
	}
	logger := log.Logger()
	defer daemonflags.Reloader{Program: program(), Running: &f, Parse: func() (any, daemonflags.Logging, error) { return reparse(args) }, Log: log}.Start(ctx)()
	defer stop()
	logger.Info("starting", "version", version.Version, "data_dir", f.DataDir)
	options := f.manager(logger)
	options.Status = func(status string) { notify(ctx, logger, status) }
	m, err := manager.New(ctx, options)
	if err == nil {
		finishStart()
		watched := watch(ctx, f.Socket, logger)
		err = m.Run(ctx)
		stop()
		<-watched
	}
	if err != nil {
		logger.Error("the manager cannot run", "error", err)
		return exitFailed
	}
	logger.Info("stopped")
	return exitDone
}

// reparse parses the settings again while the manager runs. A daemonflags.Reloader calls it when
// the process receives SIGHUP.
func reparse(args []string) (any, daemonflags.Logging, error) {
	var f flags
	err := program().Parse(&f, args, io.Discard)
	return &f, f.Logging, err
}

// watch pings systemd's watchdog as long as the manager answers on its socket.
func watch(ctx context.Context, socket string, logger *slog.Logger) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		daemon.FeedWatchdog(ctx, socket, warrenv1connect.ManagerServiceGetManagerProcedure, logger)
	}()
	return done
}

// notify reports the manager's status to systemd, if systemd started the manager. The first status
// also reports that the manager is ready, because the manager then accepts calls.
func notify(ctx context.Context, logger *slog.Logger, status string) {
	message := systemd.SdNotifyReady
	if ctx.Err() != nil {
		message = systemd.SdNotifyStopping
	}
	if _, err := systemd.SdNotify(false, message+"\nSTATUS="+status); err != nil {
		logger.Warn("cannot notify systemd", "error", err)
	}
}
