package clusterops

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"math/bits"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// hostRoutes is the folder in which Linux lists the routes of its main tables: the IPv4 routes in the
// file route, and the IPv6 routes in the file ipv6_route.
const hostRoutes = "/proc/net"

// checkRoutes refuses ranges that this machine already has routes to.
func checkRoutes(spec *warrenv1.ClusterNetwork, dir string) error {
	var routes []route
	for _, f := range []struct {
		name string
		read func(string) []route
	}{{"route", readRoutes}, {"ipv6_route", readIPv6Routes}} {
		table, err := os.ReadFile(filepath.Join(dir, f.name))
		if errors.Is(err, fs.ErrNotExist) {
			continue // a machine without IPv4, or without IPv6, has no conflicting routes
		}
		if err != nil {
			return fmt.Errorf("check the cluster's address ranges against this machine's routes: %w", err)
		}
		routes = append(routes, f.read(string(table))...)
	}
	var broken []reason.Problem
	for _, r := range routes {
		for _, c := range []struct{ name, flag, text string }{
			{"node_range", "--node-range", spec.GetNodeRange()},
			{"vip_range", "--vip-range", spec.GetVipRange()},
			{"ipv6_range", "--ipv6-range", spec.GetIpv6Range()},
		} {
			if c.text == "" {
				continue
			}
			// A route that refuses packets conflicts only if it covers just a part of the checked
			// range. A route for a larger range does not conflict, because more specific routes
			// take precedence over it. A route for exactly the checked range does not conflict
			// either: Warren itself adds such a route on nodes.
			if p := netip.MustParsePrefix(c.text); p.Overlaps(r.to) && (!r.nowhere || r.to.Bits() > p.Bits()) {
				broken = append(broken, clusterspec.InNetwork(c.name, fmt.Sprintf("%s conflicts with this machine's route to %s%s: choose another range with %s",
					p, r.to, r.by, c.flag)))
			}
		}
	}
	if len(broken) > 0 {
		return refusal.Invalid(broken...)
	}
	return nil
}

// route is a route of this machine.
type route struct {
	to      netip.Prefix
	by      string // as text, starting with a space or a comma
	nowhere bool   // packets are refused or dropped
}

// These values mark routes that refuse or drop packets. A route that refuses packets has the flag
// reject. A route that drops packets (blackhole) has noLink in place of a network interface.
const (
	reject = 0x200
	noLink = "*"
)

// readRoutes parses the kernel's routing table. It skips default routes, because more specific
// routes take precedence over them. It also skips routes to one half of all addresses, which VPNs
// use in place of a default route.
func readRoutes(table string) []route {
	var routes []route
	for line := range strings.Lines(table) {
		// The columns are: Iface Destination Gateway Flags RefCnt Use Metric Mask …
		f := strings.Fields(line)
		if len(f) < 8 {
			continue
		}
		to, ok1 := kernelAddr(f[1])
		via, ok2 := kernelAddr(f[2])
		mask, ok3 := kernelAddr(f[7])
		flags, err := strconv.ParseUint(f[3], 16, 32)
		if !ok1 || !ok2 || !ok3 || err != nil {
			continue // skips the heading too
		}
		length := bits.LeadingZeros32(^binary.BigEndian.Uint32(mask.AsSlice()))
		if length <= 1 {
			continue
		}
		r := route{to: netip.PrefixFrom(to, length), by: " on " + f[0], nowhere: flags&reject != 0 || f[0] == noLink}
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

// kernelAddr parses an address in the kernel's routing table: a number in the byte order of the
// machine.
func kernelAddr(text string) (netip.Addr, bool) {
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != 4 {
		return netip.Addr{}, false
	}
	var addr [4]byte
	binary.NativeEndian.PutUint32(addr[:], binary.BigEndian.Uint32(b))
	return netip.AddrFrom4(addr), true
}
