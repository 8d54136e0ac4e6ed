package runtime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/runtime/initproc"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/reason"
)

const (
	// launchTimeout limits the start of a program. It is long enough for a busy machine.
	launchTimeout = 30 * time.Second
	// removeTimeout limits how long killing and removing a program may take.
	removeTimeout = 10 * time.Second
	// execOutput is how many bytes are kept from the end of a program's output.
	execOutput = 4 << 10
)

// Exec runs a program with the user, environment, folder and limits of the container's first
// process. It calls `launched` when the program runs. It returns when the program has ended or was
// killed after its timeout. If ctx ends first, Exec kills the program and returns the error of ctx.
// If Exec returns an error, it is unknown how the program has ended. Exec removes everything that
// the program leaves, except children that have left its process group.
func (r *Runtime) Exec(ctx context.Context, e workload.Exec, launched func()) (workload.Execution, error) {
	result, err := r.exec(r.context(ctx), e, launched)
	if err != nil {
		return workload.Execution{}, fmt.Errorf("run %s in container %s: %w", e.Name, e.Container, plain(err))
	}
	return result, nil
}

func (r *Runtime) exec(ctx context.Context, e workload.Exec, launched func()) (result workload.Execution, err error) {
	done, err := r.awaitThaw(ctx, e.Container)
	if err != nil {
		return workload.Execution{}, err
	}
	defer done()
	launching, cancel := context.WithTimeout(ctx, launchTimeout)
	defer cancel()
	process, err := r.execProcess(launching, e)
	if err != nil {
		return workload.Execution{}, err
	}
	x := &execution{Runtime: r, Exec: e}
	// Create a new pipe, because the pipe of an earlier agent may contain old output. Do not create
	// the container's folder: if the container is being removed, this call must fail.
	if err := errors.Join(x.removePipe(), unix.Mkfifo(x.pipe(), 0o600)); err != nil {
		return workload.Execution{}, fmt.Errorf("create output pipe %s: %w", x.pipe(), err)
	}
	pipe, err := logs.OpenPipe(x.pipe())
	if err != nil {
		return workload.Execution{}, err
	}
	defer func() {
		pipe.Close()
		if removeErr := x.removePipe(); err == nil {
			err = removeErr
		}
	}()
	err = x.prepare(launching, process)
	if errdefs.IsAlreadyExists(err) {
		x.removeProgram(launching)
		err = x.prepare(launching, process)
	}
	if err != nil {
		return workload.Execution{}, err
	}
	defer x.removeProgram(ctx)
	_, err = r.client.TaskService().Start(launching, &tasks.StartRequest{ContainerID: e.Container, ExecID: e.Name})
	if err = errgrpc.ToNative(err); err != nil {
		if cause := r.nodeProblem(launching, e.Container, err); cause != nil {
			return workload.Execution{}, cause
		}
		problem := plain(err).Error()
		return workload.Execution{Problem: problem, MissingProgram: reason.MissingProgram(problem)}, nil
	}
	done()
	launched()
	result, err = x.await(ctx, pipe)
	if problem, missing := initproc.Failure(process.Args, result.Code, result.Output); err == nil && problem != "" {
		return workload.Execution{Problem: problem, MissingProgram: missing}, nil
	}
	if err == nil && result.Code != 0 && strings.Contains(result.Output, "exec") { // perhaps the runtime could not run the program
		if problem := x.interpreterProblem(ctx, process); problem != "" {
			return workload.Execution{Problem: problem}, nil
		}
	}
	return result, err
}

// nodeProblem examines the error of a program that did not start. It returns the cause if that lies
// outside the container, and otherwise nil.
func (r *Runtime) nodeProblem(ctx context.Context, container string, err error) error {
	if ctx.Err() != nil || errdefs.IsUnavailable(err) || errdefs.IsNotFound(err) || errdefs.IsFailedPrecondition(err) {
		return err
	}
	// Without runc or crun, the shim may repeat an earlier error of the container (see runtimeError in
	// containerd). It does not do so for signals, and signal 0 has no effect.
	_, signalErr := r.client.TaskService().Kill(ctx, &tasks.KillRequest{ContainerID: container, Signal: 0})
	for _, program := range []string{"runc", "crun"} {
		if signalErr != nil && strings.Contains(signalErr.Error(), `exec: "`+program+`"`) {
			return fmt.Errorf("the node has no %s: install the package %[1]s there", program)
		}
	}
	return nil
}

// interpreterProblem returns a text about the interpreter that the program needs and that the
// container does not have. The text is empty if no interpreter is missing.
func (x *execution) interpreterProblem(ctx context.Context, process *specs.Process) string {
	response, err := x.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: x.Container})
	if err == nil {
		err = checkProgram(response.GetProcess().GetPid(), process, false)
	}
	if missing, ok := errors.AsType[*reason.Error](err); ok {
		return missing.Error()
	}
	return ""
}

// execution is one running call of Exec.
type execution struct {
	*Runtime
	workload.Exec
}

func (x *execution) pipe() string { return x.containerPath(x.Container, "exec-"+x.Name) }

func (x *execution) removePipe() error {
	if err := os.Remove(x.pipe()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove output pipe: %w", err)
	}
	return nil
}

// execProcess returns the process to run, based on the container's first process.
func (r *Runtime) execProcess(ctx context.Context, e workload.Exec) (*specs.Process, error) {
	container, err := r.client.ContainerService().Get(ctx, e.Container)
	if err != nil {
		return nil, err
	}
	spec, err := decodeSpec(container)
	if err != nil {
		return nil, err
	}
	if e.Shell {
		e.Command = append(recordedShell(container.Extensions), e.Command...)
	}
	process := spec.Process
	process.Args, process.CommandLine, process.Terminal, process.ConsoleSize = e.Command, "", false, nil
	if slices.ContainsFunc(spec.Mounts, func(m specs.Mount) bool { return m.Destination == initproc.EnvPath }) {
		process.Args = append(initproc.CommandLine(false, true), e.Command...)
	}
	return process, nil
}

// decodeSpec returns the spec of a container. It returns an error if the spec has no process.
func decodeSpec(container containers.Container) (*specs.Spec, error) {
	decoded, err := typeurl.UnmarshalAny(container.Spec)
	if err != nil {
		return nil, fmt.Errorf("decode the container's spec: %w", err)
	}
	spec, ok := decoded.(*specs.Spec)
	if !ok || spec.Process == nil {
		return nil, errors.New("the container's spec has no process")
	}
	return spec, nil
}

// prepare registers the program with the container's shim.
func (x *execution) prepare(ctx context.Context, process *specs.Process) error {
	encoded, err := typeurl.MarshalAnyToProto(process)
	if err != nil {
		return fmt.Errorf("encode the description of the program: %w", err)
	}
	return x.addProcess(ctx, &tasks.ExecProcessRequest{
		ContainerID: x.Container, ExecID: x.Name, Spec: encoded, Stdout: x.pipe(), Stderr: x.pipe(),
	})
}

// await reads the program's output and waits for its end.
func (x *execution) await(ctx context.Context, pipe *os.File) (workload.Execution, error) {
	var output tail
	var reading sync.WaitGroup
	read := make(chan struct{})
	reading.Go(func() {
		defer close(read)
		_, _ = io.Copy(&output, pipe) // returns when the program ends or the pipe is closed
	})
	defer reading.Wait()
	defer pipe.Close()

	running, cancel := context.WithTimeout(ctx, x.Timeout)
	defer cancel()
	response, err := x.client.TaskService().Wait(running, &tasks.WaitRequest{ContainerID: x.Container, ExecID: x.Name})
	err = errgrpc.ToNative(err)
	switch {
	case err == nil:
		// Wait until the last output is read, but not for long, because a child process that still
		// runs may keep the pipe open.
		bound := time.NewTimer(drainTime)
		defer bound.Stop()
		select {
		case <-read:
		case <-bound.C:
		}
		return workload.Execution{Code: response.GetExitStatus(), Output: output.String()}, nil
	case ctx.Err() != nil:
		return workload.Execution{}, ctx.Err()
	case running.Err() != nil, isTimeout(err):
		return workload.Execution{TimedOut: true, Output: output.String()}, nil
	}
	return workload.Execution{}, err
}

// isTimeout reports whether err means that the time limit of a call has passed. containerd may
// notice this before the caller does. containerd then returns the error of its shim as a text
// without a code, so isTimeout also checks the text.
func isTimeout(err error) bool {
	return errdefs.IsDeadlineExceeded(err) || strings.Contains(err.Error(), context.DeadlineExceeded.Error())
}

// removeProgram kills the program and its process group if it runs, and removes it from the shim.
// If that fails, the program is removed before the next program with the same name starts, or
// together with the container.
func (x *execution) removeProgram(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	service := x.client.TaskService()
	remove := func() error {
		_, err := service.DeleteProcess(ctx, &tasks.DeleteProcessRequest{ContainerID: x.Container, ExecID: x.Name})
		return errgrpc.ToNative(err)
	}
	err := remove()
	if err == nil || errdefs.IsNotFound(err) {
		return
	}
	x.killGroup(ctx)
	_, err = service.Kill(ctx, &tasks.KillRequest{ContainerID: x.Container, ExecID: x.Name, Signal: uint32(syscall.SIGKILL)})
	if err = errgrpc.ToNative(err); err == nil {
		_, err = service.Wait(ctx, &tasks.WaitRequest{ContainerID: x.Container, ExecID: x.Name})
		err = errgrpc.ToNative(err)
	}
	if err == nil || errdefs.IsNotFound(err) {
		err = remove()
	}
	if err != nil && !errdefs.IsNotFound(err) {
		x.logger.Warn("cannot clean up after a program that was run in a container", "container", x.Container, "name", x.Name, "error", err)
	}
}

// interruptTime is how long a program may take to end after SIGINT.
const interruptTime = time.Second

// killGroup ends the program's process group: the program and its children. For example, a probe
// may run in a shell that waits for a hanging child. If only the shell were killed, the child would
// remain.
//
// SIGINT comes first, as from Ctrl-C: a shell then waits for its child and ends, without running
// its next command. If SIGKILL came first, the child could remain as a zombie, because the
// container's first process may not reap the children of other processes.
func (x *execution) killGroup(ctx context.Context) {
	service := x.client.TaskService()
	response, err := service.Get(ctx, &tasks.GetRequest{ContainerID: x.Container, ExecID: x.Name})
	if err != nil || processState(response.GetProcess().GetStatus()) != stateRunning {
		return
	}
	group, own := ownGroup(int(response.GetProcess().GetPid()))
	if !own {
		return
	}
	if unix.Kill(-group, unix.SIGINT) == nil {
		waiting, cancel := context.WithTimeout(ctx, interruptTime)
		defer cancel()
		_, _ = service.Wait(waiting, &tasks.WaitRequest{ContainerID: x.Container, ExecID: x.Name}) // whether it ends or not
	}
	// Do not kill the group by its number: if all its processes have ended, the number may belong
	// to other processes by now. So look for processes of the container that are still in the
	// group.
	for _, pid := range processes(x.cgroups, x.cgroup(x.Container)) {
		if of, err := unix.Getpgid(pid); err != nil || of != group {
			continue
		}
		if err := unix.Kill(pid, unix.SIGKILL); err != nil {
			x.logger.Debug("cannot kill a child of a program that was run in a container", "container", x.Container, "error", err)
		}
	}
}

// tail keeps the last execOutput bytes that are written to it.
type tail struct {
	mu   sync.Mutex
	kept []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.kept = append(t.kept, p[max(0, len(p)-execOutput):]...)
	if surplus := len(t.kept) - execOutput; surplus > 0 {
		t.kept = append(t.kept[:0], t.kept[surplus:]...)
	}
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.kept)
}
