package traffic

import (
	"net/netip"
	"reflect"
	"testing"

	"github.com/cuemby/warren/internal/model/dualstack"
)

func ipv6Node() Node {
	n := node()
	n.IPv6 = netip.MustParsePrefix("fd12:3456:789a::/96")
	return n
}

func TestChangeConvertedToEachIPVersion(t *testing.T) {
	n := ipv6Node()
	six := func(addr string) netip.Addr { return dualstack.Addr(n.IPv6, netip.MustParseAddr(addr)) }
	everywhere := Published{Port: 1, Target: 80, Protocol: TCP}
	onIPv4, onIPv6 := everywhere, everywhere
	onIPv4.Addr, onIPv6.Addr = netip.MustParseAddr("10.0.0.5"), netip.MustParseAddr("2001:db8::5")
	all, p := []Published{everywhere, onIPv4, onIPv6}, Port{TCP, 80}
	change := Change{
		Services: []Service{{
			ID: "s", VIP: netip.MustParseAddr("10.224.0.1"), Shares: []Share{{1, addrs(aAddr, dAddr)}, {2, addrs(dAddr)}}, Published: all,
			Closed: map[Port][]netip.Addr{p: addrs(aAddr, dAddr)}, Targets: map[NodePort]map[netip.Addr]uint16{{Port: p}: {netip.MustParseAddr(aAddr): 81}},
			IPv4Only: addrs(dAddr), Starting: addrs(aAddr, dAddr),
		}},
		Tasks:           []Task{{Addr: netip.MustParseAddr(aAddr), Local: true, HostPorts: all}, {Addr: netip.MustParseAddr(dAddr)}},
		RemovedServices: []string{"gone"}, RemovedTasks: addrs(bAddr),
	}
	want := Change{
		Services: []Service{{
			ID: "s", VIP: six("10.224.0.1"), Endpoints: []netip.Addr{}, Starting: []netip.Addr{six(aAddr)}, Published: []Published{everywhere, onIPv6},
			Shares: []Share{{1, []netip.Addr{six(aAddr)}}, {2, []netip.Addr{}}},
			Closed: map[Port][]netip.Addr{p: {six(aAddr)}}, Targets: map[NodePort]map[netip.Addr]uint16{{Port: p}: {six(aAddr): 81}},
		}},
		Tasks:           []Task{{Addr: six(aAddr), Local: true, HostPorts: []Published{everywhere, onIPv6}}, {Addr: six(dAddr)}},
		RemovedServices: []string{"gone"}, RemovedTasks: []netip.Addr{six(bAddr)},
	}
	if got := change.ForIPv6(n.IPv6); !reflect.DeepEqual(got, want) {
		t.Errorf("IPv6: got\n%+v, want\n%+v", got, want)
	}
	got := change.ForIPv4()
	for _, ports := range [][]Published{got.Services[0].Published, got.Tasks[0].HostPorts} {
		if !reflect.DeepEqual(ports, []Published{everywhere, onIPv4}) {
			t.Errorf("IPv4: got ports %v", ports)
		}
	}
	if len(change.Services[0].Published) != 3 || len(change.Tasks[0].HostPorts) != 3 {
		t.Error("the conversion has modified the change")
	}
}

func TestPublicAddressOfTask(t *testing.T) {
	n := ipv6Node()
	for _, public := range []string{"2001:db8::/64", "2001:db8::ab00/120"} {
		n.PublicIPv6 = netip.MustParsePrefix(public)
		if err := n.Validate(); err != nil {
			t.Error(err)
		}
		six, task := n.ForIPv6(), netip.MustParseAddr(aAddr)
		overlay, want := dualstack.Addr(n.IPv6, task), dualstack.PublicAddr(n.PublicIPv6, n.Subnet, task)
		if got := six.PublicAddr(overlay); got != want {
			t.Errorf("%s: got %s, want %s", public, got, want)
		}
		if got := six.OverlayAddr(want); got != overlay {
			t.Errorf("%s belongs to %s, want %s", want, got, overlay)
		}
		if got := six.OverlayAddr(overlay); got != overlay {
			t.Errorf("got %s for an address on the overlay, want %s", got, overlay)
		}
	}
}

func TestInvalidIPv6RangesRejected(t *testing.T) {
	for _, c := range []struct{ ipv6, public string }{
		{"fd12::/64", ""}, {"10.0.0.0/8", ""}, {"", "2001:db8::/64"}, {"fd12::/96", "2001:db8::/121"}, {"fd12::/96", "2001:db8::1/64"}, {"fd12::/96", "fd12::/64"},
	} {
		n := node()
		n.IPv6, _ = netip.ParsePrefix(c.ipv6)
		n.PublicIPv6, _ = netip.ParsePrefix(c.public)
		if err := n.Validate(); err == nil {
			t.Errorf("range %q and public range %q: got no error", c.ipv6, c.public)
		}
	}
}
