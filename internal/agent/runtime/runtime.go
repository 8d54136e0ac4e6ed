package runtime

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/containerd/containerd/v2/core/containers"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/runtime/devices"
	"github.com/cuemby/warren/internal/agent/runtime/ocispec"
	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/model/logdriver"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// DockerSockets opens a socket for each container. dockersocket.Sockets implements it.
type DockerSockets interface {
	Listen(container string) (path string, err error)
	Close(container string)
}

// Options configures a Runtime.
type Options struct {
	// Options describe containerd, the folder for state, the sources of images, and the logger.
	images.Options
	// CgroupParent is the parent of the containers' control groups, such as /warren.
	CgroupParent string
	// Crun makes new containers start with crun instead of runc.
	Crun bool
	// InitBinary is the init program of containers: the agent's own binary, see package initproc.
	// If InitBinary is empty, containers that need an init or secret environment variables are
	// refused.
	InitBinary string
	// Logs stores the containers' output.
	Logs *logs.Store
	// Forward starts to send the stored output of a task to another system, if its log driver wants
	// that. It may be nil if no containers are created. logforward.Forwarder.Add implements it.
	Forward func(task string, log *warrenv1.LogOptions, filled map[string]string, info logdriver.Info) error
	// Volumes stores the volumes that images declare. It may be nil if no containers are created.
	Volumes *volumes.Store
	// Mirrors gives access to mirrored volumes. It may be nil.
	Mirrors Mirrors
	// Devices gives containers devices of the node. It may be nil if no task reserves devices.
	Devices *devices.Devices
	// Hidden are the folders of the node that no container can see, although users mount a folder
	// that contains them. None of them is in another one. The folders in Shown are visible,
	// although they are in a hidden folder.
	Hidden, Shown []string
	// Docker gives containers a socket with Docker's API that the managers answer. It may be nil.
	Docker DockerSockets
	// Keeper keeps the containers' pipes open while the agent restarts. It may be nil.
	Keeper Keeper
}

// Runtime manages the node's containers. Its methods are safe for concurrent use with different
// containers.
type Runtime struct {
	// Images is the store of the images from which the containers are created.
	Images *images.Store

	options  Options
	logger   *slog.Logger
	client   *images.Connection
	run      string // a random id of this run of the agent
	cgroups  int    // version 1 or 2
	host     ocispec.Host
	shim     containers.RuntimeInfo
	appArmor *appArmor

	pauses     pauses
	ociVersion ociVersion

	choosing sync.Mutex
	claimed  map[string][]string // devices by the id of the container that is being created

	mu         sync.Mutex
	containers map[string]*output // containers whose output is being read
	// pids has the pid of each container's first process. Only the exit of this process is
	// reported. The pid is 0 while the container's exits are ignored. Containers that were created
	// before the start of the agent are not in pids, and all their exits are reported.
	pids map[string]uint32
	// awaitingKills has the containers for which a call of awaitKills is waiting.
	awaitingKills map[string]bool
}

// Open returns the runtime. It succeeds while containerd is down, because it connects with the
// first call.
func Open(ctx context.Context, o Options) (*Runtime, error) {
	o.Options = o.WithDefaults()
	if o.Logs == nil {
		return nil, errors.New("open the container runtime: the option Logs is missing")
	}
	if o.Mirrors == nil {
		o.Mirrors = noMirrors{}
	}
	if o.Keeper == nil {
		o.Keeper = noKeeper{}
	}
	if err := os.MkdirAll(filepath.Join(o.StateDir, "containers"), 0o711); err != nil {
		return nil, fmt.Errorf("open the container runtime: %w", err)
	}
	shim, err := chooseShim(o.Crun)
	if err != nil {
		return nil, fmt.Errorf("open the container runtime: %w", err)
	}
	store, err := images.Open(ctx, o.Options)
	if err != nil {
		return nil, fmt.Errorf("open the container runtime: %w", err)
	}
	cgroups := cgroupVersion()
	r := &Runtime{
		Images:        store,
		options:       o,
		logger:        o.Logger,
		client:        store.Connection(),
		run:           rand.Text(),
		cgroups:       cgroups,
		host:          inspectHost(cgroups),
		shim:          shim,
		appArmor:      openAppArmor(o.Logger),
		claimed:       make(map[string][]string),
		containers:    make(map[string]*output),
		pids:          make(map[string]uint32),
		awaitingKills: make(map[string]bool),
		pauses:        pauses{changed: make(chan struct{}), busy: map[string]int{}, creating: map[string]bool{}},
	}
	r.thawLeftovers()
	return r, nil
}

// expect records the pid of a container's first process. Only the exit of this process is reported.
// With pid 0, all exits of the container are ignored.
func (r *Runtime) expect(id string, pid uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pids[id] = pid
}

func (r *Runtime) expectAny(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pids, id)
}

// expects reports whether the exit of a container's process must be reported. containerd reports
// pid 0 if it could not clean up after a shim that died.
func (r *Runtime) expects(id string, pid uint32) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	expected, known := r.pids[id]
	return !known || expected != 0 && (pid == expected || pid == 0)
}

// Close stops reading the containers' output, which then waits in the pipes, and disconnects.
// Containers continue to run.
func (r *Runtime) Close() error {
	r.mu.Lock()
	outputs := r.containers
	r.containers = make(map[string]*output)
	r.mu.Unlock()
	for _, o := range outputs {
		o.close()
	}
	return r.Images.Close()
}

// context returns a context for calls to containerd.
func (r *Runtime) context(ctx context.Context) context.Context { return r.client.Context(ctx) }

// do runs an operation against containerd and repeats it while containerd is unavailable.
func (r *Runtime) do(ctx context.Context, operation func(context.Context) error) error {
	return r.client.Do(ctx, operation)
}
