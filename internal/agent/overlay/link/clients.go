package link

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/model/dualstack"
)

// A client outside the cluster can connect to a published port of any node, also if the task runs on
// another node. WireGuard accepts from a node only packets with the node's own addresses. So the node
// that receives the client's packets, the entrance, puts them into VXLAN frames, and the answers come
// back in the same way. The task sees the client's address.
//
// For each of the other nodes there are two routing tables, for UDP and for other protocols, which send
// all packets to this node in frames. Marks select the table: the packet rules calculate the mark from the destination of a
// client's packet, and for an answer from the hardware address of the frame with the client's packet.
// See traffic.ClientMark. Packets from other nodes have marks too, because a reverse path filter looks
// up the route to their source.

const (
	// clientPort is the UDP port for the frames. Only other nodes can reach it, through WireGuard.
	clientPort = traffic.ClientPort
	// frameBytes is by how much a frame is larger than the packet in it: the headers of IPv4, UDP, VXLAN
	// and Ethernet.
	frameBytes = 20 + 8 + 8 + 14

	// The priorities of the routing rules. Marked packets pass the rule clientsRule to one of the groups
	// of rules that begin at groupsRule. Each group has two priorities: for the exceptions in
	// ClientPeer.Addresses, and for the nodes. All other packets continue at endRule, so that they pass only one
	// rule.
	clientsRule = 7400
	groupsRule  = 7410
	endRule     = groupsRule + 2*clientGroups
	// clientGroups is the number of groups, by the last bits of a subnet's number. With 500 nodes, the
	// kernel compares a mark at most 64 times.
	clientGroups = 32

	maxRouteMTU = 65535 - 15 // ip_metrics_convert in net/ipv4/metrics.c

	ruleNop = 3 // FR_ACT_NOP in linux/fib_rules.h
)

// clientMAC returns the hardware address of a node's link for frames. It ends with the node's address
// on the overlay.
func clientMAC(node netip.Addr) net.HardwareAddr {
	a := node.As4()
	return net.HardwareAddr{0x02, 0x57, a[0], a[1], a[2], a[3]}
}

// ClientPeer is another node with which this node exchanges packets of clients.
type ClientPeer struct {
	Subnet netip.Prefix
	// Addresses are the addresses of the machine, and the public addresses of its tasks. Its tasks cannot
	// see them as addresses of clients that connect to another node: the machine would send the answers to
	// itself.
	Addresses []netip.Prefix
}

// SetClientPeers sets the nodes with which this node exchanges packets of clients outside the cluster. The
// other nodes must do the same. The parameter n must be the configuration that Up has applied. Call
// SetClientPeers after each call of Up: it then repairs all routes and rules for these nodes. Later calls
// are much faster if they only add nodes.
func (w *Links) SetClientPeers(ctx context.Context, n Node, peers []ClientPeer) error {
	if err := errors.Join(ctx.Err(), n.check()); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	all, added := clientNodes{}, clientNodes{}
	for _, p := range peers {
		if p.Subnet == n.Subnet {
			continue
		}
		all[p.Subnet] = p.Addresses
		if before, known := w.clientPeers[p.Subnet]; !known || !slices.Equal(before, p.Addresses) {
			added[p.Subnet] = p.Addresses
		}
	}
	change := clientChange{nodes: all}
	onlyNew := len(w.clientPeers)+len(added) == len(all) // no known node was changed or removed
	if w.clientsChecked && len(w.clientPeers) > 0 && onlyNew {
		change = clientChange{nodes: added, adds: true}
	}
	err := w.reconcileClients(n, change)
	if w.clientPeers, w.clientsChecked = all, true; err != nil {
		w.clientPeers = nil
	}
	return err
}

// clientNodes contains ClientPeer.Addresses by the subnets of nodes.
type clientNodes map[netip.Prefix][]netip.Prefix

// clientChange lists the nodes for which routes and rules must exist.
type clientChange struct {
	nodes clientNodes
	// adds is set if nothing must be removed. The kernel's tables are then not read, because reading them
	// is slow in a large cluster.
	adds bool
}

// existing returns the entries of one of the kernel's tables, or none if the change only adds entries.
func existing[T any](c clientChange, list func() ([]T, error)) ([]T, error) {
	if c.adds {
		return nil, nil
	}
	return retryDump(list)
}

// reconcileClients creates the link for frames, with the routes and rules for the nodes. If no nodes
// remain, it removes the link.
func (w *Links) reconcileClients(n Node, c clientChange) error {
	switch {
	case len(c.nodes) == 0 && c.adds:
		return nil
	case len(c.nodes) == 0:
		return w.removeClients()
	}
	bridge, err := w.kernel.LinkByName(w.Bridge)
	if err != nil {
		return fmt.Errorf("find bridge %s: %w", w.Bridge, err)
	}
	device, err := w.kernel.LinkByName(w.Device)
	if notFound(err) {
		return nil // Watch notifies the caller when the device exists again
	}
	if err != nil {
		return fmt.Errorf("find WireGuard device %s: %w", w.Device, err)
	}
	frames, err := w.ensureClientLink(n)
	if err != nil {
		return fmt.Errorf("configure link %s: %w", w.Clients, err)
	}
	for _, f := range n.families() {
		if err := w.reconcileNeighbours(f, c, frames); err != nil {
			return err
		}
		if err := w.reconcileClientRoutes(n, f, c, frames.Attrs().Index, device.Attrs().Index, bridge.Attrs().Index); err != nil {
			return err
		}
		if err := w.reconcileRules(f.number, c, clientRules(n, f, c.nodes)); err != nil {
			return err
		}
	}
	return nil
}

// clientLinkAddr is the IPv4 address of the link for frames on every node. The link needs one, because a
// loose reverse path filter is strict for links without an address (__fib_validate_source in Linux's
// net/ipv4/fib_frontend.c). It must not be in the cluster's ranges: after a return to the released commit
// 80cac161, the agent would take the link for a conflicting network. Nobody can send to this address (RFC
// 7600, section 4.8).
var clientLinkAddr = netip.AddrFrom4([4]byte{192, 0, 0, 8})

func (w *Links) ensureClientLink(n Node) (netlink.Link, error) {
	mac := clientMAC(n.Addr)
	found, err := w.kernel.LinkByName(w.Clients)
	if vxlan, is := found.(*netlink.Vxlan); err == nil && (!is || vxlan.HardwareAddr.String() != mac.String()) {
		if !is {
			return nil, fmt.Errorf("a network link with this name exists and is a %s: rename or remove that link", found.Type())
		}
		if err := w.kernel.LinkDel(found); err != nil { // the node has a new subnet
			return nil, err
		}
		found, err = nil, netlink.LinkNotFoundError{}
	}
	if notFound(err) {
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.HardwareAddr, attrs.MTU = w.Clients, mac, n.clientMTU()
		if err := w.kernel.LinkAdd(&netlink.Vxlan{LinkAttrs: attrs, FlowBased: true, Port: clientPort}); err != nil {
			return nil, fmt.Errorf("create the link: %w", err)
		}
		found, err = w.kernel.LinkByName(w.Clients)
	}
	if err != nil {
		return nil, err
	}
	if found.Attrs().MTU != n.clientMTU() {
		if err := w.kernel.LinkSetMTU(found, n.clientMTU()); err != nil {
			return nil, fmt.Errorf("set the MTU to %d: %w", n.clientMTU(), err)
		}
	}
	err = w.inNamespace(w.host, func() error {
		// A reverse path filter uses the marks too. So it finds a route to clients, even if this machine has
		// no default route.
		return apply(v4(w.Clients, "src_valid_mark", "1"))
	})
	if err == nil {
		// The link has an address: see clientLinkAddr.
		err = w.configureLink(found, n)
	}
	return found, err
}

// clientMTU returns the MTU of the link for frames. IPv6 needs at least 1280 bytes (RFC 8200, section 5).
// If the frames are then too large for WireGuard, the kernel fragments them.
func (n *Node) clientMTU() int {
	if n.IPv6.IsValid() {
		return max(n.MTU-frameBytes, minMTU)
	}
	return n.MTU - frameBytes
}

// clientGateway returns the address of another node on the link for frames. For IPv6, it is a link-local
// address: the kernel accepts no other gateway to which it has a route through another link
// (ip6_route_check_nh_onlink in net/ipv6/route.c).
func (f family) clientGateway(node netip.Addr) netip.Addr {
	if f == ipv4Only {
		return node
	}
	return dualstack.Addr(netip.MustParsePrefix("fe80::/96"), node)
}

// reconcileNeighbours stores the hardware addresses of the other nodes. They are known, so the link
// needs no ARP.
func (w *Links) reconcileNeighbours(f family, c clientChange, frames netlink.Link) error {
	known, err := existing(c, func() ([]netlink.Neigh, error) {
		return w.kernel.NeighList(frames.Attrs().Index, f.number)
	})
	if err != nil {
		return fmt.Errorf("list the neighbours of %s: %w", w.Clients, err)
	}
	wanted := map[netip.Addr]net.HardwareAddr{}
	for subnet := range c.nodes {
		node := subnet.Addr().Next()
		wanted[f.clientGateway(node)] = clientMAC(node)
	}
	for _, n := range known {
		addr, _ := netip.AddrFromSlice(n.IP)
		addr = addr.Unmap()
		mac, keep := wanted[addr]
		switch {
		case keep && n.State == netlink.NUD_PERMANENT && n.HardwareAddr.String() == mac.String():
			delete(wanted, addr)
		case !keep && n.State == netlink.NUD_PERMANENT:
			if err := w.kernel.NeighDel(&n); err != nil && !errors.Is(err, unix.ENOENT) {
				return fmt.Errorf("remove the neighbour %s: %w", addr, err)
			}
		}
	}
	for addr, mac := range wanted {
		err := w.kernel.NeighSet(&netlink.Neigh{
			LinkIndex: frames.Attrs().Index, Family: f.number, State: netlink.NUD_PERMANENT, IP: addr.AsSlice(), HardwareAddr: mac,
		})
		if err != nil {
			return fmt.Errorf("add the neighbour %s: %w", addr, err)
		}
	}
	return nil
}

// clientRoute is a route in the table of another node.
type clientRoute struct {
	table, link int
	to          netip.Prefix // the zero Prefix is the default route
	mtu         int          // 0 if the route uses the MTU of its link
}

// reconcileClientRoutes adds and deletes routes in the tables of other nodes. The parameters are the
// indexes of the links.
func (w *Links) reconcileClientRoutes(n Node, f family, c clientChange, frames, device, bridge int) error {
	wanted := map[clientRoute]netip.Addr{ // the node to which the route leads
		{int(traffic.ClientAnswer), frames, f.prefix(n.NodeRange), 0}: {},
	}
	for subnet := range c.nodes {
		mark, gateway := n.clientMark(subnet.Addr()), subnet.Addr().Next()
		addTable := func(mark uint32, packetMTU, frameMTU int) {
			if f == ipv4Only {
				// The frames have the mark of the packets in them, so the kernel looks up their route here too.
				wanted[clientRoute{int(mark), device, hostPrefix(gateway), frameMTU}] = netip.Addr{}
			}
			wanted[clientRoute{int(mark), bridge, f.prefix(n.Subnet), 0}] = netip.Addr{}
			wanted[clientRoute{int(mark), frames, netip.Prefix{}, packetMTU}] = gateway
		}
		if path := w.paths[subnet]; path > 0 && path < n.MTU {
			addTable(mark, path-frameBytes, path)
		} else {
			addTable(mark, 0, 0)
		}
		// UDP packets may be as large as for a task of this node, and their frames are fragmented. The
		// frame's first route must accept it whole, or VXLAN lowers the MTU for the next IPv6 packets
		// (skb_tunnel_check_pmtu in net/ipv4/ip_tunnel_core.c). The packet rules then move the frame to the
		// route above, which has the real MTU.
		addTable(mark|traffic.ClientDatagram, n.linkMTU(), min(n.linkMTU()+frameBytes, maxRouteMTU))
	}
	there, err := w.clientRoutes(f.number, c)
	if err != nil {
		return err
	}
	for _, r := range there {
		this := clientRoute{r.Table, r.LinkIndex, prefix(r.Dst), r.MTU}
		if this.to.IsValid() && this.to.Bits() == 0 {
			this.to = netip.Prefix{}
		}
		if _, keep := wanted[this]; keep && r.Src.Equal(f.addr(n.Addr).AsSlice()) {
			delete(wanted, this)
			continue
		}
		if err := w.kernel.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove a route for clients outside the cluster: %w", err)
		}
	}
	for r, gateway := range wanted {
		route := &netlink.Route{Table: r.table, LinkIndex: r.link, Src: f.addr(n.Addr).AsSlice(), Protocol: routeProtocol, Scope: netlink.SCOPE_LINK, MTU: r.mtu, MTULock: r.mtu > 0}
		if r.to.IsValid() {
			route.Dst = ipNet(r.to)
		} else {
			route.Dst = ipNet(f.unspecified())
			route.Scope, route.Gw = netlink.SCOPE_UNIVERSE, f.clientGateway(gateway).AsSlice()
			if f == ipv4Only {
				route.Flags = int(netlink.FLAG_ONLINK)
			}
			route.Encap = frame{from: n.Addr, to: gateway}
		}
		if err := w.kernel.RouteReplace(route); err != nil {
			return fmt.Errorf("add a route for clients outside the cluster: %w", err)
		}
	}
	return nil
}

// clientRoutes returns all routes of Warren outside the main table.
func (w *Links) clientRoutes(family int, c clientChange) ([]netlink.Route, error) {
	routes, err := existing(c, func() ([]netlink.Route, error) {
		return w.kernel.RouteListFiltered(family, &netlink.Route{Protocol: routeProtocol}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return nil, fmt.Errorf("list the routes: %w", err)
	}
	var own []netlink.Route
	for _, r := range routes {
		if r.Protocol == routeProtocol && uint32(r.Table)&traffic.ClientMarkMask == traffic.ClientMark {
			own = append(own, r)
		}
	}
	return own, nil
}

// clientRule is a routing rule for marked packets. The kernel sends a matching packet to the rule
// `next`, or looks it up in a table.
type clientRule struct {
	priority, next, table int
	mark, mask            uint32
	from                  netip.Prefix
	invert, nop           bool
}

func clientRules(n Node, f family, nodes clientNodes) map[clientRule]bool {
	rules := map[clientRule]bool{
		{priority: clientsRule, next: endRule, mark: traffic.ClientMark, mask: traffic.ClientMarkMask, invert: true}: true,
		{priority: endRule, nop: true}: true,
		{priority: clientsRule + 1, table: int(traffic.ClientAnswer), mark: traffic.ClientAnswer, mask: ^uint32(0)}: true,
	}
	lowest := uint32(1) << (32 - n.Subnet.Bits()) // the last bit of a subnet's number
	groupBits := (clientGroups - 1) * lowest
	for subnet, own := range nodes {
		mark := n.clientMark(subnet.Addr())
		group := mark & groupBits
		first := groupsRule + 2*int(group/lowest)
		for _, addr := range own {
			if addr.Addr().Is4() != (f == ipv4Only) {
				continue
			}
			rules[clientRule{priority: first, table: unix.RT_TABLE_MAIN, mark: mark, mask: ^traffic.ClientDatagram, from: addr}] = true
		}
		rules[clientRule{priority: clientsRule + 1, next: first, mark: traffic.ClientMark | group, mask: traffic.ClientMarkMask | groupBits}] = true
		for _, mark := range []uint32{mark, mark | traffic.ClientDatagram} {
			rules[clientRule{priority: first + 1, table: int(mark), mark: mark, mask: ^uint32(0)}] = true
		}
	}
	return rules
}

// reconcileRules adds and deletes Warren's routing rules until they match.
func (w *Links) reconcileRules(family int, c clientChange, wanted map[clientRule]bool) error {
	there, err := existing(c, func() ([]netlink.Rule, error) { return w.kernel.RuleList(family) })
	if err != nil {
		return fmt.Errorf("list the routing rules: %w", err)
	}
	for _, r := range there {
		if r.Protocol != uint8(routeProtocol) {
			continue
		}
		this := clientRule{priority: r.Priority, next: max(r.Goto, 0), mark: r.Mark, invert: r.Invert, nop: r.Priority == endRule}
		if r.Mask != nil {
			this.mask = *r.Mask
		}
		if r.Src != nil {
			this.from = prefix(r.Src)
		}
		if this.next == 0 && !this.nop {
			this.table = r.Table
		}
		if wanted[this] {
			delete(wanted, this)
			continue
		}
		if err := w.kernel.RuleDel(this.rule(family)); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("remove a routing rule: %w", err)
		}
	}
	for r := range wanted {
		if err := w.kernel.RuleAdd(r.rule(family)); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("add a routing rule: %w", err)
		}
	}
	return nil
}

func (r clientRule) rule(family int) *netlink.Rule {
	rule := netlink.NewRule()
	rule.Family, rule.Priority, rule.Protocol = family, r.priority, uint8(routeProtocol)
	rule.Mark, rule.Invert, rule.Table = r.mark, r.invert, r.table
	if r.mask != 0 {
		rule.Mask = &r.mask
	}
	if r.next != 0 {
		rule.Goto = r.next
	}
	if r.from.IsValid() {
		rule.Src = ipNet(r.from)
	}
	if r.nop {
		rule.Type = ruleNop
	}
	return rule
}

// removeClients removes everything that reconcileClients has created.
func (w *Links) removeClients() error {
	for _, family := range w.kernelFamilies() {
		if err := w.reconcileRules(family, clientChange{}, nil); err != nil {
			return err
		}
		routes, err := w.clientRoutes(family, clientChange{})
		if err != nil {
			return err
		}
		for _, r := range routes {
			if err := w.kernel.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("remove a route for clients outside the cluster: %w", err)
			}
		}
	}
	frames, err := w.kernel.LinkByName(w.Clients)
	if err == nil && frames.Type() == "vxlan" {
		err = w.kernel.LinkDel(frames)
	}
	if err != nil && !notFound(err) {
		return fmt.Errorf("remove link %s: %w", w.Clients, err)
	}
	return nil
}

// clientMark returns the mark of packets that this node sends to the node with the address `of` in
// frames.
func (n *Node) clientMark(of netip.Addr) uint32 {
	return traffic.ClientMarkOf(of, n.NodeRange, n.Subnet.Bits())
}

// frame makes a route put packets into VXLAN frames to another node. It implements netlink.Encap for
// the attributes LWTUNNEL_IP_* in linux/lwtunnel.h.
type frame struct{ from, to netip.Addr }

func (frame) Type() int { return nl.LWTUNNEL_ENCAP_IP }

// Decode is not needed, because the package netlink ignores this kind when it reads routes.
func (frame) Decode([]byte) error { return errors.ErrUnsupported }

func (f frame) Encode() ([]byte, error) {
	const id, dst, src = 1, 2, 3
	var attrs []byte
	for _, a := range []struct {
		kind  uint16
		value []byte
	}{{id, make([]byte, 8)}, {dst, f.to.AsSlice()}, {src, f.from.AsSlice()}} {
		attrs = binary.NativeEndian.AppendUint16(attrs, uint16(unix.SizeofRtAttr+len(a.value)))
		attrs = binary.NativeEndian.AppendUint16(attrs, a.kind)
		attrs = append(attrs, a.value...)
	}
	return attrs, nil
}

func (f frame) String() string { return fmt.Sprintf("VXLAN from %s to %s", f.from, f.to) }

func (f frame) Equal(other netlink.Encap) bool { return other == netlink.Encap(f) }
