package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/cuemby/warren/internal/agent/runtime/ocispec"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/internal/model/reason"
	rules "github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// names returns the values for the placeholders in the container's settings.
func names(c workload.Container) ocispec.Names {
	return ocispec.Names{
		ServiceID: c.ServiceID, ServiceName: c.ServiceName, TaskID: c.TaskID, Slot: c.Slot,
		NodeID: c.NodeID, NodeHostname: c.NodeHostname,
	}
}

// Create creates a container and its first process, ready for Start. If a container with the same
// id exists, Create removes it first. If Create fails, it removes everything that it has created.
// Its errors are shown to users.
func (r *Runtime) Create(ctx context.Context, c workload.Container) (workload.Process, error) {
	var process workload.Process
	err := r.do(ctx, func(ctx context.Context) (err error) {
		// Libraries parse input from users and images here, and this input may cause a panic. A
		// panic must affect only this task. Otherwise the agent would crash after each restart, and
		// so would the agents on all nodes to which the managers move the task.
		defer r.recoverPanic(&err, c)
		process, err = r.create(ctx, c)
		return err
	})
	if err != nil {
		return workload.Process{}, fmt.Errorf("create container %s: %w", c.ID, startFailed(err))
	}
	return process, nil
}

// recoverPanic turns a panic into an error.
func (r *Runtime) recoverPanic(err *error, c workload.Container) {
	if panicked := recover(); panicked != nil {
		r.logger.Error("the agent panicked while it created a container", "task", c.TaskID, "attempt", c.Attempt, "panic", panicked, "stack", string(debug.Stack()))
		*err = errors.New("internal error of the agent: see its log")
	}
}

func (r *Runtime) create(ctx context.Context, c workload.Container) (workload.Process, error) {
	config, err := r.imageConfig(ctx, c.Image)
	if err != nil {
		return workload.Process{}, err
	}
	process, err := r.createFrom(ctx, c, config)
	if errdefs.IsAlreadyExists(err) {
		// An earlier call was interrupted and has left parts of the container.
		if err := r.remove(ctx, c.ID); err != nil {
			return workload.Process{}, fmt.Errorf("remove the remains of an earlier attempt to create the container: %w", err)
		}
		process, err = r.createFrom(ctx, c, config)
	}
	if err == nil {
		return process, nil
	}
	if errdefs.IsUnavailable(err) {
		return workload.Process{}, err // nothing can be removed now; the next call removes what is left
	}
	if errdefs.IsNotFound(err) {
		r.Images.Forget(c.Image.Digest) // the image's layers may be missing
	}
	if removeErr := r.remove(context.WithoutCancel(ctx), c.ID); removeErr != nil {
		r.logger.Warn("cannot remove the remains of a container that could not be created",
			"task", c.TaskID, "attempt", c.Attempt, "error", removeErr)
	}
	r.expectAny(c.ID)
	return workload.Process{}, err
}

// createFrom creates, in this order: the container's record, which refers to the snapshot and so
// protects it from containerd's garbage collector; the snapshot; the pipes; the process. After a
// crash, everything that exists is found through the record's labels.
func (r *Runtime) createFrom(ctx context.Context, c workload.Container, config *imageConfig) (workload.Process, error) {
	stopSignal, err := chooseStopSignal(c.Spec.GetContainer(), config.StopSignal)
	if err != nil {
		return workload.Process{}, err
	}
	labels, err := containerLabels(c, stopSignal)
	if err != nil {
		return workload.Process{}, err
	}
	chosen, err := r.chooseDevices(ctx, c)
	if err != nil {
		return workload.Process{}, err
	}
	if len(chosen) > 0 {
		defer r.releaseDevices(c.ID)
		labels[labelDevices] = formatDevices(chosen)
	}
	shared, err := r.findProviders(ctx, c, labels)
	if err != nil {
		return workload.Process{}, err
	}
	in := ocispec.Input{
		ID:    c.ID,
		Names: names(c),
		Spec:  shared.template(c), Image: config.ImageConfig, Host: r.host, CgroupParent: r.options.CgroupParent,
		NetworkNamespace: c.Attachment.Namespace,
	}
	var mirrored []string
	if in.Volumes, mirrored, err = r.leaseMirrors(ctx, c); err != nil {
		return workload.Process{}, err
	}
	in.Files.Secrets = secretsOf(c)
	if c.Spec.GetContainer().GetInit() || c.Secrets.Env != "" {
		in.Files.Init = r.options.InitBinary
	}
	if in.User, err = r.resolveUser(ctx, c, config); err != nil {
		return workload.Process{}, err
	}
	if in.Volumes, err = r.createVolumes(ctx, c, config, in); err != nil {
		return workload.Process{}, err
	}
	if c.Secrets.Env != "" {
		if err := os.Chown(c.Secrets.Env, int(in.User.UID), int(in.User.GID)); err != nil {
			return workload.Process{}, fmt.Errorf("make the secrets readable for the program's user: %w", err)
		}
	}
	if in.Files, err = r.writeFiles(in, c.Attachment); err != nil {
		return workload.Process{}, err
	}
	if in.Devices, err = findDevices(c.Spec.GetContainer()); err != nil {
		return workload.Process{}, err
	}
	spec, err := ocispec.Build(in)
	if err != nil {
		return workload.Process{}, err
	}
	if err := r.shareNamespaces(in, shared, spec); err != nil {
		return workload.Process{}, err
	}
	if err := r.options.Devices.Inject(spec, chosen); err != nil {
		return workload.Process{}, err
	}
	complete := c.Trial && limitTrial(spec)
	if err := checkSources(spec, in.Volumes); err != nil {
		return workload.Process{}, err
	}
	if err := keepRestrictions(in, spec.Mounts); err != nil {
		return workload.Process{}, err
	}
	if spec.Mounts, err = r.hideFolders(c, spec.Mounts); err != nil {
		return workload.Process{}, err
	}
	spec.Mounts = joinNodeFolders(c, spec.Mounts)
	if err := r.adaptToCrun(spec, in.User); err != nil {
		return workload.Process{}, err
	}
	if err := r.checkPlatform(ctx, c, config, spec.Process); err != nil {
		return workload.Process{}, err
	}
	if !c.Spec.GetContainer().GetPrivileged() && c.Spec.GetContainer().GetSeccomp() != warrenv1.SeccompProfile_SECCOMP_PROFILE_UNCONFINED {
		spec.Linux.Seccomp = defaultSeccomp(spec, config.runs32Bit() || mountsPrograms(c.Spec.GetContainer()))
	}
	if spec.Process.ApparmorProfile, err = r.appArmor.profile(spec); err != nil {
		return workload.Process{}, err
	}
	encoded, err := typeurl.MarshalAny(spec)
	if err != nil {
		return workload.Process{}, fmt.Errorf("encode the container's spec: %w", err)
	}
	extensions, err := healthExtensions(c.Image.Health, config.Shell)
	if err != nil {
		return workload.Process{}, fmt.Errorf("encode the health check: %w", err)
	}
	if _, err := r.client.ContainerService().Create(ctx, containers.Container{
		ID:          c.ID,
		Labels:      labels,
		Image:       c.Image.Name,
		Runtime:     r.shim,
		Spec:        encoded,
		SnapshotKey: c.ID,
		Snapshotter: r.options.Snapshotter,
		Extensions:  extensions,
	}); err != nil {
		return workload.Process{}, err
	}
	rootfs, err := r.client.SnapshotService(r.options.Snapshotter).Prepare(ctx, c.ID, config.ChainID)
	if err != nil {
		return workload.Process{}, fmt.Errorf("prepare the container's root file system: %w", err)
	}
	if c.Trial {
		r.flushImage(config)
		return r.createTrialProcess(ctx, c, spec, rootfs, complete)
	}
	process, err := r.createProcess(ctx, c, spec, rootfs)
	// This error is transient, and explains why runc has failed if a volume was withdrawn meanwhile.
	if err = cmp.Or(r.leaseAll(ctx, c.ID, mirrored), err); err == nil {
		err = r.recordPid(c, process.Pid)
	}
	if err != nil {
		return workload.Process{}, err
	}
	if logdriver.Forwards(c.Spec.GetLog().GetDriver()) {
		if err := r.options.Forward(c.TaskID, c.Spec.GetLog(), c.Secrets.Log, logInfo(c, spec.Process)); err != nil {
			return workload.Process{}, err
		}
	}
	if len(mirrored) > 0 {
		return process, nil // checkProgram would block if the program is in a volume that is frozen
	}
	return process, checkProgram(process.Pid, spec.Process, false)
}

// createProcess starts the shim, which opens the pipes and lets runc create the process.
func (r *Runtime) createProcess(ctx context.Context, c workload.Container, spec *specs.Spec, rootfs []mount.Mount) (workload.Process, error) {
	request := &tasks.CreateTaskRequest{ContainerID: c.ID, Terminal: spec.Process.Terminal}
	var out *output
	if c.Spec.GetContainer().GetStdin() {
		var err error
		if request.Stdin, err = r.makeStdin(c.ID); err != nil {
			return workload.Process{}, err
		}
	}
	if rules.KeepsOutput(c.Spec) || rules.ExpectsUsers(c.Spec) {
		var err error
		if out, err = r.makeOutput(c.ID, spec.Process.Terminal); err != nil {
			return workload.Process{}, err
		}
		request.Stdout = r.pipePath(c.ID, stdout)
		if !spec.Process.Terminal {
			request.Stderr = r.pipePath(c.ID, stderr)
		}
	} else if spec.Process.Terminal {
		// Nobody reads this output, so discard it: a full pipe would block the program. Only a
		// terminal needs this line. For a program without a terminal, the shim uses /dev/null if
		// the request names no file (createIO in containerd's
		// cmd/containerd-shim-runc-v2/process/io.go).
		request.Stdout = os.DevNull
	}
	for _, m := range rootfs {
		request.Rootfs = append(request.Rootfs, &types.Mount{Type: m.Type, Source: m.Source, Target: m.Target, Options: m.Options})
	}
	response, err := r.createTask(ctx, request)
	if err != nil {
		if out != nil {
			out.discard()
		}
		return workload.Process{}, nameMountPoint(nameProgram(errgrpc.ToNative(err), spec.Process), spec.Mounts)
	}
	r.expect(c.ID, response.GetPid())
	if out == nil {
		return workload.Process{Pid: response.GetPid()}, nil
	}
	if err := out.start(r, c.ID, c.TaskID, c.Spec.GetLog()); err != nil {
		out.discard()
		return workload.Process{}, err
	}
	return workload.Process{Pid: response.GetPid()}, nil
}

// Start starts the program of a created container. It returns no error if the program runs already.
func (r *Runtime) Start(ctx context.Context, id string) (workload.Process, error) {
	done, err := r.awaitThaw(ctx, id)
	if err != nil {
		return workload.Process{}, err
	}
	defer done()
	var process workload.Process
	err = r.do(ctx, func(ctx context.Context) error {
		response, err := r.client.TaskService().Start(ctx, &tasks.StartRequest{ContainerID: id})
		if err = errgrpc.ToNative(err); err == nil {
			process.Pid = response.GetPid()
			return nil
		}
		if errdefs.IsUnavailable(err) || errdefs.IsNotFound(err) {
			return err
		}
		// An earlier call may have started the program, although its answer did not arrive.
		state, stateErr := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: id})
		if stateErr != nil || processState(state.GetProcess().GetStatus()) != stateRunning {
			return err
		}
		process.Pid = state.GetProcess().GetPid()
		return nil
	})
	if err != nil {
		failed := fmt.Errorf("start container %s: %w", id, startFailed(err))
		if errdefs.IsNotFound(err) {
			// The process of the created container was lost before the start. The supervisor can
			// create the container again.
			failed = workload.Transient(failed)
		}
		return workload.Process{}, failed
	}
	r.markStarted(id)
	return process, nil
}

// checkSources returns an error if the source of a mount does not exist. runc's own error is hard
// to understand. checkSources skips volumes: they always exist, and a volume on a file server that
// does not answer would block the check.
func checkSources(spec *specs.Spec, volumes map[string]string) error {
	for _, m := range spec.Mounts {
		if m.Type != "bind" || volumes[m.Destination] == m.Source {
			continue
		}
		if _, err := os.Stat(m.Source); err != nil {
			return &reason.Error{Reason: &warrenv1.Reason{
				Code:    warrenv1.ReasonCode_REASON_CODE_MOUNT_SOURCE_MISSING,
				Details: &warrenv1.Reason_Start{Start: &warrenv1.StartReason{MountTarget: m.Destination, MountSource: m.Source}},
			}}
		}
	}
	return nil
}

// markStarted records when a container was started, so that a restarted agent can report this time.
func (r *Runtime) markStarted(id string) {
	// If this fails, only the displayed start time is lost.
	if err := os.WriteFile(r.containerPath(id, "started"), nil, 0o600); err != nil {
		r.logger.Debug("cannot record the start of a container", "container", id, "error", err)
	}
}

func (r *Runtime) startedAt(id string) time.Time {
	info, err := os.Stat(r.containerPath(id, "started"))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// containerPath returns the path of a container's folder, or of a file in it.
func (r *Runtime) containerPath(id string, name ...string) string {
	return filepath.Join(append([]string{r.options.StateDir, "containers", id}, name...)...)
}

// startFailed adds a reason to the error of a container that could not be created or started.
func startFailed(err error) error {
	err = plain(err)
	if _, known := errors.AsType[*reason.Error](err); known {
		return err
	}
	return &reason.Error{Reason: reason.FromRuntime(err.Error()), Err: err}
}

// plain returns an error whose text does not have the prefixes that containerd, the shim and runc
// have added.
func plain(err error) error {
	text := err.Error()
	short := strings.TrimSuffix(text, ": unknown")
	for _, noise := range []string{
		"failed to create shim task: ", "OCI runtime create failed: ", "OCI runtime start failed: ",
		"runc create failed: ", "runc start failed: ", "unable to start container process: ",
	} {
		short = strings.ReplaceAll(short, noise, "")
	}
	if short == text {
		return err
	}
	return &plainError{text: short, err: err}
}

type plainError struct {
	text string
	err  error
}

func (e *plainError) Error() string { return e.text }
func (e *plainError) Unwrap() error { return e.err }
