package condition

import (
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// hasOutage reports whether the clients of a service get no answers, although nothing else explains this:
// it has tasks that work, and so have its dependencies.
func (s Judge) hasOutage(service *warrenv1.Service) bool {
	return service.GetOutage() != nil && !service.GetRemoving() &&
		severity(s.own(service, nil).GetState()) <= severity(Degraded) && s.BrokenDependency(service) == nil
}

// withOutage returns the condition c of a service, or that of its outage if it has one.
func (s Judge) withOutage(service *warrenv1.Service, c *warrenv1.Condition) *warrenv1.Condition {
	if !s.hasOutage(service) {
		return c
	}
	why := s.outageCause(service)
	return s.condition(why.state, time.Unix(0, why.at), because(why.message, why.remedy))
}

func (s Judge) outageCause(service *warrenv1.Service) cause {
	o, name := service.GetOutage(), service.GetSpec().GetName()
	c := cause{
		rank: unhealthy, state: Degraded, key: "outage", at: o.GetSince().AsTime().UnixNano(),
		message: "most requests for " + o.GetRoute() + " time out, or their clients give up",
		remedy:  "see `warrenctl history " + name + "` and `warrenctl service logs " + name + "`",
	}
	if o.GetTotal() {
		c.state = Down
	}
	switch {
	case o.GetNodeId() != "":
		c.message += fmt.Sprintf(": node %s is overloaded (%s)", s.NodeName(o.GetNodeId()), texts.Enum(o.GetBottleneck()))
		c.remedy = "limit or move the tasks that use most on this node, or add a node"
	case o.GetBottleneck() == warrenv1.Bottleneck_BOTTLENECK_PROCESSOR:
		c.message += ": its tasks have reached their processor limit"
		c.remedy = "add replicas, or raise the limit: `warrenctl service update " + name + " --limit-cpu CPUS`"
	case o.GetBottleneck() == warrenv1.Bottleneck_BOTTLENECK_MEMORY:
		c.message += ": its tasks have reached their memory limit"
		c.remedy = "raise the limit: `warrenctl service update " + name + " --limit-memory SIZE`"
	}
	return c
}
