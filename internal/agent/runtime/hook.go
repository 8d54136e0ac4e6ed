package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/runtime/initproc"
	"github.com/cuemby/warren/internal/agent/runtime/ocispec"
	"github.com/cuemby/warren/internal/agent/workload"
	rules "github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RunHook runs a command in a container, and writes its output to the task's log. It runs each name
// only once in a container: the shim keeps the command's process and exit code until the container is
// removed, so a later call, also of the next agent, only waits for the result. If ctx ends, the command
// continues.
func (r *Runtime) RunHook(ctx context.Context, h workload.Hook) (workload.Execution, error) {
	var result workload.Execution
	err := r.do(ctx, func(ctx context.Context) (err error) {
		result, err = r.runHook(ctx, h)
		return err
	})
	if failed, ok := errors.AsType[*StartError](err); ok {
		return workload.Execution{Problem: failed.Problem}, nil
	}
	if err != nil {
		return workload.Execution{}, fmt.Errorf("run %s in container %s: %w", h.Name, h.Container, plain(err))
	}
	return result, nil
}

func (r *Runtime) runHook(ctx context.Context, h workload.Hook) (workload.Execution, error) {
	x := &execution{Runtime: r, Exec: workload.Exec{Container: h.Container, Name: h.Name}}
	// Do not create the container's folder: if the container is being removed, this call must fail.
	if err := syscall.Mkfifo(x.pipe(), 0o600); err != nil && !errors.Is(err, os.ErrExist) {
		return workload.Execution{}, fmt.Errorf("create output pipe %s: %w", x.pipe(), err)
	}
	pipe, err := logs.OpenPipe(x.pipe())
	if err != nil {
		return workload.Execution{}, err
	}
	writer := logs.Discard()
	if rules.KeepsOutput(h.Spec) {
		writer, err = r.options.Logs.Writer(h.TaskID, h.Spec.GetLog())
	}
	if err != nil {
		pipe.Close()
		return workload.Execution{}, err
	}
	paused := r.Paused()
	args, err := x.startHook(ctx, h)
	if !h.Deadline.IsZero() {
		h.Deadline = h.Deadline.Add(r.Paused() - paused) // it may have waited for a backup
	}
	if err != nil {
		pipe.Close()
		writer.Close()
		return workload.Execution{}, err
	}
	var output tail
	writer.Copy = func(_ warrenv1.OutputStream, chunk []byte) { _, _ = output.Write(chunk) }
	read := make(chan struct{})
	stop := context.AfterFunc(ctx, func() { pipe.Close() })
	go func() { // children of the command may write for as long as the container runs
		defer close(read)
		defer writer.Close()
		defer stop()
		_ = writer.Pump(warrenv1.OutputStream_OUTPUT_STREAM_STDOUT, pipe) // the exit code decides about the hook
	}()
	result, err := x.awaitHook(ctx, h.Deadline)
	if err != nil {
		pipe.Close()
		return result, err
	}
	select {
	case <-read:
	case <-time.After(drainTime):
	}
	result.Output = output.String()
	result.Problem, _ = initproc.Failure(args, result.Code, result.Output)
	return result, nil
}

// startHook starts the command unless it was started before. It returns the command line of a new process.
func (x *execution) startHook(ctx context.Context, h workload.Hook) (args []string, err error) {
	done, err := x.awaitThaw(ctx, h.Container)
	if err != nil {
		return nil, err
	}
	defer done()
	ctx, cancel := context.WithTimeout(ctx, launchTimeout)
	defer cancel()
	service := x.client.TaskService()
	known, err := service.Get(ctx, &tasks.GetRequest{ContainerID: x.Container, ExecID: x.Name})
	switch err = errgrpc.ToNative(err); {
	case errdefs.IsNotFound(err):
		process, err := x.userProcess(ctx, Program{
			Container: h.Container, Command: h.Command.GetCommand(), User: h.Command.GetUser(),
			Workdir: h.Command.GetWorkdir(), Env: h.Command.GetEnv(), Groups: h.Spec.GetContainer().GetGroups(),
		})
		if err == nil && h.Command.GetPrivileged() {
			err = ocispec.MakePrivileged(process, x.host)
		}
		if err == nil {
			args, err = process.Args, x.prepare(ctx, process)
		}
		if err != nil {
			return nil, err
		}
	case err != nil || processState(known.GetProcess().GetStatus()) != stateCreated:
		return nil, err
	}
	_, err = service.Start(ctx, &tasks.StartRequest{ContainerID: x.Container, ExecID: x.Name})
	if err = errgrpc.ToNative(err); err == nil || ctx.Err() != nil || errdefs.IsUnavailable(err) {
		return args, err
	}
	x.removeProgram(ctx) // the shim would report it as ended, with exit code 0
	return nil, startError(err)
}

// awaitHook waits for the end of the command, and kills it at the deadline, unless this is zero.
func (x *execution) awaitHook(ctx context.Context, deadline time.Time) (workload.Execution, error) {
	service, running := x.client.TaskService(), ctx
	if !deadline.IsZero() {
		var cancel context.CancelFunc
		running, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}
	response, err := service.Wait(running, &tasks.WaitRequest{ContainerID: x.Container, ExecID: x.Name})
	switch err = errgrpc.ToNative(err); {
	case err == nil:
		return workload.Execution{Code: response.GetExitStatus()}, nil
	case ctx.Err() != nil || deadline.IsZero() || running.Err() == nil && !isTimeout(err):
		return workload.Execution{}, err
	}
	killing, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	x.killGroup(killing)
	// If this fails, the command ends with its container.
	_, _ = service.Kill(killing, &tasks.KillRequest{ContainerID: x.Container, ExecID: x.Name, Signal: uint32(syscall.SIGKILL)})
	return workload.Execution{TimedOut: true}, nil
}
