package iptables

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// trieFan is the largest number of rules in one chain of a trie, which is a tree of chains: see
// render. If a chain needs more rules, it is split into up to sixteen chains.
const trieFan = 16

// render returns the iptables chains that implement the facts. The rules have the same effect as
// those in schema.go of package nft. iptables itself has no sets, so each set becomes a trie: a
// tree of chains, in which each chain checks four more bits of an address. So the kernel evaluates
// only a few dozen rules to find one of thousands of addresses. Connections are held only
// if `queues` is true.
func render(f *traffic.Facts, bridged, queues bool) ruleset {
	n := f.Node
	r := ruleset{"filter": {}, "nat": {}, "raw": {}}
	add := func(table, chain string, format string, args ...any) {
		r[table][chain] = append(r[table][chain], fmt.Sprintf(format, args...))
	}

	for _, p := range f.PeerPorts {
		if p.Peer.IsValid() {
			add("raw", "WARREN-RAW", "-i %s -s %s -d %s -p tcp --dport %d -j RETURN", n.Device, p.Peer, n.Addr, p.Number)
		}
		add("raw", "WARREN-RAW", "-d %s -p tcp --dport %d -j DROP", n.Addr, p.Number)
	}
	for _, end := range []string{n.Bridge, n.Device} {
		add("raw", "WARREN-RAW", "-i %s -g WARREN-LOOPBACK", end)
	}
	add("raw", "WARREN-RAW", "! -i lo -s %s -j DROP", n.NodeRange)
	add("raw", "WARREN-LOOPBACK", "-s 127.0.0.0/8 -j DROP")
	add("raw", "WARREN-LOOPBACK", "-d 127.0.0.0/8 -j DROP")

	add("nat", "WARREN-PREROUTING", "-i %s -d %s -j WARREN-VIPS", n.Bridge, n.VIPRange)
	add("nat", "WARREN-PREROUTING", "-i %s -j WARREN-FIXED", n.Bridge)
	// Internal tasks can use only the node's DNS server. Their other connections to the node are
	// translated to an address that the chain FORWARD refuses. A jump from the chain INPUT would
	// keep agents of earlier versions from removing chains that they do not know.
	add("nat", "WARREN-PREROUTING", "-i %s -m addrtype --dst-type LOCAL,BROADCAST,MULTICAST -j WARREN-INTERNAL", n.Bridge)
	for _, p := range []traffic.Protocol{traffic.UDP, traffic.TCP} {
		add("nat", "WARREN-TO-NODE", "-d %s -p %s --dport %d -j RETURN", n.Addr, p, traffic.DNSPort)
	}
	add("nat", "WARREN-TO-NODE", "-j DNAT --to-destination %s", n.RefusedVIP())
	add("nat", "WARREN-PREROUTING", "! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j WARREN-PORTS")
	add("nat", "WARREN-OUTPUT", "-d %s -j WARREN-VIPS", n.VIPRange)
	add("nat", "WARREN-OUTPUT", "-m addrtype --dst-type LOCAL -j WARREN-PORTS")
	r.vips(f)
	r.ports(f)
	r.fixed(f)

	add("nat", "WARREN-POSTROUTING", "-m conntrack --ctstate DNAT -j WARREN-HAIRPIN")
	add("nat", "WARREN-POSTROUTING", "-s 127.0.0.0/8 -o %s -j SNAT --to-source %s", n.Bridge, n.Addr)
	add("nat", "WARREN-POSTROUTING", "! -s %s -o %s -j SNAT --to-source %s", n.NodeRange, n.Device, n.Addr)
	add("nat", "WARREN-POSTROUTING", "-o %s -m conntrack --ctstate DNAT -j WARREN-FIXED-PAIRS", n.Device)
	add("nat", "WARREN-POSTROUTING", "-o %s -m conntrack --ctstate DNAT ! --ctorigdst %s -j SNAT --to-source %s", n.Device, n.VIPRange, n.Addr)
	add("nat", "WARREN-POSTROUTING", "-s %s ! -o %s -j WARREN-OUT", n.Subnet, n.Bridge)
	add("nat", "WARREN-OUT", "-d %s -j RETURN", n.NodeRange)
	add("nat", "WARREN-OUT", "-d %s -j RETURN", n.VIPRange)
	add("nat", "WARREN-OUT", "-j MASQUERADE")

	add("nat", "WARREN-POSTROUTING", "-o %s -j WARREN-HELD", n.Bridge) // must be last: see addHold of package nft
	if r["nat"][holdChain] = nil; queues {
		add("nat", holdChain, "%s", strings.Join(holdRule, " "))
	}

	add("filter", forwardChain, "-j %s", UserChain)
	for _, end := range []string{"-i " + n.Bridge, "-o " + n.Bridge, "-i " + n.Device, "-o " + n.Device} {
		add("filter", forwardChain, "%s -g WARREN-OURS", end)
	}
	add("filter", forwardChain, "-d %s -g WARREN-REFUSE", n.VIPRange)
	add("filter", "WARREN-OURS", "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT")
	add("filter", "WARREN-OURS", "-d %s -g WARREN-REFUSE", n.VIPRange)
	add("filter", "WARREN-OURS", "-i %s -g WARREN-FROM-TASK", n.Bridge)
	add("filter", "WARREN-OURS", "-o %s -g WARREN-TO-TASK", n.Bridge)
	add("filter", "WARREN-OURS", "! -i %s -m conntrack --ctstate DNAT -j ACCEPT", n.Device)
	add("filter", "WARREN-OURS", "-g WARREN-REFUSE")
	add("filter", "WARREN-FROM-TASK", "! -s %s -j DROP", n.Subnet)
	add("filter", "WARREN-FROM-TASK", "! -d %s -j WARREN-INTERNAL", n.NodeRange)
	add("filter", "WARREN-FROM-TASK", "! -d %s -j ACCEPT", n.NodeRange)
	add("filter", "WARREN-FROM-TASK", "-m conntrack --ctstate DNAT ! --ctorigdst %s -j ACCEPT", n.VIPRange)
	add("filter", "WARREN-FROM-TASK", "-j WARREN-SOURCES")
	add("filter", "WARREN-FROM-TASK", "-g WARREN-REFUSE")
	add("filter", "WARREN-TO-TASK", "! -i %s -m conntrack --ctstate DNAT -j ACCEPT", n.Device)
	add("filter", "WARREN-TO-TASK", "! -i %s -g WARREN-REFUSE", n.Device)
	add("filter", "WARREN-TO-TASK", "! -s %s -g WARREN-REFUSE", n.NodeRange)
	add("filter", "WARREN-TO-TASK", "-j WARREN-SINKS")
	add("filter", "WARREN-TO-TASK", "-g WARREN-REFUSE")
	add("filter", "WARREN-OUTPUT", "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN")
	add("filter", "WARREN-OUTPUT", "-d %s -g WARREN-REFUSE", n.VIPRange)
	add("filter", "WARREN-OUTPUT", "-o %s -d %s -j WARREN-NOBODY", n.Bridge, n.Subnet)
	if bridged { // see schemaOf of package nft
		add("filter", "WARREN-REFUSE", "-i %s -m conntrack --ctstate DNAT -j REJECT --reject-with icmp-port-unreachable", n.Bridge)
	}
	add("filter", "WARREN-REFUSE", "-p tcp -j REJECT --reject-with tcp-reset")
	add("filter", "WARREN-REFUSE", "-j REJECT --reject-with icmp-port-unreachable")
	r.tasks(f)
	return r
}

func (r ruleset) vips(f *traffic.Facts) {
	chainOf := func(vip netip.Addr) string { return "WARREN-S-" + vip.String() }
	vips := slices.Collect(maps.Keys(f.VIPs))
	r.trie("nat", "WARREN-VIPS", "-d", f.Node.VIPRange, hostPrefixes(vips), func(p netip.Prefix) string {
		return "-d " + p.Addr().String() + " -j " + chainOf(p.Addr())
	})
	dnat := func(a netip.Addr) string { return "-j DNAT --to-destination " + a.String() }
	for _, p := range slices.SortedFunc(maps.Keys(f.VIPPorts), func(a, b traffic.VIPPort) int {
		return cmp.Or(a.VIP.Compare(b.VIP), comparePorts(a.Port, b.Port))
	}) {
		port := fmt.Sprintf("-p %s --dport %d", p.Port.Protocol, p.Port.Number)
		name := "WARREN-L-" + traffic.Digest(p.VIP.String()+port)
		r["nat"][chainOf(p.VIP)] = append(r["nat"][chainOf(p.VIP)], port+" -j "+name)
		r["nat"][name] = weightedRules(f.VIPPorts[p], dnat)
	}
	for vip, endpoints := range f.VIPs {
		r["nat"][chainOf(vip)] = append(r["nat"][chainOf(vip)], weightedRules(endpoints, dnat)...)
	}
}

// fixed writes the chains that translate fixed addresses, and that keep the sources of these connections.
func (r ruleset) fixed(f *traffic.Facts) {
	var translate, keep []string
	for _, pair := range slices.SortedFunc(maps.Keys(f.Fixed), func(a, b traffic.FixedPair) int {
		return cmp.Or(a.Task.Compare(b.Task), a.Addr.Compare(b.Addr))
	}) {
		translate = append(translate, weightedRules(f.Fixed[pair], func(endpoint netip.Addr) string {
			return fmt.Sprintf("-s %s -d %s -j DNAT --to-destination %s", pair.Task, pair.Addr, endpoint)
		})...)
		keep = append(keep, fmt.Sprintf("-s %s -m conntrack --ctorigdst %s -j ACCEPT", pair.Task, pair.Addr))
	}
	r["nat"]["WARREN-FIXED"], r["nat"]["WARREN-FIXED-PAIRS"] = translate, keep
}

func comparePorts(a, b traffic.Port) int {
	return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Number, b.Number))
}

func (r ruleset) ports(f *traffic.Facts) {
	rules := make([]string, 0, 2+len(f.Ports))
	for _, p := range []traffic.Protocol{traffic.UDP, traffic.TCP} {
		rules = append(rules, fmt.Sprintf("-d %s -p %s --dport %d -j RETURN", f.Node.Addr, p, traffic.DNSPort))
	}
	for _, p := range f.PeerPorts {
		rules = append(rules, fmt.Sprintf("-d %s -p tcp --dport %d -j RETURN", f.Node.Addr, p.Number))
	}
	// Ports on one address come first, because they have precedence over ports on all addresses.
	for _, p := range slices.SortedFunc(maps.Keys(f.Ports), func(a, b traffic.NodePort) int {
		return cmp.Or(b.Addr.Compare(a.Addr), comparePorts(a.Port, b.Port))
	}) {
		protocol := p.Port.Protocol.String()
		rule, name := fmt.Sprintf("-p %s --dport %d", protocol, p.Port.Number), "WARREN-P-"+protocol+"-"+strconv.Itoa(int(p.Port.Number))
		if p.Addr.IsValid() {
			rule = "-d " + p.Addr.String() + " " + rule
			name = "WARREN-O-" + traffic.Digest(rule)
		}
		rules = append(rules, rule+" -j "+name)
		r["nat"][name] = weightedRules(f.Ports[p], func(a netip.AddrPort) string {
			return "-p " + protocol + " -j DNAT --to-destination " + a.String()
		})
	}
	r["nat"]["WARREN-PORTS"] = rules
}

// weightedRules returns one rule for each endpoint of a pool. The rules match connections at
// random, so that each endpoint receives its share. With n equal endpoints, the first rule matches
// one connection in n, the second rule one in n-1 of the remaining connections, and the last rule
// all that remain. If the pool's connections are held, the result is a single jump to holdChain.
func weightedRules[T comparable](from traffic.Pool[T], rule func(T) string) []string {
	if from.Held {
		return []string{"-j " + holdChain}
	}
	rules, chances := make([]string, 0, len(from.All)), from.Probabilities()
	for i, one := range from.All {
		text := rule(one)
		if i < len(from.All)-1 {
			text = "-m statistic --mode random --probability " + strconv.FormatFloat(chances[i], 'f', 10, 64) + " " + text
		}
		rules = append(rules, text)
	}
	return rules
}

func (r ruleset) tasks(f *traffic.Facts) {
	n := f.Node
	var local, remote, internal, held []netip.Addr
	inNetwork := map[string][]netip.Addr{}
	mixOf := map[netip.Addr]string{}
	mixes := map[string][]string{}
	for addr, m := range f.Members {
		for _, network := range m.Networks {
			inNetwork[network] = append(inNetwork[network], addr)
		}
		if !m.Local {
			remote = append(remote, addr)
			continue
		}
		local = append(local, addr)
		if m.Internal {
			internal = append(internal, addr)
		}
		if m.Held {
			held = append(held, addr)
		}
		mix := traffic.Digest(strings.Join(m.Networks, "\x00"))
		mixOf[addr], mixes[mix] = mix, m.Networks
	}

	each := func(format string) func(netip.Prefix) string {
		return func(p netip.Prefix) string { return strings.ReplaceAll(format, "%", p.String()) }
	}
	r.trie("nat", "WARREN-HAIRPIN", "-s", n.Subnet, hostPrefixes(local), each("-s % -d % -j SNAT --to-source "+n.Addr.String()))
	r.trie("filter", "WARREN-SOURCES", "-s", n.Subnet, hostPrefixes(local), func(p netip.Prefix) string {
		return "-s " + p.String() + " -g WARREN-F-" + mixOf[p.Addr()]
	})
	r.trie("filter", "WARREN-SINKS", "-d", n.Subnet, hostPrefixes(local), func(p netip.Prefix) string {
		return "-d " + p.String() + " -g WARREN-T-" + mixOf[p.Addr()]
	})
	r.trie("nat", "WARREN-INTERNAL", "-s", n.Subnet, hostPrefixes(internal), each("-s % -j WARREN-TO-NODE"))
	r.trie("filter", "WARREN-INTERNAL", "-s", n.Subnet, hostPrefixes(internal), each("-s % -g WARREN-REFUSE"))
	r.trie("nat", "WARREN-HELD", "-d", n.Subnet, hostPrefixes(held), each("-d % -j "+holdChain))
	_, nobody := cover(n.Subnet, sortedAddrs(append(local, n.Addr)))
	r.trie("filter", "WARREN-NOBODY", "-d", n.Subnet, nobody, each("-d % -g WARREN-REFUSE"))
	known, _ := cover(n.NodeRange, sortedAddrs(remote))
	r.trie("filter", "WARREN-REMOTE", "-s", n.NodeRange, known, each("-s % -g WARREN-REFUSE"))

	used := map[string]bool{}
	for mix, networks := range mixes {
		from, to := []string{}, []string{}
		for _, network := range networks {
			used[network] = true
			from = append(from, "-j WARREN-D-"+traffic.Digest(network))
			to = append(to, "-j WARREN-M-"+traffic.Digest(network))
		}
		r["filter"]["WARREN-F-"+mix] = append(from, "-g WARREN-REFUSE")
		r["filter"]["WARREN-T-"+mix] = append(to, "-j WARREN-REMOTE", "-j ACCEPT")
	}
	for network := range used {
		members, _ := cover(n.NodeRange, sortedAddrs(inNetwork[network]))
		r.trie("filter", "WARREN-D-"+traffic.Digest(network), "-d", n.NodeRange, members, each("-d % -j ACCEPT"))
		r.trie("filter", "WARREN-M-"+traffic.Digest(network), "-s", n.NodeRange, members, each("-s % -j ACCEPT"))
	}
}

// trie writes chains that look up an address in a list of prefixes. If a prefix contains the
// address, the chains apply the rule for this prefix. The prefixes must be sorted and must not
// overlap.
func (r ruleset) trie(table, name, flag string, of netip.Prefix, all []netip.Prefix, rule func(netip.Prefix) string) {
	r.branch(table, name, name, flag, of, all, rule)
}

func (r ruleset) branch(table, root, name, flag string, of netip.Prefix, all []netip.Prefix, rule func(netip.Prefix) string) {
	rules := make([]string, 0, trieFan)
	if len(all) <= trieFan {
		for _, one := range all {
			rules = append(rules, rule(one))
		}
		r[table][name] = rules
		return
	}
	bits := min(of.Bits()+4, 32)
	for len(all) > 0 {
		part := netip.PrefixFrom(all[0].Addr(), bits).Masked()
		n := 0
		for n < len(all) && all[n].Bits() > bits && part.Contains(all[n].Addr()) {
			n++
		}
		if n < 2 {
			rules = append(rules, rule(all[0]))
			all = all[1:]
			continue
		}
		child := "WARREN-X-" + traffic.Digest(table+root+part.String())
		rules = append(rules, flag+" "+part.String()+" -j "+child)
		r.branch(table, root, child, flag, part, all[:n], rule)
		all = all[n:]
	}
	r[table][name] = rules
}

func hostPrefixes(addrs []netip.Addr) []netip.Prefix {
	all := make([]netip.Prefix, 0, len(addrs))
	for _, addr := range sortedAddrs(addrs) {
		all = append(all, netip.PrefixFrom(addr, 32))
	}
	return all
}

// sortedAddrs returns a sorted copy of addrs.
func sortedAddrs(addrs []netip.Addr) []netip.Addr {
	return slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare)
}

// cover splits an address range into prefixes. The result `held` contains the prefixes whose
// addresses are all in the list `addrs`. The result `free` contains the prefixes without any
// address in this list. The list must be sorted and within the range.
func cover(of netip.Prefix, addrs []netip.Addr) (held, free []netip.Prefix) {
	switch {
	case len(addrs) == 0:
		return nil, []netip.Prefix{of}
	case uint64(len(addrs)) == 1<<(32-of.Bits()):
		return []netip.Prefix{of}, nil
	}
	low := netip.PrefixFrom(of.Addr(), of.Bits()+1)
	first := of.Addr().As4()
	middle := binary.BigEndian.Uint32(first[:]) + 1<<(31-of.Bits())
	high := netip.PrefixFrom(netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, middle))), of.Bits()+1)
	at, _ := slices.BinarySearchFunc(addrs, high.Addr(), netip.Addr.Compare)
	held, free = cover(low, addrs[:at])
	heldHigh, freeHigh := cover(high, addrs[at:])
	return append(held, heldHigh...), append(free, freeHigh...)
}
