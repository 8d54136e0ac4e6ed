package daemon

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"
)

// FeedWatchdog pings systemd until ctx ends, as often as the unit requires. Before each ping, it calls
// the daemon itself: it sends an empty request for this procedure to the daemon's unix socket, and
// waits for the answer. Keep returns immediately if the unit has no watchdog.
func FeedWatchdog(ctx context.Context, socket, procedure string, logger *slog.Logger) {
	within, err := systemd.SdWatchdogEnabled(false)
	if err != nil {
		logger.Warn("cannot read the watchdog interval from systemd", "error", err)
	}
	if within <= 0 {
		return
	}
	ask := func(ctx context.Context) error { return call(ctx, socket, procedure) }
	ping := func() {
		if _, err := systemd.SdNotify(false, systemd.SdNotifyWatchdog); err != nil {
			logger.Warn("cannot notify systemd's watchdog", "error", err)
		}
	}
	feedWatchdog(ctx, within/tries, ask, ping, logger)
}

// tries is how many calls Keep starts in the time after which systemd restarts a silent daemon.
// Each call may take this whole time: on a very busy machine every answer is late, and a late
// answer still proves that the daemon works.
const tries = 3

func feedWatchdog(ctx context.Context, every time.Duration, ask func(context.Context) error, ping func(), logger *slog.Logger) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for {
		asking.Go(func() {
			bounded, cancel := context.WithTimeout(ctx, tries*every)
			defer cancel()
			if err := ask(bounded); err == nil {
				ping()
			} else if ctx.Err() == nil {
				logger.Warn("the daemon does not answer its own call; systemd's watchdog ends the daemon if this continues", "error", err)
			}
		})
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// call sends a request to the daemon's unix socket, and returns when there is an answer. An error
// from the daemon also counts as an answer. call writes the HTTP request itself, because Go's HTTP
// client would add 200 KB to a daemon that does not need this client otherwise.
func call(ctx context.Context, socket, procedure string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := fmt.Fprintf(conn, "POST %s HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}", procedure); err != nil {
		return fmt.Errorf("call %s: %w", procedure, err)
	}
	status, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return fmt.Errorf("call %s: %w", procedure, err)
	}
	if !strings.HasPrefix(status, "HTTP/") {
		return fmt.Errorf("call %s: %q is not an HTTP response", procedure, status)
	}
	return nil
}
