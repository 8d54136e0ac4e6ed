package imageshare

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Port is the TCP port on the node's overlay address where other nodes get blobs.
const Port = 7425

// copyBytes is the size of the buffers for blobs.
const copyBytes = 128 << 10

// Blobs are the blobs on this node. The runtime implements it.
type Blobs interface {
	// OpenBlob opens a blob that the node has completely. It returns an error if there is none.
	OpenBlob(ctx context.Context, digest string) (File, int64, error)
	// OpenPart opens the file of a blob that containerd is writing. It returns an error if there is none.
	OpenPart(ctx context.Context, digest string) (File, error)
}

// Managers opens calls to the managers.
type Managers interface {
	// LocateImage returns an error if there is no connection to a manager, or if the manager does not
	// have this call.
	LocateImage(ctx context.Context) (Call, error)
}

// Call is a call of LocateImage.
type Call interface {
	Send(*warrenv1.LocateImageRequest) error
	Receive() (*warrenv1.LocateImageResponse, error)
}

// Options configures a Share.
type Options struct {
	Managers Managers
	// Credentials has this node's certificate.
	Credentials *pki.Holder
	Logger      *slog.Logger
	// Port is where the other nodes listen. 0 stands for the constant Port.
	Port uint16
}

// Share gets blobs from other nodes, and gives blobs to them. Its methods are safe for concurrent use.
type Share struct {
	Options
	peers *peers

	mu    sync.Mutex
	blobs Blobs            // nil until Serve was called
	flows map[string]*flow // by digest: the blobs that this node is receiving
}

// New returns a Share. It gives no blobs to other nodes before Serve is called.
func New(o Options) *Share {
	if o.Port == 0 {
		o.Port = Port
	}
	return &Share{Options: o, peers: newPeers(o.Credentials, o.Port), flows: map[string]*flow{}}
}

// startFlow lets other nodes read a blob that this node is about to receive.
func (s *Share) startFlow(digest string, size int64) *flow {
	f := newFlow(size, func(ctx context.Context) (File, error) {
		s.mu.Lock()
		blobs := s.blobs
		s.mu.Unlock()
		if blobs == nil {
			return nil, errNotServing
		}
		if file, err := blobs.OpenPart(ctx, digest); err == nil {
			return file, nil
		}
		file, _, err := blobs.OpenBlob(ctx, digest)
		return file, err
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flows[digest] = f
	return f
}

// endFlow ends a flow. The error is nil if this node has the whole blob.
func (s *Share) endFlow(digest string, f *flow, err error) {
	s.mu.Lock()
	if s.flows[digest] == f {
		delete(s.flows, digest)
	}
	s.mu.Unlock()
	f.end(err)
}

// Network is this node's part of the overlay.
type Network interface {
	// Addr returns the node's own address, or the zero Addr while the overlay is down. The channel is
	// closed when this may have changed.
	Addr() (netip.Addr, <-chan struct{})
	// HasPeer reports whether a node with this id belongs to the cluster.
	HasPeer(node string) bool
}

// bindWait is the time between two attempts to listen on the overlay address.
const bindWait = 5 * time.Second
