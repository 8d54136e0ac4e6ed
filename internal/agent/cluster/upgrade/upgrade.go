package upgrade

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/fsnotify/fsnotify"

	"github.com/cuemby/warren/internal/ospackages"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// unit is the systemd unit that does the work. Administrators of a machine who want no upgrades by
// Warren can mask it.
const unit = "warren-upgrade.service"

// ManagerSocket is the default unix socket of a manager.
const ManagerSocket = "/run/warren/manager.sock"

// The files of the last step. ended exists when the step has ended.
const (
	scriptFile    = "upgrade.sh"
	argumentsFile = "arguments"
	resultFile    = "result"
	logFile       = "log"
	endedFile     = "ended"
)

// shownLines is how many lines of the package manager's output an error contains. zypper ends with
// five lines that do not name the cause.
const shownLines = 12

// Machine upgrades the packages of this machine.
type Machine struct {
	ctx      context.Context //nolint:containedctx // of the agent
	dir      string
	socket   string
	starting sync.Mutex
}

// New returns a Machine. `dir` is the folder for the files of the last step, and `socket` the unix
// socket of the manager on this machine. The manager is unlocked even if the connection that brought
// the key breaks, but not after ctx has ended.
func New(ctx context.Context, dir, socket string) *Machine {
	return &Machine{ctx: ctx, dir: dir, socket: socket}
}

// Upgrade carries out one step of an upgrade. It emits the progress, and at the end the result. If ctx ends first,
// the machine still completes the step, and another call for the same step waits for its end.
func (m *Machine) Upgrade(ctx context.Context, r *warrenv1.UpgradeNodeRequest, emit func(*warrenv1.UpgradeNodeResponse) error) error {
	if err := m.start(ctx, r); err != nil {
		return err
	}
	if r.GetUnlockKey() == "" {
		return m.finish(ctx, r, emit)
	}
	// The connection can break because the step restarts the only manager. Nobody could then send the
	// key again.
	finished := make(chan error, 1)
	go func() { // ends with the step, or with the agent
		finished <- m.finish(m.ctx, r, func(response *warrenv1.UpgradeNodeResponse) error {
			if ctx.Err() == nil {
				_ = emit(response) // without the connection, nobody needs it
			}
			return nil
		})
	}()
	select {
	case err := <-finished:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// finish waits for the end of the step, unlocks the manager, and emits the result.
func (m *Machine) finish(ctx context.Context, r *warrenv1.UpgradeNodeRequest, emit func(*warrenv1.UpgradeNodeResponse) error) error {
	if err := m.wait(ctx, emit); err != nil {
		return err
	}
	result, err := os.ReadFile(m.path(resultFile))
	if err != nil {
		return fmt.Errorf("read the result of the upgrade: %w", err)
	}
	has, err := ospackages.Parse(string(result))
	if err != nil {
		return fmt.Errorf("%w: %s (the whole output is in %s on the machine)", err, lastLines(m.output()), m.path(logFile))
	}
	if key := r.GetUnlockKey(); key != "" {
		if err := unlock(ctx, m.socket, key); err != nil {
			return err
		}
	}
	return emit(&warrenv1.UpgradeNodeResponse{Software: has})
}

func (m *Machine) path(file string) string { return filepath.Join(m.dir, file) }

// start starts the unit for a step, unless it does the same step already.
func (m *Machine) start(ctx context.Context, r *warrenv1.UpgradeNodeRequest) error {
	m.starting.Lock()
	defer m.starting.Unlock()
	arguments := ospackages.Arguments(r.GetStep(), r.GetVersion(), r.GetAllowOlder(), r.GetPackages())
	words := strings.Join(arguments, "\n")
	state, err := unitState(ctx)
	if err != nil {
		return err
	}
	if _, err := os.Stat(m.path(endedFile)); err == nil {
		// The unit may need another moment.
		_ = exec.CommandContext(ctx, "systemctl", "stop", unit).Run() // fails if the unit does not exist any more
	} else if state != inactive && state != failed {
		if same, err := os.ReadFile(m.path(argumentsFile)); err == nil && string(same) == words {
			return nil
		}
		return errors.New("the machine does another step of an upgrade: try again when it has ended")
	}
	err = os.MkdirAll(m.dir, 0o700)
	for file, content := range map[string]string{scriptFile: ospackages.Script, argumentsFile: words, resultFile: "", logFile: ""} {
		err = errors.Join(err, os.WriteFile(m.path(file), []byte(content), 0o600))
	}
	if removed := os.Remove(m.path(endedFile)); !errors.Is(removed, fs.ErrNotExist) {
		err = errors.Join(err, removed)
	}
	if err != nil {
		return fmt.Errorf("start the upgrade: %w", err)
	}
	// systemd-run(1). The script is in a file, because systemd would replace $NAME in arguments.
	args := []string{
		"--quiet", "--no-block", "--collect", "--unit=" + unit, "--description=Upgrade by Warren", "--service-type=oneshot",
		// With truncate, the command at the end would delete the result.
		"--property=StandardOutput=append:" + m.path(resultFile),
		"--property=StandardError=append:" + m.path(logFile),
		"--property=ExecStopPost=touch " + m.path(endedFile),
		"--", "sh", m.path(scriptFile),
	}
	if out, err := exec.CommandContext(ctx, "systemd-run", append(args, arguments...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("start the upgrade: systemd-run: %s", cmp.Or(string(bytes.TrimSpace(out)), err.Error()))
	}
	return nil
}

// States of a unit: see systemd(1).
const (
	inactive = "inactive"
	failed   = "failed"
)

func unitState(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "systemctl", "show", "--property=LoadState,ActiveState", unit).Output()
	if err != nil {
		return "", fmt.Errorf("ask systemd for the state of %s: %w", unit, err)
	}
	state := ""
	for line := range strings.Lines(string(out)) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), "="); {
		case key == "ActiveState":
			state = value
		case value == "masked":
			return "", fmt.Errorf("the administrator of this machine has forbidden upgrades: `systemctl unmask %s` on the machine allows them", unit)
		}
	}
	return state, nil
}

// wait emits the last line of the package manager's output, until the step has ended.
func (m *Machine) wait(ctx context.Context, emit func(*warrenv1.UpgradeNodeResponse) error) error {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch the upgrade: %w", err)
	}
	defer watcher.Close()
	if err := watcher.Add(m.dir); err != nil {
		return fmt.Errorf("watch the upgrade: %w", err)
	}
	for last := ""; ; {
		if _, err := os.Stat(m.path(endedFile)); err == nil {
			return nil
		}
		if line := texts.LastLine(m.output()); line != last && line != "" {
			last = line
			if err := emit(&warrenv1.UpgradeNodeResponse{Progress: line}); err != nil {
				return err
			}
		}
		select {
		case <-watcher.Events:
		case err := <-watcher.Errors:
			if !errors.Is(err, fsnotify.ErrEventOverflow) {
				return fmt.Errorf("watch the upgrade: %w", err)
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// output returns what the package manager has printed.
func (m *Machine) output() string {
	text, err := os.ReadFile(m.path(logFile))
	if err != nil {
		return ""
	}
	return strings.TrimSpace(texts.Clean(string(text), true))
}

func lastLines(text string) string {
	lines := strings.Split(text, "\n")
	return strings.Join(lines[max(0, len(lines)-shownLines):], "\n")
}
