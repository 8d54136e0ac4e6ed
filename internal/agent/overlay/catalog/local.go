package catalog

import (
	"net/netip"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ExistingTask is a task that was running on this node when the agent started.
type ExistingTask struct {
	Task      *warrenv1.Task
	HostPorts []*warrenv1.PortSpec
	Addr      netip.Addr
	Serving   bool   // as the earlier agent process has recorded
	Closed    []Port // the declared ports on which the task does not listen, as recorded
	Exposed   uint32 // the lowest TCP port that the image exposes, or 0
	// AcceptsIPv6 is the same as TaskStatus.accepts_ipv6.
	AcceptsIPv6 bool
}

// Adopt adds tasks that an earlier agent process has started. Otherwise, this agent would remove
// these tasks from the packet rules when it starts, and the tasks would lose their connections.
// Later, the supervisor reports the current state of each task. Until then, a task counts as
// serving if it was serving in the record of the earlier process, or in the last message from the
// managers. Either of the two can be newer.
func (c *Catalog) Adopt(tasks ...ExistingTask) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range tasks {
		id := e.Task.GetMeta().GetId()
		_, barred := c.withdrawn[id]
		if known := c.tasks[id]; barred || known != nil && known.local != nil || !c.subnet.Contains(e.Addr) {
			continue
		}
		t := c.task(id, e.Task.GetServiceId())
		t.local = &localTask{slot: e.Task.GetSlot(), revision: e.Task.GetRevision(), hostPorts: e.HostPorts, serving: e.Serving || t.endpoint.GetServing(), closed: e.Closed, exposed: e.Exposed, acceptsIPv6: e.AcceptsIPv6}
		c.portsChanged = c.portsChanged || len(e.HostPorts) > 0
		c.setAddr(t, e.Addr)
		c.markChanged(t)
	}
}

// Attach records the address of a task of this node. The task receives no connections until Serve
// is called.
func (c *Catalog) Attach(t *warrenv1.Task, hostPorts []*warrenv1.PortSpec, addr netip.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	id := t.GetMeta().GetId()
	delete(c.withdrawn, id)
	known := c.task(id, t.GetServiceId())
	if known.local == nil {
		known.local = &localTask{}
	}
	c.portsChanged = c.portsChanged || len(known.local.hostPorts)+len(hostPorts) > 0
	known.local.slot, known.local.revision, known.local.hostPorts = t.GetSlot(), t.GetRevision(), hostPorts
	known.local.draining = false
	c.setAddr(known, addr)
	c.markChanged(known)
}

// Serve records that a task of this node receives new connections.
func (c *Catalog) Serve(id string) { c.setServing(id, true) }

// Withdraw records that a task of this node no longer receives new connections.
func (c *Catalog) Withdraw(id string) { c.setServing(id, false) }

func (c *Catalog) setServing(id string, serving bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.tasks[id]
	switch {
	case t == nil || t.local == nil:
		if delete(c.withdrawn, id); !serving {
			c.withdrawn[id] = struct{}{}
		}
	case t.local.serving != serving:
		t.local.serving, t.local.draining = serving, !serving
		c.markChanged(t)
	}
}

// Detach records that a task of this node no longer has an address.
func (c *Catalog) Detach(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.tasks[id]
	if t == nil || t.local == nil {
		return
	}
	c.portsChanged = c.portsChanged || len(t.local.hostPorts) > 0
	t.local = nil
	// The managers' endpoint for this task is now out of date, so remove the endpoint too.
	c.remove(t)
}

// Address returns the address of a task of this node. It returns the zero Addr if the task has
// none.
func (c *Catalog) Address(id string) netip.Addr {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if t := c.tasks[id]; t != nil && t.local != nil {
		return t.addr
	}
	return netip.Addr{}
}
