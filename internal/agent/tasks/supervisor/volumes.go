package supervisor

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// awaitLostWriters waits until the programs of lost and removed tasks no longer write to the files
// to which this task will write. While a node is disconnected, the managers may mark its tasks as
// lost, or delete them. When the node reconnects, the programs of these tasks may still run. If the
// new task's program started at once, two programs would change the same files, which damages most
// databases. The same can happen if a user removes a service and creates another one with its data.
func (t *task) awaitLostWriters(c *container, a *warrenv1.Assignment) error {
	files := writtenFiles(a)
	if len(files) == 0 {
		return nil
	}
	for _, other := range t.lostTasks(func(other *warrenv1.Assignment) bool {
		return slices.ContainsFunc(writtenFiles(other), func(f string) bool { return slices.Contains(files, f) })
	}) {
		t.reportProgress(c, "waiting until an earlier task that writes to the same files has stopped")
		select {
		case <-other.stopped:
		case <-t.wanted.Done():
			return t.wanted.Err()
		}
	}
	return nil
}

// writtenFiles identifies the files to which a task can write, and which other tasks may use too:
// the paths of folders of this node, and the ids of volumes.
func writtenFiles(a *warrenv1.Assignment) []string {
	var files []string
	for m := range specs.WrittenMounts(a.GetSpec()) {
		v := a.GetVolumes()[m.GetSource()]
		switch {
		case !specs.IsNamedVolume(m):
			files = append(files, filepath.Clean(m.GetSource()))
		case v.GetSpec().GetOptions()["type"] == "none":
			files = append(files, filepath.Clean(v.GetSpec().GetOptions()["device"]))
		case v.GetSpec().GetFolder().GetNodePath() != "":
			files = append(files, filepath.Clean(v.GetSpec().GetFolder().GetNodePath()))
		case v != nil:
			files = append(files, v.GetMeta().GetId())
		}
	}
	return files
}

// AwaitLostUsers waits until the programs of lost tasks no longer use a volume. For the managers,
// these tasks have already ended. AwaitLostUsers fails with the cause of ctx if ctx ends first.
func (s *Supervisor) AwaitLostUsers(ctx context.Context, volumeID string) error {
	return s.awaitLost(ctx, func(a *warrenv1.Assignment) bool {
		for _, v := range a.GetVolumes() {
			if v.GetMeta().GetId() == volumeID {
				return true
			}
		}
		return false
	})
}

// AwaitLostWriters is like AwaitLostUsers, for the tasks that write to a path of the node, or below it.
func (s *Supervisor) AwaitLostWriters(ctx context.Context, path string) error {
	below := func(written string) bool { return strings.HasPrefix(written+"/", filepath.Clean(path)+"/") }
	return s.awaitLost(ctx, func(a *warrenv1.Assignment) bool { return slices.ContainsFunc(writtenFiles(a), below) })
}

func (s *Supervisor) awaitLost(ctx context.Context, matches func(*warrenv1.Assignment) bool) error {
	for _, t := range s.lostTasks(matches) {
		select {
		case <-t.stopped:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// lostDeviceUsers returns the lost tasks (see lostTasks) that may still use devices which the given
// assignment reserves. For the managers, the devices of lost tasks are free.
func (s *Supervisor) lostDeviceUsers(a *warrenv1.Assignment) []*task {
	needed := a.GetSpec().GetReservations().GetDevices()
	if len(needed) == 0 {
		return nil
	}
	return s.lostTasks(func(other *warrenv1.Assignment) bool {
		for kind := range other.GetSpec().GetReservations().GetDevices() {
			if _, same := needed[kind]; same {
				return true
			}
		}
		return false
	})
}

// lostTasks returns the tasks that the managers have marked as lost, or that must be removed with
// their service, but whose programs may still run. It returns only the tasks for whose assignments
// the function `matches` returns true.
func (s *Supervisor) lostTasks(matches func(*warrenv1.Assignment) bool) []*task {
	var lost []*task
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, other := range s.tasks {
		assignment, progress := other.current()
		if other.isStopped() || !isClosed(other.removing) && !lifecycle.Ended(progress.Status.GetState()) {
			continue
		}
		if matches(assignment) {
			lost = append(lost, other)
		}
	}
	return lost
}

func (t *task) isStopped() bool { return isClosed(t.stopped) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
