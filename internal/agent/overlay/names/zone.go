package names

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"

	"github.com/cuemby/warren/internal/model/dualstack"
)

// ttl is the time to live of the cluster's names. It is 0, so that clients do not cache the
// answers. This server's answers are up to date within 100 ms after a change, but cached answers
// could be wrong. A cache would also save little, because a query costs 30 µs and reaches no other
// machine. The same value limits how long clients may cache "no such name" (RFC 2308).
const ttl = 0

const (
	apex       = Domain + "."
	suffix     = "." + apex
	nameServer = "ns.dns" // this server; not "ns", which may be a service's name
)

// zone answers queries for names of the cluster.
type zone struct {
	directory Directory
	server    netip.Addr
	ranges    []netip.Prefix
	ipv6      netip.Prefix
}

// answer writes the answer to q into m. It returns false if the name does not belong to the
// cluster.
func (z *zone) answer(m *dns.Msg, q dns.Question, asker netip.Addr) bool {
	// Names are not case-sensitive (RFC 4343). Only the question in the answer keeps the capitals of
	// the query, because some clients protect themselves against forged answers: they send random
	// capitals, and check whether the answer contains the same ones ("0x20 encoding").
	name := strings.ToLower(q.Name)
	var (
		f      found
		exists bool
		owner  string // owner of the SOA in a negative answer
	)
	if relative, ok := strings.CutSuffix(name, suffix); ok || name == apex {
		if name == apex {
			relative = ""
		}
		f, exists = z.find(relative, asker, true)
		owner = apex
	} else if cut, ok := reverseZone(name, z.ranges); ok {
		f, exists = z.findReverse(name, cut, asker)
		owner = cut
	} else if cut, ok := reverseZoneIPv6(name, z.ipv6); ok {
		f, exists = z.findReverseIPv6(name, cut, asker)
		owner = cut
	} else {
		// The name does not end with the cluster's domain, so the machine's resolvers may also know it.
		if f, exists = z.find(strings.TrimSuffix(name, "."), asker, false); !exists {
			return false
		}
		if f.isHostname && q.Qtype != dns.TypeA && q.Qtype != dns.TypeAAAA {
			return false // a mail server with the hostname example.com needs the MX and TXT records of the domain
		}
		owner = q.Name // the name is not below warren.internal
	}

	m.Authoritative = true
	if exists {
		f.records(m, q)
	} else {
		m.Rcode = dns.RcodeNameError
	}
	if len(m.Answer) == 0 {
		m.Ns = []dns.RR{soa(owner)}
	}
	return true
}

// found is what a DNS name refers to. It is empty for a name such as _tcp.web, which has no records
// itself but is the end of other names, such as _http._tcp.web.
type found struct {
	zone  string // set if the name is the top of a zone
	hosts []host
	ports []hostPort // set if the query is for a port
	name  string     // set if the query is for a reverse name
	// isHostname is true if the name is the hostname of a task's container.
	isHostname bool
}

type hostPort struct {
	host
	number uint16
}

type host struct {
	name string // relative to the domain
	addr netip.Addr
	ipv6 netip.Addr // the zero Addr if there is none
}

func (s Service) host(name string, addr netip.Addr) host {
	return host{name, addr, dualstack.Addr(s.IPv6, addr)}
}

// find looks up a name from which the domain was removed. The parameter `qualified` is false if the
// query's name did not end with the domain. Such a name matches only if the whole name is a
// service's name, or if its form is very unlikely outside the cluster.
func (z *zone) find(name string, asker netip.Addr, qualified bool) (found, bool) {
	if name == "" {
		return found{zone: apex}, qualified
	}
	if strings.Contains(name, `\`) { // no service's name contains an escape
		return found{}, false
	}
	called, rest, isPort := strings.Cut(name, ".")
	switch {
	case !isPort || name[0] != '_':
		targets := z.targets(name, asker, qualified)
		if len(targets) == 0 {
			return z.other(name, asker, qualified)
		}
		var f found
		for _, t := range targets {
			f.hosts = append(f.hosts, t.hosts...)
		}
		return f, true
	case called == "_tcp" || called == "_udp": // a parent of the names of ports
		return found{}, len(z.targets(rest, asker, qualified)) > 0
	}
	protocol, rest, _ := strings.Cut(rest, ".")
	if rest == "" || (protocol != "_tcp" && protocol != "_udp") {
		return found{}, false
	}
	var f found
	exists := false
	for _, t := range z.targets(rest, asker, qualified) {
		for _, number := range t.service.portNumbers(called[1:], protocol[1:]) {
			exists = true
			for _, h := range t.hosts {
				f.ports = append(f.ports, hostPort{h, number})
			}
		}
	}
	return f, exists
}

// other looks up names that do not belong to a service.
func (z *zone) other(name string, asker netip.Addr, qualified bool) (found, bool) {
	if name == nameServer && qualified {
		return found{hosts: []host{{name: nameServer, addr: z.server}}}, true
	}
	if tasks, exists := z.directory.Host(name, asker); exists {
		return found{hosts: tasks.tasks(""), isHostname: true}, true
	}
	// These names have no records themselves, but the names of the name server or of tasks end with
	// them. The answer "no such name" would mean that those names do not exist either (RFC 8020).
	return found{}, qualified && (strings.HasSuffix(nameServer, "."+name) || isNumber(name))
}

// target is a service to which a name refers, with the hosts that the name stands for.
type target struct {
	service Service
	hosts   []host
}

// targets looks up the name of a service, of all tasks of a service, or of one task. Several
// services can have the same name, if it is an alias.
func (z *zone) targets(name string, asker netip.Addr, qualified bool) []target {
	if all := z.lookUp(name, asker, Service.addresses); len(all) > 0 {
		return all
	}
	if of, ok := strings.CutPrefix(name, "tasks."); ok {
		if all := z.lookUp(of, asker, func(s Service) []host { return s.tasks("") }); len(all) > 0 {
			return all
		}
	}
	// The name may belong to one task, in the form web.1 or 1.web. Aliases and the names of nodes may
	// contain dots, so every dot can be the one between service and task.
	const mostDots = 8
	for i, dots := 0, 0; i < len(name) && dots < mostDots; i++ {
		if name[i] != '.' {
			continue
		}
		dots++
		left, right := name[:i], name[i+1:]
		for _, try := range [2]struct{ service, task string }{{left, right}, {right, left}} {
			if try.task == "" || (!qualified && !isNumber(try.task)) { // www.dev may be a website
				continue
			}
			all := z.lookUp(try.service, asker, func(s Service) []host { return s.tasks(try.task) })
			all = slices.DeleteFunc(all, func(t target) bool { return len(t.hosts) == 0 })
			if len(all) > 0 {
				return all
			}
		}
	}
	return nil
}

// lookUp returns the services with this name or alias, each with the hosts that the function
// `hosts` returns for it.
func (z *zone) lookUp(name string, asker netip.Addr, hosts func(Service) []host) []target {
	var all []target
	for _, s := range z.directory.Services(name, asker) {
		all = append(all, target{s, hosts(s)})
	}
	return all
}

// addresses returns the service's VIP, or the addresses of its tasks if it has no VIP.
func (s Service) addresses() []host {
	if s.VIP.IsValid() {
		return []host{s.host(s.Name, s.VIP)}
	}
	return s.tasks("")
}

// tasks returns all tasks of the service. If name is not empty, it returns only the task with this
// name within the service, such as 1 for the task web.1.
func (s Service) tasks(name string) []host {
	hosts := make([]host, 0, len(s.Tasks))
	for _, t := range s.Tasks {
		if name == "" || strings.EqualFold(strings.TrimPrefix(t.Name, s.Name+"."), name) {
			hosts = append(hosts, s.host(t.Name, t.Addr))
		}
	}
	return hosts
}

// portNumbers returns the numbers of those ports of the service that have the given name or number.
// It returns each number only once, although a port may be published several times.
func (s Service) portNumbers(port, protocol string) []uint16 {
	var numbers []uint16
	for _, p := range s.Ports {
		called := p.Name != "" && strings.EqualFold(p.Name, port) || strconv.Itoa(int(p.Target)) == port
		if p.Protocol == protocol && called && !slices.Contains(numbers, p.Target) {
			numbers = append(numbers, p.Target)
		}
	}
	return numbers
}

// records writes the records of the requested type into m. Their order is random, because some
// programs always use the first record.
func (f found) records(m *dns.Msg, q dns.Question) {
	switch q.Qtype {
	case dns.TypeANY:
		m.Answer = []dns.RR{minimal(q.Name)}
	case dns.TypeA, dns.TypeAAAA:
		for _, h := range f.hosts {
			for _, addr := range []netip.Addr{h.addr, h.ipv6} {
				if rr := address(q.Name, addr); rr != nil && rr.Header().Rrtype == q.Qtype {
					m.Answer = append(m.Answer, rr)
				}
			}
		}
	case dns.TypeSRV:
		named := map[string]bool{}
		for _, p := range f.ports {
			target := qualify(p.name)
			m.Answer = append(m.Answer, &dns.SRV{Hdr: header(q.Name, dns.TypeSRV), Weight: 1, Port: p.number, Target: target})
			for _, addr := range []netip.Addr{p.addr, p.ipv6} {
				if rr := address(target, addr); rr != nil && !named[target] {
					m.Extra = append(m.Extra, rr)
				}
			}
			named[target] = true
		}
	case dns.TypePTR:
		if f.name != "" {
			m.Answer = []dns.RR{&dns.PTR{Hdr: header(q.Name, dns.TypePTR), Ptr: qualify(f.name)}}
		}
	case dns.TypeSOA:
		if f.zone != "" {
			m.Answer = []dns.RR{soa(q.Name)}
		}
	case dns.TypeNS:
		if f.zone != "" {
			m.Answer = []dns.RR{&dns.NS{Hdr: header(q.Name, dns.TypeNS), Ns: qualify(nameServer)}}
		}
	}
	rand.Shuffle(len(m.Answer), func(i, j int) { m.Answer[i], m.Answer[j] = m.Answer[j], m.Answer[i] })
}

func header(name string, t uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: t, Class: dns.ClassINET, Ttl: ttl}
}

func address(name string, a netip.Addr) dns.RR {
	switch a = a.Unmap(); {
	case a.Is4():
		return &dns.A{Hdr: header(name, dns.TypeA), A: a.AsSlice()}
	case a.Is6():
		return &dns.AAAA{Hdr: header(name, dns.TypeAAAA), AAAA: a.AsSlice()}
	}
	return nil
}

// soa returns a zone's SOA record. No other server copies the zone, so the serial number and the
// fields Refresh, Retry and Expire have no meaning.
func soa(zone string) dns.RR {
	return &dns.SOA{
		Hdr: header(zone, dns.TypeSOA), Ns: qualify(nameServer), Mbox: "hostmaster." + apex,
		Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: ttl,
	}
}

// qualify returns the complete name: it adds the domain if it is missing, and a dot.
func qualify(name string) string {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	if name == Domain || strings.HasSuffix(name, "."+Domain) {
		return name + "."
	}
	return name + suffix
}

func isNumber(s string) bool {
	_, err := strconv.ParseUint(s, 10, 32)
	return err == nil
}
