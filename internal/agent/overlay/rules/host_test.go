package rules

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/dualstack"
)

// waitLimit is the longest time that a test waits for a connection or an answer.
const waitLimit = 10 * time.Second

// host is a network namespace that simulates a machine or a container.
type host struct {
	t    testing.TB
	name string
	// ipv6 is true if the tests must also check each connection over IPv6.
	ipv6 bool
	ns   netns.NsHandle
	link *netlink.Handle
}

func needsRoot(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root to create network namespaces")
	}
}

func newHost(t testing.TB, name string) *host {
	t.Helper()
	h := &host{t: t, name: name}
	made := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with this goroutine
		var err error
		h.ns, err = netns.New()
		made <- err
	}()
	if err := <-made; err != nil {
		t.Fatal(err)
	}
	var err error
	if h.link, err = netlink.NewHandleAt(h.ns); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		h.link.Close()
		h.ns.Close()
	})
	h.up("lo")
	return h
}

// sixOf returns the IPv6 address that tests use for a host with an IPv4 address. Addresses on the overlay
// have the addresses that package dualstack calculates.
func sixOf(addr string) string {
	a, err := netip.ParseAddr(addr)
	if err != nil {
		panic(err)
	}
	switch {
	case a.IsLoopback():
		return "::1"
	case a.IsUnspecified():
		return "::"
	case netip.MustParsePrefix("10.192.0.0/10").Contains(a):
		return dualstack.Addr(ipv6Range, a).String()
	}
	return dualstack.Addr(netip.MustParsePrefix("2001:db8::/96"), a).String()
}

// sixPrefixOf does the same as sixOf for an address with a prefix length.
func sixPrefixOf(cidr string) string {
	p := netip.MustParsePrefix(cidr)
	if p.Bits() == 0 {
		return "::/0"
	}
	return fmt.Sprintf("%s/%d", sixOf(p.Addr().String()), 96+p.Bits())
}

// connection is a connection that a test checks.
type connection struct{ network, to, seen string }

// versions returns the connection itself and, if the host also checks IPv6, the same connection over IPv6.
func (h *host) versions(network, to, seen string) []connection {
	all := []connection{{network, to, seen}}
	if h.ipv6 {
		addr, port, err := net.SplitHostPort(to)
		h.must(err)
		six := connection{strings.Replace(network, "4", "6", 1), net.JoinHostPort(sixOf(addr), port), seen}
		if seen != "" {
			six.seen = sixOf(seen)
		}
		all = append(all, six)
	}
	return all
}

// do runs a function in the host's network namespace.
func (h *host) do(what func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if err := netns.Set(h.ns); err != nil {
			done <- err
			return
		}
		done <- what()
	}()
	return <-done
}

func (h *host) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatalf("%s: %v", h.name, err)
	}
}

func (h *host) get(name string) netlink.Link {
	h.t.Helper()
	l, err := h.link.LinkByName(name)
	h.must(err)
	return l
}

func (h *host) up(name string) {
	h.t.Helper()
	h.must(h.link.LinkSetUp(h.get(name)))
}

// addr adds an address to a link, and the IPv6 address that belongs to it.
func (h *host) addr(link, cidr string) {
	h.t.Helper()
	h.oneAddr(link, cidr)
	h.oneAddr(link, sixPrefixOf(cidr))
}

func (h *host) oneAddr(link, cidr string) {
	h.t.Helper()
	a, err := netlink.ParseAddr(cidr)
	h.must(err)
	a.Flags = unix.IFA_F_NODAD // IPv6: the address can be used at once
	h.must(h.link.AddrAdd(h.get(link), a))
}

// route adds a route, and the same route for IPv6. If via is set, the route uses this gateway. If src is
// set, it uses this source address.
func (h *host) route(to, link, via, src string) {
	h.t.Helper()
	h.oneRoute(to, link, via, src)
	if via != "" {
		via = sixOf(via)
	}
	if src != "" {
		src = sixOf(src)
	}
	h.oneRoute(sixPrefixOf(to), link, via, src)
}

func (h *host) oneRoute(to, link, via, src string) {
	h.t.Helper()
	_, dst, err := net.ParseCIDR(to)
	h.must(err)
	r := &netlink.Route{Dst: dst, LinkIndex: h.get(link).Attrs().Index, Scope: netlink.SCOPE_LINK}
	if via != "" {
		r.Gw, r.Scope = net.ParseIP(via), netlink.SCOPE_UNIVERSE
	}
	if src != "" {
		r.Src = net.ParseIP(src)
	}
	h.must(h.link.RouteAdd(r))
}

// cable connects two hosts with a pair of links.
func cable(a *host, aLink string, b *host, bLink string) {
	a.t.Helper()
	attrs := netlink.NewLinkAttrs()
	attrs.Name = aLink
	a.must(a.link.LinkAdd(&netlink.Veth{LinkAttrs: attrs, PeerName: bLink, PeerNamespace: netlink.NsFd(int(b.ns))}))
	a.up(aLink)
	b.up(bLink)
}

func (h *host) sysctl(name, value string) {
	h.t.Helper()
	h.must(h.do(func() error {
		err := os.WriteFile("/proc/sys/net/"+name, []byte(value), 0)
		if errors.Is(err, os.ErrNotExist) {
			return nil // a bridge setting that this kernel lacks
		}
		return err
	}))
}

// run runs a command in the host and returns what it prints.
func (h *host) run(command ...string) string {
	h.t.Helper()
	var out string
	h.must(h.do(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		text, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
		out = string(text)
		if err != nil {
			return fmt.Errorf("%s: %w: %s", strings.Join(command, " "), err, text)
		}
		return nil
	}))
	return out
}

// serve starts a TCP and a UDP server on a port of the host. For each line that a client sends, the
// server answers with the host's name and the client's address.
func (h *host) serve(port uint16) {
	h.t.Helper()
	at := fmt.Sprintf(":%d", port)
	var l net.Listener
	var p net.PacketConn
	h.must(h.do(func() (err error) {
		if l, err = net.Listen("tcp", at); err != nil {
			return err
		}
		p, err = net.ListenPacket("udp", at)
		return err
	}))
	done := make(chan struct{}, 2)
	go func() {
		defer func() { done <- struct{}{} }()
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				seen := c.RemoteAddr().(*net.TCPAddr).IP.String()
				for lines := bufio.NewScanner(c); lines.Scan(); {
					fmt.Fprintf(c, "%s %s\n", h.name, seen)
				}
			}()
		}
	}()
	go func() {
		defer func() { done <- struct{}{} }()
		for buf := make([]byte, 64); ; {
			_, from, err := p.ReadFrom(buf)
			if err != nil {
				return
			}
			fmt.Fprintf(packetTo{p, from}, "%s %s\n", h.name, from.(*net.UDPAddr).IP)
		}
	}()
	h.t.Cleanup(func() {
		l.Close()
		p.Close()
		<-done
		<-done
	})
}

type packetTo struct {
	net.PacketConn
	to net.Addr
}

func (p packetTo) Write(b []byte) (int, error) { return p.WriteTo(b, p.to) }

// dial opens a connection from the host to an address. UDP sockets are connected too, because only
// connected sockets receive ICMP errors.
func (h *host) dial(network, to string) (net.Conn, error) {
	var c net.Conn
	err := h.do(func() (err error) {
		c, err = (&net.Dialer{Timeout: waitLimit}).Dial(network, to)
		return err
	})
	return c, err
}

// exchange sends a line to a server that was started with the method `serve`. It returns the name
// of the host that answers, and the client address that this host sees.
func exchange(c net.Conn) (who, seen string, err error) {
	_ = c.SetDeadline(time.Now().Add(waitLimit))
	if _, err := fmt.Fprintln(c, "hello"); err != nil {
		return "", "", err
	}
	line, err := bufio.NewReader(c).ReadString('\n')
	if err != nil {
		return "", "", err
	}
	_, err = fmt.Sscan(line, &who, &seen)
	return who, seen, err
}

// whoAnswers opens a connection, returns the result of exchange, and closes the connection.
func (h *host) whoAnswers(network, to string) (who, seen string, err error) {
	c, err := h.dial(network, to)
	if err != nil {
		return "", "", err
	}
	defer c.Close()
	return exchange(c)
}

// onlyIPv4 returns the same host, whose connections are not checked over IPv6.
func (h *host) onlyIPv4() *host {
	same := *h
	same.ipv6 = false
	return &same
}

// tally connects n times and counts the answers of each host. It uses one thread in the host's
// namespace, because entering the namespace takes longer than a connection.
func (h *host) tally(network, to string, n int) map[string]int {
	h.t.Helper()
	got := map[string]int{}
	versions := h.versions(network, to, "")
	h.must(h.do(func() error {
		for i := range n {
			v := versions[i%len(versions)]
			c, err := (&net.Dialer{Timeout: waitLimit}).Dial(v.network, v.to)
			if err != nil {
				return err
			}
			who, _, err := exchange(c)
			if err := errors.Join(err, c.Close()); err != nil {
				return err
			}
			got[who]++
		}
		return nil
	}))
	return got
}

// reaches opens a connection to an address. It fails the test unless one of the given hosts answers
// and sees the expected client address.
func (h *host) reaches(network, to, seen string, who ...string) {
	h.t.Helper()
	for _, c := range h.versions(network, to, seen) {
		if strings.HasPrefix(c.to, "[::1]") { // the kernel cannot forward such connections to tasks
			h.oneRefused(c.network, c.to)
			continue
		}
		to, err := netip.ParseAddrPort(c.to)
		h.must(err)
		h.oneReaches(c.network, to.Addr().String(), to.Port(), c.seen, who...)
	}
}

func (h *host) oneReaches(network, to string, port uint16, seen string, who ...string) {
	h.t.Helper()
	at := net.JoinHostPort(to, strconv.Itoa(int(port)))
	gotWho, gotSeen, err := h.whoAnswers(network, at)
	if err != nil {
		h.t.Errorf("%s to %s %s: %v", h.name, network, at, err)
		return
	}
	if !slices.Contains(who, gotWho) || gotSeen != seen {
		h.t.Errorf("%s to %s %s: answers %s seeing %s, want %s seeing %s", h.name, network, at, gotWho, gotSeen, who, seen)
	}
}

// refused fails the test unless a connection to an address is refused at once.
func (h *host) refused(network, to string) {
	h.t.Helper()
	for _, c := range h.versions(network, to, "") {
		h.oneRefused(c.network, c.to)
	}
}

func (h *host) oneRefused(network, to string) {
	h.t.Helper()
	who, _, err := h.whoAnswers(network, to)
	if err == nil {
		h.t.Errorf("%s to %s %s: %s answers, want it refused", h.name, network, to, who)
		return
	}
	var slow net.Error
	// EHOSTUNREACH means that the kernel has waited 3 s for a missing neighbour.
	if errors.As(err, &slow) && slow.Timeout() || errors.Is(err, unix.EHOSTUNREACH) {
		h.t.Errorf("%s to %s %s: %v, want it refused at once", h.name, network, to, err)
	}
}

// silent fails the test if a server at the address answers within 200 ms. The connection may be
// refused.
func (h *host) silent(network, to string) {
	h.t.Helper()
	for _, c := range h.versions(network, to, "") {
		h.oneSilent(c.network, c.to)
	}
}

func (h *host) oneSilent(network, to string) {
	h.t.Helper()
	err := h.do(func() error {
		c, err := (&net.Dialer{Timeout: 200 * time.Millisecond}).Dial(network, to)
		if err != nil {
			return nil
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(200 * time.Millisecond))
		_, _ = fmt.Fprintln(c, "hello")
		if line, err := bufio.NewReader(c).ReadString('\n'); err == nil {
			return fmt.Errorf("%s to %s: got answer %q, want none", network, to, line)
		}
		return nil
	})
	if err != nil {
		h.t.Errorf("%s: %v", h.name, err)
	}
}

func mustAddr(cidr string) *netlink.Addr {
	a, err := netlink.ParseAddr(cidr)
	if err != nil {
		panic(err)
	}
	return a
}
