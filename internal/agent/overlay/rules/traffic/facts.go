package traffic

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
)

// Port is a port of this node, or of a task.
type Port struct {
	Protocol Protocol
	Number   uint16
}

// NodePort is a port of this node.
type NodePort struct {
	Addr netip.Addr // the zero Addr if the port is open on all addresses
	Port Port
}

// VIPPort is a port of a VIP.
type VIPPort struct {
	VIP  netip.Addr
	Port Port
}

// Member is the information about a task that network isolation needs.
type Member struct {
	Local    bool     // runs on this node
	Networks []string // ids, sorted and unique
	Internal bool     // a local task that cannot connect to the outside
	Held     bool     // see Task.Held
}

// Diff contains a value in Facts, such as the endpoints of a VIP, before and after a change.
type Diff[T any] struct{ Before, After T }

// Delta contains the facts that a change modifies. Its lists are sorted and have no duplicates, so
// the result does not depend on the order of earlier changes. Delta shares the lists with Facts: do
// not modify them.
type Delta struct {
	// VIPs contains the endpoints of each VIP. Connections to a VIP without endpoints are refused.
	VIPs map[netip.Addr]Diff[Pool[netip.Addr]]
	// VIPPorts is for the ports on which some endpoints of a VIP do not listen. It contains the
	// endpoints that do listen.
	VIPPorts map[VIPPort]Diff[Pool[netip.Addr]]
	Ports    map[NodePort]Diff[Pool[netip.AddrPort]] // the targets of each port
	Fixed    map[FixedPair]Diff[Pool[netip.Addr]]    // the endpoints of each fixed address
	Tasks    map[netip.Addr]Diff[*Member]            // nil if the task does not exist
	Dead     map[netip.Addr]bool                     // removed tasks, whose connections must be deleted
}

// Empty reports whether the change has no effect on packets.
func (d Delta) Empty() bool {
	return len(d.VIPs)+len(d.VIPPorts)+len(d.Ports)+len(d.Fixed)+len(d.Tasks) == 0
}

// Facts contains the services and tasks that a node knows, and the results that are computed from
// them: where connections go, and which tasks are members of which networks. The results depend
// only on the latest version of each service and task, never on the order of changes. Facts is not
// safe for concurrent use.
type Facts struct {
	Node Node
	// PeerPorts is the same as in Set. It is empty for IPv6.
	PeerPorts []PeerPort

	// The results, which other packages read: the endpoints of each VIP and port, and the networks
	// of each task. A VIP or port without endpoints has no entry, unless its connections are held.
	VIPs     map[netip.Addr]Pool[netip.Addr]
	VIPPorts map[VIPPort]Pool[netip.Addr] // only ports whose endpoints differ from those of the VIP
	Ports    map[NodePort]Pool[netip.AddrPort]
	Members  map[netip.Addr]*Member
	Fixed    map[FixedPair]Pool[netip.Addr] // see fixed.go

	local     map[netip.Addr]bool // the addresses of this node's tasks
	withFixed map[string]bool     // the ids of the services that have fixed addresses

	services map[string]Service
	tasks    map[netip.Addr]Task

	// The services and tasks that use a VIP or a port. Usually each VIP and each port has one user.
	// It has two for a moment if the new user is added before the old user is removed.
	vipClaims  map[netip.Addr][]string
	portClaims map[NodePort][]claim
}

// claim records that a task or a service uses a port of the node. If a port is used by both, the
// task receives the connections.
type claim struct {
	task    netip.Addr
	service string
	target  uint16
	keeps   bool // Published.KeepsClient
}

func (c claim) compare(other claim) int {
	if c.task.IsValid() != other.task.IsValid() {
		if c.task.IsValid() {
			return -1
		}
		return 1
	}
	return cmp.Or(c.task.Compare(other.task), cmp.Compare(c.service, other.service), cmp.Compare(c.target, other.target))
}

// NewFacts returns the facts of a node that knows no services and tasks yet.
func NewFacts(node Node) *Facts {
	return &Facts{
		Node:       node,
		VIPs:       map[netip.Addr]Pool[netip.Addr]{},
		VIPPorts:   map[VIPPort]Pool[netip.Addr]{},
		Ports:      map[NodePort]Pool[netip.AddrPort]{},
		Members:    map[netip.Addr]*Member{},
		Fixed:      map[FixedPair]Pool[netip.Addr]{},
		local:      map[netip.Addr]bool{},
		withFixed:  map[string]bool{},
		services:   map[string]Service{},
		tasks:      map[netip.Addr]Task{},
		vipClaims:  map[netip.Addr][]string{},
		portClaims: map[NodePort][]claim{},
	}
}

// All returns all facts as a Delta, as if a single change had added them.
func (f *Facts) All() Delta {
	d := Delta{
		VIPs:     make(map[netip.Addr]Diff[Pool[netip.Addr]], len(f.VIPs)),
		VIPPorts: make(map[VIPPort]Diff[Pool[netip.Addr]], len(f.VIPPorts)),
		Ports:    make(map[NodePort]Diff[Pool[netip.AddrPort]], len(f.Ports)),
		Tasks:    make(map[netip.Addr]Diff[*Member], len(f.Members)),
		Fixed:    make(map[FixedPair]Diff[Pool[netip.Addr]], len(f.Fixed)),
	}
	for pair, endpoints := range f.Fixed {
		d.Fixed[pair] = Diff[Pool[netip.Addr]]{After: endpoints}
	}
	for vip, endpoints := range f.VIPs {
		d.VIPs[vip] = Diff[Pool[netip.Addr]]{After: endpoints}
	}
	for p, endpoints := range f.VIPPorts {
		d.VIPPorts[p] = Diff[Pool[netip.Addr]]{After: endpoints}
	}
	for p, targets := range f.Ports {
		d.Ports[p] = Diff[Pool[netip.AddrPort]]{After: targets}
	}
	for addr, m := range f.Members {
		d.Tasks[addr] = Diff[*Member]{After: m}
	}
	return d
}

// Apply applies a change, which must be valid for the node, and returns the facts that the change
// modifies. Its cost depends only on the size of the change, and on the number of fixed addresses.
func (f *Facts) Apply(c Change) Delta {
	changed := touched{map[netip.Addr]bool{}, map[VIPPort]bool{}, map[NodePort]bool{}}
	d := Delta{Tasks: map[netip.Addr]Diff[*Member]{}, Dead: map[netip.Addr]bool{}}

	for _, id := range c.RemovedServices {
		f.removeService(id, changed)
	}
	for _, addr := range c.RemovedTasks {
		if f.Members[addr] != nil {
			d.Tasks[addr] = Diff[*Member]{Before: f.Members[addr]}
		}
		d.Dead[addr] = true
		f.removeTask(addr, changed)
	}
	for _, s := range c.Services {
		f.removeService(s.ID, changed)
		f.addService(s, changed)
	}
	for _, t := range c.Tasks {
		was, seen := d.Tasks[t.Addr]
		if !seen {
			was.Before = f.Members[t.Addr]
		}
		f.removeTask(t.Addr, changed)
		f.addTask(t, changed)
		was.After = f.Members[t.Addr]
		d.Tasks[t.Addr] = was
	}
	maps.DeleteFunc(d.Tasks, func(_ netip.Addr, t Diff[*Member]) bool {
		return t.Before != nil && t.After != nil && t.Before.Local == t.After.Local && t.Before.Held == t.After.Held &&
			t.Before.Internal == t.After.Internal && slices.Equal(t.Before.Networks, t.After.Networks)
	})

	d.VIPs = update(f.VIPs, changed.vips, f.endpointsOf)
	d.VIPPorts = update(f.VIPPorts, changed.vipPorts, f.listenersOf)
	d.Ports = update(f.Ports, changed.ports, f.targetsOf)
	d.Fixed = f.updateFixed()
	return d
}

// Endpoints returns the endpoints that receive new connections to a port of a VIP.
func (f *Facts) Endpoints(p VIPPort) Pool[netip.Addr] {
	if listeners, differ := f.VIPPorts[p]; differ {
		return listeners
	}
	return f.VIPs[p.VIP]
}

// Targets returns the endpoints that receive new connections to a port on one address of this node.
// A port that is open only on this address has precedence over one that is open on all addresses.
func (f *Facts) Targets(p NodePort) Pool[netip.AddrPort] {
	if targets, open := f.Ports[p]; open {
		return targets
	}
	return f.Ports[NodePort{Port: p.Port}]
}

// Holds reports whether new TCP connections to a VIP, or to a port of this node, wait for an endpoint.
func (f *Facts) Holds(to netip.AddrPort) bool {
	if f.Node.VIPRange.Contains(to.Addr()) {
		return f.VIPs[to.Addr()].Held
	}
	return f.Targets(NodePort{to.Addr(), Port{TCP, to.Port()}}).Held
}

// touched contains the VIPs and ports whose facts must be computed again after a change.
type touched struct {
	vips     map[netip.Addr]bool
	vipPorts map[VIPPort]bool
	ports    map[NodePort]bool
}

// update computes the facts again for all keys in the map `touched`. It stores the new facts in the
// map `known`, and returns the facts that have changed.
func update[K, V comparable](known map[K]Pool[V], touched map[K]bool, now func(K) Pool[V]) map[K]Diff[Pool[V]] {
	changed := map[K]Diff[Pool[V]]{}
	for key := range touched {
		before, after := known[key], now(key)
		if before.equal(after) {
			continue
		}
		changed[key] = Diff[Pool[V]]{before, after}
		if len(after.All) == 0 && !after.Held {
			delete(known, key)
		} else {
			known[key] = after
		}
	}
	return changed
}

func (f *Facts) removeService(id string, changed touched) {
	s, known := f.services[id]
	if !known {
		return
	}
	f.touchVIP(s.VIP, changed)
	delete(f.services, id)
	delete(f.withFixed, id)
	if s.VIP.IsValid() {
		releaseClaim(f.vipClaims, s.VIP, id)
	}
	for _, p := range s.Published {
		releaseClaim(f.portClaims, portOf(p), claim{service: id, target: p.Target, keeps: p.KeepsClient})
		changed.ports[portOf(p)] = true
	}
}

func (f *Facts) addService(s Service, changed touched) {
	s.Endpoints, s.Starting, s.Shares = slices.Clone(s.Endpoints), slices.Clone(s.Starting), slices.Clone(s.Shares)
	s.Published, s.Closed, s.Targets = slices.Clone(s.Published), maps.Clone(s.Closed), maps.Clone(s.Targets)
	if s.Fixed = slices.Clone(s.Fixed); len(s.Fixed) > 0 {
		f.withFixed[s.ID] = true
	}
	f.services[s.ID] = s
	if s.VIP.IsValid() {
		f.vipClaims[s.VIP] = append(f.vipClaims[s.VIP], s.ID)
	}
	f.touchVIP(s.VIP, changed)
	for _, p := range s.Published {
		f.portClaims[portOf(p)] = append(f.portClaims[portOf(p)], claim{service: s.ID, target: p.Target, keeps: p.KeepsClient})
		changed.ports[portOf(p)] = true
	}
}

// touchVIP records in `changed` that the facts about a VIP and about the VIP's ports must be
// computed again. It does nothing for the zero Addr.
func (f *Facts) touchVIP(vip netip.Addr, changed touched) {
	if !vip.IsValid() {
		return
	}
	changed.vips[vip] = true
	for _, id := range f.vipClaims[vip] {
		for p := range f.services[id].Closed {
			changed.vipPorts[VIPPort{vip, p}] = true
		}
	}
}

func (f *Facts) removeTask(addr netip.Addr, changed touched) {
	t := f.tasks[addr]
	delete(f.tasks, addr)
	delete(f.Members, addr)
	delete(f.local, addr)
	for _, p := range t.HostPorts {
		releaseClaim(f.portClaims, portOf(p), claim{task: addr, target: p.Target})
		changed.ports[portOf(p)] = true
	}
}

func (f *Facts) addTask(t Task, changed touched) {
	t.HostPorts = slices.Clone(t.HostPorts)
	f.tasks[t.Addr] = t
	f.Members[t.Addr] = &Member{Local: t.Local, Networks: sortedUnique(t.Networks), Internal: t.Local && t.Internal, Held: t.Local && t.Held}
	if t.Local {
		f.local[t.Addr] = true
	}
	for _, p := range t.HostPorts {
		f.portClaims[portOf(p)] = append(f.portClaims[portOf(p)], claim{task: t.Addr, target: p.Target})
		changed.ports[portOf(p)] = true
	}
}

func portOf(p Published) NodePort { return NodePort{p.Addr, Port{p.Protocol, p.Port}} }

func releaseClaim[K, V comparable](claims map[K][]V, key K, one V) {
	at := slices.Index(claims[key], one)
	if at < 0 {
		return
	}
	if rest := slices.Delete(claims[key], at, at+1); len(rest) > 0 {
		claims[key] = rest
	} else {
		delete(claims, key)
	}
}

// endpointsOf returns the endpoints of a VIP, or the starting tasks if it has no endpoints. If several
// services use the VIP, these are the endpoints of the service with the smallest id.
func (f *Facts) endpointsOf(vip netip.Addr) Pool[netip.Addr] {
	claims := f.vipClaims[vip]
	if len(claims) == 0 {
		return Pool[netip.Addr]{}
	}
	s := f.services[slices.Min(claims)]
	pool := s.virtualPool()
	pool.Held = s.Held && len(pool.All) == 0
	return pool
}

// virtualPool returns the tasks that receive the connections to the service's virtual addresses.
func (s Service) virtualPool() Pool[netip.Addr] {
	if pool := s.pool(); len(pool.All) > 0 {
		return pool
	}
	return Pool[netip.Addr]{All: sortedUniqueAddrs(s.Starting)}
}

// listenersOf returns the endpoints of a port of a VIP, if they differ from the endpoints of the
// VIP. Otherwise it returns an empty pool.
func (f *Facts) listenersOf(p VIPPort) Pool[netip.Addr] {
	claims := f.vipClaims[p.VIP]
	if len(claims) == 0 {
		return Pool[netip.Addr]{}
	}
	s := f.services[slices.Min(claims)]
	if listeners := s.poolOn(p.Port, nil); !listeners.equal(s.pool()) {
		return listeners
	}
	return Pool[netip.Addr]{}
}

// targetsOf returns the endpoints that receive the connections to a published port, with the port
// of each endpoint.
func (f *Facts) targetsOf(p NodePort) Pool[netip.AddrPort] {
	claims := f.portClaims[p]
	if len(claims) == 0 {
		return Pool[netip.AddrPort]{}
	}
	first := slices.MinFunc(claims, claim.compare)
	if first.task.IsValid() {
		return Pool[netip.AddrPort]{All: []netip.AddrPort{netip.AddrPortFrom(first.task, first.target)}}
	}
	s := f.services[first.service]
	others := s.Targets[p]
	pool := mapPool(s.poolOn(Port{p.Port.Protocol, first.target}, others), func(endpoint netip.Addr) netip.AddrPort {
		return netip.AddrPortFrom(endpoint, cmp.Or(others[endpoint], first.target))
	})
	pool.KeepsClient = first.keeps && len(pool.All) > 0
	pool.Held = s.Held && len(pool.All) == 0 && p.Port.Protocol == TCP
	return pool
}
