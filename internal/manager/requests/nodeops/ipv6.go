package nodeops

import (
	"fmt"
	"net/netip"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkIPv6Range checks the range of public IPv6 addresses in the new spec of a node, and writes the
// range in its shortest form. The value none removes the range.
func checkIPv6Range(s state.Snapshot, node *warrenv1.Node, spec *warrenv1.NodeSpec) error {
	if spec.GetIpv6Range() == "none" {
		spec.Ipv6Range = ""
	}
	if spec.GetIpv6Range() == "" || spec.GetIpv6Range() == node.GetSpec().GetIpv6Range() {
		return nil
	}
	if s.Cluster().GetSpec().GetNetwork().GetIpv6Range() == "" {
		return refusal.NotPossible("the tasks of this cluster have no IPv6 addresses: run `warrenctl cluster update --ipv6-range auto` first")
	}
	layout, err := clusterspec.LayoutOf(s.Cluster())
	if err != nil {
		return err
	}
	refuse := func(format string, args ...any) error {
		return refusal.Invalid(reason.NewProblem("ipv6_range", fmt.Sprintf(format, args...), "spec", "ipv6_range"))
	}
	r, why := parsePublicRange(spec.GetIpv6Range(), 128-(32-layout.NodeBits))
	if why != "" {
		return refuse("%s", why)
	}
	for other := range s.Nodes() {
		taken, err := netip.ParsePrefix(other.GetSpec().GetIpv6Range())
		if err == nil && other.GetMeta().GetId() != node.GetMeta().GetId() && taken.Overlaps(r) {
			return refuse("%s overlaps %s, the range of %s: each node needs its own range", r, taken, requests.NodeName(other))
		}
	}
	spec.Ipv6Range = r.String()
	return nil
}

// parsePublicRange parses a range of public IPv6 addresses whose prefix length is at most `longest`.
// If the range cannot be used, parsePublicRange returns why.
func parsePublicRange(text string, longest int) (r netip.Prefix, why string) {
	const example = "write the range that your provider routes to this node, such as 2001:db8:0:7::/64"
	r, err := netip.ParsePrefix(text)
	switch {
	case err != nil || !r.Addr().Is6() || r.Addr().Is4In6():
		return r, fmt.Sprintf("%q is not a range of IPv6 addresses: %s", text, example)
	case r != r.Masked():
		return r, fmt.Sprintf("%s has address bits after its prefix: write %s", text, r.Masked())
	case !publicAddresses.Contains(r.Addr()) || r.Bits() < publicAddresses.Bits():
		return r, fmt.Sprintf("%s does not contain public addresses: %s", text, example)
	case r.Bits() > longest:
		return r, fmt.Sprintf("%s has too few addresses for the tasks of a node: its prefix length can be at most %d", text, longest)
	}
	return r, ""
}

// publicAddresses are the IPv6 addresses that the internet uses (RFC 4291, section 2.4, and the IANA
// registry of IPv6 addresses).
var publicAddresses = netip.MustParsePrefix("2000::/3")
