package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const (
	vethPrefix = "wv"
	inside     = "eth0" // the task's end of the veth pair
)

// Attach creates a task's network namespace and a veth pair between the namespace and the bridge.
// It returns the path of the namespace. If Attach is called again for the task, it repairs what is
// missing. After an error, the caller can remove everything with Detach. Attach fails with ErrNotUp
// before the first call of Up.
func (w *Links) Attach(ctx context.Context, task string, addr netip.Addr) (string, error) {
	return w.checkAndAttach(ctx, task, addr, false)
}

// Reattach is Attach for a task whose program is running. It keeps the program's changes of the
// default routes.
func (w *Links) Reattach(ctx context.Context, task string, addr netip.Addr) (string, error) {
	return w.checkAndAttach(ctx, task, addr, true)
}

func (w *Links) checkAndAttach(ctx context.Context, task string, addr netip.Addr, running bool) (string, error) {
	if err := checkTask(task); err != nil {
		return "", err
	}
	defer w.tasks.lock(task)()
	w.mu.RLock()
	defer w.mu.RUnlock()
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if w.node == nil {
		return "", fmt.Errorf("attach task %s: %w", task, ErrNotUp)
	}
	if addr == w.node.Addr || !w.node.Subnet.Contains(addr) {
		return "", fmt.Errorf("attach task %s: address %s: the address must be in the node's subnet %s, and must not be the node's own address", task, addr, w.node.Subnet)
	}
	if err := w.attach(ctx, *w.node, task, addr, running); err != nil {
		return "", fmt.Errorf("attach task %s: %w", task, err)
	}
	return w.namespacePath(task), nil
}

func checkTask(task string) error {
	if task == "" || len(task) > maxTaskID {
		return fmt.Errorf("task %q: its id must have 1 to %d characters", task, maxTaskID)
	}
	for i, c := range task {
		letter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		if !letter && (i == 0 || !strings.ContainsRune("-_.", c)) {
			return fmt.Errorf("task %q: its id may contain letters, digits and - _ . and must begin with a letter or digit", task)
		}
	}
	return nil
}

func (w *Links) attach(ctx context.Context, n Node, task string, addr netip.Addr, running bool) error {
	bridge, err := w.kernel.LinkByName(w.Bridge)
	if err != nil {
		return fmt.Errorf("find bridge %s: %w", w.Bridge, err)
	}
	ns, err := w.namespace(task)
	if err != nil {
		return fmt.Errorf("prepare the task's network namespace: %w", err)
	}
	defer ns.Close()
	there, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open a netlink socket in the task's network namespace: %w", err)
	}
	defer there.Close()

	host, err := w.ensureVeth(n, task, addr, ns, there)
	if err != nil {
		return fmt.Errorf("prepare network link %s: %w", vethName(task), err)
	}
	if err := w.configureTask(n, addr, ns, there, running); err != nil {
		return fmt.Errorf("configure the task's network namespace: %w", err)
	}
	if err := w.inNamespace(w.host, func() error { return apply(ipv6Settings(host.Name, false)...) }); err != nil {
		return fmt.Errorf("disable IPv6 on network link %s: %w", host.Name, err)
	}
	if err := w.connectToBridge(n, host, bridge.Attrs().Index, addr); err != nil {
		return fmt.Errorf("connect network link %s to the bridge: %w", host.Name, err)
	}
	if err := waitOperUp(ctx, there, inside); err != nil {
		return err
	}
	if err := waitOperUp(ctx, w.kernel, host.Name); err != nil {
		return err
	}
	return waitOperUp(ctx, w.kernel, w.Bridge) // the bridge is up while any port is up
}

// waitOperUp waits until a newly connected link can send packets. The kernel enables sending in the
// background, which takes longer when the machine is busy. Until then the kernel drops packets, and
// a new connection would be delayed by one second, which is TCP's retransmission timeout. From
// Linux 6.10 on, the query of the link's state itself enables sending (linkwatch_sync_dev in
// rtnl_getlink).
func waitOperUp(ctx context.Context, kernel *netlink.Handle, link string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var again *time.Ticker
	for {
		l, err := kernel.LinkByName(link)
		if err != nil {
			return fmt.Errorf("find network link %s: %w", link, err)
		}
		if l.Attrs().OperState == netlink.OperUp {
			return nil
		}
		if again == nil {
			again = time.NewTicker(time.Millisecond)
			defer again.Stop()
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return fmt.Errorf("network link %s is up, but cannot send packets yet: %w", link, ctx.Err())
		}
	}
}

func (w *Links) namespacePath(task string) string { return filepath.Join(w.NamespaceDir, task) }

// namespace opens the task's network namespace. It creates and mounts the namespace if necessary.
func (w *Links) namespace(task string) (netns.NsHandle, error) {
	path := w.namespacePath(task)
	mounted, err := isNamespace(path)
	if err != nil {
		return netns.None(), err
	}
	if !mounted {
		file, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o444)
		if err != nil {
			return netns.None(), err
		}
		file.Close()
		err = onOwnThread(func() error {
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
				return fmt.Errorf("create the namespace: %w", err)
			}
			if err := unix.Mount("/proc/thread-self/ns/net", path, "", unix.MS_BIND, ""); err != nil {
				return fmt.Errorf("mount the namespace at %s: %w", path, err)
			}
			return nil
		})
		if err != nil {
			return netns.None(), err
		}
	}
	return netns.GetFromPath(path)
}

// Dial connects from the network namespace of a task. The address must contain an IP address, not a
// name.
func (w *Links) Dial(ctx context.Context, task, transport, address string) (conn net.Conn, err error) {
	ns, err := netns.GetFromPath(w.namespacePath(task))
	if err != nil {
		return nil, fmt.Errorf("open the network namespace of task %s: %w", task, err)
	}
	defer ns.Close()
	err = w.inNamespace(ns, func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, transport, address)
		return err
	})
	return conn, err
}

func isNamespace(path string) (bool, error) {
	var fs unix.Statfs_t
	err := unix.Statfs(path, &fs)
	if errors.Is(err, unix.ENOENT) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("check whether %s is a network namespace: %w", path, err)
	}
	return fs.Type == unix.NSFS_MAGIC, nil
}

// vethName returns the name of the machine's end of a task's veth pair. The name contains the first
// 13 characters of the task id, which are 65 random bits in base32. If the ids of two tasks begin
// with the same 13 characters nevertheless, the link's alias shows to which of the two tasks the
// link belongs.
func vethName(task string) string {
	return vethPrefix + task[:min(len(task), maxLinkName-len(vethPrefix))]
}

// insideMAC returns the hardware address of the task's end of a veth pair. outsideMAC returns the
// hardware address of the machine's end. Both addresses contain the task's IP address, so that
// Warren can read the IP address from the machine's end.
func insideMAC(a netip.Addr) net.HardwareAddr {
	return append(net.HardwareAddr{0x02, 0x57}, a.AsSlice()...)
}
func outsideMAC(a netip.Addr) net.HardwareAddr {
	return append(net.HardwareAddr{0x06, 0x57}, a.AsSlice()...)
}

// addrOf returns the IP address that a hardware address from outsideMAC contains. It returns an
// invalid address for all other hardware addresses.
func addrOf(mac net.HardwareAddr) netip.Addr {
	if len(mac) != 6 || mac[0] != 0x06 || mac[1] != 0x57 {
		return netip.Addr{}
	}
	return netip.AddrFrom4([4]byte(mac[2:]))
}

// ensureVeth returns the machine's end of the task's veth pair. It creates the pair if necessary.
// If the existing pair leads to another namespace or has another address, ensureVeth replaces the
// pair.
func (w *Links) ensureVeth(n Node, task string, addr netip.Addr, ns netns.NsHandle, there *netlink.Handle) (*netlink.LinkAttrs, error) {
	host, err := w.ownVeth(task)
	if err != nil {
		return nil, err
	}
	if host != nil {
		peer, err := there.LinkByName(inside)
		if err == nil && peer.Attrs().ParentIndex == host.Index && addrOf(host.HardwareAddr) == addr {
			return host, w.setAlias(host, task)
		}
		if err != nil && !notFound(err) {
			return nil, err
		}
		if err := w.remove(&netlink.Veth{LinkAttrs: *host}); err != nil {
			return nil, fmt.Errorf("remove the outdated link: %w", err)
		}
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.HardwareAddr = vethName(task), n.linkMTU(), outsideMAC(addr)
	made := &netlink.Veth{
		LinkAttrs: attrs, PeerName: inside, PeerMTU: uint32(attrs.MTU), PeerTxQLen: -1,
		PeerHardwareAddr: insideMAC(addr), PeerNamespace: netlink.NsFd(ns),
	}
	if err := w.kernel.LinkAdd(made); err != nil {
		return nil, fmt.Errorf("create the link: %w", err)
	}
	return &made.LinkAttrs, w.setAlias(&made.LinkAttrs, task)
}

func (w *Links) setAlias(host *netlink.LinkAttrs, task string) error {
	if host.Alias == task {
		return nil
	}
	if err := w.kernel.LinkSetAlias(&netlink.Veth{LinkAttrs: *host}, task); err != nil {
		return fmt.Errorf("set the link's alias: %w", err)
	}
	return nil
}

// ownVeth returns the machine's end of the task's veth pair, or nil if the task has no pair. It
// also returns a link without an alias, because an interrupted call of Attach may have created it.
func (w *Links) ownVeth(task string) (*netlink.LinkAttrs, error) {
	found, err := w.kernel.LinkByName(vethName(task))
	if notFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	attrs := found.Attrs()
	if attrs.Alias != "" && attrs.Alias != task || found.Type() != "veth" {
		return nil, fmt.Errorf("a link of type %s with this name exists already, with the alias %q: the ids of two tasks begin with the same characters", found.Type(), attrs.Alias)
	}
	return attrs, nil
}

// configureTask configures the links, addresses and routes inside the task's network namespace.
func (w *Links) configureTask(n Node, addr netip.Addr, ns netns.NsHandle, there *netlink.Handle, running bool) error {
	err := w.inNamespace(ns, func() error {
		return apply(
			v4("all", "accept_redirects", "0"), // tasks on the same bridge must use the gateway
			v4(inside, "accept_redirects", "0"),
		)
	})
	if err != nil {
		return err
	}
	lo, err := there.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("find the link lo: %w", err)
	}
	if err := there.LinkSetUp(lo); err != nil {
		return fmt.Errorf("bring lo up: %w", err)
	}
	eth, err := there.LinkByName(inside)
	if err != nil {
		return fmt.Errorf("find the link %s: %w", inside, err)
	}
	if mtu := n.linkMTU(); eth.Attrs().MTU != mtu {
		if err := there.LinkSetMTU(eth, mtu); err != nil {
			return fmt.Errorf("set the MTU of %s to %d: %w", inside, mtu, err)
		}
	}
	if err := there.AddrReplace(eth, &netlink.Addr{IPNet: ipNet(hostPrefix(addr))}); err != nil {
		return fmt.Errorf("add the address %s to %s: %w", addr, inside, err)
	}
	if err := there.LinkSetUp(eth); err != nil {
		return fmt.Errorf("bring %s up: %w", inside, err)
	}
	if err := addGateway(there, eth, ipv4Only, n, running); err != nil {
		return err
	}
	if err := w.configureTaskIPv6(n, addr, ns, there, eth, running); err != nil {
		return fmt.Errorf("configure IPv6: %w", err)
	}
	return nil
}

// connectToBridge adds the machine's end of a task's veth pair to the bridge. The bridge never sends a
// packet from one task's port to another, because only the node's rules isolate networks:
//
//   - It does not learn hardware addresses from packets, and does not flood packets of tasks. So their
//     broadcasts and multicasts, such as ARP requests, reach only the node.
//   - It has a permanent local entry for the task's hardware address (bridge(8)). The node can send to
//     this address, but packets of tasks to it go to the node, which drops them (br_dev_xmit and
//     br_handle_frame_finish in net/bridge).
//
// Isolated ports would break virtual addresses on machines with the setting
// net.bridge.bridge-nf-call-iptables, which Docker enables. There, the rules replace the virtual address
// while the packet is on the bridge, and the bridge then sends it to the port of the chosen task. The
// local entry of this task passes the packet to the node instead, which routes it.
func (w *Links) connectToBridge(n Node, host *netlink.LinkAttrs, bridge int, addr netip.Addr) error {
	port := &netlink.Veth{LinkAttrs: *host}
	if err := w.kernel.LinkSetMasterByIndex(port, bridge); err != nil {
		return fmt.Errorf("add the link to the bridge: %w", err)
	}
	if err := w.configurePort(host.Index); err != nil {
		return fmt.Errorf("configure the bridge port: %w", err)
	}
	mac := insideMAC(addr)
	entries := []netlink.Neigh{
		{LinkIndex: host.Index, Family: unix.AF_BRIDGE, State: netlink.NUD_PERMANENT, Flags: netlink.NTF_MASTER, HardwareAddr: mac},
	}
	for _, a := range n.taskAddrs(addr) {
		entries = append(entries, netlink.Neigh{LinkIndex: bridge, State: netlink.NUD_PERMANENT, IP: a.AsSlice(), HardwareAddr: mac})
	}
	for _, entry := range entries {
		if err := w.kernel.NeighSet(&entry); err != nil {
			return fmt.Errorf("add the task's neighbour entry: %w", err)
		}
	}
	if err := w.kernel.LinkSetUp(port); err != nil {
		return fmt.Errorf("bring up the link: %w", err)
	}
	return nil
}

// configurePort applies the settings of a bridge port that connectToBridge describes. The kernel still
// sends broadcasts and multicasts of the node itself to all ports (br_flood in net/bridge/br_forward.c).
func (w *Links) configurePort(index int) error {
	request := nl.NewNetlinkRequest(unix.RTM_SETLINK, unix.NLM_F_ACK)
	port := nl.NewIfInfomsg(unix.AF_BRIDGE)
	port.Index = int32(index)
	request.AddData(port)
	settings := nl.NewRtAttr(unix.IFLA_PROTINFO|unix.NLA_F_NESTED, nil)
	for _, off := range []int{unix.IFLA_BRPORT_LEARNING, unix.IFLA_BRPORT_UNICAST_FLOOD, unix.IFLA_BRPORT_MCAST_FLOOD, unix.IFLA_BRPORT_BCAST_FLOOD} {
		settings.AddRtAttr(off, []byte{0})
	}
	request.AddData(settings)
	return w.inNamespace(w.host, func() error {
		_, err := request.Execute(unix.NETLINK_ROUTE, 0)
		return err
	})
}

// repairTasks repairs the links of all tasks: it adds missing links to the bridge, restores the
// bridge's permanent entries for the tasks, and sets the MTU. If the overlay has got IPv6, or the node
// another range of public addresses, it gives running tasks their new addresses. The first call also
// changes the ports of tasks that an earlier version of Warren has attached.
func (w *Links) repairTasks(bridge netlink.Link, n Node) error {
	veths, err := w.veths()
	if err != nil || len(veths) == 0 {
		return err
	}
	for _, host := range veths {
		if err := w.setTaskMTU(host, n); err != nil && !notFound(err) {
			// The error is not serious: the task keeps its old MTU, and ICMP messages inform it
			// about packets that are too large, as on any route.
			w.Logger.Warn("could not change the MTU of a task's link", "task", host.Alias, "mtu", n.MTU, "error", err)
		}
	}
	index := bridge.Attrs().Index
	known, err := w.neighbours(index)
	if err != nil {
		return err
	}
	placed, err := retryDump(func() ([]netlink.Neigh, error) { return w.kernel.NeighList(0, unix.AF_BRIDGE) })
	if err != nil {
		return fmt.Errorf("list the bridge's forwarding entries: %w", err)
	}
	type entry struct {
		port int
		mac  string
	}
	local := map[entry]bool{}
	for _, n := range placed {
		if n.MasterIndex == index && n.State == netlink.NUD_PERMANENT {
			local[entry{n.LinkIndex, n.HardwareAddr.String()}] = true
		}
	}
	addrs := map[string][]netip.Addr{} // by hardware address
	for addr, mac := range known {
		addrs[mac.String()] = append(addrs[mac.String()], addr)
	}
	for _, host := range veths {
		addr := addrOf(host.HardwareAddr)
		mac, wanted := insideMAC(addr), n.taskAddrs(addr)
		has := addrs[mac.String()]
		slices.SortFunc(has, netip.Addr.Compare)
		slices.SortFunc(wanted, netip.Addr.Compare)
		readdressed := !slices.Equal(has, wanted)
		if host.Alias == "" || w.node != nil && !readdressed && host.MasterIndex == index && host.Flags&net.FlagUp != 0 && local[entry{host.Index, mac.String()}] {
			continue
		}
		if readdressed {
			err := w.readdress(n, host.Alias, addr)
			if errors.Is(err, unix.ENETDOWN) {
				continue // the task's end is down after an interrupted Attach, and the next call repairs it
			}
			if err != nil && !notFound(err) {
				return fmt.Errorf("change the addresses of task %s: %w", host.Alias, err)
			}
			for _, old := range has {
				if !slices.Contains(wanted, old) {
					if err := w.removeNeighbour(index, old, mac); err != nil {
						return err
					}
				}
			}
		}
		if err := w.connectToBridge(n, host, index, addr); err != nil && !notFound(err) {
			return fmt.Errorf("connect network link %s of task %s to the bridge: %w", host.Name, host.Alias, err)
		}
	}
	return nil
}

// setTaskMTU sets the MTU of both ends of a task's veth pair, and of the task's routes through its node.
// Open connections continue, because TCP reads the route's MTU for each packet. It does not add routes,
// because the task may have replaced them, as VPN clients do.
func (w *Links) setTaskMTU(host *netlink.LinkAttrs, n Node) error {
	if host.Alias == "" || host.MTU == n.linkMTU() && w.node != nil && w.node.MTU == n.MTU {
		return nil
	}
	ns, there, err := w.openNamespace(host.Alias)
	if err != nil {
		return err
	}
	defer ns.Close()
	defer there.Close()
	peer, err := there.LinkByName(inside)
	if err != nil {
		return err
	}
	if err := there.LinkSetMTU(peer, n.linkMTU()); err != nil {
		return fmt.Errorf("set the MTU of the link %s: %w", inside, err)
	}
	for _, f := range n.families() {
		routes, err := retryDump(func() ([]netlink.Route, error) { return there.RouteList(peer, f.number) })
		if err != nil {
			return fmt.Errorf("list the task's routes: %w", err)
		}
		for _, wanted := range gatewayRoutes(peer.Attrs().Index, f, n) {
			outdated := slices.ContainsFunc(routes, func(r netlink.Route) bool {
				return prefix(r.Dst) == prefix(wanted.Dst) && r.Gw.Equal(wanted.Gw) && r.Priority == wanted.Priority && r.MTU != n.MTU
			})
			if !outdated {
				continue
			}
			if err := there.RouteReplace(&wanted); err != nil {
				return fmt.Errorf("set the MTU of the task's route to %s: %w", wanted.Dst, err)
			}
		}
	}
	return w.kernel.LinkSetMTU(&netlink.Veth{LinkAttrs: *host}, n.linkMTU())
}

// openNamespace opens the network namespace of an attached task, and a netlink socket in it. The caller
// must close both.
func (w *Links) openNamespace(task string) (netns.NsHandle, *netlink.Handle, error) {
	ns, err := netns.GetFromPath(w.namespacePath(task))
	if err != nil {
		return ns, nil, fmt.Errorf("open the task's network namespace: %w", err)
	}
	there, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		ns.Close()
		return ns, nil, fmt.Errorf("open a netlink socket in the task's network namespace: %w", err)
	}
	return ns, there, nil
}

// veths returns the machine's ends of the veth pairs of all tasks. This includes pairs that an
// interrupted call of Attach has left.
func (w *Links) veths() ([]*netlink.LinkAttrs, error) {
	links, err := retryDump(w.kernel.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list the machine's network links: %w", err)
	}
	var found []*netlink.LinkAttrs
	for _, l := range links {
		a := l.Attrs()
		if l.Type() == "veth" && strings.HasPrefix(a.Name, vethPrefix) && addrOf(a.HardwareAddr).IsValid() {
			found = append(found, a)
		}
	}
	return found, nil
}

// Attached returns all tasks that have a link or a network namespace, with their addresses. If a
// task has no link, its address is invalid. The caller must call Detach for the tasks that are no
// longer needed.
func (w *Links) Attached(ctx context.Context) (map[string]netip.Addr, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return w.attached()
}

func (w *Links) attached() (map[string]netip.Addr, error) {
	veths, err := w.veths()
	if err != nil {
		return nil, err
	}
	found := map[string]netip.Addr{}
	for _, v := range veths {
		if checkTask(v.Alias) == nil && vethName(v.Alias) == v.Name {
			found[v.Alias] = addrOf(v.HardwareAddr)
		}
	}
	mounted, err := os.ReadDir(w.NamespaceDir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("list the network namespaces: %w", err)
	}
	for _, m := range mounted {
		if _, has := found[m.Name()]; !has && checkTask(m.Name()) == nil {
			found[m.Name()] = netip.Addr{}
		}
	}
	return found, nil
}

// Detach removes the link and the network namespace of a task, if they exist. Processes that still
// run in the namespace stay there, but have no network.
func (w *Links) Detach(ctx context.Context, task string) error {
	if err := checkTask(task); err != nil {
		return err
	}
	defer w.tasks.lock(task)()
	w.mu.RLock()
	defer w.mu.RUnlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := w.detach(task); err != nil {
		return fmt.Errorf("detach task %s: %w", task, err)
	}
	return nil
}

func (w *Links) detach(task string) error {
	// The link is removed before the namespace. So if the agent is killed in between, Attached
	// still finds the task by its namespace.
	found, err := w.kernel.LinkByName(vethName(task))
	if err != nil && !notFound(err) {
		return fmt.Errorf("find network link %s: %w", vethName(task), err)
	}
	if err == nil && found.Type() == "veth" && (found.Attrs().Alias == task || found.Attrs().Alias == "") {
		if err := w.removeVeth(found); err != nil {
			return fmt.Errorf("remove network link %s: %w", found.Attrs().Name, err)
		}
	}
	path := w.namespacePath(task)
	// Several namespaces may be mounted at this path, one on top of the other. The loop unmounts all
	// of them, and ends with EINVAL when none is left.
	for {
		err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
			break
		}
		if err != nil {
			return fmt.Errorf("unmount network namespace %s: %w", path, err)
		}
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove the network namespace: %w", err)
	}
	return nil
}

// removeVeth deletes a veth pair and the neighbour entries of its task.
func (w *Links) removeVeth(veth netlink.Link) error {
	addr := addrOf(veth.Attrs().HardwareAddr)
	if bridge, err := w.kernel.LinkByName(w.Bridge); err == nil && addr.IsValid() {
		addrs := []netip.Addr{addr}
		if w.node != nil {
			addrs = w.node.taskAddrs(addr)
		}
		for _, a := range addrs {
			if err := w.removeNeighbour(bridge.Attrs().Index, a, insideMAC(addr)); err != nil {
				return err
			}
		}
	}
	if err := w.remove(veth); err != nil {
		return fmt.Errorf("delete the link: %w", err)
	}
	return nil
}
