package addressing

import (
	"net/netip"
	"slices"

	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// allocator records the owners of all assigned subnets, virtual addresses and published ports. It
// also assigns free subnets, addresses and ports.
type allocator struct {
	subnets pool
	vips    pool
	ports   map[specs.Port][]portClaim
	next    uint32 // where the search for a free port starts
}

// portClaim records that a service publishes a port, either on one address or on all addresses of
// the nodes.
type portClaim struct {
	address netip.Addr // the zero Addr for all addresses
	service string     // its id
}

func newAllocator(l layout) *allocator {
	return &allocator{
		subnets: newPool(l.subnetCount()), vips: newPool(l.vipCount()),
		ports: map[specs.Port][]portClaim{}, next: firstPort,
	}
}

// pool assigns the numbers from 0 to size-1 to owners. The search for a free number starts after
// the last assigned number, and continues at 0 after the end. A released number is therefore
// assigned again as late as possible.
type pool struct {
	size  uint32
	owner map[uint32]string // ids by number
	next  uint32
	// avoid contains numbers that a removed owner may still use. They are assigned only if no other
	// number is free. The value is the position of the removed owner in the order of removal. The
	// number with the lowest value is assigned first.
	avoid map[uint32]int
}

func newPool(size uint32) pool { return pool{size: size, owner: map[uint32]string{}} }

// add records that the number i belongs to `owner`.
func (p *pool) add(i uint32, owner string) {
	p.owner[i] = owner
	if i >= p.next {
		p.next = (i + 1) % p.size
	}
}

// release frees a number if it still belongs to `owner`.
func (p *pool) release(i uint32, owner string) {
	if p.owner[i] == owner {
		delete(p.owner, i)
	}
}

// allocate assigns a free number to `owner` and returns the number. It returns false if no number
// is free.
func (p *pool) allocate(owner string) (uint32, bool) {
	if uint32(len(p.owner)) >= p.size {
		return 0, false
	}
	fallback, found := uint32(0), false
	for range p.size {
		i := p.next
		p.next = (p.next + 1) % p.size
		if p.owner[i] != "" {
			continue
		}
		since, avoid := p.avoid[i]
		if !avoid {
			p.owner[i] = owner
			return i, true
		}
		if !found || since < p.avoid[fallback] {
			fallback, found = i, true
		}
	}
	p.owner[fallback] = owner
	return fallback, true
}

// avoidRemoved makes the allocator assign the subnets of removed nodes last. Otherwise, a new node
// could get addresses that are still in use: a removed node may have lost only its connection to
// the managers, and still run its tasks. The argument `removed` contains the records of removed
// nodes that the state still has.
func (a *allocator) avoidRemoved(l layout, removed []*statev1.RemovedMember) {
	a.subnets.avoid = map[uint32]int{}
	for position, gone := range removed {
		if p, err := netip.ParsePrefix(gone.GetSubnet()); err == nil {
			if i, ok := l.subnetIndex(p); ok {
				a.subnets.avoid[i] = position // the node that was removed first has the lowest position
			}
		}
	}
}

// updateNode records a change of a node. `before` is nil for a new node, and `after` is nil for a
// removed one.
func (a *allocator) updateNode(l layout, before, after *warrenv1.Node) {
	if i, ok := subnetOf(l, before); ok {
		a.subnets.release(i, before.GetMeta().GetId())
	}
	if i, ok := subnetOf(l, after); ok {
		a.subnets.add(i, after.GetMeta().GetId())
	}
}

func subnetOf(l layout, n *warrenv1.Node) (uint32, bool) {
	p, err := netip.ParsePrefix(n.GetNetwork().GetSubnet())
	if err != nil {
		return 0, false
	}
	return l.subnetIndex(p)
}

// updateService records a change of a service, and reports whether this released an address or a
// port. `before` is nil for a new service, and `after` is nil for a removed one.
func (a *allocator) updateService(l layout, before, after *warrenv1.Service) (freed bool) {
	was, is := before.GetEndpoint(), after.GetEndpoint()
	if i, ok := vipOf(l, was); ok && was.GetVip() != is.GetVip() {
		a.vips.release(i, before.GetMeta().GetId())
		freed = true
	}
	if i, ok := vipOf(l, is); ok {
		a.vips.add(i, after.GetMeta().GetId())
	}
	holds := map[specs.NodePort]bool{}
	for _, p := range is.GetPorts() {
		key := specs.NewNodePort(p)
		holds[key] = true
		a.claimPort(key, after.GetMeta().GetId())
	}
	for _, p := range was.GetPorts() {
		if key := specs.NewNodePort(p); !holds[key] && a.releasePort(key, before.GetMeta().GetId()) {
			freed = true
		}
	}
	return freed
}

func (a *allocator) claimPort(p specs.NodePort, service string) {
	if claim := (portClaim{p.Address, service}); !slices.Contains(a.ports[p.Port], claim) {
		a.ports[p.Port] = append(a.ports[p.Port], claim)
	}
}

// releasePort records that a service no longer publishes a port. It reports whether the service was
// publishing the port until now.
func (a *allocator) releasePort(p specs.NodePort, service string) bool {
	i := slices.Index(a.ports[p.Port], portClaim{p.Address, service})
	if i < 0 {
		return false
	}
	if a.ports[p.Port] = slices.Delete(a.ports[p.Port], i, i+1); len(a.ports[p.Port]) == 0 {
		delete(a.ports, p.Port)
	}
	return true
}

// otherHolder returns the id of another service that already publishes the same port on at least
// one of the same addresses. It returns "" if there is none.
func (a *allocator) otherHolder(p specs.NodePort, service string) string {
	for _, claim := range a.ports[p.Port] {
		if claim.service != service && p.Overlaps(specs.NodePort{Port: p.Port, Address: claim.address}) {
			return claim.service
		}
	}
	return ""
}

func vipOf(l layout, e *warrenv1.ServiceEndpoint) (uint32, bool) {
	addr, err := netip.ParseAddr(e.GetVip())
	if err != nil {
		return 0, false
	}
	return l.vipIndex(addr)
}

// allocatePort assigns a port of the dynamic range to a service. It chooses a port that no service
// publishes on any address, and returns false if there is none.
func (a *allocator) allocatePort(protocol warrenv1.Protocol, address netip.Addr, service string) (uint32, bool) {
	for range lastPort - firstPort + 1 {
		key := specs.NewPort(protocol, a.next)
		if a.next++; a.next > lastPort {
			a.next = firstPort
		}
		if len(a.ports[key]) == 0 {
			a.claimPort(specs.NodePort{Port: key, Address: address}, service)
			return key.Number, true
		}
	}
	return 0, false
}
