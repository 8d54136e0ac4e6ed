//go:build linux

package machine

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

// Unit is a systemd service on a test machine. Its unit file is on the machine's disk, so the
// service starts again after a reboot.
type Unit struct {
	// Name is the name of the unit without the suffix .service.
	Name string
	// Type is systemd's service type. With "notify", StartUnit waits until the program reports that
	// it is ready.
	Type string
	// Command is the program, which must be in the machine's PATH, with its arguments.
	Command []string
}

// StartUnit writes a unit file to the machine and starts the unit. It replaces an existing unit
// with the same name. If "systemctl start" fails, StartUnit returns an error with the last lines of
// the unit's journal.
func (m *Machine) StartUnit(ctx context.Context, unit Unit) error {
	define := m.Command(ctx, "sh", "-ec", `
		cat >/etc/systemd/system/"$1".service
		systemctl enable --quiet --no-reload "$1"
		systemctl daemon-reload
		systemctl restart "$1" || { journalctl --unit "$1" --output cat --lines 20; exit 1; }
		`, "sh", unit.Name)
	define.Stdin = strings.NewReader(unit.file())
	if output, err := define.CombinedOutput(); err != nil {
		return fmt.Errorf("start %s on %s: %w: %s", unit.Name, m.name, err, strings.TrimSpace(string(output)))
	}
	return nil
}

// InstallUnit writes a unit file to the machine. name includes the suffix, such as .service. If the
// unit is a socket, InstallUnit also enables and starts it. In the unit file, InstallUnit replaces
// the paths of Warren's programs, because the test machines have them in another folder.
func (m *Machine) InstallUnit(ctx context.Context, name, file string) error {
	define := m.Command(ctx, "sh", "-ec", `
		cat >/etc/systemd/system/"$1"
		grep -q ^WantedBy= /etc/systemd/system/"$1" || exit 0
		case "$1" in *.socket) systemctl enable --quiet "$1"; systemctl start "$1" ;; esac
		`, "sh", name)
	define.Stdin = strings.NewReader(strings.ReplaceAll(file, "/usr/bin/warren", "/usr/local/bin/warren"))
	if output, err := define.CombinedOutput(); err != nil {
		return fmt.Errorf("install %s on %s: %w: %s", name, m.name, err, strings.TrimSpace(string(output)))
	}
	return nil
}

// StartInstalled starts a service whose unit file is already on the machine, but runs the given
// command instead of the one in the unit file. name has no suffix. The service also starts after a
// reboot. If the start fails, the error contains the last lines of the unit's journal.
func (m *Machine) StartInstalled(ctx context.Context, name string, command []string) error {
	start := m.Command(ctx, "sh", "-ec", `
		mkdir -p /etc/systemd/system/"$1".service.d
		cat >/etc/systemd/system/"$1".service.d/command.conf
		systemctl enable --quiet --no-reload "$1"
		systemctl daemon-reload
		systemctl restart "$1" || { journalctl --unit "$1" --output cat --lines 20; exit 1; }
		`, "sh", name)
	start.Stdin = strings.NewReader("[Service]\nExecStart=\nExecStart=" + quoteCommand(command) + "\n")
	if output, err := start.CombinedOutput(); err != nil {
		return fmt.Errorf("start %s on %s: %w: %s", name, m.name, err, strings.TrimSpace(string(output)))
	}
	return nil
}

// InstallAccounts creates accounts and folders on the machine. sysusers is the content of a file
// for sysusers.d, which defines the accounts. tmpfiles is the content of a file for tmpfiles.d,
// which defines the folders. The parameter `name` is the name of both files.
func (m *Machine) InstallAccounts(ctx context.Context, name, sysusers, tmpfiles string) error {
	for path, text := range map[string]string{"/etc/sysusers.d": sysusers, "/etc/tmpfiles.d": tmpfiles} {
		write := m.Command(ctx, "sh", "-ec", `mkdir -p "$1" && cat >"$1/$2".conf`, "sh", path, name)
		write.Stdin = strings.NewReader(text)
		if output, err := write.CombinedOutput(); err != nil {
			return fmt.Errorf("install %s/%s.conf on %s: %w: %s", path, name, m.name, err, strings.TrimSpace(string(output)))
		}
	}
	_, err := m.Run(ctx, "sh", "-ec", `systemd-sysusers "$1".conf && systemd-tmpfiles --create "$1".conf`, "sh", name)
	return err
}

func (u Unit) file() string {
	var file strings.Builder
	fmt.Fprintf(&file, "[Unit]\nDescription=%s\n\n[Service]\nType=%s\nExecStart=%s\n", u.Name, u.Type, quoteCommand(u.Command))
	file.WriteString("\n[Install]\nWantedBy=multi-user.target\n")
	return file.String()
}

// quoteCommand converts a command and its arguments to a line for a unit file.
func quoteCommand(args []string) string {
	quoted := make([]string, len(args))
	for i, arg := range args {
		quoted[i] = quoteForUnit(arg)
	}
	return strings.Join(quoted, " ")
}

// quoteForUnit quotes one argument for a unit file, as systemd.service(5) requires.
func quoteForUnit(arg string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, `%`, `%%`, `$`, `$$`).Replace(arg) + `"`
}

// StopUnit stops a unit cleanly. To start it again, use StartUnit or "systemctl start".
func (m *Machine) StopUnit(ctx context.Context, name string) error {
	_, err := m.Run(ctx, "systemctl", "stop", name)
	return err
}

// KillUnit kills the main process of a unit with SIGKILL. It returns when systemd has noticed that
// the process has ended.
func (m *Machine) KillUnit(ctx context.Context, name string) error {
	// "systemctl stop" waits until the process has ended. It also prevents a restart by systemd, if
	// the unit is configured for one.
	_, err := m.Run(ctx, "sh", "-ec", `
		systemctl kill --kill-who=main --signal=KILL "$1"
		systemctl stop "$1"
		systemctl reset-failed "$1" 2>/dev/null || true
		`, "sh", name)
	return err
}

// Journal returns the last lines of a unit's journal.
func (m *Machine) Journal(ctx context.Context, unit string, lines int) (string, error) {
	return m.Run(ctx, "journalctl", "--unit", unit, "--output", "short-monotonic", "--no-pager", "--lines", strconv.Itoa(lines))
}
