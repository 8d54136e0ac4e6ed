package routehealth

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/docker/go-units"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const none = warrenv1.Bottleneck_BOTTLENECK_UNSPECIFIED

// servingNodes returns the ids of the nodes on which tasks of a service receive connections.
func servingNodes(s state.Snapshot, service string) (nodes []string) {
	for t := range s.TasksByService(service) {
		if netconfig.Serving(t) {
			nodes = append(nodes, t.GetNodeId())
		}
	}
	return nodes
}

// findBottleneck sets the cause of an outage if a node reports one. The service's own limit takes
// precedence, because a faster node would not help. The caller holds w.mu.
func (w *Worker) findBottleneck(s state.Snapshot, service string, o *warrenv1.RouteOutage) {
	nodes := servingNodes(s, service)
	for _, node := range nodes {
		if limit := w.reports[node].GetLimits()[service]; limit != none {
			o.Bottleneck, o.NodeId = limit, ""
			return
		}
	}
	for _, d := range s.Service(service).GetSpec().GetDependsOn() { // such as its database
		nodes = append(nodes, servingNodes(s, s.ServiceByName(d.GetService()).GetMeta().GetId())...)
	}
	for _, node := range nodes {
		if lacks := w.reports[node].GetBottleneck(); lacks != none {
			o.Bottleneck, o.NodeId = lacks, node
			return
		}
	}
}

// Causes names the tasks that use most on the overloaded nodes behind the outages of an explained service,
// stack or node. These names are not in the state, where the users of other stacks could read them.
func (w *Worker) Causes(s state.Snapshot, sees scope.Scope, of *warrenv1.ExplainResponse) (causes []*warrenv1.Cause) {
	nodes := map[string]bool{}
	for service := range s.Services() {
		node := service.GetOutage().GetNodeId()
		if node != "" && slices.Contains([]string{service.GetMeta().GetId(), scope.StackOf(service.GetSpec()), node}, of.GetId()) {
			nodes[node] = true
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		load := w.reports[node]
		if load.GetBottleneck() == none {
			continue
		}
		var tasks []string
		for _, used := range load.GetTasks() {
			t, name := s.Task(used.GetTaskId()), "another task"
			if t != nil && sees.Has(s.Service(t.GetServiceId()).GetSpec()) {
				name = lifecycle.Name(t, s.Hostname(node))
			}
			tasks = append(tasks, name+" ("+amount(load.GetBottleneck(), used.GetAmount())+")")
		}
		causes = append(causes, &warrenv1.Cause{Message: fmt.Sprintf("the highest %s usage on node %s: %s",
			texts.Enum(load.GetBottleneck()), s.Hostname(node), cmp.Or(strings.Join(tasks, ", "), "processes that are not tasks"))})
	}
	return causes
}

func amount(of warrenv1.Bottleneck, n uint64) string {
	switch of {
	case warrenv1.Bottleneck_BOTTLENECK_PROCESSOR:
		return fmt.Sprintf("%.2f CPUs", float64(n)/1000)
	case warrenv1.Bottleneck_BOTTLENECK_DISK:
		return units.BytesSize(float64(n<<10)) + "/s"
	}
	return units.BytesSize(float64(n << 10))
}
