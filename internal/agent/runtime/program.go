package runtime

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/fifo"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/runtime/initproc"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/reason"
)

// Program is a program that a user runs in a container, or in a new container beside it.
type Program struct {
	Container string
	// Command is the command line. If it is empty, the program is a shell.
	Command []string
	// User, Workdir and Env override the settings of the container's own program. Groups are the
	// additional groups of the container, which also apply to User.
	User, Workdir string
	Groups, Env   []string
	// SecretEnv contains the names of the variables that the container receives from secrets.
	SecretEnv []string
	// Terminal gives the program a terminal with this size.
	Terminal      bool
	Rows, Columns uint32
	// Stdin is set if the program receives input from the user. Otherwise its standard input is
	// empty.
	Stdin bool
	// DebugImage, if set, is the image of a new container for the program: see createDebug.
	DebugImage *workload.Image
	// Mirrored contains the ids of the container's mirrored volumes.
	Mirrored []string
}

// StartError means that a program could not be started because of the command or the container.
type StartError struct {
	Problem string
	// Missing is the name of the program, if the container does not have this program.
	Missing string
}

// Error implements error.
func (e *StartError) Error() string { return e.Problem }

// anyShell starts bash if the container has it, else sh.
var anyShell = []string{"sh", "-c", "command -v bash >/dev/null 2>&1 && exec bash; exec sh"}

// The pipes of a user's program are in its container's folder. Their names begin with userPrefix
// and the id of the agent's run, so that the next run finds the programs that a killed agent has
// left.
const (
	userPrefix = "user-"
	runDigits  = 8
)

// RunningProgram is a program that a user runs.
type RunningProgram struct {
	// Stdout and Stderr return io.EOF when the program and its children have closed them. Stderr is
	// nil if the program has a terminal.
	Stdout, Stderr io.Reader

	runtime   *Runtime
	container string
	id        string // the name of the program's pipes, and of the program in the container
	process   string // the same as id, or empty for the first process of a debug container
	session   int
	stdin     io.WriteCloser
	outputs   []*os.File
	complete  bool // the program has ended by itself, and its output was read
}

// StartProgram starts a program with the user, environment, capabilities, filters and limits of the
// container's first process. The caller must close the program. Errors that the user can correct are
// a *StartError.
func (r *Runtime) StartProgram(ctx context.Context, p Program) (*RunningProgram, error) {
	done, err := r.awaitThaw(ctx, p.Container)
	if err != nil {
		return nil, err
	}
	defer done()
	ctx, cancel := context.WithTimeout(r.context(ctx), launchTimeout)
	defer cancel()
	if len(p.Command) == 0 {
		p.Command = anyShell
	}
	running := &RunningProgram{runtime: r, container: p.Container, id: userPrefix + r.run[:runDigits] + "-" + rand.Text()[:runDigits]}
	err = running.start(ctx, p)
	done()
	if err == nil {
		return running, nil
	}
	running.Close()
	if _, known := errors.AsType[*StartError](err); known {
		return nil, err
	}
	return nil, fmt.Errorf("run a program in container %s: %w", p.Container, plain(err))
}

func (p *RunningProgram) start(ctx context.Context, from Program) error {
	create := p.register
	if from.DebugImage != nil {
		p.container = debugPrefix + strings.ToLower(rand.Text()[:runDigits])
		create = p.createDebug
	} else {
		p.process = p.id
	}
	// Keep the writing ends of the output pipes open until the shim has opened them, which happens
	// before the program starts. Otherwise, a read would return the end of the output too early.
	writers, err := p.openPipes(from)
	defer func() {
		for _, w := range writers {
			w.Close()
		}
	}()
	if err != nil {
		return err
	}
	if err := create(ctx, from); err != nil {
		return err
	}
	response, err := p.runtime.client.TaskService().Start(ctx, &tasks.StartRequest{ContainerID: p.container, ExecID: p.process})
	p.session = sessionOf(int(response.GetPid()))
	if err = errgrpc.ToNative(err); err == nil {
		return nil
	}
	if cause := p.runtime.nodeProblem(ctx, p.container, err); cause != nil {
		return cause
	}
	return startError(err)
}

// startError returns the error for a program that runc could not start.
func startError(err error) *StartError {
	problem := strings.TrimPrefix(strings.TrimPrefix(plain(err).Error(), "OCI runtime exec failed: "), "exec failed: ")
	return &StartError{Problem: problem, Missing: reason.MissingProgram(problem)}
}

func (p *RunningProgram) pipe(stream string) string {
	return p.runtime.containerPath(p.container, p.id+"."+stream)
}

// openPipes creates the program's pipes and opens the agent's ends.
func (p *RunningProgram) openPipes(from Program) (writers []*os.File, err error) {
	if from.DebugImage != nil {
		if err := os.MkdirAll(p.runtime.containerPath(p.container), 0o711); err != nil {
			return nil, fmt.Errorf("create the container's folder: %w", err)
		}
	}
	open := func(stream string) (io.Reader, error) {
		if err := unix.Mkfifo(p.pipe(stream), 0o600); err != nil {
			return nil, fmt.Errorf("create output pipe %s: %w", p.pipe(stream), err)
		}
		reader, err := logs.OpenPipe(p.pipe(stream))
		if err != nil {
			return nil, err
		}
		p.outputs = append(p.outputs, reader)
		writer, err := os.OpenFile(p.pipe(stream), os.O_WRONLY|unix.O_NONBLOCK, 0)
		if err != nil {
			return nil, fmt.Errorf("open output pipe: %w", err)
		}
		writers = append(writers, writer)
		return reader, nil
	}
	if p.Stdout, err = open(stdout); err != nil {
		return writers, err
	}
	if !from.Terminal {
		if p.Stderr, err = open(stderr); err != nil {
			return writers, err
		}
	}
	if !from.Stdin {
		return writers, nil
	}
	// OpenFifo returns at once. In the background, it waits until the shim opens the other end. The
	// context would limit only this wait.
	p.stdin, err = fifo.OpenFifo(context.Background(), p.pipe(stdin), syscall.O_CREAT|syscall.O_WRONLY|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return writers, fmt.Errorf("open input pipe: %w", err)
	}
	return writers, nil
}

// paths returns the paths of the pipes for the shim. Missing pipes have an empty path.
func (p *RunningProgram) paths() (in, out, problems string) {
	if p.stdin != nil {
		in = p.pipe(stdin)
	}
	if p.Stderr != nil {
		problems = p.pipe(stderr)
	}
	return in, p.pipe(stdout), problems
}

// register registers the program with the container's shim.
func (p *RunningProgram) register(ctx context.Context, from Program) error {
	process, err := p.runtime.userProcess(ctx, from)
	if err != nil {
		return err
	}
	process.Env = append(process.Env, markVariable+"="+p.id)
	encoded, err := typeurl.MarshalAnyToProto(process)
	if err != nil {
		return fmt.Errorf("encode the description of the program: %w", err)
	}
	in, out, problems := p.paths()
	return p.runtime.addProcess(ctx, &tasks.ExecProcessRequest{
		ContainerID: p.container, ExecID: p.process, Spec: encoded, Terminal: from.Terminal, Stdin: in, Stdout: out, Stderr: problems,
	})
}

// userProcess returns the process for a user's program, based on the container's first process.
func (r *Runtime) userProcess(ctx context.Context, p Program) (*specs.Process, error) {
	process, err := r.execProcess(ctx, workload.Exec{Container: p.Container, Command: p.Command})
	if err != nil {
		return nil, err
	}
	if p.User != "" {
		first, err := r.firstProcess(ctx, p.Container)
		if err != nil {
			return nil, err
		}
		found, err := userOfProcess(first, p.User, p.Groups)
		if err != nil {
			return nil, &StartError{Problem: err.Error()}
		}
		if found.UID != process.User.UID && found.UID != 0 {
			// The init program reads a file with secret environment variables. Only root and the
			// container's own user can read this file, so start the program without the init
			// program.
			process.Args = initproc.Program(process.Args)
		}
		process.User = specs.User{UID: found.UID, GID: found.GID, AdditionalGids: found.Groups}
		if found.Homeless {
			process.Env = setVariable(process.Env, "HOME=/", false)
		}
	}
	if p.Workdir != "" {
		process.Cwd = p.Workdir
	}
	if p.Terminal {
		process.Terminal = true
		process.Env = setVariable(process.Env, "TERM=xterm", false)
		if p.Rows > 0 && p.Columns > 0 {
			process.ConsoleSize = &specs.Box{Height: uint(p.Rows), Width: uint(p.Columns)}
		}
	}
	return process, setEnv(process, p)
}

// setEnv adds the user's variables to a process. It refuses those that the init program would replace
// by the values of secrets.
func setEnv(process *specs.Process, p Program) error {
	for _, variable := range p.Env {
		name, _, _ := strings.Cut(variable, "=")
		if initproc.Invoked(process.Args) && slices.Contains(p.SecretEnv, name) {
			return &StartError{Problem: fmt.Sprintf("the task receives the variable %s from a secret, so -e and --env-file cannot set it: set it in the command, such as sh -c '%s=VALUE PROGRAM'", name, name)}
		}
		process.Env = setVariable(process.Env, variable, true)
	}
	return nil
}

// firstProcess returns the pid of a container's first process.
func (r *Runtime) firstProcess(ctx context.Context, container string) (uint32, error) {
	response, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: container})
	return response.GetProcess().GetPid(), errgrpc.ToNative(err)
}

// setVariable adds an environment variable, NAME=VALUE. It replaces an existing value only if
// `replace` is set.
func setVariable(env []string, variable string, replace bool) []string {
	name, _, _ := strings.Cut(variable, "=")
	for i := range env {
		if strings.HasPrefix(env[i], name+"=") {
			if replace {
				env[i] = variable
			}
			return env
		}
	}
	return append(env, variable)
}

// Write writes to the program's standard input. It waits while the program does not read.
func (p *RunningProgram) Write(data []byte) (int, error) {
	if p.stdin == nil {
		return len(data), nil
	}
	return p.stdin.Write(data)
}

// CloseInput ends the program's standard input. Before that, the program receives everything that
// was written.
func (p *RunningProgram) CloseInput(ctx context.Context) error {
	if p.stdin == nil {
		return nil
	}
	err := p.stdin.Close()
	_, closeErr := p.runtime.client.TaskService().CloseIO(p.runtime.context(ctx), &tasks.CloseIORequest{ContainerID: p.container, ExecID: p.process, Stdin: true})
	return errors.Join(err, errgrpc.ToNative(closeErr))
}

// Resize changes the size of the program's terminal, in characters.
func (p *RunningProgram) Resize(ctx context.Context, rows, columns uint32) error {
	_, err := p.runtime.client.TaskService().ResizePty(p.runtime.context(ctx), &tasks.ResizePtyRequest{
		ContainerID: p.container, ExecID: p.process, Height: rows, Width: columns,
	})
	return errgrpc.ToNative(err)
}

// Signal sends a signal to the program and its process group, as a terminal does for Ctrl-C.
func (p *RunningProgram) Signal(ctx context.Context, signal syscall.Signal) error {
	service, ctx := p.runtime.client.TaskService(), p.runtime.context(ctx)
	response, err := service.Get(ctx, &tasks.GetRequest{ContainerID: p.container, ExecID: p.process})
	pid := int(response.GetProcess().GetPid())
	if err == nil && processState(response.GetProcess().GetStatus()) == stateRunning {
		if group, own := ownGroup(pid); own {
			return unix.Kill(-group, signal)
		}
	}
	_, err = service.Kill(ctx, &tasks.KillRequest{ContainerID: p.container, ExecID: p.process, Signal: uint32(signal)})
	return errgrpc.ToNative(err)
}

// Wait waits until the program has ended, and returns its exit code: see Exit.Code.
func (p *RunningProgram) Wait(ctx context.Context) (uint32, error) {
	var code uint32
	err := p.runtime.do(ctx, func(ctx context.Context) error { // the program survives a restart of containerd
		response, err := p.runtime.client.TaskService().Wait(ctx, &tasks.WaitRequest{ContainerID: p.container, ExecID: p.process})
		code = response.GetExitStatus()
		return errgrpc.ToNative(err)
	})
	return code, err
}

// stopChildren ends all processes that the program has started and that still run.
func (p *RunningProgram) stopChildren() {
	ctx, cancel := context.WithTimeout(context.Background(), removeTimeout)
	defer cancel()
	if p.process != "" {
		p.runtime.endFamily(ctx, p.container, family{session: p.session, mark: p.id})
	}
}

// Close ends the program and everything that it has started, and removes what belongs to it. If the
// program has ended by itself, its daemons continue, as with `docker exec`: users restart services in
// this way.
func (p *RunningProgram) Close() {
	ctx := context.Background()
	if p.process == "" {
		removing, cancel := context.WithTimeout(ctx, removeTimeout)
		defer cancel()
		if err := p.runtime.Remove(removing, p.container); err != nil {
			p.runtime.logger.Warn("cannot remove a debug container; the agent removes it when it starts again", "container", p.container, "error", err)
		}
	} else {
		if !p.complete {
			p.stopChildren()
		}
		p.runtime.removeUserProgram(ctx, p.container, p.id)
	}
	if p.stdin != nil {
		p.stdin.Close()
	}
	for _, file := range p.outputs {
		file.Close()
	}
}

// removeUserProgram removes a program from the shim, and deletes the program's pipes.
func (r *Runtime) removeUserProgram(ctx context.Context, container, id string) {
	x := &execution{Runtime: r, Exec: workload.Exec{Container: container, Name: id}}
	x.removeProgram(r.context(ctx))
	for _, stream := range []string{stdin, stdout, stderr} {
		if err := os.Remove(r.containerPath(container, id+"."+stream)); err != nil && !errors.Is(err, os.ErrNotExist) {
			r.logger.Warn("cannot remove a pipe of a user's program", "container", container, "error", err)
		}
	}
}

// StopPrograms ends the users' programs that an earlier run of the agent has left because it was
// killed, and removes its debug containers.
func (r *Runtime) StopPrograms(ctx context.Context) error {
	pipes, err := filepath.Glob(r.containerPath("*", userPrefix+"*."+stdout))
	if err != nil {
		return err
	}
	for _, pipe := range pipes {
		container, id := filepath.Base(filepath.Dir(pipe)), strings.TrimSuffix(filepath.Base(pipe), "."+stdout)
		if strings.HasPrefix(id, userPrefix+r.run[:runDigits]) {
			continue
		}
		if strings.HasPrefix(container, debugPrefix) {
			err = errors.Join(err, r.Remove(ctx, container))
			continue
		}
		var session int
		err = errors.Join(err, r.do(ctx, func(ctx context.Context) error {
			response, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: container, ExecID: id})
			session = sessionOf(int(response.GetProcess().GetPid()))
			if err = errgrpc.ToNative(err); errdefs.IsNotFound(err) {
				return nil
			}
			return err
		}))
		ending, cancel := context.WithTimeout(ctx, removeTimeout)
		r.endFamily(ending, container, family{session: session, mark: id})
		cancel()
		r.removeUserProgram(ctx, container, id)
	}
	return err
}

// outputTime is how long the output of an ended program may stay open because of its children.
const outputTime = drainTime

// Drain waits until the caller has read the output of the ended program. The caller reports this
// through the channel `read`. If children of the program keep the output open, but write nothing,
// Drain does not wait for them. Like `docker exec`, it lets them continue (moby/moby,
// daemon/monitor.go, ProcessEvent).
func (p *RunningProgram) Drain(ctx context.Context, read <-chan struct{}) error {
	timer := time.NewTicker(outputTime)
	defer timer.Stop()
	for !p.complete {
		select {
		case <-read:
			p.complete = true
		case <-timer.C:
			p.complete = p.outputKeptOpen()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// outputKeptOpen reports whether an output of the program is open, but contains nothing to read. If
// there is still something to read, or all outputs are closed, only the user is slow.
func (p *RunningProgram) outputKeptOpen() bool {
	for _, output := range p.outputs {
		pipe, err := output.SyscallConn()
		if err != nil {
			continue
		}
		// Control fails only if the program was closed. A pipe that nobody can write to is not idle,
		// because it reports POLLHUP.
		idle := false
		_ = pipe.Control(func(fd uintptr) {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0) //nolint:gosec // a file descriptor
			idle = err == nil && n == 0
		})
		if idle {
			return true
		}
	}
	return false
}
