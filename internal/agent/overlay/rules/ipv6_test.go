package rules

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/model/dualstack"
)

func TestIPv6ConnectionsAvoidTasksWithoutIPv6(t *testing.T) {
	onVariants(t, variants[:1], func(t *testing.T, w *world) {
		s, far := service("one", vip1, bAddr, dAddr), service("far", vip2, dAddr)
		s.Published = published(8080, 80, traffic.TCP)
		s.IPv4Only, far.IPv4Only = addrs(dAddr), addrs(dAddr)
		w.node.must(w.rules.Replace(t.Context(), traffic.Set{Services: []traffic.Service{s, far}, Tasks: everyTask(w.nodeConfig)}))
		check := func() {
			t.Helper()
			for range 8 {
				w.a.oneReaches("tcp6", sixOf(vip1), 80, sixOf(aAddr), "b")
				w.outside.oneReaches("tcp6", sixOf(nodeAddr), 8080, sixOf(outsideAddr), "b")
			}
			w.a.oneRefused("tcp6", fmt.Sprintf("[%s]:80", sixOf(vip2)))
			w.a.onlyIPv4().reaches("tcp4", vip2+":80", aAddr, "d")
		}
		check()
		far.IPv4Only = nil // the task has started to accept IPv6
		w.node.must(w.rules.Apply(t.Context(), traffic.Change{Services: []traffic.Service{far}}))
		w.a.reaches("tcp4", vip2+":80", aAddr, "d")
		far.IPv4Only = addrs(dAddr)
		w.node.must(w.rules.Apply(t.Context(), traffic.Change{Services: []traffic.Service{far}}))
		check()
	})
}

// The tasks of the node have public addresses too.
func TestPublicIPv6AddressesOfTasks(t *testing.T) {
	onVariants(t, variants[:1], func(t *testing.T, w *world) {
		w.nodeConfig.PublicIPv6 = netip.MustParsePrefix("2001:db8:0:1::/64")
		w.rules = w.open(w.node, w.nodeConfig)
		s := service("one", vip1, bAddr)
		s.Published = published(8080, 80, traffic.TCP)
		self := service("self", vip2, aAddr)
		self.Published = published(9090, 80, traffic.TCP)
		far := service("far", "10.224.0.9", dAddr)
		far.Published = published(7070, 80, traffic.TCP)
		w.replace(s, self, far)
		w.outside.serve(80)
		public := func(task string) string {
			return dualstack.PublicAddr(w.nodeConfig.PublicIPv6, w.nodeConfig.Subnet, netip.MustParseAddr(task)).String()
		}
		for task, h := range map[string]*host{aAddr: w.a, bAddr: w.b} {
			h.oneAddr("eth0", public(task)+"/128")
		}
		w.node.oneRoute("2001:db8:0:1::/64", "warren0", "", "")
		w.outside.oneRoute("2001:db8:0:1::/64", "eth0", sixOf(nodeAddr), "")

		w.a.oneReaches("tcp6", sixOf(outsideAddr), 80, public(aAddr), "outside") // not masqueraded
		w.a.oneReaches("tcp6", sixOf(nodeAddr), 8080, public(aAddr), "b")
		w.a.oneReaches("tcp6", sixOf(nodeAddr), 9090, sixOf(w.nodeConfig.Addr.String()), "a") // a connects to itself
		w.a.oneReaches("tcp6", sixOf(nodeAddr), 7070, sixOf(w.nodeConfig.Addr.String()), "d")
		w.a.reaches("tcp4", vip1+":80", aAddr, "b")
		for _, from := range []*host{w.outside, w.a, w.node} {
			from.oneRefused("tcp6", fmt.Sprintf("[%s]:80", public(bAddr)))
			from.oneRefused("udp6", fmt.Sprintf("[%s]:80", public(bAddr)))
		}

		// A task of the other node has no address in this range.
		w.d.oneAddr("eth0", "2001:db8:0:1::77/128")
		w.d.run("ip", "-6", "route", "change", "default", "via", sixOf("10.208.4.1"), "dev", "eth0", "src", "2001:db8:0:1::77")
		w.d.oneSilent("tcp6", fmt.Sprintf("[%s]:80", sixOf(outsideAddr)))
	})
}

// A task sends packets for the link-local address of another task to the node, which knows a route to it.
func TestTasksCannotUseLinkLocalAddresses(t *testing.T) {
	onVariants(t, variants[:1], func(_ *testing.T, w *world) {
		w.replace()
		w.b.oneAddr("eth0", "fe80::b/64")
		w.a.run("ip", "-6", "neigh", "replace", "fe80::b", "lladdr", w.node.get("warren0").Attrs().HardwareAddr.String(), "dev", "eth0", "nud", "permanent")
		w.a.run("ip", "-6", "route", "add", "fe80::b/128", "dev", "eth0", "src", sixOf(aAddr))
		w.a.oneRefused("tcp6", "[fe80::b%eth0]:80")
		w.node.reaches("tcp4", bAddr+":80", w.nodeConfig.Addr.String(), "b")
	})
}

func TestIPv6RulesRemovedByAgentWithoutIPv6(t *testing.T) {
	onBothIPv6Tables(t, func(t *testing.T, w *world) {
		list := func() string {
			return w.node.run("nft", "list", "ruleset", "ip6") + w.node.run(w.variant.programIPv6()+"-save")
		}
		for name, remove := range map[string]func(*Rules) error{
			"Replace": func(r *Rules) error { return r.Replace(t.Context(), traffic.Set{}) },
			"Remove":  func(r *Rules) error { return r.Remove(t.Context()) },
		} {
			w.node.must(w.rules.RestrictForwardingIPv6(t.Context()))
			w.replace(service("one", vip1, bAddr))
			if rules := list(); !strings.Contains(rules, "warren-") || !strings.Contains(rules, "WARREN-FORWARD") {
				t.Errorf("got no rules for IPv6:\n%s", rules)
			}
			config := w.nodeConfig
			config.IPv6 = netip.Prefix{}
			next := w.open(w.node, config)
			if err := next.IPv6(); err == nil || !strings.Contains(err.Error(), "no IPv6 range") {
				t.Errorf("got error %v, want the cause", err)
			}
			w.node.must(remove(next))
			if rules := list(); strings.Contains(strings.ToLower(rules), "warren") || strings.Contains(rules, "FORWARD DROP") {
				t.Errorf("left behind by %s:\n%s", name, rules)
			}
			w.rules = w.open(w.node, w.nodeConfig)
		}
	})
}

func TestIPv6NeedsNftables(t *testing.T) {
	needsRoot(t)
	t.Parallel()
	w := newWorld(t, variant{"", IPTables, "iptables-nft", true})
	if err := w.rules.IPv6(); err == nil || !strings.Contains(err.Error(), "IPv6 on the overlay needs nftables") {
		t.Errorf("got error %v, want the cause", err)
	}
	w.replace(service("one", vip1, bAddr))
	w.a.onlyIPv4().reaches("tcp4", vip1+":80", aAddr, "b")
}

func TestUserRulesDetected(t *testing.T) {
	onBothIPv6Tables(t, func(t *testing.T, w *world) {
		config := w.nodeConfig
		config.IPv6 = netip.Prefix{}
		before := w.open(w.node, config)
		expect := func(r *Rules, wantIPv4, wantIPv6 bool) {
			t.Helper()
			if ipv4, ipv6, err := r.UserRules(t.Context()); err != nil || ipv4 != wantIPv4 || ipv6 != wantIPv6 {
				t.Errorf("got %t, %t, %v, want %t, %t", ipv4, ipv6, err, wantIPv4, wantIPv6)
			}
		}
		expect(before, false, false)
		if rules := w.node.run("nft", "list", "ruleset"); rules != "" {
			t.Errorf("created rules:\n%s", rules)
		}
		w.replace()
		expect(w.rules, false, false)
		w.node.run(w.variant.program, "-A", "WARREN-USER", "-s", "203.0.113.9", "-j", "DROP")
		expect(w.rules, true, false)
		expect(before, true, false)
		w.node.run(w.variant.programIPv6(), "-A", "WARREN-USER", "-s", "2001:db8::9", "-j", "DROP")
		expect(w.rules, true, true)
		w.node.must(before.Replace(t.Context(), traffic.Set{})) // an agent without IPv6 keeps these rules
		expect(before, true, true)
		expect(before, true, true)
	})
}

func TestClosedIPv6RefusesNewConnections(t *testing.T) {
	onBothIPv6Tables(t, func(t *testing.T, w *world) {
		w.node.must(w.rules.CloseIPv6(t.Context(), true)) // before the rules exist
		s := service("one", vip1, bAddr)
		s.Published = published(8080, 80, traffic.TCP)
		w.replace(s)
		w.outside.onlyIPv4().reaches("tcp4", nodeAddr+":8080", outsideAddr, "b")
		w.outside.oneRefused("tcp6", "["+sixOf(nodeAddr)+"]:8080")
		w.node.must(w.rules.CloseIPv6(t.Context(), false))
		w.outside.reaches("tcp4", nodeAddr+":8080", outsideAddr, "b") // and over IPv6
	})
}
