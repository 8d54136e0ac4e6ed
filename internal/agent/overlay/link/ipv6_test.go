package link

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/model/dualstack"
)

var ipv6Range = netip.MustParsePrefix("fd12:3456:789a::/96")

// serveIPv6 starts a server like serve, but only for IPv6.
func (k *task) serveIPv6() {
	k.host.t.Helper()
	var listener net.Listener
	k.host.inside(k.ns, func() (err error) {
		listener, err = net.Listen("tcp6", fmt.Sprintf("[::]:%d", port))
		return err
	})
	k.host.t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(conn, conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr())
			conn.Close()
		}
	}()
}

// mustCall connects to an address, and checks which source address the server sees.
func (k *task) mustCall(to, as netip.Addr) {
	k.host.t.Helper()
	var answer []byte
	err := (&Links{}).inNamespace(k.ns, func() error {
		conn, err := net.DialTimeout("tcp6", netip.AddrPortFrom(to, port).String(), 5*time.Second)
		if err != nil {
			return err
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(5 * time.Second))
		answer, err = io.ReadAll(conn)
		return err
	})
	if err != nil || string(answer) != as.String() {
		k.host.t.Errorf("%s calls %s: got %q, %v; want %q", k.addr, to, answer, err, as)
	}
}

func ipv6Of(addr netip.Addr) netip.Addr { return dualstack.Addr(ipv6Range, addr) }

func TestTasksReachEachOtherOverIPv6(t *testing.T) {
	t.Parallel()
	a, b := newHost(t, 3), newHost(t, 4)
	a.node.IPv6, b.node.IPv6 = ipv6Range, ipv6Range
	join(a, b)
	a.up()
	b.up()
	one, two, far := a.attach("one", 2), a.attach("two", 3), b.attach("far", 2)
	for _, k := range []*task{one, two, far, a.asTask()} {
		k.serveIPv6()
	}
	one.mustCall(ipv6Of(two.addr), ipv6Of(one.addr))
	one.mustCall(ipv6Of(far.addr), ipv6Of(one.addr))
	one.mustCall(ipv6Of(a.node.Addr), ipv6Of(one.addr))
	a.asTask().mustCall(ipv6Of(far.addr), ipv6Of(a.node.Addr))
	if addrs := a.shIn(one.ns, "ip -6 -o address show eth0"); strings.Contains(addrs, "fe80") {
		t.Errorf("the task has a link-local address:\n%s", addrs)
	}
}

func TestRunningTasksGetIPv6Addresses(t *testing.T) {
	t.Parallel()
	a := newHost(t, 3)
	a.up()
	one, two := a.attach("one", 2), a.attach("two", 3)
	if addrs := a.shIn(one.ns, "ip -6 -o address show eth0"); addrs != "" {
		t.Errorf("a task has IPv6 addresses in a cluster without IPv6:\n%s", addrs)
	}
	one.serve()
	one.serveIPv6()
	for _, public := range []string{"", "2001:db8:1::/64", "2001:db8:2::/64", ""} {
		a.node.IPv6 = ipv6Range
		a.node.PublicIPv6, _ = netip.ParsePrefix(public)
		a.up()
		two.mustCall(ipv6Of(one.addr), ipv6Of(two.addr))
		addrs := a.shIn(two.ns, "ip -6 -o address show eth0 scope global")
		want := 1
		if public != "" {
			want = 2
			addr := dualstack.PublicAddr(a.node.PublicIPv6, a.node.Subnet, one.addr)
			two.mustCall(addr, dualstack.PublicAddr(a.node.PublicIPv6, a.node.Subnet, two.addr))
			a.asTask().mustCall(addr, ipv6Of(a.node.Addr))
		}
		if n := strings.Count(addrs, "\n"); n != want {
			t.Errorf("with the public range %q, a task has %d addresses:\n%s", public, n, addrs)
		}
	}
	two.mustReach(one.addr, one)
	a.must(a.links.Detach(t.Context(), "one"))
	if left := a.sh("ip -6 neigh show dev " + bridge); strings.Contains(left, ipv6Of(one.addr).String()) {
		t.Errorf("neighbour entries of a removed task:\n%s", left)
	}
}

func TestTaskKeepsIPv6Disabled(t *testing.T) {
	t.Parallel()
	a := newHost(t, 3)
	a.up()
	one := a.attach("one", 2)
	a.inside(one.ns, func() error { return apply(v6("all", "disable_ipv6", "1")) })
	a.node.IPv6 = ipv6Range
	a.up()
	a.attach("one", 2)
	if addrs := a.shIn(one.ns, "ip -6 -o address"); addrs != "" {
		t.Errorf("the task has got IPv6 addresses:\n%s", addrs)
	}
}

// A machine gets its address and its default route from a router. It must keep both when it forwards
// packets.
func TestMachineAcceptsRoutersWhileItForwardsIPv6(t *testing.T) {
	t.Parallel()
	a := newHost(t, 3)
	a.inside(a.ns, func() error { return apply(setting{ipv6Forwarding.setting, "0"}) })
	a.sh("ip link add uplink type veth peer name uplink-p")
	for _, name := range []string{"uplink", "uplink-p"} { // without link-local addresses, which are tentative for a second
		a.sh("ip link set " + name + " addrgenmode none\nip link set " + name + " up")
	}
	before := a.state()
	a.node.IPv6 = ipv6Range
	a.up()
	a.inside(a.ns, func() error {
		for path, want := range map[string]string{ipv6Forwarding.setting: "1", "ipv6/conf/uplink/accept_ra": "2", "ipv6/conf/default/accept_ra": "2"} {
			if got := must(readSetting(path)); got != want {
				t.Errorf("%s: got %s, want %s", path, got, want)
			}
		}
		return nil
	})
	if owns := must(a.links.OwnsIPv6Forwarding()); !owns {
		t.Error("Warren has enabled forwarding, but does not own it")
	}
	a.must(a.links.Down(t.Context()))
	if changes := diff(before, a.state()); changes != "" {
		t.Errorf("after Down: got changes, want none:\n%s", changes)
	}
}

func TestUsedAddressesDetected(t *testing.T) {
	t.Parallel()
	a := newHost(t, 3)
	a.node.IPv6, a.node.PublicIPv6 = ipv6Range, netip.MustParsePrefix("2001:db8:0:7::/64")
	a.sh("ip link add uplink type veth peer name uplink-p\nip link set uplink up\nip link set uplink-p up")
	a.sh("ip address add 2001:db8:0:7::2/64 dev uplink nodad\nip -6 route add default via 2001:db8:0:7::1")
	a.sh("ip -6 route add 2001:db8:9::/64 via 2001:db8:0:7:1::1")
	a.up() // Warren's own route does not count
	for r, want := range map[string]bool{
		"2001:db8:0:7::2/127":       true, // the machine
		"2001:db8:0:7::/127":        true, // its router
		"2001:db8:0:7:1::/96":       true, // another router
		"2001:db8::/48":             true, // a network
		"2001:db8:0:7::10/124":      false,
		"2001:db8:0:7::ad0:300/120": false,
	} {
		if got := must(a.links.Uses(netip.MustParsePrefix(r))); got != want {
			t.Errorf("%s: got %t, want %t", r, got, want)
		}
	}
}

// The agent was killed in Attach, just after it had created the task's link.
func TestNodeNetworkStartsAfterInterruptedAttach(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.node.IPv6 = ipv6Range
	h.up()
	one := h.attach("one", 2)
	h.shIn(one.ns, "ip link set eth0 down\nip addr flush dev eth0")
	h.sh("ip link set wvone nomaster down\nip neigh flush dev " + bridge + " nud permanent")

	h.links = h.open()
	h.up()
	one = h.attach("one", 2)
	one.serve()
	one.serveIPv6()
	h.asTask().mustReach(one.addr, one)
	h.asTask().mustCall(ipv6Of(one.addr), ipv6Of(h.node.Addr))
}
