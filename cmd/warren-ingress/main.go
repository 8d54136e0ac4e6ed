// Command warren-ingress receives web requests and sends them to the tasks of services.
//
// Package internal/ingress does the work. This package has the flags, logging, signals and exit
// codes.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	systemd "github.com/coreos/go-systemd/v22/daemon"
	_ "golang.org/x/crypto/x509roots/fallback" // to verify ACME servers on machines without root certificates

	"github.com/cuemby/warren/internal/daemon"
	"github.com/cuemby/warren/internal/daemon/daemonflags"
	"github.com/cuemby/warren/internal/ingress"
	"github.com/cuemby/warren/internal/version"
)

// Exit codes.
const (
	exitDone   = 0
	exitFailed = 1
	exitUsage  = 2
)

func run(args []string, stdout, stderr io.Writer) int {
	args, check := daemonflags.TakeCheck(args)
	var f flags
	err := program().Parse(&f, args, stdout)
	if errors.Is(err, daemonflags.ErrHelp) {
		return exitDone
	}
	if err != nil {
		return misused(stderr, err)
	}
	if f.Version {
		fmt.Fprintln(stdout, version.String("warren-ingress"))
		return exitDone
	}
	if check {
		fmt.Fprintln(stdout, f.Config.InOrder())
		return exitDone
	}
	log, err := f.Log(stderr)
	if err != nil {
		return misused(stderr, err)
	}
	logger := log.Logger()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	reload := make(chan os.Signal, 1)
	signal.Notify(reload, syscall.SIGHUP)
	finishStart := daemon.PaceGC()
	ready := func() {
		notify(logger, systemd.SdNotifyReady)
		finishStart()
	}
	if err := ingress.Run(ctx, f.ingress(logger, reload), ready); err != nil {
		logger.Error("warren-ingress cannot run", "error", err)
		return exitFailed
	}
	return exitDone
}

// misused reports that the program was called with wrong arguments, and returns the exit code for
// this.
func misused(stderr io.Writer, err error) int {
	fmt.Fprintf(stderr, "warren-ingress: %v\nSee warren-ingress --help.\n", err)
	return exitUsage
}

// notify reports the state of the process to systemd, if systemd started it.
func notify(logger *slog.Logger, state string) {
	if _, err := systemd.SdNotify(false, state); err != nil {
		logger.Warn("cannot notify systemd", "error", err)
	}
}
