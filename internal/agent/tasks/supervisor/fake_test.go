package supervisor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cuemby/warren/internal/agent/tasks/prober"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// fakeRuntime simulates a container runtime. It continues when the supervisor is restarted, as
// containerd does, and records violations of invariants.
type fakeRuntime struct {
	// Create and Start take stepTime each. List returns the containers that existed listTime ago.
	stepTime, listTime time.Duration
	network            *fakeNetwork

	mu         sync.Mutex
	containers map[string]*fakeContainer
	listeners  map[int]func(workload.Event)
	nextPid    uint32
	trouble    map[string]error                 // by method: the error it returns
	missing    map[string]error                 // by image: the error of Pull
	stubborn   bool                             // programs ignore the stop signal
	ill        map[string]string                // by container: the error of its probes
	checks     map[string]*warrenv1.HealthCheck // by image: its HEALTHCHECK
	exposed    map[string]uint32                // by image: the port that it exposes
	probed     map[string]int                   // by container: the number of probes
	volumes    map[string]bool                  // ids of tasks that had a container and whose volumes were not removed
	used       map[string]bool                  // tasks that use named volumes
	opening    chan struct{}                    // OpenVolumes waits until it is closed; nil if OpenVolumes need not wait
	emptied    []string                         // tasks whose volumes were removed

	starting, mostStarting int
	startOrder             []string // task ids
	hooks                  []string // containers and names
	signals                []syscall.Signal
	violations             []string

	noSignalsUntil time.Time // Signal fails before this time
}

type fakeContainer struct {
	workload.Container
	state   string // created, running, stopped
	process workload.Process
	started time.Time
	exit    *workload.Exit
	hooks   map[string]time.Time // when they were started, by name
	ghost   bool                 // the container is from before a reboot, so nobody knows the exit of its program
}

func newFakeRuntime() *fakeRuntime {
	return &fakeRuntime{
		containers: map[string]*fakeContainer{},
		listeners:  map[int]func(workload.Event){},
		trouble:    map[string]error{},
		missing:    map[string]error{},
		ill:        map[string]string{},
		checks:     map[string]*warrenv1.HealthCheck{},
		probed:     map[string]int{},
		volumes:    map[string]bool{},
		used:       map[string]bool{},
	}
}

func (r *fakeRuntime) fails(method string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.trouble[method]
}

func (r *fakeRuntime) setTrouble(method string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trouble[method] = err
}

func (r *fakeRuntime) step(ctx context.Context) error {
	r.mu.Lock()
	r.starting++
	r.mostStarting = max(r.mostStarting, r.starting)
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		r.starting--
		r.mu.Unlock()
	}()
	if !pause(ctx, r.stepTime, nil) {
		return ctx.Err()
	}
	return nil
}

func (r *fakeRuntime) Pull(_ context.Context, image string, progress func(string)) (workload.Image, error) {
	progress("pulling " + image)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.missing[image]; err != nil {
		return workload.Image{}, err
	}
	return workload.Image{Name: image, Digest: "sha256:" + image, Health: r.checks[image], ExposedPort: r.exposed[image]}, nil
}

func (r *fakeRuntime) Ping(context.Context) error { return r.fails("list") }

func (r *fakeRuntime) OpenVolumes(ctx context.Context, c workload.Container, progress func(string)) (map[string]string, error) {
	if r.opening != nil {
		progress("waiting for the file server")
		select {
		case <-r.opening:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.used[c.TaskID] {
		r.violate("the volumes of container %s were opened before their use was recorded", c.ID)
	}
	dirs := map[string]string{}
	for _, m := range c.Spec.GetContainer().GetMounts() {
		dirs[m.GetTarget()] = "/volumes/" + c.Volumes[m.GetSource()].GetMeta().GetId()
	}
	return dirs, nil
}

func (r *fakeRuntime) Create(ctx context.Context, c workload.Container) (workload.Process, error) {
	if err := errors.Join(r.step(ctx), r.fails("create")); err != nil {
		return workload.Process{}, err
	}
	placed := r.network.has(c)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !placed {
		r.violate("container %s was made at %v, which is not its task's place", c.ID, c.Attachment)
	}
	if old := r.containers[c.ID]; old != nil && old.state == "running" {
		r.violate("container %s was made anew while it ran", c.ID)
	}
	r.nextPid++
	r.volumes[c.TaskID] = true
	r.containers[c.ID] = &fakeContainer{Container: c, state: "created", process: workload.Process{Pid: r.nextPid}}
	return workload.Process{Pid: r.nextPid}, nil
}

func (r *fakeRuntime) Start(ctx context.Context, id string) (workload.Process, error) {
	if err := errors.Join(r.step(ctx), r.fails("start")); err != nil {
		return workload.Process{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.containers[id]
	if c == nil || c.state != "created" {
		return workload.Process{}, fmt.Errorf("container %s cannot be started", id)
	}
	for _, other := range r.containers {
		if other.TaskID == c.TaskID && other.state == "running" {
			r.violate("containers %s and %s ran at once", other.ID, c.ID)
		}
		if other.TaskID == c.TaskID && other.Attempt > c.Attempt {
			r.violate("container %s started after %s", c.ID, other.ID)
		}
	}
	r.startOrder = append(r.startOrder, c.TaskID)
	c.state, c.started = "running", time.Now()
	return c.process, nil
}

func (r *fakeRuntime) Signal(_ context.Context, id string, signal syscall.Signal) error {
	r.mustBeWithdrawn(id)
	r.mu.Lock()
	c := r.containers[id]
	if c == nil || c.state != "running" {
		r.mu.Unlock()
		return nil
	}
	if time.Now().Before(r.noSignalsUntil) {
		r.mu.Unlock()
		return errors.New("runc is missing")
	}
	r.signals = append(r.signals, signal)
	ignored := r.stubborn && signal != syscall.SIGKILL
	r.mu.Unlock()
	if !ignored {
		r.end(id, 128+uint32(signal), false)
	}
	return nil
}

func (r *fakeRuntime) ExposedPort(_ context.Context, image, digest string) (uint32, error) {
	if digest != "sha256:"+image {
		return 0, errors.New("no such image")
	}
	return r.exposed[image], nil
}

func (r *fakeRuntime) StopSignal(context.Context, string) (syscall.Signal, error) {
	return syscall.SIGTERM, nil
}

func (r *fakeRuntime) Remove(_ context.Context, id string) error {
	if err := errors.Join(r.fails("remove"), r.fails("remove "+id)); err != nil {
		return err
	}
	r.mustBeWithdrawn(id)
	r.end(id, 137, false)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.containers, id)
	return nil
}

func (r *fakeRuntime) List(ctx context.Context) ([]workload.Found, error) {
	if err := r.fails("list"); err != nil {
		return nil, err
	}
	found := r.list()
	pause(ctx, r.listTime, nil)
	return found, ctx.Err()
}

func (r *fakeRuntime) list() []workload.Found {
	r.mu.Lock()
	defer r.mu.Unlock()
	var found []workload.Found
	for _, id := range slices.Sorted(maps.Keys(r.containers)) {
		c := r.containers[id]
		f := workload.Found{ID: id, TaskID: c.TaskID, Attempt: c.Attempt, ImageDigest: c.Image.Digest, StartedAt: c.started, Health: c.Image.Health}
		f.Providers = c.Providers
		switch {
		case c.state == "running":
			f.Running, f.Pid = true, c.process.Pid
		case c.state == "stopped" && !c.ghost:
			exit := *c.exit
			f.Exit = &exit
		case c.state == "created":
			f.Pid = c.process.Pid
		}
		found = append(found, f)
	}
	return found
}

func (r *fakeRuntime) Reattach(context.Context, string) error { return nil }

func (r *fakeRuntime) Events(ctx context.Context, on func(workload.Event)) error {
	r.mu.Lock()
	key := len(r.listeners)
	for r.listeners[key] != nil {
		key++
	}
	r.listeners[key] = on
	r.mu.Unlock()
	on(workload.Resync{})
	<-ctx.Done()
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.listeners, key)
	return ctx.Err()
}

// probe simulates a probe of a container. It is the function Probe of prober.Options.
func (r *fakeRuntime) probe(ctx context.Context, at prober.Target) prober.Result {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probed[at.Container]++
	if c := r.containers[at.Container]; c == nil || c.state != "running" {
		return prober.Unknown("it does not run")
	}
	if len(at.Addresses) == 0 {
		r.violate("container %s is probed nowhere", at.Container)
	}
	if ctx.Err() != nil {
		return prober.Unknown("its probing has ended")
	}
	if what := r.ill[at.Container]; what != "" {
		return prober.Failed(what)
	}
	return prober.Succeeded()
}

// sicken makes the probes of a container fail with the error text in the parameter `what`. If this
// text is empty, the probes succeed.
func (r *fakeRuntime) sicken(id, what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ill[id] = what
}

// end ends the program of a running container.
func (r *fakeRuntime) end(id string, code uint32, oom bool) {
	r.mu.Lock()
	c := r.containers[id]
	if c == nil || c.state != "running" {
		r.mu.Unlock()
		return
	}
	c.state, c.exit = "stopped", &workload.Exit{ID: id, Code: code, OOMKilled: oom, At: time.Now()}
	r.mu.Unlock()
	r.tell(*c.exit)
}

// tell sends an event to all callers of Events.
func (r *fakeRuntime) tell(e workload.Event) {
	r.mu.Lock()
	listeners := slices.Collect(maps.Values(r.listeners))
	r.mu.Unlock()
	for _, on := range listeners {
		on(e)
	}
}

// reboot stops all containers without events.
func (r *fakeRuntime) reboot() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.containers {
		c.state, c.ghost, c.started = "stopped", true, time.Time{}
	}
}

// signalled returns the signals that were sent to programs.
func (r *fakeRuntime) signalled() []syscall.Signal {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.signals)
}

func (r *fakeRuntime) running() []string { return r.inState("running") }

func (r *fakeRuntime) all() []string { return r.inState("") }

func (r *fakeRuntime) inState(state string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := []string{}
	for id, c := range r.containers {
		if strings.HasPrefix(c.state, state) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// mustBeWithdrawn records a violation if the container's program still receives connections.
func (r *fakeRuntime) mustBeWithdrawn(id string) {
	if slices.Contains(r.running(), id) && r.network.serves(taskOf(id)) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.violate("container %s was ended while connections were sent to it", id)
	}
}

func taskOf(id string) string {
	task, _, _ := strings.Cut(id, "-")
	return task
}

// violate records a violation of an invariant. The caller holds the mutex.
func (r *fakeRuntime) violate(format string, args ...any) {
	r.violations = append(r.violations, fmt.Sprintf(format, args...))
}

// fakeVolumes simulates the volumes of tasks.
type fakeVolumes struct{ *fakeRuntime }

func (fakeVolumes) UpdateFolders(context.Context, workload.Container) error { return nil }

func (v fakeVolumes) Use(task string, a *warrenv1.Assignment) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(a.GetVolumes()) > 0 {
		v.used[task] = true
	}
}

func (v fakeVolumes) Remove(task string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	for id, c := range v.containers {
		if c.TaskID == task {
			v.violate("the volumes of container %s were removed", id)
		}
	}
	delete(v.used, task)
	if v.volumes[task] {
		v.emptied = append(v.emptied, task)
	}
	delete(v.volumes, task)
	return nil
}

func (v fakeVolumes) List() ([]string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Sorted(maps.Keys(v.volumes)), nil
}

// fakeOutput simulates the stored output of tasks.
type fakeOutput struct {
	mu   sync.Mutex
	kept map[string]string
	// The map `since` contains the times that were passed to Tail, for each task.
	since map[string][]time.Time
	// ended contains the tasks whose output is complete.
	ended map[string]bool
}

func newFakeOutput() *fakeOutput {
	return &fakeOutput{kept: map[string]string{}, since: map[string][]time.Time{}, ended: map[string]bool{}}
}

func (o *fakeOutput) End(task string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ended[task] = true
}

func (o *fakeOutput) Tail(task string, since time.Time, _, _ int) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.since[task] = append(o.since[task], since)
	return o.kept[task]
}

func (o *fakeOutput) Use(string, string, *warrenv1.Assignment) {}

func (o *fakeOutput) Keep(task string) error { return o.Remove(task) }

func (o *fakeOutput) Remove(task string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.kept, task)
	return nil
}

func (o *fakeOutput) List() ([]string, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Sorted(maps.Keys(o.kept)), nil
}
