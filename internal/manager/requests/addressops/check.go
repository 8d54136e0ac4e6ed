package addressops

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/floating"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxAddresses is the same limit as that of NodeFacts.floating_addresses.
const maxAddresses = 64

// maxSubnetsText limits the list of subnets in an error, in bytes.
const maxSubnetsText = 200

// newAddress returns the object for a spec, or the reason why the cluster cannot have this address.
func newAddress(s state.Snapshot, spec *warrenv1.FloatingAddressSpec) (*warrenv1.FloatingAddress, error) {
	addr, err := parse(spec.GetAddress())
	if err != nil {
		return nil, err
	}
	id := addr.String()
	switch {
	case s.Address(id) != nil:
		return nil, refusal.Errorf(refusal.Exists, "address %s already exists: change its constraints with `warrenctl address update`", id)
	case s.AddressCount() >= maxAddresses:
		return nil, refusal.Errorf(refusal.Full, "a cluster can have at most %d floating addresses: remove one with `warrenctl address rm`", maxAddresses)
	}
	if use := otherUse(s, addr); use != "" {
		return nil, refusal.NotPossible("%s is %s: choose an address that no machine has", id, use)
	}
	if err := checkPort(s); err != nil {
		return nil, err
	}
	if err := checkCandidates(s, addr, spec.GetConstraints()); err != nil {
		return nil, err
	}
	return &warrenv1.FloatingAddress{
		Meta: &warrenv1.Meta{Id: id}, Spec: &warrenv1.FloatingAddressSpec{Address: id, Constraints: spec.GetConstraints()},
	}, nil
}

// parse returns the address in the text of a spec.
func parse(text string) (netip.Addr, error) {
	addr, err := netip.ParseAddr(text)
	prefix, noPrefix := netip.ParsePrefix(text)
	var problem string
	switch {
	case noPrefix == nil:
		problem = fmt.Sprintf("%s has a prefix length: write only %s, because the nodes know the subnet", text, prefix.Addr())
	case err != nil:
		problem = fmt.Sprintf("%q is not an IP address: write one such as 192.0.2.10 or 2001:db8::10", text)
	case !addr.IsGlobalUnicast() || addr.Zone() != "" || isReserved(addr.Unmap()):
		problem = text + " cannot be the address of a server: choose a free address in the subnet of the nodes"
	default:
		return addr.Unmap(), nil
	}
	return addr, refusal.Invalid(reason.NewProblem("address", problem, "spec", "address"))
}

// isReserved reports whether an address is in a special range of RFC 6890. Nodes use 192.0.0.8 themselves.
func isReserved(addr netip.Addr) bool {
	return slices.ContainsFunc([]string{"0.0.0.0/8", "192.0.0.0/24", "240.0.0.0/4"}, func(reserved string) bool {
		return netip.MustParsePrefix(reserved).Contains(addr)
	})
}

// otherUse says what an address is used for, as far as the state shows it. It returns "" for a free address.
func otherUse(s state.Snapshot, addr netip.Addr) string {
	network := s.Cluster().GetSpec().GetNetwork()
	for _, text := range []string{network.GetNodeRange(), network.GetVipRange(), network.GetIpv6Range()} {
		if p, err := netip.ParsePrefix(text); err == nil && p.Contains(addr) {
			return "in the overlay's range " + text
		}
	}
	for m := range s.Members() {
		if at, err := netip.ParseAddrPort(m.GetAddr()); err == nil && at.Addr() == addr {
			return "the address of manager " + m.GetHostname()
		}
	}
	for n := range s.Nodes() {
		if slices.Contains(n.GetFacts().GetAddresses(), addr.String()) {
			return "an address of " + requests.NodeName(n)
		}
		if at, err := netip.ParseAddrPort(netconfig.WireGuardEndpoint(n)); err == nil && at.Addr().Unmap() == addr {
			return "the WireGuard endpoint of " + requests.NodeName(n)
		}
		// Subnets with two addresses have neither a network address nor a broadcast address (RFC 3021).
		if p, err := netip.ParsePrefix(floating.Subnet(n, addr).GetPrefix()); err == nil && p.Bits() < addr.BitLen()-1 {
			switch p = p.Masked(); {
			case addr == p.Addr():
				return "the address of the network " + p.String()
			case addr.Is4() && !p.Contains(addr.Next()):
				return "the broadcast address of " + p.String()
			}
		}
	}
	return ""
}

// checkPort returns an error if a service publishes the port of the candidates. This is allowed only in
// clusters without floating addresses.
func checkPort(s state.Snapshot) error {
	for service := range s.Services() {
		for _, p := range specs.Publications(service.GetSpec()) {
			if p.GetPublished() == floating.Port {
				return refusal.NotPossible("floating addresses need port %d, which service %s publishes: publish another port there",
					floating.Port, service.GetSpec().GetName())
			}
		}
	}
	return nil
}

// checkCandidates returns an error if the constraints are invalid, or if no node could hold the address.
func checkCandidates(s state.Snapshot, addr netip.Addr, constraints []string) error {
	rules, err := placement.Compile(&warrenv1.Placement{Constraints: constraints})
	if err != nil {
		return refusal.Invalid(reason.NewProblem("constraints", err.Error(), "spec", "constraints"))
	}
	var supported bool
	var excluded *warrenv1.Node
	subnets := map[string]bool{}
	for n := range s.Nodes() {
		supported = supported || floating.Supported(n)
		if floating.CanHold(n, addr) {
			if rules.Admits(n) {
				return nil
			}
			excluded = n
		}
		for _, subnet := range n.GetFacts().GetSubnets() {
			if p, err := netip.ParsePrefix(subnet.GetPrefix()); err == nil {
				subnets[p.Masked().String()] = true
			}
		}
	}
	switch {
	case s.NodeCount() == 0:
		return refusal.NotPossible("the cluster has no node that could hold %s: add one with `warrenctl machine add`", addr)
	case !supported:
		return refusal.NotPossible("the agents are too old for floating addresses: run `warrenctl cluster upgrade`")
	case excluded != nil:
		c := rules.Constraints()[rules.Violated(excluded)]
		return refusal.NotPossible("no node that could hold %s meets the constraint %s: change the constraint%s",
			addr, c, texts.WithPrefix(", or ", c.Remedy()))
	}
	known := texts.Shorten(strings.Join(slices.Sorted(maps.Keys(subnets)), ", "), maxSubnetsText)
	return refusal.NotPossible("no node has a subnet that contains %s: choose a free address in a subnet of the nodes%s; "+
		"or, if your provider routes the address, set address-hook in /etc/warren/agent.yaml on the nodes", addr, texts.WithPrefix(": ", known))
}
