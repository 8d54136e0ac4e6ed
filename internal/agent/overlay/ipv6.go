package overlay

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/link"
	"github.com/cuemby/warren/internal/model/dualstack"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// noIPv6 says why a node without IPv6 in its kernel cannot use it.
const noIPv6 = "the machine's kernel has IPv6 disabled: remove ipv6.disable=1 from its command line, and reboot"

// onlyIPv4Rules says why a node refuses connections over IPv6.
const onlyIPv4Rules = "the chain WARREN-USER of iptables has rules, but that of ip6tables has none: write the same rules with ip6tables"

// planIPv6 adds the node's IPv6 ranges to a plan of its addresses, if the cluster has an IPv6 range and
// the kernel has IPv6. It omits the range of public addresses if tasks would get addresses that the
// machine or its network uses.
func (v *Overlay) planIPv6(n *link.Node, c *warrenv1.NetworkConfig) error {
	ipv6, err := dualstack.ParseRange(c.GetIpv6Range())
	if err != nil {
		return fmt.Errorf("invalid IPv6 range from a manager: %w", err)
	}
	if !ipv6.IsValid() || !link.HasIPv6() {
		return nil
	}
	n.IPv6 = ipv6
	if c.GetPublicIpv6Range() == "" {
		return nil
	}
	public, err := netip.ParsePrefix(c.GetPublicIpv6Range())
	if err != nil {
		return fmt.Errorf("invalid public IPv6 range from a manager: %w", err)
	}
	used, err := v.links.Uses(dualstack.PublicPrefix(public, n.Subnet))
	if !used {
		n.PublicIPv6 = public
	}
	return err
}

// sameAddresses reports whether two plans give the node the same addresses.
func sameAddresses(a, b link.Node) bool {
	a.MTU = b.MTU
	return a == b
}

// ipv6Status returns whether this node uses IPv6, and why not.
func (n *network) ipv6Status(c *warrenv1.NetworkConfig, unrestricted bool) (state warrenv1.OverlayIpv6, problem string) {
	switch err := n.rules.IPv6(); {
	case c.GetIpv6Range() == "":
		return warrenv1.OverlayIpv6_OVERLAY_IPV6_OFF, ""
	case !n.planned.IPv6.IsValid():
		return warrenv1.OverlayIpv6_OVERLAY_IPV6_FAILED, noIPv6
	case err != nil:
		return warrenv1.OverlayIpv6_OVERLAY_IPV6_FAILED, texts.Shorten(err.Error(), maxFirewall)
	}
	if unrestricted {
		return warrenv1.OverlayIpv6_OVERLAY_IPV6_FAILED, onlyIPv4Rules
	}
	if public, err := netip.ParsePrefix(c.GetPublicIpv6Range()); err == nil && !n.planned.PublicIPv6.IsValid() {
		return warrenv1.OverlayIpv6_OVERLAY_IPV6_ON, fmt.Sprintf("tasks have no public addresses, because the machine or its network uses "+
			"addresses of %s: choose another range with warrenctl node update --ipv6-range", dualstack.PublicPrefix(public, n.planned.Subnet))
	}
	return warrenv1.OverlayIpv6_OVERLAY_IPV6_ON, ""
}

const (
	// userRulesDelay is the time between a change of the machine's packet rules and the check of the
	// operator's rules, because changes come in groups.
	userRulesDelay = 200 * time.Millisecond
	// userRulesInterval is the time between two checks if the kernel does not report changes.
	userRulesInterval = 30 * time.Second
)

// watchUserRules checks the operator's rules after each change of the machine's packet rules, until ctx
// ends.
func (v *Overlay) watchUserRules(ctx context.Context, up *network) error {
	for {
		var again <-chan time.Time // never, if the kernel reports changes
		if !up.rules.ReportsChanges() {
			again = time.After(userRulesInterval)
		}
		select {
		case <-up.userRulesDue:
		case <-again:
		case <-ctx.Done():
			return nil
		}
		select {
		case <-time.After(userRulesDelay):
		case <-ctx.Done():
			return nil
		}
		if err := v.checkUserRules(ctx, up); err != nil {
			v.Logger.Warn("could not check whether the rules in the chain WARREN-USER apply to IPv6", "error", err)
		}
	}
}

// checkUserRules closes IPv6 if the operator restricts forwarded packets only for IPv4: what is closed over
// IPv4 must not be open over IPv6. Clients then use IPv4, because names have no IPv6 addresses.
func (v *Overlay) checkUserRules(ctx context.Context, up *network) error {
	ipv4, ipv6, err := up.rules.UserRules(ctx)
	if err != nil {
		return err
	}
	unrestricted := ipv4 && !ipv6
	if up.layout.IPv6.IsValid() {
		if err := up.rules.CloseIPv6(ctx, unrestricted); err != nil {
			return err
		}
		if unrestricted {
			v.catalog.SetIPv6(netip.Prefix{})
		} else {
			v.catalog.SetIPv6(up.layout.IPv6)
		}
		v.wakeRun() // the packet rules may have changed
	}
	v.mu.Lock()
	config, isUp := v.config, v.net == up
	v.mu.Unlock()
	v.updateStatus(func(s *warrenv1.OverlayStatus) {
		s.Ipv6Unrestricted = unrestricted
		if isUp { // otherwise, tasks may still have the addresses of the previous configuration
			s.Ipv6, s.Ipv6Problem = up.ipv6Status(config, unrestricted)
		}
	})
	return nil
}
