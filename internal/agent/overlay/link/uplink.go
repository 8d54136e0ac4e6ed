package link

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The number of bytes that WireGuard adds to a packet (Donenfeld, "WireGuard: Next Generation
// Kernel Network Tunnel", 5.4.6): 16 for the header, 16 for authentication, 8 for UDP, and 20 for
// IPv4 or 40 for IPv6.
const (
	overheadIPv4 = 16 + 16 + 8 + 20
	overheadIPv6 = 16 + 16 + 8 + 40
)

// OverlayMTU returns the MTU for the routes of tasks. With this MTU, encrypted packets fit into the
// MTU of the uplink. ipv6 is true if a peer is reached over IPv6. The result is at least 1280, the
// minimum of IPv6, because much software relies on this minimum. If the uplink's MTU is too small
// for such packets, the result `fits` is false, and encrypted packets are fragmented.
func OverlayMTU(uplink int, ipv6 bool) (mtu int, fits bool) {
	overhead := overheadIPv4
	if ipv6 {
		overhead = overheadIPv6
	}
	mtu = min(uplink, maxMTU) - overhead
	return max(mtu, minMTU), mtu >= minMTU
}

// linkMTU returns the MTU of the bridge and of the links of tasks. Tasks send packets of at most n.MTU
// bytes, because their routes have this MTU. But they must receive every packet that a client on the
// internet can send: IPv6 forbids the node to fragment it, and an ICMP error may not reach the client.
func (n *Node) linkMTU() int {
	const ethernet = 1500
	return max(n.MTU, ethernet)
}

// Uplink returns the name of the link through which the machine reaches an address, and the MTU of
// the route. If the address belongs to the machine itself, Uplink returns the link that has the
// address. For the zero Addr and for loopback addresses it returns the link of the default route.
// If there are several default routes, it returns the link with the smallest MTU.
func (w *Links) Uplink(toward netip.Addr) (name string, mtu int, err error) {
	if toward = toward.Unmap(); !toward.IsValid() || toward.IsLoopback() {
		return w.defaultUplink()
	}
	routes, err := w.kernel.RouteGet(toward.AsSlice())
	if err != nil {
		return "", 0, fmt.Errorf("find the network link for packets to %s: %w", toward, err)
	}
	if len(routes) == 0 {
		return "", 0, fmt.Errorf("find the network link for packets to %s: there is no route", toward)
	}
	r := routes[0]
	l, err := w.kernel.LinkByIndex(r.LinkIndex)
	if err == nil && l.Attrs().Flags&net.FlagLoopback != 0 {
		l, err = w.linkOf(toward)
	}
	if err != nil {
		return "", 0, fmt.Errorf("find the network link for packets to %s: %w", toward, err)
	}
	if name := l.Attrs().Name; name == w.Device || name == w.Bridge {
		return "", 0, fmt.Errorf("find the network link for packets to %s: this address belongs to the overlay (link %s), not to a machine", toward, name)
	}
	return l.Attrs().Name, routeMTU(r, l), nil
}

// linkOf returns the link to which an address of this machine belongs.
func (w *Links) linkOf(addr netip.Addr) (netlink.Link, error) {
	addrs, err := retryDump(func() ([]netlink.Addr, error) { return w.kernel.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, err
	}
	for _, a := range addrs {
		if prefix(a.IPNet).Addr() == addr {
			return w.kernel.LinkByIndex(a.LinkIndex)
		}
	}
	return nil, errors.New("no network link has this address")
}

func (w *Links) defaultUplink() (name string, mtu int, err error) {
	routes, err := retryDump(func() ([]netlink.Route, error) { return w.kernel.RouteList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return "", 0, fmt.Errorf("find the default route: %w", err)
	}
	for _, r := range routes {
		if prefix(r.Dst).Bits() > 0 || r.Type != unix.RTN_UNICAST {
			continue
		}
		hops := []int{r.LinkIndex}
		for _, hop := range r.MultiPath {
			hops = append(hops, hop.LinkIndex)
		}
		for _, index := range hops {
			l, err := w.kernel.LinkByIndex(index)
			if err != nil || l.Attrs().Name == w.Device {
				continue // the route has no link, or the link was deleted
			}
			if here := routeMTU(r, l); name == "" || here < mtu {
				name, mtu = l.Attrs().Name, here
			}
		}
	}
	if name == "" {
		return "", 0, errors.New("this machine has no default route")
	}
	return name, mtu, nil
}

func routeMTU(r netlink.Route, l netlink.Link) int {
	if r.MTU > 0 {
		return min(r.MTU, l.Attrs().MTU)
	}
	return l.Attrs().MTU
}
