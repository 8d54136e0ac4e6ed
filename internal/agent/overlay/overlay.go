package overlay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/catalog"
	"github.com/cuemby/warren/internal/agent/overlay/lease"
	"github.com/cuemby/warren/internal/agent/overlay/link"
	"github.com/cuemby/warren/internal/agent/overlay/names"
	"github.com/cuemby/warren/internal/agent/overlay/port"
	"github.com/cuemby/warren/internal/agent/overlay/rules"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/agent/overlay/wireguard"
	"github.com/cuemby/warren/internal/agent/store"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Names of the node's links.
const (
	Bridge = "warren0"
	Device = "warren-wg"
	// Clients exists only if nodes exchange packets of clients: see link.SetClientPeers.
	Clients = "warren-clients"
)

// Record stores what must survive a restart of the agent. The agent's store implements it.
type Record interface {
	lease.Record
	// Tasks returns the recorded tasks of this node, by id.
	Tasks() (map[string]store.Task, error)
	// Network returns the value recorded under a name, or nil.
	Network(name string) ([]byte, error)
	// RecordNetwork records a value under a name. It waits until the value is on disk. nil deletes
	// the value.
	RecordNetwork(name string, value []byte) error
	// NetworkUnder returns the values whose names start with prefix. The keys are the names without
	// the prefix.
	NetworkUnder(prefix string) (map[string][]byte, error)
	// RecordNetworkAll records several values, all or none.
	RecordNetworkAll(values map[string][]byte) error
}

// Options configures an Overlay.
type Options struct {
	Record Record
	// NodeID returns this node's id in its cluster. Hostname is the node's hostname.
	NodeID   func() string
	Hostname string
	// NamespaceDir is the directory where tasks' network namespaces are mounted.
	NamespaceDir string
	// WireGuardSocket is the socket of the process that runs WireGuard outside the kernel. Kind
	// selects whether the kernel or this process runs WireGuard.
	WireGuardSocket string
	Kind            wireguard.Kind
	// Backend selects nftables or iptables for the packet rules.
	Backend rules.Backend
	// ResolvConf is the file with the machine's resolvers. Empty means /etc/resolv.conf.
	ResolvConf string
	// Sockets are the sockets of the DNS server. If nil, the server's sockets exist only while the
	// overlay is up.
	Sockets *names.Sockets
	// Manager returns the address of a manager. The route to this address also counts as an uplink. It
	// may be the only uplink if the machine has no default route.
	Manager func() string
	// Ingress, if set, receives the services with routes through WebChanges.
	Ingress Ingress
	Logger  *slog.Logger
}

// Ingress is warren-ingress on this machine.
type Ingress interface {
	// Follow waits until new web requests follow all changes that WebChanges returns now. It waits
	// only for a limited time, and not at all if warren-ingress does not run.
	Follow(ctx context.Context)
}

// Overlay is this machine's part of the overlay network. Its methods are safe for concurrent use.
type Overlay struct {
	Options
	links *link.Links
	// resolvers contains the DNS servers of the tasks that do not use the machine's resolvers.
	resolvers resolvers
	ports     *port.Keeper
	catalog   *catalog.Catalog
	records   *recorder
	acks      *acknowledger
	// reserved has the ids of the tasks of Reserve, until their ports are watched for the first time.
	reserved sync.Map

	wake      chan struct{} // readable if Run has work to do
	removals  chan removal
	changed   chan struct{} // readable if Status has changed
	watched   chan struct{} // readable if WatchedNodes has changed
	connected atomic.Bool
	waiting   atomic.Bool // the recorded network stays down until there is a manager

	mu sync.Mutex
	wanted
	silence       silence
	due           due
	status        *warrenv1.OverlayStatus
	taken         []*warrenv1.TakenPort // published ports that other programs use
	peerPorts     []traffic.PeerPort    // see ReservePeerPorts; replaced, never changed
	net           *network              // nil while the network is down
	statusChanged chan struct{}         // closed and replaced when net or status changes

	// rulesMu is held while the packet rules are changed, so that changes are applied in order.
	rulesMu      sync.Mutex
	rulesUnknown bool // a change failed: all rules must be replaced
	gapTimer     *time.Timer

	// Only Run uses the fields below.
	running   sync.WaitGroup
	key       key
	uplinks   map[netip.Addr]int // the MTUs of the routes to other machines; nil if they may have changed
	warnedMTU int                // the uplink's MTU for which a warning was logged
}

// Open reads the recorded network. It does not change the machine; Run does.
func Open(o Options) (*Overlay, error) {
	links, err := link.Open(link.Options{Bridge: Bridge, Device: Device, Clients: Clients, NamespaceDir: o.NamespaceDir, Logger: o.Logger})
	if err != nil {
		return nil, fmt.Errorf("open the overlay: %w", err)
	}
	v := newOverlay(o, links)
	if err := v.restore(); err != nil {
		return nil, errors.Join(fmt.Errorf("open the overlay: %w", err), links.Close())
	}
	return v, nil
}

func newOverlay(o Options, links *link.Links) *Overlay {
	v := &Overlay{
		Options: o, links: links, catalog: catalog.New(), wanted: wanted{peers: map[string]*warrenv1.Peer{}},
		wake: make(chan struct{}, 1), removals: make(chan removal), changed: make(chan struct{}, 1), watched: make(chan struct{}, 1), statusChanged: make(chan struct{}),
	}
	v.records = &recorder{Record: o.Record, catalog: v.catalog, logger: o.Logger}
	v.acks = &acknowledger{records: v.records, settle: v.settle, logger: o.Logger, due: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
	return v
}

// Close closes the handles of the machine's network. The network stays up. Run must have returned.
func (v *Overlay) Close() error { return v.links.Close() }

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // already signalled
	}
}

// subnet returns the node's subnet from the manager's configuration, or the zero Prefix if the
// subnet is invalid.
func subnet(c *warrenv1.NetworkConfig) netip.Prefix {
	prefix, err := netip.ParsePrefix(c.GetSubnet())
	if err != nil {
		return netip.Prefix{}
	}
	return prefix.Masked()
}

// nodeAddr returns the node's own address: the first one after the network address.
func nodeAddr(subnet netip.Prefix) netip.Addr { return subnet.Addr().Next() }
