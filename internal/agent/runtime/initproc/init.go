package initproc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"

	"github.com/cuemby/warren/internal/model/specs"
)

const (
	// Path is the path of the init program in a container, and its first argument (argv[0]).
	Path = specs.InitPath
	// EnvPath is the path of the file with secret environment variables in a container.
	EnvPath = specs.SecretEnvPath
)

// Options of the init program. They stand before the command line of the container's own program.
const (
	withEnv = "--env"
	replace = "--exec"
)

// CommandLine returns the arguments that must stand before a program's command line, so that the
// init program starts this program. If `init` is set, the init program continues to run as the
// container's init. Otherwise the started program replaces the init program. If `env` is set, the
// started program receives the environment variables in the file EnvPath.
func CommandLine(init, env bool) []string {
	line := []string{Path}
	if env {
		line = append(line, withEnv)
	}
	if !init {
		line = append(line, replace)
	}
	return line
}

// Program returns the command line of the container's own program. The parameter `args` is the
// command line of the container's first process, which may start with the init program and its
// options.
func Program(args []string) []string {
	if !Invoked(args) {
		return args
	}
	args = args[1:]
	for len(args) > 0 && (args[0] == withEnv || args[0] == replace) {
		args = args[1:]
	}
	return args
}

// Failure returns why the init program could not start the container's own program. The parameters
// are the command line, the exit code and the output of the init program. The result `missing` is
// the name of the container's own program if it does not exist. Both results are empty if the
// program was started.
func Failure(args []string, code uint32, output string) (problem, missing string) {
	text, found := strings.CutPrefix(output, complaint)
	if program := Program(args); found && Invoked(args) && len(program) > 0 {
		switch code {
		case codeNotFound:
			return "cannot run " + strings.TrimSpace(text), program[0]
		case codeCannotRun:
			return "cannot run " + strings.TrimSpace(text), ""
		}
	}
	return "", ""
}

// complaint is the start of the line that Run prints if it cannot start a program.
const complaint = "init: cannot run "

// Exit codes that shells use if a program cannot be run, or does not exist.
const (
	codeCannotRun = 126
	codeNotFound  = 127
)

// Invoked reports whether this process was started as the init program. args are its arguments.
func Invoked(args []string) bool { return len(args) > 0 && args[0] == Path }

// Run starts the container's own program. args are the init program's arguments without its own
// name. Run forwards signals to the started program and reaps orphans until this program ends. It
// returns the exit code for the container: the exit code of the program, or 128 plus the number of
// the signal that ended the program. With the option --exec, the program replaces this process, and
// Run returns only if that fails.
func Run(args []string) int {
	replaces := false
	for ; len(args) > 0 && (args[0] == withEnv || args[0] == replace); args = args[1:] {
		if args[0] == replace {
			replaces = true
		} else if err := readEnv(EnvPath); err != nil {
			fmt.Fprintf(os.Stderr, "init: cannot read the secrets of the environment: %v\n", err)
			return codeCannotRun
		}
	}
	if len(args) == 0 {
		fmt.Fprintln(os.Stderr, "init: no program was given")
		return codeNotFound
	}
	signals := make(chan os.Signal, 64)
	if !replaces {
		signal.Notify(signals) // before the child exists, so that no signal is lost
	}
	path, err := exec.LookPath(args[0])
	if err == nil && replaces {
		err = syscall.Exec(path, args, os.Environ()) // returns only if it fails
	} else if err == nil {
		var child *os.Process
		if child, err = start(path, args); err == nil {
			go forward(signals, child.Pid)
			return reap(child.Pid)
		}
	}
	fmt.Fprintf(os.Stderr, complaint+"%s: %v\n", args[0], err)
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return codeNotFound
	}
	return codeCannotRun
}

// readEnv adds the variables in a file to the environment of this process.
func readEnv(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	for variable := range strings.SplitSeq(strings.TrimSuffix(string(text), "\x00"), "\x00") {
		name, value, _ := strings.Cut(variable, "=")
		if err := os.Setenv(name, value); err != nil {
			return err
		}
	}
	return nil
}

// start starts the program in its own process group, which becomes the terminal's foreground group
// if there is a terminal.
func start(path string, args []string) (*os.Process, error) {
	attributes := &syscall.SysProcAttr{Setpgid: true}
	if info, err := os.Stdin.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 && isTerminal() {
		attributes.Foreground, attributes.Ctty = true, int(os.Stdin.Fd())
	}
	return os.StartProcess(path, args, &os.ProcAttr{
		Env:   os.Environ(),
		Files: []*os.File{os.Stdin, os.Stdout, os.Stderr},
		Sys:   attributes,
	})
}

// forward forwards all signals to the child, except those that concern only this process.
func forward(signals <-chan os.Signal, child int) {
	for s := range signals {
		switch s {
		case syscall.SIGCHLD, syscall.SIGURG, syscall.SIGPIPE, syscall.SIGTTIN, syscall.SIGTTOU:
		default:
			// Ignore the error: the child may have just ended.
			_ = syscall.Kill(child, s.(syscall.Signal))
		}
	}
}

// reap waits for the end of child processes and orphans, until the process with the id `child` has
// ended. It returns the exit code of this process.
func reap(child int) int {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			fmt.Fprintf(os.Stderr, "init: wait: %v\n", err)
			return codeCannotRun
		case pid != child:
		case status.Signaled():
			return 128 + int(status.Signal())
		default:
			return status.ExitStatus()
		}
	}
}
