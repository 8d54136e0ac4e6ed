package machines

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/texts"
)

// sshFailed is the exit status of ssh if the connection fails (ssh(1)).
const sshFailed = 255

// closeTimeout limits how long ssh may take to end all connections.
const closeTimeout = 5 * time.Second

// asRoot runs the script in its first argument as root, with the other arguments. With -n, sudo
// fails instead of asking for a password, because the standard input belongs to the script.
const asRoot = `if [ "$(id -u)" = 0 ]; then exec sh -c "$0" sh "$@"; fi; exec sudo -n sh -c "$0" sh "$@"`

// ownManager begins each script. It lets warrenctl use the manager on the machine, even if the
// current context of root belongs to another cluster.
const ownManager = "export WARREN_CONTEXT=local; "

// Machine is a machine that is reached over SSH, or this computer.
type Machine struct {
	// Target is the machine as the user wrote it, such as root@m1 or a name from ~/.ssh/config. It
	// is empty for this computer.
	Target string
	Facts
	// Report is called with each step that begins. It may be nil.
	Report func(step string)
	// Plan is not nil in a dry run: then it receives all commands that would change the machine.
	Plan    *Plan
	control string // the path of the socket of the shared connection; empty if there is none
	reached bool   // ssh has connected before
}

// Name returns a short name for messages.
func (m *Machine) Name() string {
	if m.Target == "" {
		return "this machine"
	}
	host := m.Target[strings.LastIndexByte(m.Target, '@')+1:]
	return strings.TrimPrefix(host, "ssh://")
}

// WarnOfUntestedSSH prints a warning if this computer has a system from which Warren's tests have never
// reached a machine.
func (s *Session) WarnOfUntestedSSH() {
	if runtime.GOOS != "linux" {
		s.Warn("commands over SSH are tested only from Linux, and untested from " + runtime.GOOS)
	}
}

// Finds reports whether ssh finds the host of a target: by the user's configuration, or by its
// name.
func Finds(ctx context.Context, target string) bool {
	text, err := exec.CommandContext(ctx, "ssh", "-G", "--", target).Output() // prints the settings for the host
	if err != nil {
		return true // let ssh itself explain it
	}
	for line := range strings.Lines(string(text)) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), " "); key {
		case "proxyjump", "proxycommand": // the other machine finds it
			return true
		case "hostname":
			if _, err := net.DefaultResolver.LookupHost(ctx, value); err != nil {
				return false
			}
		}
	}
	return true
}

// Group is a number of connected machines.
type Group struct {
	Machines []*Machine
	dir      string // contains the sockets of the shared connections
}

// socketFolder matches the folders in which ssh can create its sockets. The path of a socket is limited
// to 103 bytes on macOS. Connect adds up to 26 bytes to the folder, and ssh 17 more. ssh also interprets
// spaces, quotes, % and $ in the path.
var socketFolder = regexp.MustCompile(`^/[\w/.+-]{0,59}$`)

// Connect opens a connection to each machine, one after another, because ssh may ask for a
// password. All later commands use these connections, except on Windows, whose ssh cannot share
// connections. An empty target is this computer.
func Connect(ctx context.Context, targets []string) (*Group, error) {
	return connectFrom(ctx, runtime.GOOS, targets)
}

// connectFrom is Connect for a computer with the given operating system.
func connectFrom(ctx context.Context, system string, targets []string) (_ *Group, err error) {
	g := &Group{}
	if system != "windows" {
		parent := os.TempDir()
		if !socketFolder.MatchString(parent) {
			parent = "/tmp"
		}
		if g.dir, err = os.MkdirTemp(parent, "warren-ssh-"); err != nil {
			return nil, fmt.Errorf("create a folder for the sockets of ssh: %w: set TMPDIR to a folder with a short path", err)
		}
	}
	for i, target := range targets {
		m := &Machine{Target: target}
		if g.dir != "" && target != "" {
			m.control = filepath.Join(g.dir, strconv.Itoa(i))
		}
		if _, err := m.run(ctx, nil, "true"); err != nil {
			return nil, errors.Join(err, g.Close())
		}
		m.reached = true
		g.Machines = append(g.Machines, m)
	}
	return g, nil
}

// Close ends the connections.
func (g *Group) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for _, m := range g.Machines {
		if m.control != "" {
			_ = exec.CommandContext(ctx, "ssh", m.options("-O", "exit")...).Run() // ssh ends the connection soon anyway
		}
	}
	return os.RemoveAll(g.dir)
}

// options returns the arguments of ssh for this machine. `more` comes before the target.
func (m *Machine) options(more ...string) []string {
	args := []string{"-o", "ConnectTimeout=15"}
	if m.control != "" {
		args = append(args, "-o", "ControlMaster=auto", "-o", "ControlPersist=60", "-o", "ControlPath="+m.control)
	}
	return append(append(args, more...), "--", m.Target)
}

// say reports a step that begins.
func (m *Machine) say(step string) {
	if m.Report != nil {
		m.Report(step)
	}
}

// change runs commands that change the machine. In a dry run, it only adds them to the plan.
func (m *Machine) change(ctx context.Context, purpose, commands string) error {
	if m.Plan != nil {
		m.Plan.add("On "+m.Name(), purpose, commands)
		return nil
	}
	m.say(purpose)
	if _, err := m.execute(ctx, nil, "set -e\n{\n"+commands+"\n} >&2"); err != nil {
		return fmt.Errorf("%s: %s: %w", m.Name(), purpose, err)
	}
	return nil
}

// run runs a shell script as root on the machine, and returns its output. The arguments are visible
// in the machine's list of processes, so secrets belong into the input.
func (m *Machine) run(ctx context.Context, input io.Reader, script string, args ...string) (string, error) {
	text, err := m.execute(ctx, input, script, args...)
	if err != nil {
		return "", fmt.Errorf("%s: %w", m.Name(), err)
	}
	return text, nil
}

// execute does the same, but its errors do not name the machine.
func (m *Machine) execute(ctx context.Context, input io.Reader, script string, args ...string) (string, error) {
	words := append([]string{"sh", "-c", asRoot, ownManager + script}, args...)
	ssh := exec.CommandContext(ctx, words[0], words[1:]...)
	if m.Target != "" {
		for i, w := range words {
			words[i] = texts.ShellWord(w)
		}
		ssh = exec.CommandContext(ctx, "ssh", append(m.options(), strings.Join(words, " "))...)
	}
	var output, complaint bytes.Buffer
	ssh.Stdin, ssh.Stdout, ssh.Stderr = input, &output, &complaint
	err := ssh.Run()
	if err == nil {
		return output.String(), nil
	}
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	said := strings.TrimPrefix(strings.TrimSpace(texts.Clean(complaint.String(), false)), "error: ") // of warrenctl
	exit := new(exec.ExitError)
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return "", errors.New("the program ssh is missing on this machine: install it (openssh-client)")
	case m.Target != "" && errors.As(err, &exit) && exit.ExitCode() == sshFailed:
		if m.reached { // the output is that of the interrupted script
			return "", fmt.Errorf("the connection was lost: when `ssh %s` works again, run the same command again", m.Target)
		}
		return "", fmt.Errorf("cannot connect: %s: check that `ssh %s` works", cmp.Or(said, "ssh says nothing more"), m.Target)
	case strings.Contains(said, "sudo:") && m.Target == "":
		return "", errors.New("this needs root: run the command with sudo")
	case strings.Contains(said, "sudo:"):
		return "", fmt.Errorf("cannot become root: %s: connect as root, or allow sudo without a password", said)
	}
	lines := slices.DeleteFunc(strings.Split(said, "\n"), func(line string) bool { return strings.HasSuffix(line, "...") }) // apt's progress
	return "", errors.New(cmp.Or(lastLines(lines), err.Error()))
}

// maxComplaint limits how many bytes of a failed command's output an error contains.
const maxComplaint = 1200

// lastLines returns the last lines that fit into an error. It shortens only a line that is too long
// by itself.
func lastLines(lines []string) string {
	text := strings.Join(lines, "\n")
	if len(text) <= maxComplaint {
		return text
	}
	text = texts.Tail(text, maxComplaint)
	if _, whole, ok := strings.Cut(text, "\n"); ok {
		return whole
	}
	return "…" + text
}
