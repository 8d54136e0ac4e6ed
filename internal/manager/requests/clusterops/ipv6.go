package clusterops

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkIPv6Ready returns an error if the overlay cannot use IPv6 yet, or if an operator restricts
// connections only over IPv4. Nodes that report a failure do not matter: their tasks
// keep using IPv4.
func checkIPv6Ready(s state.Snapshot) error {
	var old, open []string
	for n := range s.Nodes() {
		name := cmp.Or(n.GetFacts().GetHostname(), n.GetMeta().GetId())
		switch o := n.GetStatus().GetOverlay(); {
		case o.GetIpv6() == warrenv1.OverlayIpv6_OVERLAY_IPV6_UNSPECIFIED:
			old = append(old, name)
		case o.GetIpv6Unrestricted():
			open = append(open, name)
		}
	}
	var why []string
	if len(old) > 0 {
		why = append(why, fmt.Sprintf("the agents of some nodes are too old for IPv6: upgrade Warren on %s, or remove these nodes with `warrenctl node rm`", nodeNames(old)))
	}
	if len(open) > 0 {
		why = append(why, fmt.Sprintf("rules in the chain WARREN-USER apply only to IPv4: "+
			"write the same rules with `ip6tables` on %s (first create the chain with `ip6tables -N WARREN-USER` if it is missing)", nodeNames(open)))
	}
	if len(why) > 0 {
		return refusal.Errorf(refusal.NotPossibleNow, "the cluster cannot use IPv6 yet: %s", strings.Join(why, "; "))
	}
	return nil
}

// maxNodeNames limits how many nodes an error names.
const maxNodeNames = 10

// nodeNames returns the names of nodes for a message.
func nodeNames(names []string) string {
	slices.Sort(names)
	if more := len(names) - maxNodeNames; more > 0 {
		return strings.Join(names[:maxNodeNames], ", ") + " and " + strconv.Itoa(more) + " more"
	}
	return strings.Join(names, ", ")
}

// siteBits is the prefix length of the ranges that organizations choose for their sites (RFC 4193).
const siteBits = 48

// readIPv6Routes parses the kernel's IPv6 routing table. It skips routes to more than one site,
// because they do not show that anybody uses an address in a certain range. These are default routes,
// and the routes to fd00::/8 of some VPNs.
func readIPv6Routes(table string) []route {
	var routes []route
	for line := range strings.Lines(table) {
		// The columns are: destination, its prefix length, source, its prefix length, gateway, metric,
		// references, uses, flags, interface. All numbers are hexadecimal.
		f := strings.Fields(line)
		if len(f) < 10 {
			continue
		}
		to, ok1 := kernelIPv6Addr(f[0])
		via, ok2 := kernelIPv6Addr(f[4])
		length, err1 := strconv.ParseUint(f[1], 16, 8)
		flags, err2 := strconv.ParseUint(f[8], 16, 32)
		if !ok1 || !ok2 || err1 != nil || err2 != nil || length < siteBits || length > 128 {
			continue
		}
		r := route{to: netip.PrefixFrom(to, int(length)), by: " on " + f[9], nowhere: flags&reject != 0}
		switch {
		case r.nowhere:
			r.by = ", which refuses packets"
		case !via.IsUnspecified():
			r.by = " via " + via.String() + r.by
		}
		routes = append(routes, r)
	}
	return routes
}

func kernelIPv6Addr(text string) (netip.Addr, bool) {
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != 16 {
		return netip.Addr{}, false
	}
	return netip.AddrFrom16([16]byte(b)), true
}
