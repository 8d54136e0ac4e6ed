package names

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/test/bufconn"
)

func mustAnswer(t *testing.T, m *dns.Msg, want ...string) {
	t.Helper()
	if got := data(m.Answer); m.Rcode != dns.RcodeSuccess || !slices.Equal(got, want) {
		t.Errorf("want %q:\n%s", want, m)
	}
}

func TestDNSForwardKeepsNameCaseAndRequestedFlags(t *testing.T) {
	t.Parallel()
	up := startUpstream(t, "127.0.1.1:0", func(r *dns.Msg, _ bool) *dns.Msg {
		m := says("192.0.2.1", 60)(r, false)
		m.Authoritative, m.AuthenticatedData = true, r.AuthenticatedData
		m.SetEdns0(1232, r.IsEdns0().Do())
		return m
	})
	s := startServer(t, cluster(), up)
	for _, q := range []*dns.Msg{query("eXample.COM", dns.TypeA), query("EXAMPLE.com", dns.TypeA).SetEdns0(800, true)} {
		m := ask(t, s, "udp", q)
		mustAnswer(t, m, "A 192.0.2.1")
		asked := q.IsEdns0()
		if m.Authoritative || m.AuthenticatedData != (asked != nil) || !m.RecursionAvailable {
			t.Errorf("flags:\n%s", m)
		}
		if m.Question[0] != q.Question[0] || m.Answer[0].Header().Name != q.Question[0].Name {
			t.Errorf("the question's case is lost:\n%s", m)
		}
		if edns := m.IsEdns0(); (edns != nil) != (asked != nil) || edns != nil && (edns.UDPSize() != ednsSize || !edns.Do()) {
			t.Errorf("EDNS:\n%s", m)
		}
	}
}

func TestDNSForwardToNextResolverAfterFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, rcode := range []int{dns.RcodeServerFailure, dns.RcodeRefused, dns.RcodeNotImplemented} {
			f := newVirtualForwarder(t, failsWith(rcode), says("192.0.2.2", 60))
			mustAnswer(t, f.ask("example.com"), "A 192.0.2.2")
			if n := f.resolvers[0].queries.Load(); n != 1 {
				t.Errorf("got %d queries to the first resolver", n)
			}
		}
	})
}

func TestDNSFailureIfAllResolversFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualForwarder(t, failsWith(dns.RcodeServerFailure), failsWith(dns.RcodeServerFailure))
		// The server caches the failure for one second. So it answers the second query itself, without
		// the resolvers.
		for range 2 {
			if m := f.ask("example.com"); m.Rcode != dns.RcodeServerFailure {
				t.Errorf("answer:\n%s", m)
			}
		}
		if first, second := f.resolvers[0].queries.Load(), f.resolvers[1].queries.Load(); first != 1 || second != 1 {
			t.Errorf("got %d and %d queries, want one each", first, second)
		}
	})
}

func TestDNSForwardAvoidsSilentResolver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualForwarder(t, saysNothing, says("192.0.2.2", 60))
		for i := range 20 {
			begun := time.Now()
			mustAnswer(t, f.ask(fmt.Sprintf("host%d.example.com", i)), "A 192.0.2.2")
			if took := time.Since(begun); i == 0 && took > resolverTimeout || i > 0 && took >= lateAfter {
				t.Errorf("query %d: got an answer after %v", i, took)
			}
		}
		// The resolver receives one query before the server knows that the resolver is silent, and one
		// probe, which may be sent twice.
		if n := f.resolvers[0].queries.Load(); n > 3 {
			t.Errorf("got %d queries to the silent resolver", n)
		}
	})
}

func TestDNSSlowResolverUsedIfOtherSilent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualForwarder(t, saysNothing, says("192.0.2.2", 60).after(resolverTimeout+200*time.Millisecond))
		for i := range 2 {
			mustAnswer(t, f.ask(fmt.Sprintf("host%d.example.com", i)), "A 192.0.2.2")
		}
	})
}

func TestDNSSlowResolverUsedIfOtherFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualForwarder(t, says("192.0.2.1", 60).after(3*lateAfter), failsWith(dns.RcodeRefused))
		mustAnswer(t, f.ask("example.com"), "A 192.0.2.1")
	})
}

func TestDNSFailureNotDelayedBySilentResolver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualForwarder(t, saysNothing, failsWith(dns.RcodeServerFailure))
		for i := range 3 {
			begun := time.Now()
			m := f.ask(fmt.Sprintf("host%d.example.com", i))
			if took := time.Since(begun); m.Rcode != dns.RcodeServerFailure || i > 0 && took > 3*lateAfter {
				t.Errorf("question %d, after %v:\n%s", i, took, m)
			}
		}
	})
}

func TestDNSSilentResolverUsedAfterRecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var back atomic.Bool
		f := newVirtualForwarder(t, func(r *dns.Msg, _ bool) *dns.Msg {
			if !back.Load() {
				return nil
			}
			return says("192.0.2.1", 60).after(time.Millisecond)(r, false)
		}, says("192.0.2.2", 60))
		names := 0
		fresh := func() *dns.Msg {
			names++
			return f.ask(fmt.Sprintf("host%d.example.com", names))
		}
		mustAnswer(t, fresh(), "A 192.0.2.2")
		time.Sleep(2 * resolverTimeout) // until the probe has failed
		mustAnswer(t, fresh(), "A 192.0.2.2")
		back.Store(true)
		mustAnswer(t, fresh(), "A 192.0.2.2") // the next probe is not due yet
		time.Sleep(probeEvery)
		mustAnswer(t, fresh(), "A 192.0.2.2") // the query does not wait for the probe
		time.Sleep(lateAfter)                 // until the probe has succeeded
		mustAnswer(t, fresh(), "A 192.0.2.1")
	})
}

func TestDNSForwardResendsLostPacket(t *testing.T) {
	t.Parallel()
	var n atomic.Int64
	up := startUpstream(t, "127.0.1.1:0", func(r *dns.Msg, _ bool) *dns.Msg {
		if n.Add(1) == 1 {
			return nil
		}
		return says("192.0.2.1", 60)(r, false)
	})
	s := startServer(t, cluster(), up)
	mustAnswer(t, ask(t, s, "udp", query("example.com", dns.TypeA)), "A 192.0.2.1")
}

func TestDNSForwardTimeoutWithoutAnswer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		m := newVirtualForwarder(t, saysNothing).ask("example.com")
		if took := time.Since(begun); m.Rcode != dns.RcodeServerFailure || took >= 5*time.Second {
			t.Errorf("after %v:\n%s", took, m)
		}
	})
	s := startServer(t, cluster(), startUpstream(t, "127.0.1.1:0", saysNothing))
	if m := ask(t, s, "udp", query("example.com", dns.TypeA)); m.Rcode != dns.RcodeServerFailure {
		t.Errorf("want a failure:\n%s", m)
	}
	mustAnswer(t, ask(t, s, "udp", query("web", dns.TypeA)), "A 10.224.0.5")
}

func TestDNSForwardFailsWithoutResolver(t *testing.T) {
	t.Parallel()
	nobody := &upstream{addr: netip.MustParseAddrPort("127.0.1.250:1")} // nothing listens there
	for what, s := range map[string]*Server{
		"no file":             startServerWith(t, cluster(), filepath.Join(t.TempDir(), "missing")),
		"only ourselves":      startServer(t, cluster()),
		"nobody at the other": startServer(t, cluster(), nobody),
	} {
		if m := ask(t, s, "udp", query("example.com", dns.TypeA)); m.Rcode != dns.RcodeServerFailure {
			t.Errorf("%s: want a failure:\n%s", what, m)
		}
		_, err := s.forwarder.lookUp(t.Context(), question{name: "example.com.", kind: dns.TypeA}, addr("127.0.0.1"))
		if !errors.Is(err, errNoResolver) && !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%s: got %v, want a failure that needs no timeout", what, err)
		}
	}
}

func TestDNSForwardTruncatedAnswerOverTCP(t *testing.T) {
	t.Parallel()
	up := startUpstream(t, "127.0.1.1:0", func(r *dns.Msg, overTCP bool) *dns.Msg {
		m := new(dns.Msg).SetReply(r)
		for i := range 200 {
			m.Answer = append(m.Answer, says(fmt.Sprintf("192.0.2.%d", i), 60)(r, false).Answer...)
		}
		if !overTCP {
			m.Truncate(dns.MinMsgSize)
		}
		m.Compress = true
		return m
	})
	s := startServer(t, cluster(), up)
	if m := ask(t, s, "udp", query("example.com", dns.TypeA)); !m.Truncated || len(m.Answer) == 0 {
		t.Errorf("over UDP: cut %v, %d records", m.Truncated, len(m.Answer))
	}
	if m := ask(t, s, "tcp", query("example.com", dns.TypeA)); m.Truncated || len(m.Answer) != 200 {
		t.Errorf("over TCP: cut %v, %d records", m.Truncated, len(m.Answer))
	}
	if up.overTCP.Load() == 0 {
		t.Error("got no query over TCP")
	}
}

func TestDNSForwardToResolverWithoutEDNS(t *testing.T) {
	t.Parallel()
	up := startUpstream(t, "127.0.1.1:0", func(r *dns.Msg, _ bool) *dns.Msg {
		if r.IsEdns0() != nil {
			return new(dns.Msg).SetRcodeFormatError(r).SetRcode(r, dns.RcodeFormatError)
		}
		return says("192.0.2.1", 60)(r, false)
	})
	s := startServer(t, cluster(), up)
	mustAnswer(t, ask(t, s, "udp", query("example.com", dns.TypeA)), "A 192.0.2.1")
}

func TestDNSForwardIgnoresForgedAnswers(t *testing.T) {
	t.Parallel()
	resolver, err := net.ListenPacket("udp", "127.0.1.1:0")
	if err != nil {
		t.Fatal(err)
	}
	stranger, err := net.ListenPacket("udp", "127.0.1.3:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	t.Cleanup(func() {
		resolver.Close()
		stranger.Close()
		<-done
	})
	go func() {
		defer close(done)
		buffer := make([]byte, 4096)
		for {
			n, from, err := resolver.ReadFrom(buffer)
			if err != nil {
				return
			}
			r := new(dns.Msg)
			if err := r.Unpack(buffer[:n]); err != nil {
				t.Error(err)
				return
			}
			forged := func(change func(m *dns.Msg)) []byte {
				m := says("203.0.113.6", 60)(r, false)
				change(m)
				wire, _ := m.Pack()
				return wire
			}
			right := forged(func(*dns.Msg) {})
			_, _ = stranger.WriteTo(right, from) // a correct answer from a wrong address
			for _, wire := range [][]byte{
				forged(func(m *dns.Msg) { m.Id++ }),
				forged(func(m *dns.Msg) { m.Question[0].Name = "example.net." }),
				forged(func(m *dns.Msg) { m.Question[0].Qtype = dns.TypeTXT }),
				forged(func(m *dns.Msg) { m.Question = nil }),
				forged(func(m *dns.Msg) { m.Response = false }),
				right[:len(right)-2],
				{1, 2, 3},
				{},
			} {
				_, _ = resolver.WriteTo(wire, from)
			}
			wire, _ := says("192.0.2.1", 60)(r, false).Pack()
			_, _ = resolver.WriteTo(wire, from)
		}
	}()
	up := &upstream{addr: resolver.LocalAddr().(*net.UDPAddr).AddrPort()}
	s := startServer(t, cluster(), up)
	mustAnswer(t, ask(t, s, "udp", query("example.com", dns.TypeA)), "A 192.0.2.1")
}

func TestDNSForwardUsesRandomIDsAndPorts(t *testing.T) {
	t.Parallel()
	up := startUpstream(t, "127.0.1.1:0", says("192.0.2.1", 0))
	s := startServer(t, cluster(), up)
	const n = 100
	for range n {
		q := query("example.com", dns.TypeA)
		q.Id = 7
		mustAnswer(t, ask(t, s, "udp", q), "A 192.0.2.1")
	}
	up.mu.Lock()
	defer up.mu.Unlock()
	if len(up.ids) < n*9/10 || len(up.ports) < n*9/10 {
		t.Errorf("%d queries had %d ids and came from %d ports", n, len(up.ids), len(up.ports))
	}
}

func TestDNSForwardCachesAnswers(t *testing.T) {
	t.Parallel()
	up := startUpstream(t, "127.0.1.1:0", says("192.0.2.1", 60))
	s := startServer(t, cluster(), up)
	for _, transport := range []string{"udp", "tcp", "udp"} {
		mustAnswer(t, ask(t, s, transport, query("Example.com", dns.TypeA)), "A 192.0.2.1")
	}
	if n := up.queries.Load(); n != 1 {
		t.Errorf("%d queries, want one", n)
	}
	// Queries for signatures, for another type, or for unchecked data are different questions, so the
	// cache has no answer for them.
	ask(t, s, "udp", query("example.com", dns.TypeA).SetEdns0(1232, true))
	ask(t, s, "udp", query("example.com", dns.TypeTXT))
	unchecked := query("example.com", dns.TypeA)
	unchecked.CheckingDisabled = true
	ask(t, s, "udp", unchecked)
	if n := up.queries.Load(); n != 4 {
		t.Errorf("%d queries, want four", n)
	}
}

func TestDNSForwardAfterResolvConfChange(t *testing.T) {
	t.Parallel()
	first := startUpstream(t, "127.0.1.1:0", says("192.0.2.1", 3600))
	second := startUpstream(t, first.next(), says("192.0.2.2", 3600))
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	writeConf(t, conf, first)
	s := startServerWith(t, cluster(), conf, first)
	mustAnswer(t, ask(t, s, "udp", query("example.com", dns.TypeA)), "A 192.0.2.1")
	writeConf(t, conf, second)
	mustAnswer(t, ask(t, s, "udp", query("example.com", dns.TypeA)), "A 192.0.2.2")
}

func TestDNSEqualQuestionsForwardedOnce(t *testing.T) {
	t.Parallel()
	const clients = 50
	arrived := make(chan struct{})
	up := startUpstream(t, "127.0.1.1:0", func(r *dns.Msg, _ bool) *dns.Msg {
		<-arrived
		return says("192.0.2.1", 0)(r, false)
	})
	s := startServer(t, cluster(), up)
	var asking sync.WaitGroup
	for range clients {
		asking.Go(func() { mustAnswer(t, ask(t, s, "udp", query("example.com", dns.TypeA)), "A 192.0.2.1") })
	}
	for s.forwarder.limiter.count() < clients { // until all clients wait for the same answer
		select {
		case <-t.Context().Done():
			t.Fatal("timeout while waiting for all clients")
		case <-time.After(time.Millisecond):
		}
	}
	close(arrived)
	asking.Wait()
	// On a busy machine, the server may send a query again, with the same id, before all clients have
	// asked.
	up.mu.Lock()
	defer up.mu.Unlock()
	if n := len(up.ids); n > 2 { // one client may have queried while the first answer arrived
		t.Errorf("%d queries", n)
	}
}

func (l *limiter) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all
}

func TestDNSForwardLimitPerClient(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	up := startUpstream(t, "127.0.1.1:0", func(r *dns.Msg, _ bool) *dns.Msg {
		if r.Question[0].Name != "calm.example.com." {
			<-release
		}
		return says("192.0.2.1", 0)(r, false)
	})
	s := startServer(t, cluster(), up)
	greedy, err := net.Dial("udp", s.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer greedy.Close()
	const extra = 20
	for i := range maxQuestionsPerClient + extra {
		wire, _ := query(fmt.Sprintf("host%d.example.com", i), dns.TypeA).Pack()
		if _, err := greedy.Write(wire); err != nil {
			t.Fatal(err)
		}
	}
	buffer := make([]byte, 512)
	for range extra { // the refused queries are answered first
		n, err := greedy.Read(buffer)
		m := new(dns.Msg)
		if err != nil || m.Unpack(buffer[:n]) != nil || m.Rcode != dns.RcodeServerFailure {
			t.Fatalf("%v:\n%s", err, m)
		}
	}
	mustAnswer(t, askFrom(t, s, "udp", query("calm.example.com", dns.TypeA), "127.0.0.7"), "A 192.0.2.1")
	mustAnswer(t, ask(t, s, "udp", query("web", dns.TypeA)), "A 10.224.0.5")
	close(release)
}

// packetPipe is a UDP socket with one client, for tests in virtual time.
type packetPipe struct{ net.Conn }

func (p packetPipe) ReadFrom(b []byte) (int, net.Addr, error) {
	n, err := p.Read(b)
	return n, &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)}, err
}

func (p packetPipe) WriteTo(b []byte, _ net.Addr) (int, error) { return p.Write(b) }

// Neither a query that waits for a resolver nor an idle TCP connection delays the end of the server.
func TestDNSServerStopsAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newVirtualForwarder(t, saysNothing)
		client, udp := net.Pipe()
		tcp := bufconn.Listen(512)
		s := &Server{
			log: f.forwarder.log, zone: &zone{directory: cluster()}, forwarder: f.forwarder,
			udp: packetPipe{udp}, tcp: tcp,
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		served := make(chan error, 1)
		go func() { served <- s.Serve(ctx) }()
		idle, err := tcp.Dial()
		if err != nil {
			t.Fatal(err)
		}
		defer idle.Close()
		wire, _ := query("example.com", dns.TypeA).Pack()
		_, _ = client.Write(wire)
		go func() { _, _ = io.Copy(io.Discard, client) }()
		synctest.Wait()
		if n := f.resolvers[0].queries.Load(); n != 1 {
			t.Errorf("the resolver got %d queries, want 1", n)
		}
		begun := time.Now()
		stop()
		if err := <-served; err != nil || time.Since(begun) > 0 {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
	})
}

func TestDNSServerStopDuringQueries(t *testing.T) {
	t.Parallel()
	asked := make(chan struct{}, 1)
	up := startUpstream(t, "127.0.1.1:0", func(*dns.Msg, bool) *dns.Msg {
		asked <- struct{}{}
		return nil
	})
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	writeConf(t, conf, up)
	s, err := Listen(t.Context(), Options{Addr: netip.MustParseAddrPort("127.0.0.4:0"), Directory: cluster(), ResolvConf: conf})
	if err != nil {
		t.Fatal(err)
	}
	s.forwarder.port = up.addr.Port()
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- s.Serve(ctx) }()
	// The client over TCP sends no query.
	for _, transport := range []string{"udp", "tcp"} {
		c, err := net.Dial(transport, s.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if transport == "udp" {
			wire, _ := query("example.com", dns.TypeA).Pack()
			_, _ = c.Write(wire)
		}
	}
	<-asked
	stop()
	if err := <-served; err != nil {
		t.Error(err)
	}
	if _, err := Listen(t.Context(), Options{Addr: s.Addr(), Directory: cluster()}); err != nil {
		t.Errorf("the address is still in use: %v", err)
	}
}

func TestDNSServerListenErrors(t *testing.T) {
	t.Parallel()
	s := startServer(t, cluster())
	err := Serve(t.Context(), Options{Addr: s.Addr(), Directory: cluster()})
	want := fmt.Sprintf(`start the DNS server on %s over UDP: listen udp %s: bind: address already in use; another DNS server uses it: "ss -lntup sport = :%d" shows which; `+
		"let it listen only on its own addresses (dnsmasq: bind-interfaces; named: listen-on; unbound: interface)", s.Addr(), s.Addr(), s.Addr().Port())
	if !errors.Is(err, unix.EADDRINUSE) || err.Error() != want {
		t.Errorf("got  %v\nwant %s", err, want)
	}
	err = Serve(t.Context(), Options{Addr: netip.MustParseAddrPort("192.0.2.1:53"), Directory: cluster()})
	if !errors.Is(err, unix.EADDRNOTAVAIL) {
		t.Error(err)
	}
	for _, bad := range []Options{
		{Directory: cluster()},
		{Addr: netip.MustParseAddrPort("127.0.0.1:0")},
		{Addr: netip.MustParseAddrPort("127.0.0.1:0"), Directory: cluster(), Ranges: []netip.Prefix{netip.MustParsePrefix("fd00::/8")}},
	} {
		if err := Serve(t.Context(), bad); err == nil {
			t.Errorf("Serve(%+v): got no error", bad)
		}
	}
}

func TestDNSConnectionLimitPerClient(t *testing.T) {
	t.Parallel()
	s := startServer(t, cluster())
	for range maxConnectionsPerClient {
		c, err := dns.Dial("tcp", s.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := c.WriteMsg(query("web", dns.TypeA)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.ReadMsg(); err != nil {
			t.Fatal(err)
		}
	}
	c, err := net.Dial("tcp", s.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("got an answer on a connection beyond the limit")
	}
	mustAnswer(t, askFrom(t, s, "tcp", query("web", dns.TypeA), "127.0.0.7"), "A 10.224.0.5")
}
