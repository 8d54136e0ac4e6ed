package runtime

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/client"
	contentproxy "github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"github.com/sirupsen/logrus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/cuemby/warren/internal/agent/devices"
	"github.com/cuemby/warren/internal/agent/imageshare"
	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/runtime/ocispec"
	"github.com/cuemby/warren/internal/agent/runtime/pull"
	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/logdriver"
	"github.com/cuemby/warren/internal/registries"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// DockerSockets opens a socket for each container. dockersocket.Sockets implements it.
type DockerSockets interface {
	Listen(container string) (path string, err error)
	Close(container string)
}

// Options configures a Runtime.
type Options struct {
	// Address is containerd's socket.
	Address string
	// Namespace is the containerd namespace; default "warren".
	Namespace string
	// Snapshotter stores the containers' root file systems; default "overlayfs".
	Snapshotter string
	// StateDir contains pipes, mounted files and the mount points of images. It must survive a
	// restart of the agent, but not a reboot, and must not be shared with another agent.
	StateDir string
	// CgroupParent is the parent of the containers' control groups, such as /warren.
	CgroupParent string
	// Registries describes how to reach the registries of images.
	Registries registries.Access
	// ClusterLogin returns the cluster's logins for registries. It may be nil.
	ClusterLogin pull.ClusterLogin
	// Share, if set, gets the parts of images from other nodes.
	Share *imageshare.Share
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
	Logger *slog.Logger
}

// Runtime manages the node's containers. Its methods are safe for concurrent use with different
// containers.
type Runtime struct {
	options Options
	logger  *slog.Logger
	client  *client.Client
	run     string // a random id of this run of the agent
	cgroups int    // version 1 or 2
	host    ocispec.Host
	images  imageCache
	held    *heldImages
	uploads uploads
	copies  runningCopies
	// confirming has the goroutines of confirmTag. Close ends their context `open` with `end`.
	confirming sync.WaitGroup
	open       context.Context
	end        context.CancelFunc
	// registries downloads images, and pulls lets tasks share a download.
	registries *pull.Client
	pulls      pull.Group[images.Image]
	appArmor   *appArmor
	collector  *collector
	silence    *log.Entry
	diskFolder atomic.Pointer[string] // containerd's folder on the disk of images and containers
	spare      spareRoom
	// contentFolder is containerd's folder of blobs, or nil until it is known.
	contentFolder atomic.Pointer[string]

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
	if o.Namespace == "" {
		o.Namespace = "warren"
	}
	if o.Snapshotter == "" {
		o.Snapshotter = "overlayfs"
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Logs == nil {
		return nil, errors.New("open the container runtime: the option Logs is missing")
	}
	if o.Keeper == nil {
		o.Keeper = noKeeper{}
	}
	if err := os.MkdirAll(filepath.Join(o.StateDir, "containers"), 0o711); err != nil {
		return nil, fmt.Errorf("open the container runtime: %w", err)
	}
	descriptions := &descriptionStore{}
	c, err := client.New(o.Address, client.WithDefaultNamespace(o.Namespace), client.WithDefaultRuntime(shim), client.WithDialOpts(dialOptions()),
		client.WithServices(client.WithContentStore(descriptions)))
	if err != nil {
		return nil, fmt.Errorf("open the container runtime: connect to containerd at %s: %w", o.Address, err)
	}
	descriptions.Store = contentproxy.NewContentStore(c.Conn())
	cgroups := cgroupVersion()
	r := &Runtime{
		options:       o,
		logger:        o.Logger,
		client:        c,
		run:           rand.Text(),
		cgroups:       cgroups,
		host:          inspectHost(cgroups),
		images:        newImageCache(),
		held:          newHeldImages(),
		uploads:       uploads{open: make(map[string]*Upload)},
		registries:    pull.New(o.Registries, o.ClusterLogin),
		appArmor:      openAppArmor(o.Logger),
		claimed:       make(map[string][]string),
		containers:    make(map[string]*output),
		pids:          make(map[string]uint32),
		awaitingKills: make(map[string]bool),
		silence:       logrus.NewEntry(&logrus.Logger{Out: io.Discard, Formatter: new(logrus.TextFormatter), Level: logrus.PanicLevel}),
	}
	if err := r.unmountImages(); err != nil {
		r.logger.Warn("cannot unmount an image that the previous agent process left mounted", "error", err)
	}
	r.registries.Share = o.Share
	r.open, r.end = context.WithCancel(context.WithoutCancel(ctx))
	r.collector = startCollector(context.WithoutCancel(ctx), r.collectGarbage)
	r.collector.poke() // the last run of the agent may have left garbage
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

// shim is the name of containerd's runtime for our containers.
const shim = "io.containerd.runc.v2"

// dialOptions returns options for a quick reconnect after a restart of containerd: the client tries
// several times a second, and calls wait for the connection.
func dialOptions() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 250 * time.Millisecond},
			MinConnectTimeout: time.Second,
		}),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", trimUnix(address))
		}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
	}
}

func trimUnix(address string) string {
	const scheme = "unix://"
	if len(address) > len(scheme) && address[:len(scheme)] == scheme {
		return address[len(scheme):]
	}
	return address
}

// Close stops reading the containers' output, which then waits in the pipes, and disconnects.
// Containers continue to run.
func (r *Runtime) Close() error {
	r.end()
	r.confirming.Wait()
	r.collector.stop()
	r.spare.release()
	r.mu.Lock()
	outputs := r.containers
	r.containers = make(map[string]*output)
	r.mu.Unlock()
	for _, o := range outputs {
		o.close()
	}
	if err := r.client.Close(); err != nil {
		return fmt.Errorf("close the connection to containerd: %w", err)
	}
	return nil
}

// context returns a context for calls to containerd. It has our containerd namespace, and a logger
// that discards the messages of the client library, because the library's errors contain the same
// information.
func (r *Runtime) context(ctx context.Context) context.Context {
	return log.WithLogger(namespaces.WithNamespace(ctx, r.options.Namespace), r.silence)
}

// do runs an operation against containerd and repeats it while containerd is unavailable. All
// operations can be repeated.
func (r *Runtime) do(ctx context.Context, operation func(context.Context) error) error {
	ctx = r.context(ctx)
	for {
		err := operation(ctx)
		if err == nil || !errdefs.IsUnavailable(err) {
			return err
		}
		r.logger.Debug("containerd became unavailable during a call; retrying", "error", err)
		// If containerd cannot be reached, the next call waits for the connection. But containerd
		// may also answer that something else is unavailable. Without this pause, the loop would
		// then call containerd again and again without a wait.
		select {
		case <-ctx.Done():
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
}
