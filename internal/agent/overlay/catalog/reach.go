package catalog

import (
	"slices"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// reach describes which nodes this node cannot reach over the overlay, as the managers have decided. It
// is not recorded on disk, because it may be outdated after a restart.
type reach struct {
	unreachable []string // the ids of nodes
	isolated    bool     // this node reaches no other node
}

// setReach applies the last message of a list of endpoints.
func (c *Catalog) setReach(e *warrenv1.Endpoints) {
	if c.reach.isolated == e.GetIsolated() && slices.Equal(c.reach.unreachable, e.GetUnreachableNodes()) {
		return
	}
	c.reach = reach{e.GetUnreachableNodes(), e.GetIsolated()}
	for id, s := range c.services {
		c.changed.services[id] = struct{}{}
		c.markWeb(s)
	}
}

// targets returns the serving tasks of a service that receive its connections: those that this node can
// reach, or all of them if it can reach none. So a wrong report never withdraws a service's last task.
func (c *Catalog) targets(s *service) []*task {
	all := c.servingTasks(s)
	if !c.reach.isolated && len(c.reach.unreachable) == 0 {
		return all
	}
	reachable := slices.DeleteFunc(slices.Clone(all), func(t *task) bool {
		return t.local == nil && (c.reach.isolated || slices.Contains(c.reach.unreachable, t.endpoint.GetNodeId()))
	})
	if len(reachable) == 0 {
		return all
	}
	return reachable
}

// namedTasks returns the serving tasks that the DNS names of a service list. If the service has a
// virtual address, programs use these names to find the members of their own cluster. So unreachable
// tasks stay in the list, or a member on an isolated node could believe that it is the only one.
func (c *Catalog) namedTasks(s *service) []*task {
	if s.vip().IsValid() {
		return c.servingTasks(s)
	}
	return c.targets(s)
}

func (c *Catalog) servingTasks(s *service) (all []*task) {
	for _, t := range s.tasks {
		if c.ownsAddr(t) && t.serving() {
			all = append(all, t)
		}
	}
	return all
}
