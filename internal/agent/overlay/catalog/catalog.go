package catalog

import (
	"net/netip"
	"regexp"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Catalog contains the services and tasks that a node knows. It is safe for concurrent use.
type Catalog struct {
	mu       sync.RWMutex
	services map[string]*service
	tasks    map[string]*task // of all nodes, by id
	version  uint64           // of the endpoints that managers have sent
	subnet   netip.Prefix     // the subnet of this node
	ipv6     netip.Prefix     // the cluster's IPv6 range; the zero Prefix if this node has no IPv6
	incoming *fullSet         // nil, except while a full set is being received in parts
	reach    reach
	offer    offer
	gaps     map[*service]struct{} // the services that have a gap

	// withdrawn contains the ids of this node's tasks for which Withdraw was called before Adopt or
	// Attach. Adopt ignores these tasks, because they must not receive new connections.
	withdrawn map[string]struct{}

	// These maps find services by name, tasks by address, and services by VIP.
	byName map[string]map[*service]struct{} // services by name and alias
	byAddr map[netip.Addr]string            // task ids
	byVIP  map[netip.Addr]*service
	// byHostname finds tasks by the hostnames of their containers: see hostnames.go.
	byHostname map[string]map[*task]struct{}

	// hostnames are the nodes' hostnames by node id. The DNS name of a global service's task contains
	// the hostname of the task's node, as in web.node-7.
	hostnames map[string]string
	// nodeNames contains these hostnames in the forms that dnsNames returns.
	nodeNames map[string]struct{}

	ports        []specs.NodePort // the last result of PublishedPorts
	portsChanged bool
	taken        map[specs.NodePort]struct{} // ports of this node that other programs use

	// changed contains what the next call of Changes must return: the ids of changed services and
	// tasks, and the addresses of removed tasks.
	changed struct {
		services map[string]struct{}
		tasks    map[string]struct{}
		removed  map[netip.Addr]struct{}
	}
	// web contains what the next call of WebChanges must return.
	web struct {
		services map[string]struct{} // ids of changed services that have or had routes, or are deleted
		backends map[string]int      // how often routes call each service, by its name
		resynced bool
		complete bool          // see SetComplete
		due      chan struct{} // readable if there are changes
	}
	// unrecorded contains the ids of services and tasks whose latest endpoints must still be
	// written to disk. Unrecorded returns these endpoints.
	unrecorded struct{ services, tasks map[string]struct{} }
}

// fullSet is used while the complete list of endpoints arrives from a manager in several messages.
// It contains the ids that have arrived so far. After the last message, the catalog removes all
// other services and tasks.
type fullSet struct {
	services, tasks map[string]struct{}
}

// service is a service with its known tasks.
type service struct {
	id       string
	endpoint *warrenv1.ServiceFront // nil until a manager has sent it
	tasks    map[string]*task
	// internal is the last known value of ServiceFront.internal. It stays when the endpoint is removed,
	// because the tasks of a removed service still run for a while.
	internal bool
	// hostnames matches the hostnames that tasks of the service can have. It is nil if the service sets none.
	hostnames *regexp.Regexp
	// redeclared is a channel that is closed when the ports of the service change. It is nil if nobody
	// waits for such a change.
	redeclared chan struct{}
	gap        gap
}

// task is a task on any node. For a task of this node, the information from the managers (endpoint)
// and from the node itself (local) can arrive in any order.
type task struct {
	id       string
	endpoint *warrenv1.TaskEndpoint // nil until a manager has sent it
	local    *localTask             // nil for tasks of other nodes
	addr     netip.Addr
	service  *service
	// ended is true if the managers have sent the task's endpoint and later removed it. The
	// managers then consider the task ended.
	ended bool
}

// localTask is the information that this node itself has about one of its tasks.
type localTask struct {
	slot      uint32
	revision  uint64
	hostPorts []*warrenv1.PortSpec
	serving   bool
	closed    []Port // declared ports on which the task does not listen
	exposed   uint32 // the lowest TCP port that the image exposes, or 0
	// acceptsIPv6 is the same as TaskStatus.accepts_ipv6.
	acceptsIPv6 bool
	// draining is set if the current attempt has served, and this node has withdrawn it. Other nodes may
	// still send it connections.
	draining bool
}

// New returns an empty catalog.
func New() *Catalog {
	c := &Catalog{}
	c.web.backends = map[string]int{}
	c.web.services, c.web.due = map[string]struct{}{}, make(chan struct{}, 1)
	c.Clear()
	return c
}

// Clear removes all content.
func (c *Catalog) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.services {
		c.markWeb(s)
	}
	c.services, c.tasks, c.version, c.incoming = map[string]*service{}, map[string]*task{}, 0, nil
	c.subnet, c.ipv6, c.withdrawn = netip.Prefix{}, netip.Prefix{}, map[string]struct{}{}
	c.byName, c.byAddr, c.byVIP = map[string]map[*service]struct{}{}, map[netip.Addr]string{}, map[netip.Addr]*service{}
	c.taken, c.hostnames = map[specs.NodePort]struct{}{}, map[string]string{}
	c.byHostname, c.nodeNames = map[string]map[*task]struct{}{}, nil
	c.ports, c.portsChanged, c.reach = nil, true, reach{}
	c.gaps = map[*service]struct{}{}
	c.clearChanges()
	c.clearUnrecorded()
}

// SetHostnames sets the hostnames of the nodes, by node id.
func (c *Catalog) SetHostnames(byID map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hostnames, c.nodeNames = byID, make(map[string]struct{}, len(byID))
	for _, hostname := range byID {
		for _, name := range dnsNames(hostname) {
			c.nodeNames[name] = struct{}{}
		}
	}
}

// SetSubnet sets this node's subnet. The node always knows which tasks have an address in this
// subnet, but the managers receive this information later. So the managers may still send such an
// address for a task that is no longer attached to this node. The catalog ignores this address.
func (c *Catalog) SetSubnet(subnet netip.Prefix) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.subnet == subnet {
		return
	}
	c.subnet = subnet
	for _, t := range c.tasks {
		c.updateAddr(t)
	}
}

// Apply applies endpoints that a manager has sent.
func (c *Catalog) Apply(e *warrenv1.Endpoints) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.GetFull() {
		c.incoming = &fullSet{services: map[string]struct{}{}, tasks: map[string]struct{}{}}
	}
	for _, id := range e.GetUnchangedServices() {
		c.applyLists(c.offer.endpoints[id])
	}
	c.applyLists(e)
	if e.GetMore() {
		return
	}
	c.version = e.GetVersion()
	c.setReach(e)
	if c.incoming == nil {
		return
	}
	for id := range c.services {
		if _, came := c.incoming.services[id]; !came {
			c.setServiceEndpoint(id, nil)
		}
	}
	for id := range c.tasks {
		if _, came := c.incoming.tasks[id]; !came {
			c.removeTaskEndpoint(id)
		}
	}
	c.incoming, c.offer = nil, offer{}
	c.web.resynced = true
	c.wakeWeb()
}

// applyLists applies the changed and removed services and tasks of a message.
func (c *Catalog) applyLists(e *warrenv1.Endpoints) {
	for _, f := range e.GetServices() {
		c.setServiceEndpoint(f.GetServiceId(), f)
		if c.incoming != nil {
			c.incoming.services[f.GetServiceId()] = struct{}{}
		}
	}
	for _, id := range e.GetRemovedServices() {
		c.setServiceEndpoint(id, nil)
	}
	for _, t := range e.GetTasks() {
		c.setTaskEndpoint(t)
		if c.incoming != nil {
			c.incoming.tasks[t.GetTaskId()] = struct{}{}
		}
	}
	for _, id := range e.GetRemovedTasks() {
		c.removeTaskEndpoint(id)
	}
}

// Version returns the version of the endpoints that managers have sent. If endpoints arrive in
// several messages, the version changes with the last message.
func (c *Catalog) Version() uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.version
}

func (c *Catalog) service(id string) *service {
	s := c.services[id]
	if s == nil {
		s = &service{id: id, tasks: map[string]*task{}}
		c.services[id] = s
	}
	return s
}

func (c *Catalog) task(id, serviceID string) *task {
	t := c.tasks[id]
	if t == nil {
		t = &task{id: id, service: c.service(serviceID)}
		c.tasks[id], t.service.tasks[id] = t, t
	}
	return t
}

// setServiceEndpoint sets the endpoint of a service. f is nil if the service was removed.
func (c *Catalog) setServiceEndpoint(id string, f *warrenv1.ServiceFront) {
	s := c.services[id]
	if s == nil && f == nil {
		return
	}
	s = c.service(id)
	if !proto.Equal(s.endpoint, f) {
		c.unrecorded.services[id] = struct{}{}
	}
	before, after := portsOf(s.endpoint), portsOf(f)
	c.portsChanged = c.portsChanged || len(before)+len(after) > 0
	if !slices.EqualFunc(before, after, samePort) || !sameRoutePorts(s.endpoint, f) || !sameRevisionPorts(s.endpoint, f) {
		s.redeclare()
	}
	c.markWeb(s)
	c.countBackends(f, 1)
	c.countBackends(s.endpoint, -1)
	for _, name := range s.names() {
		delete(c.byName[name], s)
		if len(c.byName[name]) == 0 {
			delete(c.byName, name)
		}
	}
	if c.byVIP[s.vip()] == s {
		delete(c.byVIP, s.vip())
	}
	if s.endpoint.GetHostnameTemplate() != f.GetHostnameTemplate() {
		s.hostnames = hostnamePattern(f)
	}
	if s.endpoint = f; f != nil {
		s.internal = f.GetInternal()
	}
	for _, name := range s.names() {
		if c.byName[name] == nil {
			c.byName[name] = map[*service]struct{}{}
		}
		c.byName[name][s] = struct{}{}
	}
	if vip := s.vip(); vip.IsValid() {
		c.byVIP[vip] = s
	}
	c.changed.services[id] = struct{}{}
	if c.markWeb(s); f == nil {
		c.web.services[id] = struct{}{} // a deleted service may have had routes earlier
		c.wakeWeb()
	}
	for task := range s.tasks { // the networks of a task are those of its service
		c.changed.tasks[task] = struct{}{}
	}
	c.removeIfUnknown(s)
}

// redeclare notifies those who wait for a change of the service's declared ports.
func (s *service) redeclare() {
	if s.redeclared != nil {
		close(s.redeclared)
		s.redeclared = nil
	}
}

// removeIfUnknown removes a service that has neither an endpoint nor tasks.
func (c *Catalog) removeIfUnknown(s *service) {
	if s.endpoint == nil && len(s.tasks) == 0 {
		delete(c.services, s.id)
	}
}

// names returns the name and the aliases of a service.
func (s *service) names() []string {
	if s.endpoint == nil {
		return nil
	}
	names := []string{s.endpoint.GetServiceName()}
	for _, n := range s.endpoint.GetNetworks() {
		names = append(names, n.GetAliases()...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (s *service) vip() netip.Addr {
	addr, err := netip.ParseAddr(s.endpoint.GetVip())
	if err != nil {
		return netip.Addr{}
	}
	return addr
}

// setTaskEndpoint stores the endpoint that a manager has sent for a task.
func (c *Catalog) setTaskEndpoint(e *warrenv1.TaskEndpoint) {
	if _, err := netip.ParseAddr(e.GetAddress()); err != nil && !e.GetWithdrawn() {
		c.removeTaskEndpoint(e.GetTaskId())
		return
	}
	t := c.task(e.GetTaskId(), e.GetServiceId())
	if !proto.Equal(t.endpoint, e) {
		c.unrecorded.tasks[t.id] = struct{}{}
	}
	c.indexHostname(t, e.GetHostname())
	t.endpoint, t.ended = e, false
	c.updateAddr(t)
	c.markChanged(t)
}

// updateAddr updates the address of a task that runs on another node: it uses the address that a
// manager has sent. It ignores addresses in this node's subnet, because they are out of date: see
// SetSubnet.
func (c *Catalog) updateAddr(t *task) {
	if t.local != nil {
		return
	}
	if addr, err := netip.ParseAddr(t.endpoint.GetAddress()); err == nil && !c.subnet.Contains(addr) {
		c.setAddr(t, addr)
	} else {
		c.clearAddr(t)
	}
}

// removeTaskEndpoint removes the endpoint of a task, because the managers no longer send the task,
// or send it without an address. It also removes the task itself, unless the task is attached to
// this node.
func (c *Catalog) removeTaskEndpoint(id string) {
	t := c.tasks[id]
	if t == nil {
		return
	}
	if t.endpoint != nil {
		c.unrecorded.tasks[t.id], t.ended = struct{}{}, true
	}
	c.indexHostname(t, "")
	if t.endpoint = nil; t.local == nil {
		c.remove(t)
	} else {
		c.markChanged(t)
	}
}

func (c *Catalog) setAddr(t *task, addr netip.Addr) {
	if t.addr == addr {
		return
	}
	c.clearAddr(t)
	t.addr = addr
	if holder := c.tasks[c.byAddr[addr]]; holder != nil && holder != t {
		// Another task had this address until now, and the message that removes this older task has not
		// arrived yet. The older task loses the address, so the rules for its service change too.
		c.markChanged(holder)
	}
	c.byAddr[addr] = t.id
	delete(c.changed.removed, addr)
}

func (c *Catalog) clearAddr(t *task) {
	if t.addr.IsValid() && c.byAddr[t.addr] == t.id {
		delete(c.byAddr, t.addr)
		c.changed.removed[t.addr] = struct{}{}
	}
	t.addr = netip.Addr{}
}

func (c *Catalog) remove(t *task) {
	if t.endpoint != nil {
		c.unrecorded.tasks[t.id] = struct{}{}
	}
	c.indexHostname(t, "")
	c.clearAddr(t)
	delete(c.tasks, t.id)
	delete(c.changed.tasks, t.id)
	delete(t.service.tasks, t.id)
	c.changed.services[t.service.id] = struct{}{}
	c.markWeb(t.service)
	c.removeIfUnknown(t.service)
}

// markChanged includes a task and its service in the next result of Changes.
func (c *Catalog) markChanged(t *task) {
	c.changed.tasks[t.id] = struct{}{}
	c.changed.services[t.service.id] = struct{}{}
	c.markWeb(t.service)
}

// ownsAddr reports whether t has an address, and no newer task uses the same address.
func (c *Catalog) ownsAddr(t *task) bool { return t.addr.IsValid() && c.byAddr[t.addr] == t.id }

// serving reports whether a task receives new connections. For a task of this node, the node itself
// decides whether the task serves, but the managers can withdraw the task.
func (t *task) serving() bool {
	if t.local != nil {
		return t.local.serving && !t.endpoint.GetWithdrawn() && !t.ended
	}
	return t.endpoint.GetServing()
}

func (t *task) slot() uint32 {
	if t.local != nil {
		return t.local.slot
	}
	return t.endpoint.GetSlot()
}

// networks returns the networks of the task's service.
func (t *task) networks() []string { return t.service.networks() }

func (s *service) networks() []string {
	var names []string
	for _, n := range s.endpoint.GetNetworks() {
		names = append(names, n.GetNetwork())
	}
	slices.Sort(names)
	return slices.Compact(names)
}
