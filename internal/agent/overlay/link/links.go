package link

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// ErrNotUp is returned if a function needs the node's bridge before the first call of Up.
var ErrNotUp = errors.New("the node's bridge is not up yet")

const (
	// routeProtocol is the protocol number by which Warren recognizes its own routes. No entry of
	// iproute2's file rt_protos has this number.
	routeProtocol = netlink.RouteProtocol(87)

	// fallbackMetric is the metric of the routes that refuse packets to other nodes and to
	// services. These routes apply only while the link with the usual route is missing. Without
	// them, the packets would leave the machine unencrypted through the default route.
	fallbackMetric = 1 << 30

	maxLinkName = unix.IFNAMSIZ - 1
	maxTaskID   = 64

	minMTU = 1280
	maxMTU = 65535
)

// bridgeMAC is the hardware address of the bridge on every node. Equal addresses cause no conflict,
// because the bridges of two nodes are never connected. Because the address is fixed, each task can
// have a permanent neighbour entry for its gateway.
var bridgeMAC = net.HardwareAddr{0x0a, 0x57, 'w', 'a', 'r', 'n'}

// Options configures Links.
type Options struct {
	// Bridge is the name of the bridge. Device is the name of the WireGuard device, which another
	// package creates and deletes. So the device may be missing at any time.
	Bridge, Device string
	// Clients is the name of the link for packets of clients outside the cluster: see SetClientPeers.
	Clients string
	// NamespaceDir is the directory where tasks' network namespaces are mounted. It must be on a
	// tmpfs, so that it is empty after a reboot.
	NamespaceDir string
	Logger       *slog.Logger
}

// Node contains a node's addresses in the overlay network.
type Node struct {
	// Addr is the node's own address in its subnet. It is the tasks' gateway, and the source
	// address of the packets that the machine itself sends to the overlay.
	Addr   netip.Addr
	Subnet netip.Prefix
	// NodeRange contains the subnets of all nodes. VIPRange contains the virtual addresses of
	// services.
	NodeRange, VIPRange netip.Prefix
	// IPv6 is the cluster's IPv6 range: see package dualstack. It is the zero Prefix if the overlay has
	// only IPv4.
	IPv6 netip.Prefix
	// PublicIPv6 is the range from which tasks get public IPv6 addresses, or the zero Prefix.
	PublicIPv6 netip.Prefix
	MTU        int // of WireGuard, and of the routes in tasks
}

// Links manages the links, network namespaces, addresses and routes of one node. It is safe for
// concurrent use.
type Links struct {
	Options
	host   netns.NsHandle // the network namespace of the node's links
	kernel *netlink.Handle
	// remover is the netlink handle for deleting links, which takes a long time. It is separate
	// because a handle executes only one request at a time.
	remover *netlink.Handle

	// mu is locked for reading while the links of a single task are changed, and for writing while
	// the links of the node are changed.
	mu    sync.RWMutex
	node  *Node                // the last applied configuration; nil before the first Up
	paths map[netip.Prefix]int // MTUs that are smaller than the node's, by the subnet of the other node
	// clientPeers contains the addresses of the nodes from SetClientPeers, by their subnets. It is nil
	// before the first call.
	clientPeers clientNodes
	// clientsChecked is set if SetClientPeers was called after the last call of Up.
	clientsChecked bool
	tasks          taskLocks

	removals removals
}

// Open returns the Links of the calling thread's network namespace. This is the process's
// namespace, unless the caller has changed the thread's namespace. Open changes nothing on the
// machine.
func Open(o Options) (*Links, error) {
	for field, name := range map[string]string{"Bridge": o.Bridge, "Device": o.Device, "Clients": o.Clients} {
		if name == "" || len(name) > maxLinkName || strings.ContainsAny(name, "/ \t\n") || name == "." || name == ".." {
			return nil, fmt.Errorf("%s %q: a network link's name must have 1 to %d characters, without spaces and slashes", field, name, maxLinkName)
		}
	}
	if !filepath.IsAbs(o.NamespaceDir) {
		return nil, fmt.Errorf("NamespaceDir %q: it must be an absolute path", o.NamespaceDir)
	}
	host, err := netns.Get()
	if err != nil {
		return nil, fmt.Errorf("open the machine's network namespace: %w", err)
	}
	kernel, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		host.Close()
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	remover, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		kernel.Close()
		host.Close()
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	return &Links{Options: o, host: host, kernel: kernel, remover: remover, tasks: taskLocks{busy: map[string]*taskLock{}}}, nil
}

// Close closes the handles of the network namespace. The links on the machine remain.
func (w *Links) Close() error {
	w.kernel.Close()
	w.remover.Close()
	return w.host.Close()
}

func (n *Node) check() error {
	for field, p := range map[string]netip.Prefix{"Subnet": n.Subnet, "NodeRange": n.NodeRange, "VIPRange": n.VIPRange} {
		if !p.IsValid() || !p.Addr().Is4() || p != p.Masked() {
			return fmt.Errorf("%s %s: it must be an IPv4 network without host bits", field, p)
		}
	}
	if !n.Subnet.Contains(n.Addr) {
		return fmt.Errorf("address %s: it must be in the node's subnet %s", n.Addr, n.Subnet)
	}
	if n.MTU < minMTU || n.MTU > maxMTU {
		return fmt.Errorf("MTU %d: it must be %d to %d", n.MTU, minMTU, maxMTU)
	}
	return nil
}

// taskLocks contains one lock for each task that is being changed.
type taskLocks struct {
	mu   sync.Mutex
	busy map[string]*taskLock
}

type taskLock struct {
	mu    sync.Mutex
	users int // calls that hold the lock or wait for it; guarded by the mutex of taskLocks
}

// lock locks a task and returns the function that unlocks it.
func (t *taskLocks) lock(task string) func() {
	t.mu.Lock()
	one := t.busy[task]
	if one == nil {
		one = &taskLock{}
		t.busy[task] = one
	}
	one.users++
	t.mu.Unlock()

	one.mu.Lock()
	return func() {
		one.mu.Unlock()
		t.mu.Lock()
		defer t.mu.Unlock()
		if one.users--; one.users == 0 {
			delete(t.busy, task)
		}
	}
}

// retryDump calls the given function, which reads a list of objects from the kernel. If the kernel
// reports that a change has interrupted the reading, retryDump repeats the call. It makes at most
// ten calls.
func retryDump[T any](list func() ([]T, error)) (found []T, err error) {
	for range 10 {
		if found, err = list(); !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	return found, err
}

func notFound(err error) bool {
	var missing netlink.LinkNotFoundError
	return errors.As(err, &missing) || errors.Is(err, unix.ENODEV)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// prefix converts a net.IPNet to a netip.Prefix. It returns an invalid prefix for nil.
func prefix(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	addr, _ := netip.AddrFromSlice(n.IP)
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addr.Unmap(), bits)
}

// hostPrefix returns the network that contains only the given address.
func hostPrefix(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
