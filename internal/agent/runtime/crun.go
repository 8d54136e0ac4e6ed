package runtime

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/model/reason"
)

// CheckCrun returns an error if crun could not start containers on this machine.
func CheckCrun() error {
	if _, err := exec.LookPath("crun"); err != nil {
		return errors.New("crun is not installed: install the package crun, or use runc")
	}
	// See libcrun_cgroup_enter in crun's src/libcrun/cgroup.c. Other machines do not have this file.
	if used, _ := os.ReadFile(filepath.Join(cgroupRoot, "unified", "cgroup.controllers")); len(bytes.TrimSpace(used)) > 0 {
		return errors.New("crun cannot run with controllers in both cgroup v1 and v2: boot with systemd.unified_cgroup_hierarchy=1, or use runc")
	}
	return nil
}

// chooseShim returns the shim for new containers. containerd stores it with each container, so existing
// containers keep their runtime when the setting changes.
func chooseShim(crun bool) (shim containers.RuntimeInfo, err error) {
	shim.Name = images.Shim
	if crun {
		shim.Options, err = typeurl.MarshalAny(&options.Options{BinaryName: "crun"})
	}
	return shim, err
}

// nameProgram completes the error of a container whose program is not executable. crun 1.8 omits its name.
func nameProgram(err error, process *specs.Process) error {
	why := reason.FromRuntime(err.Error())
	if start := why.GetStart(); start != nil && start.GetProgram() == "" && len(process.Args) > 0 {
		start.Program = reason.Clip(process.Args[0])
		return &reason.Error{Reason: why}
	}
	return err
}

// withPipes replaces the missing streams of a process without a terminal. The shim would pass the node's
// /dev/null, and crun 1.8 would make the process's user its owner (maybe_chown_std_streams). If a stream
// has a path, the shim passes a pipe instead.
func withPipes(terminal bool, paths ...*string) {
	for _, path := range paths {
		if *path == "" && !terminal {
			*path = os.DevNull
		}
	}
}

// createTask starts the shim of a new container.
func (r *Runtime) createTask(ctx context.Context, request *tasks.CreateTaskRequest) (*tasks.CreateTaskResponse, error) {
	if r.options.Crun {
		withPipes(request.GetTerminal(), &request.Stdin, &request.Stdout, &request.Stderr)
	}
	r.pauses.update(func() { r.pauses.creating[request.GetContainerID()] = true })
	defer r.pauses.update(func() { delete(r.pauses.creating, request.GetContainerID()) })
	return r.client.TaskService().Create(ctx, request)
}

// addProcess registers another process with the shim of a container. It looks up the runtime of this
// container, because the node may have changed between runc and crun since the container was created.
func (r *Runtime) addProcess(ctx context.Context, request *tasks.ExecProcessRequest) error {
	container, err := r.client.ContainerService().Get(ctx, request.GetContainerID())
	if err != nil {
		return err
	}
	if chosen := container.Runtime.Options; chosen != nil && len(chosen.GetValue()) > 0 { // see chooseShim
		withPipes(request.GetTerminal(), &request.Stdin)
	}
	_, err = r.client.TaskService().Exec(ctx, request)
	return errgrpc.ToNative(err)
}
