package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/cuemby/warren/internal/agent/overlay/catalog"
	"github.com/cuemby/warren/internal/agent/overlay/lease"
	"github.com/cuemby/warren/internal/agent/overlay/link"
	"github.com/cuemby/warren/internal/agent/overlay/names"
	"github.com/cuemby/warren/internal/agent/overlay/pathmtu"
	"github.com/cuemby/warren/internal/agent/overlay/port"
	"github.com/cuemby/warren/internal/agent/overlay/rules"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/agent/overlay/watch"
	"github.com/cuemby/warren/internal/agent/overlay/wireguard"
	"github.com/cuemby/warren/internal/model/dualstack"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// keepalive is the interval of the packets that keep a NAT's mapping open. Most NATs keep UDP
	// mappings for at least 30 s, although RFC 4787, section 4.3, requires two minutes. WireGuard
	// recommends 25 s.
	keepalive = 25 * time.Second
	// defaultMTU is the MTU of the uplink if no uplink is found.
	defaultMTU = 1500
)

// network contains the parts of the overlay network while it is up.
type network struct {
	planned link.Node // as the managers want it; constant, and its MTU is the initial one
	layout  link.Node // the same, without IPv6 if this node cannot use it
	mtu     int       // the current MTU; only Run uses it
	device  *wireguard.Device
	leases  *lease.Leases
	rules   *rules.Rules
	names   *names.Server
	prober  *pathmtu.Prober
	watcher *watch.Watcher
	// unanswered is the result of UnansweredNodes. The overlay's lock guards it.
	unanswered []*warrenv1.UnansweredNode
	// keepsClients is true if this node exchanges packets of clients with other nodes.
	keepsClients atomic.Bool
	// clientError says why the links for these packets could not be created. It is nil if they could.
	clientError atomic.Pointer[string]

	paths       map[netip.Addr]*path // by the node's address; guarded by the mutex of Overlay
	pathsDue    chan struct{}        // readable if a path must be measured
	firewallDue chan struct{}        // readable if the machine's firewall must be checked
	// userRulesDue is readable if the operator's packet rules must be checked.
	userRulesDue chan struct{}

	stop    context.CancelFunc // stops the goroutines in running
	running sync.WaitGroup
	failed  chan struct{} // closed when one of these goroutines has ended
	once    sync.Once
}

// lost reports whether a part of the network has failed, so that the network must be opened again.
func (n *network) lost() bool {
	select {
	case <-n.device.Lost():
		return true
	case <-n.failed:
		return true
	default:
		return false
	}
}

// bringUp brings the network up. If the network is already up, bringUp applies the current
// configuration to it. After an error, bringUp can be called again.
func (v *Overlay) bringUp(ctx context.Context, c *warrenv1.NetworkConfig) error {
	layout, err := v.plan(c)
	if err != nil {
		return err
	}
	v.updateHostnames()
	own, err := v.currentKey(c)
	if err != nil {
		return err
	}
	v.mu.Lock()
	up := v.net
	v.mu.Unlock()
	if up != nil && (up.lost() || !sameAddresses(up.planned, layout)) {
		v.releaseNetwork()
		up = nil
	}
	fresh := up == nil
	if fresh {
		if up, err = v.openNetwork(ctx, layout); err != nil {
			return err
		}
	}
	if !up.layout.IPv6.IsValid() {
		layout.IPv6, layout.PublicIPv6 = netip.Prefix{}, netip.Prefix{}
	}
	err = v.applyRulesAndLinks(ctx, up, fresh, func() error { return v.configure(ctx, up, layout, own, c) })
	if err == nil && fresh {
		err = v.startNetwork(ctx, up)
	}
	if err == nil {
		err = v.links.ConfigureMachine() // enables IP forwarding
	}
	if err != nil {
		if fresh {
			v.closeNetwork(up)
		}
		return err
	}
	v.mu.Lock()
	if v.net != up {
		v.net = up
		v.notifyWaiting()
	}
	v.mu.Unlock()
	v.updateStatus(func(s *warrenv1.OverlayStatus) {
		s.State, s.Error = warrenv1.OverlayState_OVERLAY_STATE_UP, ""
		s.Kind = warrenv1.WireGuardKind_WIRE_GUARD_KIND_USERSPACE
		if up.device.Kind() == wireguard.Kernel {
			s.Kind = warrenv1.WireGuardKind_WIRE_GUARD_KIND_KERNEL
		}
		s.PublicKey, s.KeyGeneration = own.private.PublicKey().String(), own.generation
		s.ListenPort, s.Mtu = uint32(up.device.Port()), uint32(layout.MTU)
		s.KeepsClients = up.keepsClients.Load()
		s.Ipv6, s.Ipv6Problem = up.ipv6Status(c, s.GetIpv6Unrestricted())
	})
	v.checkPeers(up)
	if fresh {
		v.Logger.Info("the overlay network is up", "subnet", layout.Subnet.String(), "wireguard", string(up.device.Kind()),
			"port", up.device.Port(), "mtu", layout.MTU, "rules", string(up.rules.Backend()))
	}
	return nil
}

// changePeers applies changed peers to a network that is up. Unlike bringUp, it does not read all routes
// of the machine, so endpoints need not wait long in a large cluster. It returns false if bringUp is
// necessary nevertheless.
func (v *Overlay) changePeers(ctx context.Context, up *network, c *warrenv1.NetworkConfig) bool {
	if v.mtu() != up.mtu {
		return false
	}
	layout := up.layout
	layout.MTU = up.mtu
	v.updateHostnames()
	if err := up.device.Apply(ctx, v.deviceConfig(layout, v.key, c)); err != nil {
		return false // bringUp tries again, and reports the error
	}
	v.setClientPeers(ctx, up, layout)
	v.checkPeers(up)
	return true
}

// checkPeers repeats the checks whose results depend on the peers or on the MTU.
func (v *Overlay) checkPeers(up *network) {
	signal(up.firewallDue)
	signal(up.pathsDue)
	up.watcher.Watch(v.nodesToWatch())
}

// plan returns this node's addresses in the network. It fails if the machine already uses addresses
// of the cluster's ranges for another purpose.
func (v *Overlay) plan(c *warrenv1.NetworkConfig) (link.Node, error) {
	n := link.Node{}
	for _, p := range []struct {
		name string
		text string
		into *netip.Prefix
	}{{"subnet", c.GetSubnet(), &n.Subnet}, {"node range", c.GetNodeRange(), &n.NodeRange}, {"virtual address range", c.GetVipRange(), &n.VIPRange}} {
		prefix, err := netip.ParsePrefix(p.text)
		if err != nil {
			return n, fmt.Errorf("invalid %s from a manager: %w", p.name, err)
		}
		*p.into = prefix.Masked()
	}
	n.Addr = nodeAddr(n.Subnet)
	ranges := []netip.Prefix{n.NodeRange, n.VIPRange}
	if err := v.planIPv6(&n, c); err != nil {
		return n, err
	}
	if n.IPv6.IsValid() {
		ranges = append(ranges, n.IPv6)
	}
	conflicts, err := v.links.Conflicts(ranges...)
	if err != nil {
		return n, err
	}
	if len(conflicts) > 0 {
		texts := make([]string, 0, len(conflicts))
		for _, conflict := range conflicts {
			texts = append(texts, conflict.String())
		}
		return n, errors.New(strings.Join(texts, "; "))
	}
	v.uplinks = nil
	n.MTU = v.mtu()
	return n, nil
}

// mtu returns the MTU for tasks. The tasks' packets must fit through every uplink: the route to
// each peer, the route to the manager, and the default route.
func (v *Overlay) mtu() int {
	smallest, ipv6, known := 0, false, v.uplinks
	v.uplinks = make(map[netip.Addr]int, len(known))
	look := func(toward netip.Addr) {
		mtu, ok := known[toward]
		if !ok {
			_, mtu, _ = v.links.Uplink(toward) // 0 if there is no route
		}
		if v.uplinks[toward] = mtu; mtu > 0 && (smallest == 0 || mtu < smallest) {
			smallest = mtu
		}
		ipv6 = ipv6 || toward.Unmap().Is6()
	}
	look(netip.Addr{})
	for _, end := range v.peerEndpoints() {
		look(end.Addr())
	}
	if host, _, err := net.SplitHostPort(v.Manager()); err == nil {
		if addr, err := netip.ParseAddr(host); err == nil && !addr.IsLoopback() {
			look(addr)
		}
	}
	mtu, fits := link.OverlayMTU(cmp.Or(smallest, defaultMTU), ipv6)
	if fits {
		v.warnedMTU = 0
	} else if v.warnedMTU != smallest {
		v.warnedMTU = smallest
		v.Logger.Warn("the uplink's MTU is too small for the overlay network; packets will be fragmented", "mtu", smallest)
	}
	return mtu
}

// peerEndpoints returns the known public endpoints of the peers, sorted by node id.
func (v *Overlay) peerEndpoints() []netip.AddrPort {
	v.mu.Lock()
	defer v.mu.Unlock()
	var ends []netip.AddrPort
	for _, id := range slices.Sorted(maps.Keys(v.peers)) {
		if end := endpoint(v.peers[id], nil); end.IsValid() {
			ends = append(ends, end)
		}
	}
	return ends
}

// checkUplinks reconfigures the links if the MTU of the uplinks has changed, or if the machine has begun or
// stopped to use addresses in the node's range of public addresses.
func (v *Overlay) checkUplinks() {
	v.mu.Lock()
	up, config := v.net, v.config
	v.mu.Unlock()
	if up == nil {
		return
	}
	v.uplinks = nil
	mtu, now := v.mtu(), link.Node{Subnet: up.planned.Subnet}
	if mtu != up.mtu {
		v.Logger.Info("the MTU of the uplinks has changed", "old", up.mtu, "new", mtu)
	}
	if err := v.planIPv6(&now, config); mtu != up.mtu || err == nil && now.PublicIPv6 != up.planned.PublicIPv6 {
		v.mu.Lock()
		v.due.links = true
		v.mu.Unlock()
	}
}

// openNetwork opens the parts of the network. If an earlier agent process has left the network up,
// openNetwork does not interrupt it.
func (v *Overlay) openNetwork(ctx context.Context, layout link.Node) (*network, error) {
	device, err := wireguard.Open(ctx, wireguard.Options{
		Name: Device, MTU: layout.MTU, Socket: v.WireGuardSocket, Kind: v.Kind, Logger: v.Logger,
	})
	if err != nil {
		return nil, err
	}
	up := &network{
		planned: layout, layout: layout, mtu: layout.MTU, device: device, stop: func() {},
		failed: make(chan struct{}), pathsDue: make(chan struct{}, 1), firewallDue: make(chan struct{}, 1), userRulesDue: make(chan struct{}, 1),
	}
	attached, err := v.links.Attached(ctx)
	if err == nil {
		up.leases, err = lease.Open(layout.Subnet, v.Record, attached, v.Logger)
	}
	if err == nil {
		up.rules, err = rules.Open(ctx, traffic.Node{
			Bridge: Bridge, Device: Device, Clients: Clients, Addr: layout.Addr,
			Subnet: layout.Subnet, NodeRange: layout.NodeRange, VIPRange: layout.VIPRange,
			IPv6: layout.IPv6, PublicIPv6: layout.PublicIPv6,
		}, rules.Options{Backend: v.Backend, Foreign: func() { signal(up.firewallDue); signal(up.userRulesDue) }, Logger: v.Logger})
	}
	if err != nil {
		return nil, errors.Join(err, device.Close())
	}
	if up.rules.IPv6() != nil {
		up.layout.IPv6, up.layout.PublicIPv6 = netip.Prefix{}, netip.Prefix{}
	}
	v.catalog.SetIPv6(up.layout.IPv6)
	if _, err := net.InterfaceByName(Clients); err == nil { // an earlier agent process has created it
		up.keepsClients.Store(up.rules.KeepsClients())
	}
	if err := v.adoptTasks(attached); err != nil {
		return nil, errors.Join(err, up.rules.Close(), device.Close())
	}
	return up, nil
}

// adoptTasks adds the tasks that an earlier agent process has attached, and their addresses, to the
// catalog. This must happen before the rules are changed, because the rules refuse packets of
// unknown tasks.
func (v *Overlay) adoptTasks(attached map[string]netip.Addr) error {
	recorded, err := v.Record.Tasks()
	if err != nil {
		return fmt.Errorf("read the recorded tasks of the overlay network: %w", err)
	}
	for id, addr := range attached {
		task, known := recorded[id]
		if !known {
			continue // the supervisor is about to remove it
		}
		status := task.Progress.Status
		v.catalog.Adopt(catalog.ExistingTask{
			Task: task.Assignment.GetTask(), HostPorts: task.Assignment.GetSpec().GetHostPorts(), Addr: addr,
			Serving: status.GetState() == warrenv1.TaskState_TASK_STATE_RUNNING && status.GetServing(),
			Closed:  catalog.PortsOf(status.GetClosedPorts()), Exposed: status.GetExposedPort(),
			AcceptsIPv6: status.GetAcceptsIpv6(),
		})
		v.catalog.SetInternal(task.Assignment)
		v.resolvers.add(id, addr, task.Assignment.GetSpec())
	}
	v.catalog.SetComplete()
	return nil
}

// configure applies the current configuration to the WireGuard device, the links and the routes.
func (v *Overlay) configure(ctx context.Context, up *network, layout link.Node, own key, c *warrenv1.NetworkConfig) error {
	if layout.MTU != up.mtu {
		if err := up.device.SetMTU(ctx, layout.MTU); err != nil {
			return err
		}
	}
	if err := up.device.Apply(ctx, v.deviceConfig(layout, own, c)); err != nil {
		return err
	}
	if err := v.links.Up(ctx, layout); err != nil {
		return err
	}
	v.setClientPeers(ctx, up, layout)
	up.mtu = layout.MTU
	return nil
}

func (v *Overlay) deviceConfig(layout link.Node, own key, c *warrenv1.NetworkConfig) wireguard.Config {
	return wireguard.Config{PrivateKey: own.private, ListenPort: int(c.GetWireguardPort()), Peers: v.devicePeers(layout, own.private.PublicKey())}
}

// updateHostnames stores the hostnames of all nodes, including this one, in the catalog.
func (v *Overlay) updateHostnames() {
	v.mu.Lock()
	defer v.mu.Unlock()
	hostnames := map[string]string{v.NodeID(): v.Hostname}
	for id, p := range v.peers {
		hostnames[id] = p.GetHostname()
	}
	v.catalog.SetHostnames(hostnames)
}

// devicePeers returns the peers for the WireGuard device. It logs and omits invalid peers, so that
// the valid ones still work. It also omits a peer that has the key of this node or of another peer:
// only a malicious node could have reported such a key.
func (v *Overlay) devicePeers(layout link.Node, own wgtypes.Key) []wireguard.Peer {
	inside := directlyConnected()
	v.mu.Lock()
	defer v.mu.Unlock()
	var wanted []wireguard.Peer
	holders := map[wgtypes.Key]string{own: "this node"}
	for _, id := range slices.Sorted(maps.Keys(v.peers)) {
		p := v.peers[id]
		public, err := wgtypes.ParseKey(p.GetPublicKey())
		subnet, subnetErr := netip.ParsePrefix(p.GetSubnet())
		if err := errors.Join(err, subnetErr); err != nil {
			v.Logger.Error("ignoring an invalid peer from a manager", "node", id, "error", err)
			continue
		}
		if holder, held := holders[public]; held {
			v.Logger.Error("ignoring a peer with the WireGuard key of another node", "node", id, "other", holder)
			continue
		}
		holders[public] = id
		peer := wireguard.Peer{PublicKey: public, Endpoint: endpoint(p, inside), AllowedIPs: []netip.Prefix{subnet}}
		if ipv6 := dualstack.Prefix(layout.IPv6, subnet); ipv6.IsValid() {
			peer.AllowedIPs = append(peer.AllowedIPs, ipv6)
		}
		if p.GetKeepalive() {
			peer.Keepalive = keepalive
		}
		wanted = append(wanted, peer)
	}
	return wanted
}

// endpoint returns the address at which this node contacts a peer. If both are in the same local
// network, this is the peer's local address, because both may be behind the same NAT.
func endpoint(p *warrenv1.Peer, inside []netip.Prefix) netip.AddrPort {
	for _, text := range p.GetLocalEndpoints() {
		near, err := netip.ParseAddrPort(text)
		if err == nil && slices.ContainsFunc(inside, func(p netip.Prefix) bool { return p.Contains(near.Addr()) }) {
			return near
		}
	}
	end, err := netip.ParseAddrPort(p.GetEndpoint())
	if err != nil {
		return netip.AddrPort{}
	}
	return end
}

// directlyConnected returns the networks in which this machine has an address.
func directlyConnected() []netip.Prefix {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	var networks []netip.Prefix
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			networks = append(networks, p.Masked())
		}
	}
	return networks
}

// applyRulesAndLinks applies the packet rules, and calls the function `links`, which gives the links of the
// node and its tasks their addresses. Tasks must not have IPv6 addresses without rules that isolate their
// networks. So new rules for IPv6 come before the addresses, and old ones are removed after them.
func (v *Overlay) applyRulesAndLinks(ctx context.Context, up *network, fresh bool, links func() error) error {
	steps := []func() error{func() error { return v.startRules(ctx, up, fresh) }, links}
	if !up.layout.IPv6.IsValid() {
		slices.Reverse(steps)
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// startRules restricts the packets that the machine forwards, if Warren enables IP forwarding. If the
// network was just opened, as the parameter `fresh` says, startRules also applies the packet rules.
func (v *Overlay) startRules(ctx context.Context, up *network, fresh bool) error {
	owns, err := v.links.OwnsForwarding()
	if err == nil && owns {
		err = up.rules.RestrictForwarding(ctx)
	}
	if err == nil && up.layout.IPv6.IsValid() {
		if owns, err = v.links.OwnsIPv6Forwarding(); err == nil && owns {
			err = up.rules.RestrictForwardingIPv6(ctx)
		}
	}
	if err == nil && fresh {
		err = v.checkUserRules(ctx, up)
	}
	if err == nil && fresh {
		err = v.replaceRules(ctx, up)
	}
	return err
}

// startNetwork starts the DNS server, and the goroutines that monitor the network's parts.
func (v *Overlay) startNetwork(ctx context.Context, up *network) error {
	if err := errors.Join(v.openProber(ctx, up), v.openWatcher(up)); err != nil {
		return err
	}
	server, err := names.Listen(ctx, names.Options{
		Addr: netip.AddrPortFrom(up.layout.Addr, port.Names), Directory: v.catalog,
		Ranges: []netip.Prefix{up.layout.NodeRange, up.layout.VIPRange}, IPv6: up.layout.IPv6, ResolvConf: v.ResolvConf,
		Tasks: taskResolvers{&v.resolvers, v.links, v.catalog}, IsInternal: v.catalog.IsInternal, Sockets: v.Sockets, Logger: v.Logger,
	})
	if err != nil {
		return err
	}
	up.names = server
	running, stop := context.WithCancel(ctx)
	up.stop = stop
	start := func(part string, run func(context.Context) error) {
		up.running.Go(func() {
			err := run(running)
			if running.Err() == nil {
				v.Logger.Error("a part of the overlay network has failed; restarting the network", "part", part, "error", err)
			}
			up.once.Do(func() { close(up.failed) })
			v.wakeRun()
		})
	}
	up.running.Go(func() { v.trustLinks(running) })
	up.running.Go(func() { v.checkFirewall(running, up) })
	up.running.Go(func() { v.holdConnections(running, up) })
	start("names", server.Serve)
	start("packet rules", func(ctx context.Context) error { return up.rules.Watch(ctx, nil) })
	start("the operator's packet rules", func(ctx context.Context) error { return v.watchUserRules(ctx, up) })
	start("path MTUs", func(ctx context.Context) error { return v.measurePaths(ctx, up) })
	start("watched nodes", up.watcher.Run)
	start("unanswered nodes", func(ctx context.Context) error { return v.watchUnanswered(ctx, up) })
	start("device", func(ctx context.Context) error {
		select {
		case <-up.device.Lost():
			return errors.New("the WireGuard device is gone")
		case <-ctx.Done():
			return nil
		}
	})
	return nil
}

// releaseNetwork closes the network's handles. The network itself stays up.
func (v *Overlay) releaseNetwork() {
	v.mu.Lock()
	up := v.net
	v.net = nil
	v.notifyWaiting()
	v.mu.Unlock()
	if up != nil {
		v.closeNetwork(up)
	}
}

func (v *Overlay) closeNetwork(up *network) {
	v.rulesMu.Lock() // wait until no rules are being changed
	defer v.rulesMu.Unlock()
	up.stop()
	up.running.Wait()
	if err := errors.Join(up.prober.Close(), up.watcher.Close(), up.rules.Close(), up.device.Close()); err != nil {
		v.Logger.Warn("could not close the overlay network", "error", err)
	}
}
