package prober

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// execName is the name of a probe's process in the container. A container runs only one such
// process at a time.
const execName = "health"

// Executor runs commands in containers. The container runtime implements it.
type Executor interface {
	// Exec runs a command in a running container. It calls `launched` when the command has started.
	// It returns the result when the command has ended, or when the timeout has passed. If ctx ends
	// first, Exec returns the error of ctx. Any other error means that the node could not run the
	// command.
	Exec(ctx context.Context, e workload.Exec, launched func()) (workload.Execution, error)
}

// execProbe succeeds if a command in the container ends with exit code 0.
type execProbe struct {
	command []string
	shell   bool   // command is one command line for the image's shell
	name    string // for people
}

func compileExec(e *warrenv1.ExecProbe) (execProbe, error) {
	const nameLimit = 64
	command := e.GetCommand()
	if len(command) == 0 {
		return execProbe{}, errors.New("health.exec.command: the command is empty")
	}
	name := texts.Shorten(clean(command[0]), nameLimit)
	if e.GetShell() {
		command = command[:1]
	}
	return execProbe{command, e.GetShell(), name}, nil
}

func (execProbe) kind() string { return "exec" }

func (e execProbe) run(ctx context.Context, p *Prober, at Target, timeout time.Duration, launched func()) Result {
	ran, err := p.options.Executor.Exec(ctx, workload.Exec{Container: at.Container, Name: execName, Command: e.command, Shell: e.shell, Timeout: timeout}, launched)
	printed := tail(clean(ran.Output), outputLimit-128)
	switch {
	case err != nil:
		return Unknown("cannot probe: " + err.Error())
	case ran.Problem != "":
		result := Failed(ran.Problem)
		result.missingProgram = ran.MissingProgram
		return result
	case ran.TimedOut:
		// Tables show only the last line of a result, and that line must name the timeout.
		printed = strings.ReplaceAll(printed, "\n", " ")
		return Failed(fmt.Sprintf("%s did not end within %s", e.name, timeout) + texts.WithPrefix(": ", printed))
	case ran.Code != 0:
		return Failed(fmt.Sprintf("%s: exit code %d", e.name, ran.Code) + texts.WithPrefix(": ", printed))
	}
	return Succeeded()
}
