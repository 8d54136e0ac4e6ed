package link

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// withBridgeFilter runs a test twice: with bridge-nf-call-iptables disabled, and with this setting
// enabled as on machines with Docker. If it is enabled, the kernel applies the rules for routed
// packets also to packets that stay on the bridge.
func withBridgeFilter(t *testing.T, test func(t *testing.T, prepare func(*host))) {
	for _, value := range []string{"0", "1"} {
		t.Run("bridge-nf-call-iptables="+value, func(t *testing.T) {
			t.Parallel()
			test(t, func(h *host) {
				h.t.Helper()
				h.inside(h.ns, func() error {
					path := "bridge/bridge-nf-call-iptables"
					if err := apply(setting{path, value}); err != nil {
						return err
					}
					if now, err := readSetting(path); value == "1" && now != "1" {
						h.t.Skipf("this kernel has no br_netfilter: %v", err)
					}
					return nil
				})
			})
		})
	}
}

func TestTaskConnectivityAcrossNodes(t *testing.T) {
	t.Parallel()
	withBridgeFilter(t, func(t *testing.T, prepare func(*host)) {
		a, b := newHost(t, 3), newHost(t, 4)
		prepare(a)
		prepare(b)
		join(a, b)
		a.up()
		b.up()
		one, two, far := a.attach("one", 2), a.attach("two", 3), b.attach("far", 2)
		for _, k := range []*task{one, two, far, a.asTask(), b.asTask()} {
			k.serve()
		}
		all := []*task{one, two, far, a.asTask(), b.asTask()}
		for _, from := range all {
			for _, to := range all {
				if from.addr != to.addr {
					from.mustReach(to.addr, to)
				}
			}
		}
	})
}

// The test writes its own packet rules, without package rules. They replace the service's address
// in a packet by the address of a task. The links must forward these packets.
func TestTaskConnectivityToServiceAddress(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("nft is not installed")
	}
	withBridgeFilter(t, func(t *testing.T, prepare func(*host)) {
		a, b := newHost(t, 3), newHost(t, 4)
		prepare(a)
		prepare(b)
		join(a, b)
		a.up()
		b.up()
		one, two, far := a.attach("one", 2), a.attach("two", 3), b.attach("far", 2)
		toOne, toFar := netip.MustParseAddr("10.224.0.1"), netip.MustParseAddr("10.224.0.2")
		rules := filepath.Join(t.TempDir(), "rules")
		a.must(os.WriteFile(rules, fmt.Appendf(nil, `table ip test {
			chain pre { type nat hook prerouting priority -100
				ip daddr %[1]s dnat to %[2]s
				ip daddr %[3]s dnat to %[4]s
			}
			chain out { type nat hook output priority -100
				ip daddr %[1]s dnat to %[2]s
				ip daddr %[3]s dnat to %[4]s
			}
			chain post { type nat hook postrouting priority 100
				ip saddr %[2]s ip daddr %[2]s masquerade
			}
		}`, toOne, one.addr, toFar, far.addr), 0o600))
		a.sh("nft -f " + rules)
		one.serve()
		far.serve()

		two.mustReach(toOne, one)
		two.mustReach(toFar, far)
		one.mustReach(toFar, far)
		a.asTask().mustReach(toOne, one)
		a.asTask().mustReach(toFar, far)
		// If a task connects to itself through the service's address, it must see the node's
		// address as the source. Otherwise it would answer itself directly, and the rules could not
		// translate the answer.
		got, err := one.call(toOne)
		if err != nil || !strings.HasPrefix(got, one.addr.String()+" called by ") {
			t.Errorf("task calls its own service: got %q, %v, want an answer from itself", got, err)
		}
	})
}

// withTranslatedConnection runs a test with a TCP connection whose addresses the machine
// translates. It does this twice: with a connection from a task to a virtual address, and from a
// task to a server outside the cluster. The test receives both ends of the connection. The server's
// end is in the namespace ns.
func withTranslatedConnection(t *testing.T, test func(t *testing.T, h *host, client, server *net.TCPConn, ns netns.NsHandle)) {
	t.Helper()
	t.Parallel()
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("nft is not installed")
	}
	for name, to := range map[string]string{"virtual address": "10.224.0.1:80", "outside": "192.0.2.2:80"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, outside := newHost(t, 3), newHost(t, 4)
			h.up()
			h.must(h.links.kernel.LinkAdd(&netlink.Veth{
				LinkAttrs: netlink.LinkAttrs{Name: "uplink"}, PeerName: "uplink", PeerNamespace: netlink.NsFd(outside.ns),
			}))
			h.sh("ip addr add 192.0.2.1/24 dev uplink\nip link set uplink up")
			outside.sh("ip addr add 192.0.2.2/24 dev uplink\nip link set uplink up")
			from, behind := h.attach("client", 2), h.attach("server", 3)
			rules := filepath.Join(t.TempDir(), "rules")
			h.must(os.WriteFile(rules, fmt.Appendf(nil, `table ip test {
				chain pre { type nat hook prerouting priority -100; ip daddr 10.224.0.1 dnat to %s; }
				chain post { type nat hook postrouting priority 100; oifname uplink masquerade; }
			}`, behind.addr), 0o600))
			h.sh("nft -f " + rules)
			ns := behind.ns
			if name == "outside" {
				ns = outside.ns
			}
			var listener net.Listener
			var client net.Conn
			h.inside(ns, func() (err error) {
				listener, err = net.Listen("tcp4", ":80")
				return err
			})
			defer listener.Close()
			h.inside(from.ns, func() (err error) {
				client, err = net.DialTimeout("tcp4", to, 5*time.Second)
				return err
			})
			defer client.Close()
			server := must(listener.Accept())
			defer server.Close()
			for _, c := range []net.Conn{client, server} {
				h.must(c.SetDeadline(time.Now().Add(10 * time.Second)))
			}
			exchange(t, client, server)
			test(t, h, client.(*net.TCPConn), server.(*net.TCPConn), ns)
		})
	}
}

// exchange sends one byte in each direction of a connection.
func exchange(t *testing.T, from, to net.Conn) {
	t.Helper()
	for _, way := range [][2]net.Conn{{from, to}, {to, from}} {
		if _, err := way[0].Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		if _, err := way[1].Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
	}
}

// A client may close its sending direction and then wait a long time for the answer. The machine
// must not forget the connection in the meantime.
func TestKernelKeepsHalfClosedConnection(t *testing.T) {
	withTranslatedConnection(t, func(t *testing.T, h *host, client, server *net.TCPConn, _ netns.NsHandle) {
		h.must(client.CloseWrite())
		if n, err := server.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Fatalf("got %d bytes, %v, want EOF", n, err)
		}
		// The server's next segment acknowledges that the client has closed its direction. The
		// kernel then applies the timeout for half-closed connections.
		must(server.Write([]byte{1}))
		must(client.Read(make([]byte, 1)))
		var flows []*netlink.ConntrackFlow
		h.inside(h.ns, func() (err error) {
			flows, err = netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
			return err
		})
		if len(flows) != 1 || flows[0].TimeOut < 3500 {
			t.Errorf("got tracked connections %v, want one with a timeout of 1 h", flows)
		}
	})
}

// Connections with much traffic sometimes contain a segment whose sequence number the machine
// considers invalid. The machine must translate the address of this segment too. Otherwise the
// client would reset the connection.
func TestConnectionSurvivesSegmentOutsideTCPWindow(t *testing.T) {
	withTranslatedConnection(t, func(t *testing.T, h *host, client, server *net.TCPConn, ns netns.NsHandle) {
		h.inside(ns, func() error { return sendOutsideWindow(server) })
		exchange(t, client, server)
	})
}

// sendOutsideWindow sends a TCP segment whose sequence number is far above the one that the
// receiver expects.
func sendOutsideWindow(c *net.TCPConn) error {
	local, remote := c.LocalAddr().(*net.TCPAddr).AddrPort(), c.RemoteAddr().(*net.TCPAddr).AddrPort()
	sent, received, err := sequenceNumbers(c)
	if err != nil {
		return err
	}
	segment := binary.BigEndian.AppendUint16(nil, local.Port())
	segment = binary.BigEndian.AppendUint16(segment, remote.Port())
	segment = binary.BigEndian.AppendUint32(segment, sent+1<<30)
	segment = binary.BigEndian.AppendUint32(segment, received)
	segment = append(segment, 5<<4, 1<<4 /* ACK */, 0xff, 0xff, 0, 0, 0, 0)
	pseudo := slices.Concat(local.Addr().AsSlice(), remote.Addr().AsSlice(), []byte{0, unix.IPPROTO_TCP, 0, byte(len(segment))}, segment)
	sum := uint32(0)
	for i := 0; i < len(pseudo); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(pseudo[i:]))
	}
	sum = sum>>16 + sum&0xffff
	binary.BigEndian.PutUint16(segment[16:], ^uint16(sum>>16+sum))
	raw, err := net.DialIP("ip4:tcp", &net.IPAddr{IP: local.Addr().AsSlice()}, &net.IPAddr{IP: remote.Addr().AsSlice()})
	if err != nil {
		return err
	}
	defer raw.Close()
	_, err = raw.Write(segment)
	return err
}

// sequenceNumbers returns the next sequence numbers of both directions of a connection. The kernel
// shows them in the socket's repair mode.
func sequenceNumbers(c *net.TCPConn) (sent, received uint32, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, 0, err
	}
	failed := raw.Control(func(fd uintptr) {
		const receiveQueue, sendQueue, offWithoutProbe = 1, 2, -1
		get := func(queue int) (number int) {
			if err == nil {
				err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_REPAIR_QUEUE, queue)
			}
			if err == nil {
				number, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUEUE_SEQ)
			}
			return number
		}
		if err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_REPAIR, 1); err != nil {
			return
		}
		sent, received = uint32(get(sendQueue)), uint32(get(receiveQueue))
		err = errors.Join(err, unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_REPAIR, offWithoutProbe))
	})
	return sent, received, errors.Join(err, failed)
}

func TestAttachConfiguresTaskNetwork(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	k := h.attach("abcdefghijklmnop", 7)
	addrs := h.shIn(k.ns, "ip -o addr")
	if strings.Contains(addrs, "inet6 fe80") || strings.Count(addrs, ": eth0") != 1 || !strings.Contains(addrs, "inet 10.208.3.7/32") {
		t.Errorf("got addresses, want 10.208.3.7/32 only:\n%s", addrs)
	}
	links := h.shIn(k.ns, "ip -o link show up")
	if !strings.Contains(links, "mtu 1500") || !strings.Contains(links, "02:57:0a:d0:03:07") || !strings.Contains(links, "LOOPBACK") {
		t.Errorf("got links, want lo and eth0 with MTU 1500:\n%s", links)
	}
	if got := h.shIn(k.ns, "ip neigh"); !strings.Contains(got, "10.208.3.1 dev eth0 lladdr "+bridgeMAC.String()+" PERMANENT") {
		t.Errorf("got neighbours, want the gateway:\n%s", got)
	}
	outside := h.sh("ip -d link show wvabcdefghijklm")
	for _, want := range []string{"alias abcdefghijklmnop", "mtu 1500", "master warren0", "learning off"} {
		if !strings.Contains(outside, want) {
			t.Errorf("the machine's end lacks %q:\n%s", want, outside)
		}
	}
	if got := h.sh("ip -6 -o addr"); strings.Contains(got, "fe80") {
		t.Errorf("got new IPv6 addresses on the machine, want none:\n%s", got)
	}
}

// Tasks of different networks are on the same bridge.
func TestFramesReachOnlyNode(t *testing.T) {
	t.Parallel()
	withBridgeFilter(t, func(t *testing.T, prepare func(*host)) {
		h := newHost(t, 3)
		prepare(h)
		h.node.IPv6 = ipv6Range
		h.up()
		one, two := h.attach("one", 2), h.attach("two", 3)
		// The ports are as earlier versions of Warren have configured them.
		h.sh(fmt.Sprintf("bridge link set dev wvtwo mcast_flood on bcast_flood on\nbridge fdb replace %s dev wvtwo master static", insideMAC(two.addr)))
		h.links = h.open()
		h.up()
		var receiver net.PacketConn
		h.inside(two.ns, func() (err error) {
			receiver, err = net.ListenPacket("udp", fmt.Sprintf(":%d", port))
			return err
		})
		defer receiver.Close()
		const direct, directIPv6 = "192.0.2.2", "2001:db8::2" // one sends to them without the node
		h.shIn(two.ns, "ip addr add "+direct+"/32 dev lo\nip addr add "+directIPv6+"/128 dev lo nodad")
		for _, to := range []string{direct, directIPv6} {
			h.shIn(one.ns, fmt.Sprintf("ip route add %s dev eth0\nip neigh add %s lladdr %s dev eth0", to, to, insideMAC(two.addr)))
		}
		h.inside(one.ns, func() error {
			for _, to := range []string{"255.255.255.255", "224.0.0.1", "ff02::1%eth0", direct, directIPv6, two.addr.String(), ipv6Of(two.addr).String()} {
				sender, err := net.Dial("udp", net.JoinHostPort(to, strconv.Itoa(port)))
				if err != nil {
					return err
				}
				if _, err := fmt.Fprint(sender, to); err != nil {
					return err
				}
				sender.Close()
			}
			return nil
		})
		h.must(receiver.SetReadDeadline(time.Now().Add(10 * time.Second)))
		text := make([]byte, 64)
		for _, want := range []string{two.addr.String(), ipv6Of(two.addr).String()} {
			n, _, err := receiver.ReadFrom(text)
			if h.must(err); string(text[:n]) != want {
				t.Errorf("got a packet for %s, want only those for the task's own addresses", text[:n])
			}
		}

		// The node still answers when tasks ask for its hardware address.
		two.serve()
		two.serveIPv6()
		h.shIn(one.ns, "ip neigh flush dev eth0 nud permanent\nip -6 neigh flush dev eth0 nud permanent")
		one.mustReach(two.addr, two)
		one.mustCall(ipv6Of(two.addr), ipv6Of(one.addr))
	})
}

// The DNS server of a task can listen on the task's own loopback address.
func TestDialFromTaskNetwork(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	k := h.attach("caller", 7)
	var server net.PacketConn
	h.inside(k.ns, func() (err error) {
		server, err = net.ListenPacket("udp", "127.0.0.1:0")
		return err
	})
	defer server.Close()
	conn, err := h.links.Dial(t.Context(), "caller", "udp", server.LocalAddr().String())
	h.must(err)
	defer conn.Close()
	_, err = conn.Write([]byte("hello"))
	h.must(err)
	text := make([]byte, 16)
	h.must(server.SetReadDeadline(time.Now().Add(10 * time.Second)))
	n, _, err := server.ReadFrom(text)
	if h.must(err); string(text[:n]) != "hello" {
		t.Errorf("got %q", text[:n])
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestTaskSendsPacketOfMTUSize(t *testing.T) {
	t.Parallel()
	a, b := newHost(t, 3), newHost(t, 4)
	join(a, b)
	a.up()
	b.up()
	one, far := a.attach("one", 2), b.attach("far", 2)
	var from, at *net.UDPConn
	a.inside(far.ns, func() (err error) {
		at, err = net.ListenUDP("udp4", &net.UDPAddr{Port: port})
		return err
	})
	defer at.Close()
	a.inside(one.ns, func() (err error) {
		from, err = net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(far.addr, port)))
		return err
	})
	defer from.Close()
	raw, err := from.SyscallConn()
	a.must(err)
	raw.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DO)
	})
	a.must(err)
	const headers = 20 + 8
	if _, err := from.Write(make([]byte, mtu-headers+1)); !errors.Is(err, unix.EMSGSIZE) {
		t.Errorf("packet larger than the MTU: got %v, want EMSGSIZE", err)
	}
	if _, err := from.Write(make([]byte, mtu-headers)); err != nil {
		t.Fatal(err)
	}
	at.SetReadDeadline(time.Now().Add(20 * time.Second))
	if n, err := at.Read(make([]byte, mtu)); err != nil || n != mtu-headers {
		t.Errorf("got %d bytes, %v, want %d", n, err, mtu-headers)
	}
}

func TestAttachAndDetachFiftyTasksConcurrently(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	tasks := make([]*task, 50)
	wanted := map[string]netip.Addr{}
	for i := range tasks {
		wanted[fmt.Sprintf("task%d", i)] = h.addr(byte(i + 2))
	}
	start := time.Now()
	var running sync.WaitGroup
	for i := range tasks {
		running.Go(func() {
			path, err := h.links.Attach(t.Context(), fmt.Sprintf("task%d", i), h.addr(byte(i+2)))
			if err != nil {
				t.Error(err)
				return
			}
			tasks[i] = h.task(path, byte(i+2))
		})
	}
	running.Wait()
	t.Logf("50 attached in %v", time.Since(start))
	if t.Failed() {
		return
	}
	if got := must(h.links.Attached(t.Context())); !maps.Equal(got, wanted) {
		t.Errorf("got attached tasks %v", got)
	}
	tasks[49].serve()
	for _, k := range tasks[:49] {
		k.mustReach(tasks[49].addr, tasks[49])
	}
	start = time.Now()
	for i := range tasks {
		running.Go(func() {
			if err := h.links.Detach(t.Context(), fmt.Sprintf("task%d", i)); err != nil {
				t.Error(err)
			}
		})
	}
	running.Wait()
	t.Logf("50 detached in %v", time.Since(start))
	if got := must(h.links.Attached(t.Context())); len(got) > 0 {
		t.Errorf("after Detach: got attached tasks %v, want none", got)
	}
}

func TestTaskReachableRightAfterAttach(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	for i := range byte(5) {
		start := time.Now()
		k := h.attach(fmt.Sprintf("task%d", i), i+2)
		attached := time.Since(start)
		k.serve()
		start = time.Now()
		h.asTask().mustReach(k.addr, k)
		t.Logf("attached in %v, answers in %v", attached, time.Since(start))
	}
}

func TestTaskLinksKeptAfterAgentRestart(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	one := h.attach("abcdefghijklmnop", 2)
	one.serve()
	before := h.state()

	h.links = h.open()
	want := map[string]netip.Addr{"abcdefghijklmnop": one.addr}
	if got := must(h.links.Attached(t.Context())); !maps.Equal(got, want) {
		t.Errorf("got attached tasks %v", got)
	}
	if _, err := h.links.Attach(t.Context(), "abcdefghijklmnop", one.addr); !errors.Is(err, ErrNotUp) {
		t.Errorf("Attach before Up: got %v, want ErrNotUp", err)
	}
	h.up()
	h.attach("abcdefghijklmnop", 2)
	if changes := diff(before, h.state()); changes != "" {
		t.Errorf("got changes, want none:\n%s", changes)
	}
	h.asTask().mustReach(one.addr, one)
}

func TestNetworkRemovalRestoresMachineSettings(t *testing.T) {
	t.Parallel()
	for _, forwarding := range []string{"0", "1"} {
		t.Run("ip_forward="+forwarding, func(t *testing.T) {
			t.Parallel()
			a, b := newHost(t, 3), newHost(t, 4)
			join(a, b)
			a.sh("ip link add uplink type veth peer name uplink-p\nip link set uplink up\nip addr add 192.0.2.1/24 dev uplink\nip route add default via 192.0.2.2")
			a.inside(a.ns, func() error {
				return apply(
					v6(device, "disable_ipv6", "1"), setting{forwardSetting, forwarding}, v4("all", "accept_redirects", "0"),
					v4("uplink", "forwarding", "1"), v4("uplink", "accept_redirects", "0"),
					// Up changes these settings of the WireGuard device, and Down does not restore
					// them, because Down does not remove the device. So the test gives them the
					// same values as Up, before it records the machine's settings.
					v4(device, "forwarding", "1"), v4(device, "route_localnet", "1"), v4(device, "rp_filter", "2"),
					v4(device, "send_redirects", "0"), v4(device, "accept_redirects", "0"),
				)
			})
			before := a.state()
			a.up()
			if owns := must(a.links.OwnsForwarding()); owns != (forwarding == "0") {
				t.Errorf("got Warren owns forwarding: %t", owns)
			}
			a.attach("one", 2)
			a.attach("two", 3)
			if a.state() == before {
				t.Error("Up has changed nothing")
			}
			a.links = a.open() // another agent removes everything
			a.must(a.links.Down(t.Context()))
			changes := diff(before, a.state())
			// When Down disables IP forwarding, the kernel also changes two settings of the WireGuard
			// device. The test ignores these two changes.
			if forwarding == "0" {
				changes = strings.ReplaceAll(changes, "- /proc/sys/net/ipv4/conf/"+device+"/forwarding = 1\n", "")
				changes = strings.ReplaceAll(changes, "+ /proc/sys/net/ipv4/conf/"+device+"/forwarding = 0\n", "")
				changes = strings.ReplaceAll(changes, "- /proc/sys/net/ipv4/conf/"+device+"/accept_redirects = 0\n", "")
				changes = strings.ReplaceAll(changes, "+ /proc/sys/net/ipv4/conf/"+device+"/accept_redirects = 1\n", "")
			}
			if changes != "" {
				t.Errorf("after Down: got changes, want none:\n%s", changes)
			}
			if _, err := os.Stat(a.dir); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("directory of namespaces: got %v, want it deleted", err)
			}
			a.must(a.links.Down(t.Context()))
		})
	}
}

func TestDetachTaskTwiceSucceeds(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	h.attach("other", 3)
	before := h.state()
	h.attach("one", 2)
	for range 2 {
		h.must(h.links.Detach(t.Context(), "one"))
	}
	if changes := diff(before, h.state()); changes != "" {
		t.Errorf("after Detach: got changes, want none:\n%s", changes)
	}
	h.must(h.links.Detach(t.Context(), "never-seen"))
}

func TestAttachRepairsDamagedTaskNetwork(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(h *host, k *task){
		"complete":     func(*host, *task) {},
		"veth deleted": func(h *host, _ *task) { h.sh("ip link del wvone") },
		"alias missing": func(h *host, _ *task) {
			h.must(h.links.kernel.LinkSetAlias(must(h.links.kernel.LinkByName("wvone")), ""))
		},
		"not in the bridge": func(h *host, _ *task) { h.sh("ip link set wvone nomaster down") },
		"address missing, links down": func(h *host, k *task) {
			h.shIn(k.ns, "ip link set lo down\nip link set eth0 down\nip addr flush dev eth0")
		},
		"routes missing":        func(h *host, k *task) { h.shIn(k.ns, "ip route flush dev eth0\nip neigh flush all nud permanent") },
		"namespace not mounted": func(h *host, _ *task) { h.must(unix.Unmount(h.links.namespacePath("one"), unix.MNT_DETACH)) },
		"namespace and its file missing": func(h *host, _ *task) {
			h.must(unix.Unmount(h.links.namespacePath("one"), unix.MNT_DETACH))
			h.must(os.Remove(h.links.namespacePath("one")))
		},
		"another address before": func(h *host, _ *task) {
			h.must(h.links.Detach(h.t.Context(), "one"))
			h.attach("one", 9)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHost(t, 3)
			h.up()
			damage(h, h.attach("one", 2))
			if got := must(h.links.Attached(t.Context())); len(got) != 1 {
				t.Errorf("got attached tasks %v", got)
			}
			one := h.attach("one", 2)
			one.serve()
			h.asTask().mustReach(one.addr, one)
			if got := must(h.links.Attached(t.Context())); len(got) != 1 || got["one"] != one.addr {
				t.Errorf("got attached tasks %v", got)
			}
		})
	}
}

func TestListOfAttachedTasksIncludesTasksWithoutLink(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	h.must(os.WriteFile(h.links.namespacePath("file"), nil, 0o600))
	ns, err := h.links.namespace("mounted")
	h.must(err)
	ns.Close()
	want := map[string]netip.Addr{"file": {}, "mounted": {}}
	if got := must(h.links.Attached(t.Context())); !maps.Equal(got, want) {
		t.Errorf("got attached tasks %v", got)
	}
	for id := range want {
		h.must(h.links.Detach(t.Context(), id))
	}
	if got := must(h.links.Attached(t.Context())); len(got) > 0 {
		t.Errorf("after Detach: got attached tasks %v, want none", got)
	}
}

func TestAttachRejectsSecondTaskWithSameIDPrefix(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	one := h.attach("abcdefghijklmnop", 2)
	_, err := h.links.Attach(t.Context(), "abcdefghijklmxyz", h.addr(3))
	if err == nil || !strings.Contains(err.Error(), "the same characters") {
		t.Errorf("got %v, want an error about the ids", err)
	}
	h.must(h.links.Detach(t.Context(), "abcdefghijklmxyz"))
	one.serve()
	h.asTask().mustReach(one.addr, one)
}

func TestNodeNetworkRejectsInvalidConfiguration(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	for want, change := range map[string]func(*Node){
		"address":   func(n *Node) { n.Addr = netip.MustParseAddr("10.208.4.1") },
		"Subnet":    func(n *Node) { n.Subnet = netip.MustParsePrefix("fd00::/64") },
		"NodeRange": func(n *Node) { n.NodeRange = netip.MustParsePrefix("10.208.0.1/12") },
		"VIPRange":  func(n *Node) { n.VIPRange = netip.Prefix{} },
		"MTU":       func(n *Node) { n.MTU = 576 },
	} {
		n := h.node
		change(&n)
		if err := h.links.Up(t.Context(), n); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got error %v, want one that begins with %s", err, want)
		}
	}
	for _, id := range []string{"", "../x", "a b", ".x", strings.Repeat("x", 65)} {
		if _, err := h.links.Attach(t.Context(), id, h.addr(2)); err == nil || !strings.Contains(err.Error(), "its id") {
			t.Errorf("task %q: got error %v, want one about its id", id, err)
		}
	}
	for _, a := range []netip.Addr{{}, h.node.Addr, netip.MustParseAddr("10.208.4.2")} {
		if _, err := h.links.Attach(t.Context(), "x", a); err == nil || !strings.Contains(err.Error(), "node's subnet") {
			t.Errorf("address %s: got error %v, want one about the subnet", a, err)
		}
	}
	for field, o := range map[string]Options{
		"Bridge":       {Bridge: "sixteen-letters!", Device: "d", Clients: "warren-clients", NamespaceDir: "/x"},
		"Device":       {Bridge: "b", Device: "a/b", Clients: "warren-clients", NamespaceDir: "/x"},
		"NamespaceDir": {Bridge: "b", Device: "d", Clients: "warren-clients", NamespaceDir: "x"},
	} {
		if _, err := Open(o); err == nil || !strings.HasPrefix(err.Error(), field) {
			t.Errorf("got error %v, want one that begins with %s", err, field)
		}
	}
}

// Watch must notify the test after each kind of damage, and Up must repair the damage.
func TestDamagedNodeNetworkRepaired(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]string{
		"bridge deleted":               "ip link del warren0",
		"bridge down":                  "ip link set warren0 down",
		"bridge with other MTU":        "ip link set warren0 mtu 1300",
		"address deleted":              "ip addr del 10.208.3.1/32 dev warren0",
		"address added":                "ip addr add 10.208.3.99/32 dev warren0",
		"routes of the bridge deleted": "ip route flush dev warren0",
		"forwarding disabled":          "sysctl -qw net.ipv4.ip_forward=0",
		"device down":                  "ip link set warren-wg down",
		"routes of the device deleted": "ip route flush dev warren-wg",
		"unreachable route deleted":    "ip route del unreachable 10.208.0.0/12",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := newHost(t, 3), newHost(t, 4)
			join(a, b)
			a.up()
			b.up()
			one, far := a.attach("one", 2), b.attach("far", 2)
			one.serve()
			far.serve()
			notified := make(chan struct{}, 1)
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() {
				ended <- a.links.Watch(ctx, func() {
					select {
					case notified <- struct{}{}:
					default:
					}
				})
			}()
			waitChange(t, notified) // the first call, at the start
			before := stableState(a)
			a.sh(damage)
			for deadline := time.Now().Add(10 * time.Second); ; {
				waitChange(t, notified)
				a.up()
				if changes := diff(before, stableState(a)); changes == "" {
					break
				} else if time.Now().After(deadline) {
					t.Fatalf("not repaired within 10 s:\n%s", changes)
				}
			}
			a.asTask().mustReach(one.addr, one)
			one.mustReach(far.addr, far)
			far.mustReach(one.addr, one)
			cancel()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
	}
}

// stableState returns the machine's addresses, routes, neighbours and settings. It omits numbers
// that are different for a new link, and values that change while a link comes up.
func stableState(h *host) string {
	h.t.Helper()
	return h.sh("ip -br addr\nip -4 route show table main\nip -4 neigh show nud permanent\nsysctl net.ipv4.ip_forward\nsysctl net.ipv4.conf.warren0")
}

func waitChange(t *testing.T, notified <-chan struct{}) {
	t.Helper()
	select {
	case <-notified:
	case <-time.After(10 * time.Second):
		t.Fatal("got no notification within 10 s")
	}
}

func TestLinkWatchIgnoresChangesOfTaskLinks(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	h.attach("one", 2)
	notified := make(chan struct{}, 100)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- h.links.Watch(ctx, func() { notified <- struct{}{} }) }()
	waitChange(t, notified)
	start := time.Now()
	h.up()
	t.Logf("Up with nothing to do: %v", time.Since(start))
	h.attach("two", 3)
	h.must(h.links.Detach(t.Context(), "two"))
	// The kernel's messages arrive in order. So when the notification of this MTU change has arrived,
	// no notification of an earlier change can follow.
	h.sh("ip link set warren0 mtu 1300")
	waitChange(t, notified)
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if len(notified) > 0 {
		t.Errorf("got %d more notifications, want none", len(notified))
	}
}

func TestOtherNodesUnreachableWithoutWireGuardDevice(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.sh("ip link add uplink type veth peer name uplink-p\nip link set uplink up\nip addr add 192.0.2.1/24 dev uplink\nip route add default via 192.0.2.2")
	h.up()
	k := h.attach("one", 2)
	far := netip.MustParseAddr("10.208.9.9")
	for _, from := range []*task{k, h.asTask()} {
		if _, err := from.call(far); !errors.Is(err, unix.EHOSTUNREACH) {
			t.Errorf("connection from %s: got %v, want no route to the host", from.addr, err)
		}
		// A missing neighbour causes the same error, but only after 3 s.
		h.inside(from.ns, func() error {
			neighbours, err := netlink.NeighList(0, netlink.FAMILY_V4)
			for _, n := range neighbours {
				if n.State&(netlink.NUD_INCOMPLETE|netlink.NUD_FAILED) != 0 {
					t.Errorf("%s waited for the neighbour %s, want an error at once", from.addr, n.IP)
				}
			}
			return err
		})
	}
	h.sh("ip link add warren-wg type veth peer name warren-wg-p")
	h.up()
	if got := h.sh("ip route get 10.208.9.9"); !strings.Contains(got, "dev warren-wg src 10.208.3.1") {
		t.Errorf("with the device: got route %s, want one through it", got)
	}
}

func TestNodeNetworkRefusesToReplaceForeignLinkOrRoute(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.sh("ip link add warren0 type veth peer name warren0-p")
	if err := h.links.Up(t.Context(), h.node); err == nil || !strings.Contains(err.Error(), "is a veth") {
		t.Errorf("got error %v, want one about the foreign link", err)
	}
	h.must(h.links.Down(t.Context()))
	h.sh("ip link del warren0\nip link add uplink type veth peer name uplink-p\nip link set uplink up\nip route add 10.224.0.0/16 dev uplink")
	if err := h.links.Up(t.Context(), h.node); err == nil || !strings.Contains(err.Error(), "another route") {
		t.Errorf("got error %v, want one about the foreign route", err)
	}
	h.must(h.links.Down(t.Context()))
	if got := h.sh("ip route"); !strings.Contains(got, "10.224.0.0/16 dev uplink") {
		t.Errorf("the foreign route is missing:\n%s", got)
	}
}

func TestSubnetChangeReplacesNodeAddressAndRoutes(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.up()
	other := newHost(t, 7)
	h.node = other.node
	h.up()
	if got := h.sh("ip -o addr show dev warren0\nip route"); strings.Contains(got, "10.208.3.") || !strings.Contains(got, "10.208.7.0/24 dev warren0") {
		t.Errorf("got addresses and routes, want those of the new subnet only:\n%s", got)
	}
}

func TestUplinkLookupByAddress(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	if _, _, err := h.links.Uplink(netip.Addr{}); err == nil {
		t.Error("without a default route: got no error")
	}
	h.sh(`ip link add up1 mtu 9000 type veth peer name up1-p
		ip link add up2 mtu 1450 type veth peer name up2-p
		ip link set up1 up
		ip link set up2 up
		ip addr add 192.0.2.1/24 dev up1
		ip addr add 198.51.100.1/24 dev up2
		ip route add default via 192.0.2.2
		ip route add default via 198.51.100.2 metric 100
		ip route add 203.0.113.0/24 via 192.0.2.2 mtu 1300`)
	for toward, want := range map[string]string{
		"":             "up2 1450",
		"127.0.0.1":    "up2 1450",
		"192.0.2.9":    "up1 9000",
		"192.0.2.1":    "up1 9000",
		"198.51.100.7": "up2 1450",
		"203.0.113.1":  "up1 1300",
		"8.8.8.8":      "up1 9000",
	} {
		var addr netip.Addr
		if toward != "" {
			addr = netip.MustParseAddr(toward)
		}
		name, mtu, err := h.links.Uplink(addr)
		if got := fmt.Sprint(name, " ", mtu); err != nil || got != want {
			t.Errorf("towards %q: got %s, %v, want %s", toward, got, err, want)
		}
	}
}

func TestUplinkLookupRejectsOverlayAddress(t *testing.T) {
	t.Parallel()
	a, b := newHost(t, 3), newHost(t, 4)
	join(a, b)
	a.up()
	for _, toward := range []netip.Addr{a.node.Addr, a.addr(9), b.node.Addr} {
		if name, _, err := a.links.Uplink(toward); err == nil {
			t.Errorf("towards %s: got uplink %s, want an error", toward, name)
		}
	}
}

func TestOverlayMTUComputedFromUplinkMTU(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		uplink int
		ipv6   bool
		mtu    int
		fits   bool
	}{
		{1500, false, 1440, true}, {1500, true, 1420, true}, {9000, true, 8920, true}, {1340, false, 1280, true},
		{1339, false, 1280, false}, {1280, true, 1280, false}, {65536, false, 65475, true},
	} {
		if mtu, fits := OverlayMTU(c.uplink, c.ipv6); mtu != c.mtu || fits != c.fits {
			t.Errorf("uplink %d, IPv6 %v: got %d, %v, want %d, %v", c.uplink, c.ipv6, mtu, fits, c.mtu, c.fits)
		}
	}
}

func TestRoutesInClusterRangesReportedAsConflicts(t *testing.T) {
	t.Parallel()
	h := newHost(t, 3)
	h.sh(`ip link add up1 type veth peer name up1-p
		ip link add vpn type veth peer name vpn-p
		ip link set up1 up
		ip link set vpn up
		ip addr add 192.0.2.1/24 dev up1
		ip route add default via 192.0.2.2
		ip route add 0.0.0.0/1 dev vpn
		ip route add unreachable 10.0.0.0/8 metric 9`)
	h.up()
	h.attach("one", 2)
	if got := must(h.links.Conflicts(nodes, vips)); len(got) > 0 {
		t.Errorf("got conflicts %v, want none", got)
	}
	h.sh(`ip addr add 10.224.7.1/24 dev up1
		ip route add 10.0.0.0/8 dev vpn table 52
		ip route add blackhole 10.209.0.0/16`)
	var got []string
	for _, c := range must(h.links.Conflicts(nodes, vips)) {
		got = append(got, fmt.Sprintf("%s %s %s", c.Range, c.Route, c.Link))
		if text := c.String(); !strings.Contains(text, c.Range.String()) || !strings.Contains(text, c.Route.String()) || !strings.Contains(text, "cluster init") {
			t.Errorf("got %q, want the range, the route and a remedy", text)
		}
	}
	want := "10.208.0.0/12 10.0.0.0/8 vpn|10.208.0.0/12 10.209.0.0/16 |10.224.0.0/16 10.0.0.0/8 vpn|10.224.0.0/16 10.224.7.0/24 up1"
	if strings.Join(got, "|") != want {
		t.Errorf("got %s, want %s", strings.Join(got, "|"), want)
	}
}
