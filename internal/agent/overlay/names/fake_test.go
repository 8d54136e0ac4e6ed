package names

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

var clusterRanges = []netip.Prefix{netip.MustParsePrefix("10.208.0.0/12"), netip.MustParsePrefix("10.224.0.0/16")}

// directory is a Directory whose services the test defines.
type directory struct {
	mu       sync.Mutex
	services map[string][]Service       // by name and alias
	names    map[netip.Addr]string      // by address
	hidden   map[string]map[string]bool // hidden services by asker
	asked    func(name string)          // if set, is called with each name that the server looks up
}

func (d *directory) Services(name string, asker netip.Addr) []Service {
	if d.asked != nil {
		d.asked(name)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(d.services[name]), func(s Service) bool { return d.hidden[asker.String()][s.Name] })
}

// Host knows a task whose hostname is that of a service, and two others.
func (d *directory) Host(name string, _ netip.Addr) (Service, bool) {
	return Service{Tasks: []Task{{1, "mq.1", addr("10.208.9.2")}}}, name == "cache" || name == "mq-1" || name == "mail.example.org"
}

func (d *directory) Name(addr, _ netip.Addr) (string, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	name, ok := d.names[addr]
	return name, ok
}

func (d *directory) set(name string, s Service) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.services[name] = []Service{s}
}

func addr(s string) netip.Addr { return netip.MustParseAddr(s) }

// cluster returns a directory of services: "web" has a VIP and an alias, "db" has no VIP, "logs"
// runs on every node, and "idle" has no tasks. The services shop_cache and blog_cache have the same
// alias.
func cluster() *directory {
	web := Service{
		Name: "web", VIP: addr("10.224.0.5"),
		Tasks: []Task{{1, "web.1", addr("10.208.1.2")}, {2, "web.2", addr("10.208.2.2")}, {3, "web.3", addr("10.208.3.2")}},
		Ports: []Port{{"http", "tcp", 8080}, {"", "tcp", 9090}, {"metrics", "tcp", 9090}, {"dns", "udp", 53}},
	}
	db := Service{
		Name:  "db",
		Tasks: []Task{{1, "db.1", addr("10.208.1.3")}, {2, "db.2", addr("10.208.2.3")}},
		Ports: []Port{{"sql", "tcp", 5432}},
	}
	logs := Service{Name: "logs", VIP: addr("10.224.0.9"), Tasks: []Task{{0, "logs.Node-7.example", addr("10.208.7.9")}}}
	idle := Service{Name: "idle"}
	shopCache := Service{
		Name: "shop_cache", VIP: addr("10.224.0.6"),
		Tasks: []Task{{1, "shop_cache.1", addr("10.208.1.6")}},
		Ports: []Port{{"redis", "tcp", 6379}},
	}
	blogCache := Service{
		Name: "blog_cache", VIP: addr("10.224.0.7"),
		Tasks: []Task{{1, "blog_cache.1", addr("10.208.1.7")}},
		Ports: []Port{{"redis", "tcp", 7000}},
	}
	return &directory{
		services: map[string][]Service{
			"web": {web}, "api.example.com": {web}, "db": {db}, "logs": {logs}, "idle": {idle},
			"shop_cache": {shopCache}, "blog_cache": {blogCache}, "cache": {shopCache, blogCache},
		},
		names: map[netip.Addr]string{
			addr("10.224.0.5"): "web", addr("10.208.1.2"): "web.1", addr("10.208.1.3"): "db.1.warren.internal.",
		},
		hidden: map[string]map[string]bool{"127.0.0.9": {"web": true}},
	}
}

// startServer starts a DNS server on a loopback address. The given upstreams replace the machine's
// resolvers. All of them must use the same port.
func startServer(t testing.TB, d Directory, upstreams ...*upstream) *Server {
	t.Helper()
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	writeConf(t, conf, upstreams...)
	return startServerWith(t, d, conf, upstreams...)
}

func startServerWith(t testing.TB, d Directory, conf string, upstreams ...*upstream) *Server {
	t.Helper()
	var s *Server
	for s == nil { // the port may be free for one transport only
		var err error
		s, err = Listen(t.Context(), Options{
			Addr: netip.MustParseAddrPort("127.0.0.1:0"), Directory: d, Ranges: clusterRanges, IPv6: ipv6Range, ResolvConf: conf,
		})
		if err != nil && !errors.Is(err, unix.EADDRINUSE) {
			t.Fatal(err)
		}
	}
	for _, u := range upstreams {
		s.forwarder.port = u.addr.Port()
	}
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- s.Serve(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return s
}

func writeConf(t testing.TB, path string, upstreams ...*upstream) {
	t.Helper()
	var content strings.Builder
	content.WriteString("search corp.example\nnameserver 127.0.0.1\n") // the server's own address
	for _, u := range upstreams {
		content.WriteString("nameserver " + u.addr.Addr().String() + "\n")
	}
	next := path + ".next"
	if err := os.WriteFile(next, []byte(content.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(next, path); err != nil {
		t.Fatal(err)
	}
}

// upstream is a fake resolver to which the DNS server forwards queries.
type upstream struct {
	addr    netip.AddrPort
	queries atomic.Int64
	overTCP atomic.Int64

	mu    sync.Mutex
	ids   map[uint16]bool
	ports map[uint16]bool // source ports of queries over UDP
}

// startUpstream starts a fake resolver on an address. For a second resolver on the same port, use
// the address that the method `next` of the first resolver returns.
func startUpstream(t testing.TB, at string, reply func(r *dns.Msg, overTCP bool) *dns.Msg) *upstream {
	t.Helper()
	var packets net.PacketConn
	var listener net.Listener
	for listener == nil {
		var err error
		if packets, err = net.ListenPacket("udp", at); err != nil {
			t.Fatal(err)
		}
		if listener, err = net.Listen("tcp", packets.LocalAddr().String()); err != nil {
			packets.Close()
			if !strings.HasSuffix(at, ":0") {
				t.Skip("the port is taken at another address: ", err)
			}
		}
	}
	u := &upstream{addr: packets.LocalAddr().(*net.UDPAddr).AddrPort(), ids: map[uint16]bool{}, ports: map[uint16]bool{}}
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, r *dns.Msg) {
		_, overTCP := w.RemoteAddr().(*net.TCPAddr)
		u.queries.Add(1)
		if overTCP {
			u.overTCP.Add(1)
		} else {
			u.mu.Lock()
			u.ids[r.Id] = true
			u.ports[w.RemoteAddr().(*net.UDPAddr).AddrPort().Port()] = true
			u.mu.Unlock()
		}
		if m := reply(r, overTCP); m != nil {
			_ = w.WriteMsg(m)
		}
	})
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = run(ctx, &dns.Server{PacketConn: packets, Handler: handler, UDPSize: ednsSize}) })
	running.Go(func() { _ = run(ctx, &dns.Server{Listener: listener, Handler: handler}) })
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return u
}

// next returns the address for another resolver on the same port.
func (u *upstream) next() string {
	return netip.AddrPortFrom(u.addr.Addr().Next(), u.addr.Port()).String()
}

// answering is a function that returns an upstream's answer to a query.
type answering func(r *dns.Msg, overTCP bool) *dns.Msg

// after(d) returns a function that gives the same answers, but with the delay d.
func (a answering) after(d time.Duration) answering {
	return func(r *dns.Msg, overTCP bool) *dns.Msg {
		<-time.After(d)
		return a(r, overTCP)
	}
}

// says returns a function that answers every query for an A record with the address a.
func says(a string, ttl uint32) answering {
	return func(r *dns.Msg, _ bool) *dns.Msg {
		m := new(dns.Msg).SetReply(r)
		if r.Question[0].Qtype == dns.TypeA {
			m.Answer = []dns.RR{&dns.A{
				Hdr: dns.RR_Header{Name: r.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: ttl},
				A:   net.ParseIP(a),
			}}
		}
		return m
	}
}

func failsWith(rcode int) func(*dns.Msg, bool) *dns.Msg {
	return func(r *dns.Msg, _ bool) *dns.Msg { return new(dns.Msg).SetRcode(r, rcode) }
}

func saysNothing(*dns.Msg, bool) *dns.Msg { return nil }

// query returns a query for the records of a name that have the type t.
func query(name string, t uint16) *dns.Msg { return new(dns.Msg).SetQuestion(dns.Fqdn(name), t) }

// ask sends the query m to the server s and returns the answer.
func ask(t testing.TB, s *Server, transport string, m *dns.Msg) *dns.Msg {
	t.Helper()
	return askFrom(t, s, transport, m, "127.0.0.1")
}

func askFrom(t testing.TB, s *Server, transport string, m *dns.Msg, from string) *dns.Msg {
	t.Helper()
	client := &dns.Client{Net: transport, Timeout: 10e9, UDPSize: 4096}
	client.Dialer = &net.Dialer{LocalAddr: &net.UDPAddr{IP: net.ParseIP(from)}}
	if transport == "tcp" {
		client.Dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(from)}
	}
	said, _, err := client.Exchange(m, s.Addr().String())
	if err != nil {
		t.Fatalf("%s over %s: %v", m.Question[0].Name, transport, err)
	}
	return said
}

// data(rrs) formats the records of an answer without their names and times to live.
func data(rrs []dns.RR) []string {
	var all []string
	for _, rr := range rrs {
		if rr.Header().Rrtype == dns.TypeOPT {
			continue
		}
		all = append(all, dns.TypeToString[rr.Header().Rrtype]+" "+strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	return all
}
