package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/cuemby/warren/internal/agent/runtime/freezer"
)

// frozenFile is in the folder of each container that Freeze has frozen.
const frozenFile = "frozen"

// pauses lets Freeze and other operations on the same container take turns. runc starts no program
// in a frozen container, and can thaw a container to kill it.
type pauses struct {
	mu      sync.Mutex
	changed chan struct{} // closed and replaced by update
	all     []*pause
	// busy counts the operations on each container, including its pause.
	busy map[string]int
	// creating has the containers whose first process may still see all mounts of the node.
	creating map[string]bool
	// frozen counts the pauses that have frozen containers. total is how long it was above 0, until
	// the time `updated`.
	frozen  int
	total   time.Duration
	updated time.Time
}

// pause is the time in which no container may write to some data.
type pause struct {
	node       nodeMounts
	data       []place
	containers []string // the frozen ones
}

func (p *pauses) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.frozen > 0 {
		p.total += time.Since(p.updated)
	}
	p.updated = time.Now()
	change()
	close(p.changed)
	p.changed = make(chan struct{})
}

// await waits until `done`, which it calls with the mutex held, returns true.
func (p *pauses) await(ctx context.Context, done func() bool) error {
	for {
		p.mu.Lock()
		finished, changed := done(), p.changed
		p.mu.Unlock()
		if finished {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// count changes the field `busy`. The caller holds the mutex.
func (p *pauses) count(more int, ids ...string) {
	for _, id := range ids {
		p.busy[id] += more
		if p.busy[id] == 0 {
			delete(p.busy, id)
		}
	}
}

// Paused returns for how long, in total, any container was frozen.
func (r *Runtime) Paused() time.Duration {
	r.pauses.mu.Lock()
	defer r.pauses.mu.Unlock()
	if r.pauses.frozen > 0 {
		return r.pauses.total + time.Since(r.pauses.updated)
	}
	return r.pauses.total
}

// awaitThaw waits until no pause concerns a container. New pauses then wait for the first call of
// `done`.
func (r *Runtime) awaitThaw(ctx context.Context, id string) (done func(), err error) {
	concerns := func(p *pause) bool { return slices.Contains(p.containers, id) || r.canWrite(ctx, id, p) }
	err = r.pauses.await(ctx, func() bool {
		if slices.ContainsFunc(r.pauses.all, concerns) {
			return false
		}
		r.pauses.count(1, id)
		return true
	})
	return sync.OnceFunc(func() { r.pauses.update(func() { r.pauses.count(-1, id) }) }), err
}

// Freeze lets a guard freeze all containers that can write to some paths, which contain no symbolic
// links, and returns their number. No such container starts until the guard has ended. Then `thawed`
// is called with the guard's result.
func (r *Runtime) Freeze(ctx context.Context, guard *freezer.Guard, paths []string, limit time.Duration, thawed func(error)) (int, error) {
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return 0, fmt.Errorf("list the node's mounts: %w", err)
	}
	p := &pause{node: mounts}
	for _, path := range paths {
		p.data = append(p.data, p.node.place(path))
	}
	r.pauses.update(func() { r.pauses.all = append(r.pauses.all, p) })
	end := func() {
		r.pauses.all = slices.DeleteFunc(r.pauses.all, func(other *pause) bool { return other == p })
		r.pauses.count(-1, p.containers...)
		r.pauses.frozen -= min(1, len(p.containers))
	}
	if err := r.claimWriters(ctx, p, limit); err != nil {
		r.pauses.update(end)
		return 0, err
	}
	r.pauses.update(func() { r.pauses.frozen += min(1, len(p.containers)) })
	var groups []freezer.Group
	for _, id := range p.containers {
		groups = append(groups, r.freezerGroup(id))
		_ = os.WriteFile(r.containerPath(id, frozenFile), nil, 0o600) // only for thawLeftovers
	}
	return len(groups), guard.Freeze(groups, limit, func(err error) {
		for _, id := range p.containers {
			_ = os.Remove(r.containerPath(id, frozenFile))
		}
		r.pauses.update(end)
		thawed(err)
	})
}

// claimWriters waits for the running operations on the containers that a pause concerns, and sets
// p.containers.
func (r *Runtime) claimWriters(ctx context.Context, p *pause, limit time.Duration) (failed error) {
	ctx, cancel := context.WithTimeoutCause(ctx, max(limit, time.Second),
		errors.New("a task that uses the data is starting, stopping, or paused by another backup: try again"))
	defer cancel()
	err := r.pauses.await(ctx, func() bool {
		var folders []os.DirEntry
		if folders, failed = os.ReadDir(r.containerPath("")); failed != nil {
			return true
		}
		var ids []string
		for _, folder := range folders {
			if r.canWrite(ctx, folder.Name(), p) {
				ids = append(ids, folder.Name())
			}
		}
		if slices.ContainsFunc(ids, func(id string) bool { return r.pauses.busy[id] > 0 }) {
			return false
		}
		p.containers = ids
		r.pauses.count(1, ids...)
		return true
	})
	return errors.Join(err, failed)
}

// canWrite reports whether a container has a writable mount of the data of a pause, of a part of it,
// or of a folder above it. It asks the kernel, which knows where links and subpaths have led. The
// caller holds the mutex of the pauses.
func (r *Runtime) canWrite(ctx context.Context, id string, p *pause) bool {
	pids := processes(r.cgroups, r.cgroup(id))
	if len(pids) == 0 || r.pauses.creating[id] {
		return false
	}
	overlaps := func(at place) bool {
		return slices.ContainsFunc(p.data, func(data place) bool { return data.contains(at) || at.contains(data) })
	}
	var mounts []*mountinfo.Info
	first, _ := r.mainProcess(id)
	if file, err := os.Open(fmt.Sprintf("/proc/%d/mountinfo", first)); err == nil {
		mounts, _ = mountinfo.GetMountsFromReader(file, nil)
		file.Close()
	}
	if slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return m.Mountpoint == "/proc" }) {
		return slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool {
			return strings.HasPrefix(m.Options, "rw") && overlaps(place{m.Major, m.Minor, m.Root})
		})
	}
	// The process has ended, or chroot(2) hides mounts in which it may have open files.
	ctx, cancel := context.WithTimeout(r.context(ctx), time.Second)
	defer cancel()
	record, err := r.client.ContainerService().Get(ctx, id)
	if err != nil {
		return true
	}
	spec, err := decodeSpec(record)
	return err != nil || slices.ContainsFunc(spec.Mounts, func(m specs.Mount) bool {
		return m.Type == "bind" && !slices.Contains(m.Options, "ro") && overlaps(p.node.place(m.Source))
	})
}

func (r *Runtime) freezerGroup(id string) freezer.Group {
	if r.cgroups == 1 {
		return freezer.Group{Dir: filepath.Join(cgroupRoot, "freezer", r.cgroup(id)), Version: 1}
	}
	return freezer.Group{Dir: filepath.Join(cgroupRoot, r.cgroup(id)), Version: 2}
}

// thawLeftovers thaws the containers of an agent that was killed together with its guard.
func (r *Runtime) thawLeftovers() {
	files, _ := filepath.Glob(r.containerPath("*", frozenFile)) // the pattern is valid
	for _, file := range files {
		if r.freezerGroup(filepath.Base(filepath.Dir(file))).Thaw() == nil {
			_ = os.Remove(file)
		}
	}
}
