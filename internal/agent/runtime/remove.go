package runtime

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/ttrpc"
)

// Remove removes a container and everything that belongs to it, except its log. If the container
// runs, Remove kills it, and no Exit is sent. Remove succeeds if there is no such container.
func (r *Runtime) Remove(ctx context.Context, id string) error {
	r.Images.PrepareRemoval()
	err := r.do(ctx, func(ctx context.Context) error { return r.remove(ctx, id) })
	if err != nil {
		return fmt.Errorf("remove container %s: %w", id, plain(err))
	}
	r.expectAny(id)
	r.Images.CollectSoon()
	return nil
}

// remove removes the process first and the record last, so that List still returns the container
// after a crash.
func (r *Runtime) remove(ctx context.Context, id string) error {
	r.expect(id, 0)
	if err := r.removeProcess(ctx, id); err != nil {
		return err
	}
	if err := r.removeCgroup(ctx, id); err != nil {
		return fmt.Errorf("delete the container's control group: %w", err)
	}
	r.drain(ctx, id)
	if r.options.Docker != nil {
		r.options.Docker.Close(id)
	}
	r.dropOutput(id)
	r.dropPipes(id)
	if err := r.client.SnapshotService(r.options.Snapshotter).Remove(ctx, id); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("delete the container's root file system: %w", err)
	}
	r.unmountShm(id)
	if err := os.RemoveAll(r.containerPath(id)); err != nil {
		return fmt.Errorf("delete the container's files: %w", err)
	}
	if err := r.options.Mirrors.Release(id); err != nil {
		return fmt.Errorf("release the container's mirrored volumes: %w", err)
	}
	if err := r.client.ContainerService().Delete(ctx, id); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("delete the container from containerd: %w", err)
	}
	return nil
}

// cleanupTime is how long containerd may take to notice the death of a shim and to clean up.
const cleanupTime = 5 * time.Second

// removeProcess kills and deletes a container's process, if it has one. If the container's shim has
// just died, calls fail with a closed connection until containerd has cleaned up. removeProcess
// retries until then.
func (r *Runtime) removeProcess(ctx context.Context, id string) error {
	done, err := r.awaitThaw(ctx, id)
	if err != nil {
		return err
	}
	defer done()
	deadline := time.Now().Add(cleanupTime)
	for {
		err := r.endProcess(ctx, id)
		if err == nil || !shimGone(err) || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// shimGone reports whether containerd could not reach a shim. containerd returns this error only as
// a text, without a code.
func shimGone(err error) bool { return strings.Contains(err.Error(), ttrpc.ErrClosed.Error()) }

// killTimeout limits how long a process may take to end after SIGKILL. A process that waits for a
// disk or a file server ends only when the disk or server has answered. After the timeout, the
// caller gets an error and retries.
const killTimeout = 10 * time.Second

// endProcess kills and deletes a container's process. A process that was never started must be
// killed too: otherwise the shim would wait two seconds for output that cannot arrive.
func (r *Runtime) endProcess(ctx context.Context, id string) error {
	service := r.client.TaskService()
	dying, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	_, err := service.Kill(dying, &tasks.KillRequest{ContainerID: id, Signal: uint32(syscall.SIGKILL)})
	// Also wait if there was no process to kill. The process has then just ended, and cannot be
	// deleted before its shim has noticed the end.
	if err = errgrpc.ToNative(err); err == nil || errdefs.IsNotFound(err) {
		_, err = service.Wait(dying, &tasks.WaitRequest{ContainerID: id})
		err = errgrpc.ToNative(err)
	}
	if err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("kill the container's process: %w", err)
	}
	_, err = service.Delete(ctx, &tasks.DeleteTaskRequest{ContainerID: id})
	switch err = errgrpc.ToNative(err); {
	case errdefs.IsNotFound(err):
		r.killStrayShim(id)
	case err != nil:
		return fmt.Errorf("delete the container's process from containerd: %w", err)
	}
	return nil
}

// killStrayShim kills the shim of a container for which containerd knows no process. Such a shim remains
// if an agent ends during createTask. containerd then kills the command that starts the shim, and
// forgets the container, although the command may already have started the shim (binary.Start in
// containerd's core/runtime/v2). Only the command line connects this shim with its container.
func (r *Runtime) killStrayShim(id string) {
	arguments := "\x00-namespace\x00" + r.options.Namespace + "\x00-id\x00" + id + "\x00"
	processes, _ := os.ReadDir("/proc")
	for _, process := range processes {
		pid, err := strconv.Atoi(process.Name())
		if err != nil {
			continue
		}
		// Check the name first: reading the command line blocks if the process waits for a frozen disk.
		if name, _ := os.ReadFile("/proc/" + process.Name() + "/comm"); !strings.HasPrefix(string(name), "containerd-shim") {
			continue
		}
		if line, _ := os.ReadFile("/proc/" + process.Name() + "/cmdline"); strings.Contains(string(line), arguments) {
			_ = syscall.Kill(pid, syscall.SIGKILL) // an error means that it has just ended
		}
	}
}
