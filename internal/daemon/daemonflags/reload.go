package daemonflags

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"reflect"
	"strings"
	"sync"
	"syscall"

	"github.com/cuemby/warren/internal/daemon/logging"
)

// Reloader reads a daemon's settings again at each SIGHUP, which "systemctl reload" sends. Changes
// of the log's settings are applied immediately. Other changes need a restart: the daemon logs this
// and keeps the old values.
type Reloader struct {
	Program Program
	// Running points to the settings with which the daemon was started.
	Running any
	// Parse reads the settings again. It returns a pointer to a new struct of the same type.
	Parse func() (again any, logging Logging, err error)
	Log   *logging.Log
}

// Start reloads the settings at each SIGHUP until ctx ends. The returned function waits until a
// reload in progress has ended.
func (r Reloader) Start(ctx context.Context) (wait func()) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	var answering sync.WaitGroup
	answering.Go(func() {
		defer signal.Stop(hangups)
		logger := r.Log.Logger()
		for {
			select {
			case <-hangups:
				r.reload(logger)
			case <-ctx.Done():
				return
			}
		}
	})
	return answering.Wait
}

func (r Reloader) reload(logger *slog.Logger) {
	again, flags, err := r.Parse()
	if err == nil {
		err = r.Log.Set(flags.level(), flags.LogFormat)
	}
	if err != nil {
		logger.Error("cannot reload the configuration: the old settings stay in use", "error", err)
		return
	}
	logger.Info("configuration reloaded", "log_level", flags.LogLevel, "log_format", flags.LogFormat)
	if changed := r.changed(again); len(changed) > 0 {
		logger.Warn("these settings need a restart to take effect", "keys", changed)
	}
}

// changed returns the names of the flags whose values differ from those of the running daemon. It
// ignores the settings of the log, because a reload applies them.
func (r Reloader) changed(again any) (names []string) {
	before, err := r.Program.Parser(r.Running)
	after, failed := r.Program.Parser(again)
	if err != nil || failed != nil {
		return nil // impossible, because both were parsed
	}
	for i, flag := range before.Model.Flags {
		if !strings.HasPrefix(flag.Name, "log-") && !reflect.DeepEqual(flag.Target.Interface(), after.Model.Flags[i].Target.Interface()) {
			names = append(names, flag.Name)
		}
	}
	return names
}
