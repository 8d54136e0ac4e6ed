package clusterspec

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"net/netip"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/model/dualstack"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Defaults of the overlay's addresses. They are stored in the cluster's spec, like its other
// defaults.
const (
	defaultNodeRange  = "10.208.0.0/12"
	defaultNodePrefix = 24
	defaultVIPRange   = "10.224.0.0/16"
	defaultKeyLife    = 30 * 24 * time.Hour
)

// DefaultWireGuardPort is the default port for the packets of the overlay.
const DefaultWireGuardPort = 7421

const (
	// longestNodePrefix is the maximum prefix length of a node's subnet. A subnet with this length
	// has addresses for five tasks.
	longestNodePrefix = 29
	// nodeBits is the minimum number of address bits that distinguish the subnets of nodes. With 4
	// bits, the range has room for at least 16 nodes.
	nodeBits = 4
	// longestVIPRange is the maximum prefix length of the range for services. A range with this
	// length has addresses for 254 services.
	longestVIPRange = 24
)

// unusable lists the address ranges that the overlay cannot use, because they have a special
// meaning.
var unusable = []struct {
	prefix netip.Prefix
	what   string
}{
	{netip.MustParsePrefix("0.0.0.0/8"), "this network"},
	{netip.MustParsePrefix("127.0.0.0/8"), "loopback"},
	{netip.MustParsePrefix("169.254.0.0/16"), "link-local addresses"},
	{netip.MustParsePrefix("224.0.0.0/4"), "multicast"},
	{netip.MustParsePrefix("240.0.0.0/4"), "reserved addresses"},
}

// ResolveNetwork returns a copy of spec, which may be nil, with the defaults in its unset fields. It
// does not set the IPv6 range, which only new clusters get by default.
func ResolveNetwork(spec *warrenv1.ClusterNetwork) *warrenv1.ClusterNetwork {
	resolved := &warrenv1.ClusterNetwork{}
	proto.Merge(resolved, spec)
	resolved.NodeRange = cmp.Or(resolved.GetNodeRange(), defaultNodeRange)
	resolved.NodePrefix = cmp.Or(resolved.GetNodePrefix(), defaultNodePrefix)
	resolved.VipRange = cmp.Or(resolved.GetVipRange(), defaultVIPRange)
	resolved.WireguardPort = cmp.Or(resolved.GetWireguardPort(), DefaultWireGuardPort)
	resolved.KeyLife = cmp.Or(resolved.GetKeyLife(), durationpb.New(defaultKeyLife))
	return resolved
}

// checkNetwork checks the address ranges in the settings of the overlay. All defaults must already
// be set.
func checkNetwork(spec *warrenv1.ClusterNetwork) []reason.Problem {
	nodes, broken := checkRange("node_range", spec.GetNodeRange(), "node-range", longestNodePrefix-nodeBits)
	vips, more := checkRange("vip_range", spec.GetVipRange(), "vip-range", longestVIPRange)
	broken = append(broken, more...)
	if _, err := dualstack.ParseRange(spec.GetIpv6Range()); err != nil {
		broken = append(broken, InNetwork("ipv6_range", err.Error()))
	}
	if len(broken) > 0 {
		return broken
	}
	if nodes.Overlaps(vips) {
		return append(broken, InNetwork("vip_range", fmt.Sprintf("%s overlaps the range of nodes, %s: choose another range with --vip-range, such as %s",
			vips, nodes, freeRange(nodes, longestVIPRange-8))))
	}
	if least, prefix := uint32(nodes.Bits()+nodeBits), spec.GetNodePrefix(); prefix < least || prefix > longestNodePrefix {
		can := fmt.Sprintf("must be from %d, which is enough for 16 nodes, to %d", least, longestNodePrefix)
		if least == longestNodePrefix {
			can = fmt.Sprintf("must be %d, which is enough for 16 nodes", least)
		}
		broken = append(broken, InNetwork("node_prefix", fmt.Sprintf("is %d, but in the range %s it %s: change --node-prefix, or choose a larger --node-range",
			prefix, nodes, can)))
	}
	return broken
}

// freeRange returns a private address range with this prefix length that does not overlap the range
// `taken`. It prefers ranges that Docker does not use for its networks.
func freeRange(taken netip.Prefix, length int) netip.Prefix {
	for _, addr := range []string{"10.224.0.0", "10.80.0.0", "172.28.0.0"} {
		if p := netip.PrefixFrom(netip.MustParseAddr(addr), length); !p.Overlaps(taken) {
			return p
		}
	}
	return netip.PrefixFrom(netip.MustParseAddr("192.168.0.0"), length)
}

// checkRange parses a range of IPv4 addresses. It refuses a range whose prefix length is higher
// than `longest`.
func checkRange(name, text, flag string, longest int) (netip.Prefix, []reason.Problem) {
	refuse := func(format string, args ...any) (netip.Prefix, []reason.Problem) {
		return netip.Prefix{}, []reason.Problem{InNetwork(name, fmt.Sprintf(format, args...))}
	}
	p, err := netip.ParsePrefix(text)
	switch {
	case err != nil:
		return refuse("%q is not an address range: write ADDRESS/LENGTH, such as %s", text, defaultNodeRange)
	case !p.Addr().Is4():
		return refuse("%s is not IPv4: choose a range such as %s; --ipv6-range sets the IPv6 addresses", text, defaultNodeRange)
	case p != p.Masked():
		return refuse("%s has address bits after its prefix: write %s", text, p.Masked())
	case p.Bits() > longest:
		return refuse("%s is too small: its prefix length can be at most /%d; choose a larger range with --%s", text, longest, flag)
	}
	for _, u := range unusable {
		if p.Overlaps(u.prefix) {
			return refuse("%s overlaps %s (%s), which has a special meaning: choose another range with --%s", text, u.prefix, u.what, flag)
		}
	}
	return p, nil
}

// KeepNetwork returns the overlay's settings after an update. Settings that the update does not
// contain keep their current value. The address ranges cannot change, because their addresses are
// in use. But a cluster without an IPv6 range can get one: `random` is the range for the value auto.
func KeepNetwork(before, asked *warrenv1.ClusterNetwork, random string) (*warrenv1.ClusterNetwork, []reason.Problem) {
	before = ResolveNetwork(before)
	after := proto.CloneOf(before)
	proto.Merge(after, asked)
	after.Ipv6Range = before.GetIpv6Range()
	if asked := asked.GetIpv6Range(); asked != "" && (asked != autoRange || before.GetIpv6Range() == "") {
		after.Ipv6Range = chooseIPv6Range(asked, random)
	}
	// Copy the duration as a whole. proto.Merge copies single fields, and could combine the seconds
	// of the new value with the nanoseconds of the old value.
	if asked.GetKeyLife() != nil {
		after.KeyLife = asked.GetKeyLife()
	}
	var broken []reason.Problem
	for _, c := range []struct {
		name       string
		was, asked any
		changed    bool
	}{
		{"node_range", before.GetNodeRange(), after.GetNodeRange(), before.GetNodeRange() != after.GetNodeRange()},
		{"node_prefix", before.GetNodePrefix(), after.GetNodePrefix(), before.GetNodePrefix() != after.GetNodePrefix()},
		{"vip_range", before.GetVipRange(), after.GetVipRange(), before.GetVipRange() != after.GetVipRange()},
		{"ipv6_range", before.GetIpv6Range(), cmp.Or(after.GetIpv6Range(), noRange), before.GetIpv6Range() != "" && before.GetIpv6Range() != after.GetIpv6Range()},
	} {
		if c.changed {
			broken = append(broken, InNetwork(c.name, fmt.Sprintf("is %v and cannot be changed to %v, because its addresses are in use: only a new cluster can use another value", c.was, c.asked)))
		}
	}
	return after, broken
}

// InNetwork returns a problem with a field of the overlay's settings.
func InNetwork(name, message string) reason.Problem {
	return reason.NewProblem("network."+name, message, "spec", "network", name)
}

// These values of ClusterNetwork.ipv6_range exist only in requests.
const (
	autoRange = "auto" // a random range
	noRange   = "none"
)

// RandomIPv6Range returns a range of unique local addresses: fd00::/8, 40 random bits, which make
// the range different from those of other networks (RFC 4193), and zeros.
func RandomIPv6Range() string {
	addr := [16]byte{0xfd}
	rand.Read(addr[1:6]) // never fails: crypto/rand ends the program instead
	return netip.PrefixFrom(netip.AddrFrom16(addr), dualstack.Bits).String()
}

// chooseIPv6Range returns the IPv6 range that a request wants: `random` for auto, and "" for none. It
// returns other ranges in their shortest form, and invalid texts as they are.
func chooseIPv6Range(asked, random string) string {
	switch asked {
	case autoRange:
		return random
	case noRange:
		return ""
	}
	if r, err := netip.ParsePrefix(asked); err == nil {
		return r.String()
	}
	return asked
}
