package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os/signal"
	"runtime/debug"
	"syscall"

	"github.com/coreos/go-systemd/v22/activation"
	systemd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/cuemby/warren/internal/agent/overlay/wireguard"
	"github.com/cuemby/warren/internal/daemon/daemonflags"
)

// wireguardCommand is the argument that makes this program run the WireGuard device.
const wireguardCommand = "wireguard"

// wireguardFlags are the flags of the WireGuard process, which accepts none of the agent's flags.
type wireguardFlags struct {
	Socket      string `placeholder:"PATH" env:"-" help:"Unix socket to listen on. Only root can use it. Default: the socket from systemd (warren-wireguard.socket)."`
	MemoryLimit size   `default:"150m" placeholder:"SIZE" help:"Memory limit. The process gets slower when it reaches the limit."`

	daemonflags.Logging
}

func wireguardProgram() daemonflags.Program {
	return daemonflags.Program{
		Name:        "warren-agent " + wireguardCommand,
		Description: "Runs the WireGuard device of the agent if the kernel has no WireGuard. Traffic between nodes continues while the agent is restarted.",
		Env:         "WARREN_WIREGUARD",
	}
}

func runWireguard(args []string, stdout, stderr io.Writer) int {
	var f wireguardFlags
	err := wireguardProgram().Parse(&f, args, stdout)
	if errors.Is(err, daemonflags.ErrHelp) {
		return exitDone
	}
	if err != nil {
		return misused(stderr, "warren-agent "+wireguardCommand, err)
	}

	// Without a limit, wireguard-go keeps all memory that it has ever needed: 140 to 620 MB after a
	// burst. In measurements, a limit of 256 MiB cost no throughput, and one of 128 MiB cost 8 %.
	debug.SetMemoryLimit(int64(f.MemoryLimit))
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	log, err := f.Log(stderr)
	if err != nil {
		return misused(stderr, "warren-agent "+wireguardCommand, err)
	}
	logger := log.Logger()
	if err := serveWireguard(ctx, f.Socket, logger); err != nil {
		logger.Error("the WireGuard process has failed", "error", err)
		return exitFailed
	}
	return exitDone
}

func serveWireguard(ctx context.Context, socket string, logger *slog.Logger) error {
	l, err := wireguardListener(ctx, socket)
	if err != nil {
		return err
	}
	notify(logger, systemd.SdNotifyReady)
	return wireguard.Serve(ctx, l, logger)
}

// wireguardListener listens on the unix socket at the path `socket`. If the path is empty, it
// returns the listener that systemd passes to this process.
func wireguardListener(ctx context.Context, socket string) (net.Listener, error) {
	if socket != "" {
		return wireguard.Listen(ctx, socket)
	}
	handed, err := activation.Listeners()
	if err != nil {
		return nil, fmt.Errorf("receive the socket from systemd: %w", err)
	}
	if len(handed) != 1 || handed[0] == nil {
		return nil, errors.New("no socket to listen on: start this process with warren-wireguard.socket, or set --socket PATH")
	}
	return handed[0], nil
}
