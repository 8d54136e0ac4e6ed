package nft

import (
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// The names of the nftables sets and maps that contain the facts. For each of them, this list shows
// the key that is looked up for a packet, and the result:
//
//	vips         VIP                           jump to the chain vip-N; N is the number of endpoints
//	endpoints    VIP, slot                     an endpoint of the VIP
//	vip-ports    VIP, protocol, port           jump to the chain open-N; only for ports on which some
//	                                           endpoints of the VIP do not listen
//	listeners    VIP, protocol, port, slot     an endpoint that listens on the port
//	ports        protocol, port                jump to the chain port-N; for published ports
//	targets      protocol, port, slot          address and port of an endpoint
//	own-ports    address, protocol, port       jump to the chain own-N; for ports that are published
//	                                           on only one address of this node
//	own-targets  address, protocol, port, slot address and port of an endpoint
//	clients      protocol, port                a set: published ports whose tasks see the client's address
//	own-clients  address, protocol, port       the same for ports that are published on one address
//	fixed        local task, fixed address     jump to the chain fixed-N
//	fixed-tasks  local task, address, slot     an endpoint of the service that has the fixed address
//	fixed-pairs  local task, fixed address     a set with the keys of the map "fixed"
//	internal     local task                    a set: tasks that cannot connect to the outside
//	sources      local task                    go to the chain from-H; H is a digest of its networks
//	sinks        local task                    go to the chain to-H
//	local        local task, same task         a set, to detect a task that connects to itself. It also
//	                                           contains the pair of a task's public and overlay address
//	held         local task                    a set: tasks whose new TCP connections wait
//	remote       task of another node          a set
//	net-H        member of a network           a set; there is one for each network
//
// A slot is the number of an endpoint, from 0 to N-1. The chains vip-N, open-N, port-N and
// own-N choose a slot at random. If the endpoints have weighted shares, the chains vip-mix-…,
// open-mix-…, port-mix-… and own-mix-… are used instead. They first choose a share, and then a slot
// of this share. Without endpoints, a VIP or port can lead to the chain "hold": see hold.go.
//
// There is one chain for each number of endpoints, so all endpoints of a VIP receive exactly equal
// parts. Weighted shares are exact too: the first choice follows the weights, and the second is
// between equal endpoints. The cost of a new connection and the cost of a change do not depend on
// the number of services (measured: 0.1 ms to change one of 5,000 services; with a chain for each
// service it takes 40 ms). The exception is a change of the number of endpoints: for each new jump
// to a chain, the kernel searches all jumps for loops, which takes 0.9 ms at 5,000 VIPs.
const (
	vipsMap       = "vips"
	endpointsMap  = "endpoints"
	vipPortsMap   = "vip-ports"
	listenersMap  = "listeners"
	portsMap      = "ports"
	targetsMap    = "targets"
	ownPortsMap   = "own-ports"
	ownTargetsMap = "own-targets"
	clientsSet    = "clients"
	ownClientsSet = "own-clients"
	fixedMap      = "fixed"
	fixedTasksMap = "fixed-tasks"
	fixedPairsSet = "fixed-pairs"
	internalSet   = "internal"
	sourcesMap    = "sources"
	sinksMap      = "sinks"
	localSet      = "local"
	remoteSet     = "remote"
	heldSet       = "held"
)

// preparedSlots is the largest number of endpoints for which a new table already has chains. Chains
// for more endpoints are created when a service needs them.
const preparedSlots = 16

// element is an element of an nftables set or map. In a map, it has a value, or it leads to a
// chain.
type element struct {
	set, key     string
	value, chain string
}

// chain is an nftables chain whose rules depend on the node's services and tasks.
type chain struct {
	name     string
	slots    uint32         // vip-N, open-N, port-N and own-N: N, the number of endpoints
	parts    []traffic.Part // vip-mix-… and the like: sizes and weights of the shares
	networks []string       // from-H and to-H: the sets of the networks' members
}

// changeset contains the steps that change the sets and chains. They are executed in the order of
// the fields.
type changeset struct {
	// slotChains contains new chains. There is one chain for each number of endpoints, so a new
	// chain is necessary if a number did not occur before. The new chains are created in an earlier
	// transaction than the rest. Otherwise, the kernel could send a packet to a chain that is still
	// empty.
	slotChains []chain

	newSets        []string // net-H
	newChains      []chain
	removed, added []element
	removedChains  []string
	removedSets    []string
}

// layout remembers which sets and chains exist in the table. It counts how often each of them is
// used, so that it can remove those that are no longer needed.
type layout struct {
	node   traffic.Node
	uses   map[string]int // by the name of the chain or set
	chains map[string]chain
	// slots contains the chains that choose a slot: vip-N, open-N, port-N and own-N, which are never
	// removed, and the chains vip-mix-… and the like that are in use.
	slots map[string]chain
}

func newLayout(n traffic.Node) *layout {
	l := &layout{node: n, uses: map[string]int{}, chains: map[string]chain{}, slots: map[string]chain{}}
	for n := 1; n <= preparedSlots; n++ {
		for _, kind := range []string{"vip-", "open-", "port-", "own-"} {
			c := slotsChain(kind, n)
			l.slots[c.name] = c
		}
	}
	return l
}

// change returns the changes of sets and chains that are necessary after a change of the facts.
func (l *layout) change(d traffic.Delta) changeset {
	var s changeset
	before := maps.Clone(l.uses)
	known := l.chains
	needed := map[string]chain{}
	use := func(c chain) string {
		l.uses[c.name]++
		needed[c.name] = c
		return c.name
	}

	for vip, t := range d.VIPs {
		l.setChain(&s, element{set: vipsMap, key: addrKey(vip)}, chainOf("vip-", t.Before), chainOf("vip-", t.After), use)
		changeSlots(&s, endpointsMap, addrKey(vip), t.Before.All, t.After.All, addrKey)
	}
	for p, t := range d.VIPPorts {
		key := addrKey(p.VIP) + portKey(p.Port)
		l.setChain(&s, element{set: vipPortsMap, key: key}, chainOf("open-", t.Before), chainOf("open-", t.After), use)
		changeSlots(&s, listenersMap, key, t.Before.All, t.After.All, addrKey)
	}
	for p, t := range d.Ports {
		ports, targets, clients, kind, key := portsMap, targetsMap, clientsSet, "port-", portKey(p.Port)
		if p.Addr.IsValid() {
			ports, targets, clients, kind, key = ownPortsMap, ownTargetsMap, ownClientsSet, "own-", addrKey(p.Addr)+key
		}
		if t.Before.KeepsClient && !t.After.KeepsClient {
			s.removed = append(s.removed, element{set: clients, key: key})
		}
		if t.After.KeepsClient && !t.Before.KeepsClient {
			s.added = append(s.added, element{set: clients, key: key})
		}
		l.setChain(&s, element{set: ports, key: key}, chainOf(kind, t.Before), chainOf(kind, t.After), use)
		changeSlots(&s, targets, key, t.Before.All, t.After.All, func(a netip.AddrPort) string {
			return addrKey(a.Addr()) + numberKey(a.Port())
		})
	}
	for pair, t := range d.Fixed {
		key := addrKey(pair.Task) + addrKey(pair.Addr)
		if len(t.After.All) == 0 {
			s.removed = append(s.removed, element{set: fixedPairsSet, key: key})
		} else if len(t.Before.All) == 0 {
			s.added = append(s.added, element{set: fixedPairsSet, key: key})
		}
		l.setChain(&s, element{set: fixedMap, key: key}, chainOf("fixed-", t.Before), chainOf("fixed-", t.After), use)
		changeSlots(&s, fixedTasksMap, key, t.Before.All, t.After.All, addrKey)
	}
	for addr, t := range d.Tasks {
		if t.Before != nil {
			for _, e := range l.memberElements(addr, t.Before, func(c chain) string { l.uses[c.name]--; return c.name }) {
				s.removed = append(s.removed, e)
				l.removeMember(e.set)
			}
		}
		if t.After != nil {
			for _, e := range l.memberElements(addr, t.After, use) {
				s.added = append(s.added, e)
				l.addMember(e.set)
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(l.uses)) {
		was, is := before[name] > 0, l.uses[name] > 0
		network := strings.HasPrefix(name, "net-")
		mix := len(needed[name].parts)+len(l.slots[name].parts) > 0
		switch {
		case is && !was && mix:
			l.slots[name] = needed[name]
			s.slotChains = append(s.slotChains, needed[name])
		case was && !is && mix:
			delete(l.slots, name)
			s.removedChains = append(s.removedChains, name)
		case is && !was && network:
			s.newSets = append(s.newSets, name)
		case is && !was:
			known[name] = needed[name]
			s.newChains = append(s.newChains, needed[name])
		case was && !is && network:
			s.removedSets = append(s.removedSets, name)
		case was && !is:
			delete(known, name)
			s.removedChains = append(s.removedChains, name)
		}
		if !is {
			delete(l.uses, name)
		}
	}
	return s
}

// setChain changes the chain to which a map element leads, unless the old and the new chain are the
// same. If the new chain has weighted shares, setChain calls the function `use`, which counts how
// often this chain is used.
func (l *layout) setChain(s *changeset, from element, before, after chain, use func(chain) string) {
	if before.name == after.name {
		return
	}
	if before.name != "" {
		from.chain = before.name
		s.removed = append(s.removed, from)
		if len(before.parts) > 0 {
			l.uses[before.name]--
		}
	}
	if after.name == "" {
		return
	}
	from.chain = after.name
	s.added = append(s.added, from)
	if len(after.parts) > 0 {
		use(after)
	} else if _, stands := l.slots[after.name]; !stands && after.name != holdChain {
		l.slots[after.name] = after
		s.slotChains = append(s.slotChains, after)
	}
}

func (l *layout) addMember(set string) {
	if strings.HasPrefix(set, "net-") {
		l.uses[set]++
	}
}

func (l *layout) removeMember(set string) {
	if strings.HasPrefix(set, "net-") {
		l.uses[set]--
	}
}

// changeSlots updates the slots of a VIP or port in a map. It replaces only the slots whose
// endpoint has changed.
func changeSlots[T comparable](s *changeset, set, key string, before, after []T, value func(T) string) {
	for i := range max(len(before), len(after)) {
		slot := key + slotKey(uint32(i))
		if i < len(before) && i < len(after) && before[i] == after[i] {
			continue
		}
		if i < len(before) {
			s.removed = append(s.removed, element{set: set, key: slot, value: value(before[i])})
		}
		if i < len(after) {
			s.added = append(s.added, element{set: set, key: slot, value: value(after[i])})
		}
	}
}

// memberElements returns the elements that a task needs in the sets and maps. Some elements lead to
// a chain. For each such chain, memberElements calls the function `count`, which counts how often
// the chain is used and returns the chain's name.
func (l *layout) memberElements(addr netip.Addr, m *traffic.Member, count func(chain) string) []element {
	key := addrKey(addr)
	var elements []element
	sets := make([]string, 0, len(m.Networks))
	for _, network := range m.Networks {
		set := "net-" + traffic.Digest(network)
		sets = append(sets, set)
		elements = append(elements, element{set: set, key: key})
	}
	if !m.Local {
		return append(elements, element{set: remoteSet, key: key})
	}
	if public := l.node.PublicAddr(addr); public.IsValid() {
		elements = append(elements, element{set: localSet, key: addrKey(public) + key})
		if m.Internal {
			elements = append(elements, element{set: internalSet, key: addrKey(public)})
		}
	}
	if m.Internal {
		elements = append(elements, element{set: internalSet, key: key})
	}
	if m.Held {
		elements = append(elements, element{set: heldSet, key: key})
	}
	mix := traffic.Digest(strings.Join(m.Networks, "\x00"))
	return append(elements,
		element{set: localSet, key: key + key},
		element{set: sourcesMap, key: key, chain: count(chain{name: "from-" + mix, networks: sets})},
		element{set: sinksMap, key: key, chain: count(chain{name: "to-" + mix, networks: sets})})
}

// chainOf returns the chain that chooses an endpoint of a pool. The chain depends only on the
// number of endpoints or, if the pool has parts, on the sizes and weights of the parts. For an
// empty pool whose connections are not held, chainOf returns the zero chain.
func chainOf[T comparable](kind string, p traffic.Pool[T]) chain {
	switch {
	case p.Held:
		return chain{name: holdChain}
	case len(p.All) == 0:
		return chain{}
	case len(p.Parts) == 0:
		return slotsChain(kind, len(p.All))
	}
	var mix strings.Builder
	for _, part := range p.Parts {
		mix.WriteString("-" + strconv.Itoa(int(part.Size)) + "x" + strconv.Itoa(int(part.Weight)))
	}
	name := mix.String()
	if len(name) > 64 {
		name = "-" + traffic.Digest(name)
	}
	return chain{name: kind + "mix" + name, slots: uint32(len(p.All)), parts: p.Parts}
}

func slotsChain(prefix string, n int) chain {
	return chain{name: prefix + strconv.Itoa(n), slots: uint32(n)}
}

// The keys of sets and maps have the format of the kernel's registers: each part is padded to 32
// bits.

func addrKey(addr netip.Addr) string { return string(addr.AsSlice()) }

func numberKey(n uint16) string { return string([]byte{byte(n >> 8), byte(n), 0, 0}) }

func portKey(p traffic.Port) string {
	return string([]byte{byte(p.Protocol), 0, 0, 0}) + numberKey(p.Number)
}

// slotKey uses the machine's byte order, because the kernel's random numbers (numgen) have this
// order too.
func slotKey(slot uint32) string { return string(binary.NativeEndian.AppendUint32(nil, slot)) }
