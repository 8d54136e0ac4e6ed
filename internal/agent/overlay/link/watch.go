package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Constants from linux/netconf.h.
const (
	netconfLink = 1  // the attribute NETCONFA_IFINDEX
	allLinks    = -1 // the value of this attribute for the settings of all links
)

// linkState contains the properties of a link that Watch and WatchUplinks compare.
type linkState struct {
	index, mtu int
	mac        string
	up         bool
}

// Watch calls the function `changed` whenever the caller should call Up: once at the start, and
// after each change of the node's links, their addresses, Warren's routes and routing rules, or IP
// forwarding. Some of these calls are unnecessary, for example after changes by Up itself. If
// something changes during a call, another call follows. Watch returns nil when ctx ends.
func (w *Links) Watch(ctx context.Context, changed func()) error {
	seen := map[string]linkState{}
	relevant := func(header unix.NlMsghdr, data []byte) bool { return w.affectsUp(seen, header, data) }
	start := func() {
		for _, name := range []string{w.Bridge, w.Device, w.Clients} {
			if l, err := w.kernel.LinkByName(name); err == nil {
				seen[name] = stateOfOwn(l.Attrs())
			}
		}
		changed()
	}
	groups := []uint{
		unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV4_NETCONF,
		unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_RULE, unix.RTNLGRP_IPV6_NETCONF,
	}
	if err := w.watch(ctx, groups, start, relevant, changed); err != nil {
		return fmt.Errorf("watch the machine's network links: %w", err)
	}
	return nil
}

// WatchUplinks calls the function `changed` whenever the results of Uplink may be different: once
// at the start, and after each change of links, routes or routing rules of the machine. It ignores
// Warren's own links and routes. Of other links, it ignores all changes except for the MTU and the
// state up or down. WatchUplinks returns nil when ctx ends.
func (w *Links) WatchUplinks(ctx context.Context, changed func()) error {
	seen := map[int]linkState{}
	groups := []uint{
		unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV6_RULE,
	}
	start := func() {
		if links, err := retryDump(w.kernel.LinkList); err == nil {
			for _, l := range links {
				if !w.isOwn(l.Attrs()) {
					seen[l.Attrs().Index] = stateOfUplink(l.Attrs())
				}
			}
		}
		changed()
	}
	relevant := func(header unix.NlMsghdr, data []byte) bool { return w.affectsUplinks(seen, header, data) }
	if err := w.watch(ctx, groups, start, relevant, changed); err != nil {
		return fmt.Errorf("watch the machine's uplinks: %w", err)
	}
	return nil
}

// watch subscribes to groups of the kernel's netlink messages, and then calls `start`. After that,
// it calls `changed` whenever it receives messages for which `relevant` returns true, or when
// messages were lost.
func (w *Links) watch(ctx context.Context, groups []uint, start func(), relevant func(unix.NlMsghdr, []byte) bool, changed func()) error {
	notices, err := nl.SubscribeAt(w.host, netns.None(), unix.NETLINK_ROUTE, groups...)
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, notices.Close)
	defer func() {
		if stop() {
			notices.Close()
		}
	}()
	start()
	for {
		messages, _, err := notices.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS): // the socket's buffer was full: messages were lost
			changed()
			continue
		case err != nil:
			return err
		}
		some := false
		for _, m := range messages {
			some = relevant(unix.NlMsghdr(m.Header), m.Data) || some
		}
		if some {
			changed()
		}
	}
}

// affectsUplinks reports whether a netlink message shows a change that can affect the result of
// Uplink. It also checks messages about links: when a link goes down, the kernel deletes the link's
// IPv4 routes, but sends no messages about these routes.
func (w *Links) affectsUplinks(seen map[int]linkState, header unix.NlMsghdr, data []byte) bool {
	switch header.Type {
	case unix.RTM_NEWLINK:
		if nl.DeserializeIfInfomsg(data).Family != unix.AF_UNSPEC {
			return false
		}
		l, err := netlink.LinkDeserialize(&header, data)
		if err != nil {
			return true
		}
		attrs := l.Attrs()
		if w.isOwn(attrs) {
			return false
		}
		before, now := seen[attrs.Index], stateOfUplink(attrs)
		seen[attrs.Index] = now
		return before != now
	case unix.RTM_DELLINK:
		index := int(nl.DeserializeIfInfomsg(data).Index)
		_, known := seen[index]
		delete(seen, index)
		return known
	case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
		r := nl.DeserializeRtMsg(data)
		return r.Protocol != uint8(routeProtocol) && (r.Type == unix.RTN_UNICAST || r.Type == unix.RTN_UNREACHABLE) && r.Flags&unix.RTM_F_CLONED == 0
	case unix.RTM_NEWRULE, unix.RTM_DELRULE:
		return !isOwnRule(data)
	}
	return false
}

// isOwnRule reports whether a netlink message is about one of Warren's routing rules. The header of
// such a message, struct fib_rule_hdr, has the same size as that of a route.
func isOwnRule(data []byte) bool {
	attributes, err := nl.ParseRouteAttr(data[min(unix.SizeofRtMsg, len(data)):])
	return err == nil && slices.ContainsFunc(attributes, func(a syscall.NetlinkRouteAttr) bool {
		return a.Attr.Type == unix.FRA_PROTOCOL && len(a.Value) == 1 && a.Value[0] == uint8(routeProtocol)
	})
}

// isOwn reports whether a link was created by Warren.
func (w *Links) isOwn(a *netlink.LinkAttrs) bool {
	return a.Name == w.Bridge || a.Name == w.Device || strings.HasPrefix(a.Name, vethPrefix) && addrOf(a.HardwareAddr).IsValid()
}

// stateOfUplink returns the properties of a link that can affect the result of Uplink.
func stateOfUplink(a *netlink.LinkAttrs) linkState {
	return linkState{index: a.Index, mtu: a.MTU, up: a.Flags&net.FlagUp != 0}
}

// affectsUp reports whether a netlink message shows a change after which Up must be called.
func (w *Links) affectsUp(seen map[string]linkState, header unix.NlMsghdr, data []byte) bool {
	ours := func(index int) bool { return seen[w.Bridge].index == index || seen[w.Device].index == index }
	switch header.Type {
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		if nl.DeserializeIfInfomsg(data).Family != unix.AF_UNSPEC {
			return false // the message is about a port of the bridge
		}
		l, err := netlink.LinkDeserialize(&header, data)
		if err != nil {
			return true
		}
		attrs := l.Attrs()
		if header.Type == unix.RTM_NEWLINK && (attrs.Name == w.Bridge || attrs.Name == w.Device || attrs.Name == w.Clients) {
			before, now := seen[attrs.Name], stateOfOwn(attrs)
			seen[attrs.Name] = now
			return before != now
		}
		// The link was deleted, or it was renamed and is no longer one of Warren's links.
		for name, s := range seen {
			if s.index == attrs.Index {
				delete(seen, name)
				return true
			}
		}
	case unix.RTM_DELADDR, unix.RTM_NEWADDR:
		return ours(int(nl.DeserializeIfAddrmsg(data).Index))
	case unix.RTM_DELROUTE:
		return nl.DeserializeRtMsg(data).Protocol == uint8(routeProtocol)
	case unix.RTM_DELRULE:
		// When systemd-networkd starts or configures a link, it deletes the rules of other programs
		// (ManageForeignRoutingPolicyRules in networkd.conf(5)).
		return isOwnRule(data)
	case unix.RTM_NEWNETCONF:
		index, ok := netconfIndex(data)
		return ok && (index == allLinks || ours(index))
	}
	return false
}

func stateOfOwn(a *netlink.LinkAttrs) linkState {
	return linkState{index: a.Index, mtu: a.MTU, mac: a.HardwareAddr.String(), up: a.Flags&net.FlagUp != 0}
}

// netconfIndex returns the index of the link whose settings have changed according to a message.
func netconfIndex(data []byte) (int, bool) {
	const header = 4 // the family, padded
	if len(data) < header {
		return 0, false
	}
	attributes, err := nl.ParseRouteAttr(data[header:])
	if err != nil {
		return 0, false
	}
	for _, a := range attributes {
		if a.Attr.Type == netconfLink && len(a.Value) == 4 {
			return int(int32(nl.NativeEndian().Uint32(a.Value))), true
		}
	}
	return 0, false
}
