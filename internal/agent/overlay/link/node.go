package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/dualstack"
)

// Up configures the bridge, the WireGuard device and the routes of the node. It also repairs the
// links of tasks, for example after the bridge was deleted. Up changes only what differs from the
// configuration n. A missing WireGuard device is no error: until the device exists, the machine
// refuses packets to other nodes at once. Settings of the whole machine are applied by
// ConfigureMachine instead, and the routes for clients outside the cluster by SetClientPeers.
func (w *Links) Up(ctx context.Context, n Node) error {
	if err := n.check(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.clientsChecked = false
	if err := w.up(n); err != nil {
		return err
	}
	w.node = &n
	return nil
}

// SetPathMTU sets the MTU of the path to another node: the size of the largest packet that can
// reach the node's tasks. subnet is the other node's subnet. If this MTU is smaller than the MTU of
// the links, SetPathMTU adds a route to the subnet with this MTU.
func (w *Links) SetPathMTU(ctx context.Context, subnet netip.Prefix, mtu int) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.node == nil:
		return ErrNotUp
	case mtu >= w.node.MTU:
		mtu = 0
	}
	if w.paths[subnet] == mtu {
		return nil
	}
	if w.paths[subnet] = mtu; mtu == 0 {
		delete(w.paths, subnet)
	}
	addresses, isPeer := w.clientPeers[subnet]
	if err := w.up(*w.node); err != nil || !isPeer {
		return err
	}
	return w.reconcileClients(*w.node, clientChange{nodes: clientNodes{subnet: addresses}, adds: true})
}

func (w *Links) up(n Node) error {
	if err := os.MkdirAll(w.NamespaceDir, 0o755); err != nil {
		return fmt.Errorf("create the directory of network namespaces: %w", err)
	}
	bridge, err := w.ensureBridge(n)
	if err != nil {
		return fmt.Errorf("configure bridge %s: %w", w.Bridge, err)
	}
	if err := w.configureLink(bridge, n); err != nil {
		return fmt.Errorf("configure bridge %s: %w", w.Bridge, err)
	}
	if err := w.repairTasks(bridge, n); err != nil {
		return err
	}
	device, err := w.kernel.LinkByName(w.Device)
	switch {
	case notFound(err):
		device = nil
	case err != nil:
		return fmt.Errorf("find WireGuard device %s: %w", w.Device, err)
	default:
		err := w.configureLink(device, n)
		if notFound(err) { // the device was just deleted
			device, err = nil, nil
		}
		if err != nil {
			return fmt.Errorf("configure WireGuard device %s: %w", w.Device, err)
		}
	}
	return w.reconcileRoutes(n, bridge, device)
}

// ensureBridge configures the node's bridge and returns it. It creates the bridge if necessary.
func (w *Links) ensureBridge(n Node) (netlink.Link, error) {
	found, err := w.kernel.LinkByName(w.Bridge)
	if notFound(err) {
		snooping := false // the overlay has no multicast
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.HardwareAddr = w.Bridge, bridgeMAC
		if err := w.kernel.LinkAdd(&netlink.Bridge{LinkAttrs: attrs, MulticastSnooping: &snooping}); err != nil {
			return nil, fmt.Errorf("create the bridge: %w", err)
		}
		found, err = w.kernel.LinkByName(w.Bridge)
	}
	if err != nil {
		return nil, err
	}
	bridge, ok := found.(*netlink.Bridge)
	if !ok {
		return nil, fmt.Errorf("a network link with this name exists and is a %s: rename or remove that link", found.Type())
	}
	if bridge.HardwareAddr.String() != bridgeMAC.String() {
		if err := w.kernel.LinkSetHardwareAddr(bridge, bridgeMAC); err != nil {
			return nil, fmt.Errorf("set the bridge's hardware address: %w", err)
		}
	}
	// The MTU is set here even if the bridge is new. A bridge does not keep an MTU that was set when
	// the bridge was created.
	if mtu := n.linkMTU(); bridge.MTU != mtu {
		if err := w.kernel.LinkSetMTU(bridge, mtu); err != nil {
			return nil, fmt.Errorf("set the bridge's MTU to %d: %w", mtu, err)
		}
	}
	if bridge.MulticastSnooping == nil || *bridge.MulticastSnooping {
		if err := w.kernel.BridgeSetMcastSnoop(bridge, false); err != nil {
			return nil, fmt.Errorf("disable the bridge's multicast snooping: %w", err)
		}
	}
	return bridge, nil
}

// configureLink applies the configuration that all links of the overlay have in common:
// the same kernel settings, and the node's addresses as the only ones. It also brings the link up.
func (w *Links) configureLink(l netlink.Link, n Node) error {
	name := l.Attrs().Name
	err := w.inNamespace(w.host, func() error {
		return apply(append(ipv6Settings(name, n.IPv6.IsValid()),
			v4(name, "forwarding", "1"),
			v4(name, "route_localnet", "1"), // for connections to published ports on 127.0.0.1
			v4(name, "rp_filter", "2"),      // loose: answers may leave through another uplink
			v4(name, "send_redirects", "0"), // tasks on the same bridge must use the gateway
			v4(name, "accept_redirects", "0"),
		)...)
	})
	if err != nil {
		return err
	}
	for _, f := range n.families() {
		addr := f.addr(n.Addr)
		if name == w.Clients && f == ipv4Only {
			addr = clientLinkAddr
		}
		if err := reconcileAddrs(w.kernel, l, f.number, []netip.Addr{addr}); err != nil {
			return err
		}
	}
	if l.Attrs().Flags&net.FlagUp == 0 {
		if err := w.kernel.LinkSetUp(l); err != nil {
			return fmt.Errorf("bring up the network link: %w", err)
		}
	}
	return nil
}

// route describes one of Warren's routes. It does not contain the properties that are the same for
// all of them. mtu is 0 if the route uses the MTU of its link.
type route struct {
	to     netip.Prefix
	link   int // index; 0 for an unreachable route
	src    netip.Addr
	metric int
	kind   int
	mtu    int
}

// reconcileRoutes adds and deletes Warren's routes until they match the configuration n. It does
// not change routes of other programs.
func (w *Links) reconcileRoutes(n Node, bridge, device netlink.Link) error {
	there, err := w.ownRoutes()
	if err != nil {
		return err
	}
	if w.paths == nil { // after a restart of the agent, the results of its earlier measurements still apply
		w.paths = map[netip.Prefix]int{}
		for _, r := range there {
			if to := prefix(r.Dst); r.MTU > 0 && to != n.Subnet && n.NodeRange.Contains(to.Addr()) {
				w.paths[to] = r.MTU
			}
		}
	}
	wanted := map[route]bool{}
	for _, f := range n.families() {
		add := func(to netip.Prefix, link netlink.Link, mtu int) {
			wanted[route{f.prefix(to), link.Attrs().Index, f.addr(n.Addr), f.metric(0), unix.RTN_UNICAST, mtu}] = true
		}
		refuse := func(to netip.Prefix) {
			wanted[route{f.prefix(to), 0, netip.Addr{}, fallbackMetric, unix.RTN_UNREACHABLE, 0}] = true
		}
		add(n.Subnet, bridge, 0)
		add(n.VIPRange, bridge, 0)
		refuse(n.NodeRange)
		refuse(n.VIPRange)
		if device != nil && n.NodeRange != n.Subnet {
			add(n.NodeRange, device, 0)
			for subnet, mtu := range w.paths {
				if mtu < n.MTU {
					add(subnet, device, mtu)
				}
			}
		}
	}
	if tasks := dualstack.PublicPrefix(n.PublicIPv6, n.Subnet); tasks.IsValid() { // the rest of the range can be on another link
		wanted[route{tasks, bridge.Attrs().Index, netip.Addr{}, 1024, unix.RTN_UNICAST, 0}] = true
	}
	for _, r := range there {
		this := routeOf(r)
		if wanted[this] {
			delete(wanted, this)
			continue
		}
		if err := w.kernel.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove the route to %s: %w", this.to, err)
		}
	}
	for r := range wanted {
		scope := netlink.SCOPE_LINK
		if r.link == 0 {
			scope = netlink.SCOPE_UNIVERSE
		}
		err := w.kernel.RouteAdd(&netlink.Route{
			Dst: ipNet(r.to), LinkIndex: r.link, Src: r.src.AsSlice(), Priority: r.metric, Type: r.kind,
			Scope: scope, Protocol: routeProtocol,
			// Without MTULock, kernels before 5.10 would ignore the route's MTU for forwarded packets.
			MTU: r.mtu, MTULock: r.mtu > 0,
		})
		switch {
		case err == nil:
		case errors.Is(err, unix.EEXIST):
			return fmt.Errorf("add a route to %s: this machine has another route to the same network: remove that route, or choose other address ranges for the cluster", r.to)
		case device != nil && r.link == device.Attrs().Index && (notFound(err) || errors.Is(err, unix.ENETDOWN)):
			// This is no error: the WireGuard device was deleted a moment ago. Watch notifies the caller
			// when the device exists again, and the next call of Up adds the route.
		default:
			return fmt.Errorf("add a route to %s: %w", r.to, err)
		}
	}
	return nil
}

func routeOf(r netlink.Route) route {
	src, _ := netip.AddrFromSlice(r.Src)
	this := route{prefix(r.Dst), r.LinkIndex, src.Unmap(), r.Priority, r.Type, r.MTU}
	if r.Type == unix.RTN_UNREACHABLE {
		this.link = 0 // the kernel adds the link lo to such routes of IPv6
	}
	return this
}

// ownRoutes returns Warren's routes in the main table, for both families.
func (w *Links) ownRoutes() ([]netlink.Route, error) {
	var all []netlink.Route
	for _, family := range w.kernelFamilies() {
		routes, err := retryDump(func() ([]netlink.Route, error) {
			return w.kernel.RouteListFiltered(family, &netlink.Route{Protocol: routeProtocol}, netlink.RT_FILTER_PROTOCOL)
		})
		if err != nil {
			return nil, fmt.Errorf("list the routes: %w", err)
		}
		all = append(all, routes...)
	}
	return all, nil
}

// Down removes everything that Up and Attach have created, and restores the settings that
// ConfigureMachine has changed. This includes the changes of earlier agent processes. Down removes
// the address of the WireGuard device, but not the device itself, because another package has
// created it.
func (w *Links) Down(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.node = nil
	tasks, err := w.attached()
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	var detaching errgroup.Group
	for task := range tasks {
		detaching.Go(func() error {
			if err := w.detach(task); err != nil {
				return fmt.Errorf("detach task %s: %w", task, err)
			}
			return nil
		})
	}
	if err := detaching.Wait(); err != nil {
		return err
	}
	routes, err := w.ownRoutes()
	if err != nil {
		return err
	}
	for _, r := range routes {
		if err := w.kernel.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove the route to %s: %w", r.Dst, err)
		}
	}
	if err := w.removeClients(); err != nil {
		return err
	}
	if err := w.removeBridge(); err != nil {
		return fmt.Errorf("remove bridge %s: %w", w.Bridge, err)
	}
	if err := w.restoreMachine(); err != nil {
		return err
	}
	if err := os.Remove(w.NamespaceDir); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove the folder of network namespaces: %w", err)
	}
	return nil
}

// removeBridge removes the bridge. It also removes the node's address from the WireGuard device.
func (w *Links) removeBridge() error {
	found, err := w.kernel.LinkByName(w.Bridge)
	if notFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	bridge, ok := found.(*netlink.Bridge)
	if !ok {
		return nil // the link does not belong to Warren
	}
	addrs, err := retryDump(func() ([]netlink.Addr, error) { return w.kernel.AddrList(bridge, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list the addresses of the interface: %w", err)
	}
	if device, err := w.kernel.LinkByName(w.Device); err == nil {
		for _, a := range addrs {
			err := w.kernel.AddrDel(device, &netlink.Addr{IPNet: a.IPNet})
			if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) && !notFound(err) {
				return fmt.Errorf("remove address %s from WireGuard device %s: %w", a.IPNet, w.Device, err)
			}
		}
	}
	if err := w.kernel.LinkDel(bridge); err != nil && !notFound(err) {
		return fmt.Errorf("delete the bridge: %w", err)
	}
	return nil
}
