package images

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/containerd/containerd/v2/core/images"

	"github.com/cuemby/warren/internal/agent/images/imageshare"
	"github.com/cuemby/warren/internal/agent/images/pull"
	"github.com/cuemby/warren/internal/registry/registryhosts"
)

// Options configures a Store.
type Options struct {
	// Address is containerd's socket.
	Address string
	// Namespace is the containerd namespace; default "warren".
	Namespace string
	// Snapshotter stores unpacked layers and root file systems; default "overlayfs".
	Snapshotter string
	// StateDir contains the mount points of images, and the runtime's pipes and mounted files. It must
	// survive a restart of the agent, but not a reboot, and must not be shared with another agent.
	StateDir string
	// Registries describes how to reach the registries of images.
	Registries registryhosts.Access
	// ClusterLogin returns the cluster's logins for registries. It may be nil.
	ClusterLogin pull.ClusterLogin
	// Share, if set, gets the parts of images from other nodes.
	Share  *imageshare.Share
	Logger *slog.Logger
}

// WithDefaults returns the options with the defaults for those that are not set.
func (o Options) WithDefaults() Options {
	o.Namespace = cmp.Or(o.Namespace, "warren")
	o.Snapshotter = cmp.Or(o.Snapshotter, "overlayfs")
	o.Logger = cmp.Or(o.Logger, slog.Default())
	return o
}

// Store manages the node's images. Its methods are safe for concurrent use.
type Store struct {
	options Options
	logger  *slog.Logger
	client  *Connection
	run     string // a random id of this run of the agent
	cache   imageCache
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
	collector  *collector
	diskFolder atomic.Pointer[string] // containerd's folder on the disk of images and containers
	spare      spareRoom
	// contentFolder is containerd's folder of blobs, or nil until it is known.
	contentFolder atomic.Pointer[string]
}

// Open returns the store. It succeeds while containerd is down.
func Open(ctx context.Context, o Options) (*Store, error) {
	o = o.WithDefaults()
	c, err := connect(o)
	if err != nil {
		return nil, err
	}
	s := &Store{
		options:    o,
		logger:     o.Logger,
		client:     c,
		run:        rand.Text(),
		cache:      newImageCache(),
		held:       newHeldImages(),
		uploads:    uploads{open: make(map[string]*Upload)},
		registries: pull.New(o.Registries, o.ClusterLogin),
	}
	if err := s.unmountImages(); err != nil {
		s.logger.Warn("cannot unmount an image that the previous agent process left mounted", "error", err)
	}
	s.registries.Share = o.Share
	s.open, s.end = context.WithCancel(context.WithoutCancel(ctx))
	s.collector = startCollector(context.WithoutCancel(ctx), s.collectGarbage)
	s.collector.poke() // the last run of the agent may have left garbage
	return s, nil
}

// Connection returns the store's connection to containerd. Close closes it.
func (s *Store) Connection() *Connection { return s.client }

// Close ends the work in the background, and disconnects from containerd.
func (s *Store) Close() error {
	s.end()
	s.confirming.Wait()
	s.collector.stop()
	s.spare.release()
	if err := s.client.Close(); err != nil {
		return fmt.Errorf("close the connection to containerd: %w", err)
	}
	return nil
}
