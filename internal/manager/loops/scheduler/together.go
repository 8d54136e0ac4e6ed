package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/together"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// regroup finds the services whose tasks run together with tasks of other services. Their waiting tasks
// are in view.held, because each of them needs its own search for a node. So are those that wait
// for a restore.
func (v *view) regroup(s state.Snapshot) {
	var joined set[string]
	for guest := range s.ServicesSharing() {
		spec := guest.GetSpec()
		if specs.IsGlobal(spec) || joined.has(guest.GetMeta().GetId()) {
			continue
		}
		if joined == nil {
			joined = set[string]{}
		}
		if len(specs.NamespaceProviders(spec.GetTask())) > 0 {
			joined.add(guest.GetMeta().GetId())
		}
		if g := together.Of(s, guest); g != nil {
			for _, member := range g.Members {
				joined.add(member.GetMeta().GetId())
			}
		}
	}
	v.neighbors = map[string][]string{}
	for _, ids := range together.Neighbors(s) {
		for _, id := range ids {
			joined.add(id)
			v.neighbors[id] = ids
		}
	}
	restoring := awaitingRestore(s)
	if maps.Equal(joined, v.joined) && maps.Equal(restoring, v.restoring) {
		return
	}
	var waiting []boundTask
	for _, h := range v.held {
		waiting = append(waiting, h.boundTask)
	}
	for _, owner := range v.services {
		for _, g := range owner.groups {
			for _, tasks := range []map[string]*warrenv1.Task{g.pending, g.bound} {
				for _, t := range tasks {
					waiting = append(waiting, boundTask{t, g})
				}
			}
		}
	}
	waiting = slices.DeleteFunc(waiting, func(w boundTask) bool {
		id := w.task.GetServiceId()
		return joined.has(id) == v.joined.has(id) && restoring.has(id) == v.restoring.has(id)
	})
	slices.SortFunc(waiting, func(a, b boundTask) int { return byAge(a.task, b.task) })
	for _, w := range waiting {
		v.leave(w.group, w.task)
		w.group.queue = slices.DeleteFunc(w.group.queue, func(id string) bool { return id == w.task.GetMeta().GetId() })
	}
	v.joined, v.restoring = joined, restoring
	for _, w := range waiting {
		v.join(w.group, w.task)
	}
}

// changesGroups reports whether a change can alter the result of regroup.
func changesGroups(c state.Change) bool {
	before, _ := c.Before.(*warrenv1.Service)
	after, _ := c.After.(*warrenv1.Service)
	return before.GetRemoving() != after.GetRemoving() || !proto.Equal(before.GetSpec(), after.GetSpec())
}

// runsTogether reports whether the node of a task depends on tasks of other services.
func (v *view) runsTogether(t *warrenv1.Task) bool {
	return t.GetSlot() > 0 && v.joined.has(t.GetServiceId())
}

// placedAlone reports whether a waiting task belongs in view.held.
func (v *view) placedAlone(t *warrenv1.Task) bool {
	return t.GetHeld() || v.runsTogether(t) || v.restoring.has(t.GetServiceId())
}

// findTogether returns the node for a task that runs together with tasks of other services, or the reason
// why it has none.
func (v *view) findTogether(s state.Snapshot, g *group, t *warrenv1.Task, now time.Time) (*node, *warrenv1.Reason) {
	if text := g.unplaceable(); text != "" {
		return nil, notPlaceable(text)
	}
	providers := specs.NamespaceProviders(g.service.object.GetSpec().GetTask())
	for _, name := range providers {
		provider := s.ServiceByName(name)
		switch in := slot.At(s, provider.GetMeta().GetId(), slot.KeyOf(t)); {
		case provider == nil || provider.GetRemoving():
			return nil, reason.WaitsForProvider(name, "it does not exist")
		case specs.IsJob(g.service.object.GetSpec()):
			return v.findForJob(s, g, t, provider)
		case !in.InUse():
			return nil, reason.WaitsForProvider(name, fmt.Sprintf("it has no task in slot %d", t.GetSlot()))
		}
	}
	members := together.Of(s, s.Service(t.GetServiceId()))
	switch leader := members.Leader(t.GetSlot()); {
	case leader == nil && len(providers) > 0:
		return nil, reason.WaitsForProvider(providers[0], "")
	case leader == nil || leader.GetMeta().GetId() == t.GetServiceId():
		return v.lead(s, members, g, t, false, now)
	default:
		return v.follow(g, t, leader, v.nodes[members.NodeOf(leader, t.GetSlot())])
	}
}

// findForJob returns the node of the first running task of a provider on which the task of a job fits.
// No service moves for a job.
func (v *view) findForJob(s state.Snapshot, g *group, t *warrenv1.Task, provider *warrenv1.Service) (*node, *warrenv1.Reason) {
	why := reason.WaitsForProvider(provider.GetSpec().GetName(), "none of its tasks runs")
	for other := range s.TasksByService(provider.GetMeta().GetId()) {
		if lifecycle.Wanted(other) && slot.Running(other) {
			var n *node
			if n, why = v.follow(g, t, provider, v.nodes[other.GetNodeId()]); n != nil {
				return n, nil
			}
			why.GetProvider().UnfitNodeId = ""
		}
	}
	return nil, why
}

// follow returns n, the node of the leader's task, if t fits there. n is nil if that task has no node.
func (v *view) follow(g *group, t *warrenv1.Task, leader *warrenv1.Service, n *node) (*node, *warrenv1.Reason) {
	name := leader.GetSpec().GetName()
	if n == nil {
		return nil, reason.WaitsForProvider(name, "")
	}
	unfit := func(text string) (*node, *warrenv1.Reason) {
		why := reason.WaitsForProvider(name, text)
		why.GetProvider().UnfitNodeId = n.id
		return nil, why
	}
	v.reserveForSlot(g.service, t, -1)
	defer v.reserveForSlot(g.service, t, 1)
	switch h := v.home(g, t); {
	case h.other != "":
		return nil, reason.WaitsForProvider(name, reason.Text(v.whyNotHome(g, t, h)))
	case h.node != nil && h.node != n:
		return unfit("the data of volume " + h.volume + " is on node " + h.node.name())
	}
	if why := v.whyBusy(g, t, n); why != nil {
		return nil, reason.WaitsForProvider(name, reason.Text(why))
	}
	switch why := g.checkHome(n, t); why {
	case fits:
		return n, nil
	case missing, notReady, drained: // the leader moves by itself, or waits for the node
		return nil, reason.WaitsForProvider(name, reason.Text(g.whyNot(n, why)))
	default:
		return unfit(reason.Text(g.whyNot(n, why)))
	}
}

// lead chooses a node for t that also fits the other tasks of its slot. It prefers the node on which they
// run, so that they need not move, unless `moves` is set or t replaces a displaced task.
func (v *view) lead(s state.Snapshot, members *together.Group, g *group, t *warrenv1.Task, moves bool, now time.Time) (*node, *warrenv1.Reason) {
	all := []boundTask{{t, g}}
	if members != nil {
		for _, need := range members.Needs(t.GetSlot()) {
			if need.Service.GetMeta().GetId() == t.GetServiceId() {
				continue
			}
			task := slot.NewTaskOf("", need.Service, need.Revision, slot.KeyOf(t), now)
			other := v.groupOf(s, task)
			defer v.releaseGroup(other)
			if other.unplaceable() == "" {
				all = append(all, boundTask{task, other})
			}
		}
	}
	var current []*node // where the tasks of the slot run
	var replaced location
	for _, w := range all {
		v.reserveForSlot(w.group.service, w.task, -1)
		defer v.reserveForSlot(w.group.service, w.task, 1)
		for _, at := range w.group.service.slots.of(t.GetSlot()) {
			if lifecycle.Wanted(at.task) {
				current = append(current, at.node)
			}
			if lifecycle.Wanted(at.task) && w.group == g {
				replaced = at
			}
		}
	}
	candidates := slices.Clone(v.inOrder().nodes)
	if i := slices.IndexFunc(current, (*node).down); i >= 0 {
		candidates = []*node{current[i]} // a member waits for this node
	}
	nodes, why := v.fitAll(all, candidates)
	if why != nil {
		// A guest that fits nowhere must not prevent an update of its provider.
		if n := replaced.node; n != nil && replaced.task.GetRevision() != t.GetRevision() && g.check(n) == fits && why.GetMirror() == nil {
			return n, nil
		}
		return nil, why
	}
	stays := func(n *node) bool { return slices.Contains(nodes, n) && !g.avoids(n, now) }
	if i := slices.IndexFunc(current, stays); i >= 0 && !moves && !replaced.task.GetDisplaced() {
		return current[i], nil
	}
	nodes = v.nearNeighbors(t, nodes)
	sharers := append(v.sharers(g, t), v.folderRules(g)...)
	for _, w := range all[1:] {
		sharers = append(append(sharers, v.sharers(w.group, w.task)...), v.folderRules(w.group)...)
		nodes = preferring(nodes, func(n *node) bool { return !w.group.avoids(n, now) })
	}
	for _, rules := range sharers {
		nodes = preferring(nodes, func(n *node) bool { return rules.Admits(n.object) })
	}
	g.service.recount(replaced.node, nil)
	defer g.service.recount(nil, replaced.node)
	if n := v.candidatesAmong(g, nodes, replaced.node, now).take(); n != nil {
		return n, nil
	}
	return nil, v.why(g)
}

// nearNeighbors returns those of the nodes on which the neighbors of t's service run, or can run. If t created
// a volume on another node, a neighbor that needs volumes of both nodes could never start.
func (v *view) nearNeighbors(t *warrenv1.Task, nodes []*node) []*node {
	for _, id := range v.neighbors[t.GetServiceId()] {
		other := v.services[id]
		if other == nil || id == t.GetServiceId() {
			continue
		}
		at := other.slots.nodeOf(t.GetSlot())
		nodes = preferring(nodes, func(n *node) bool { return n == at })
	}
	for _, id := range v.neighbors[t.GetServiceId()] {
		if other := v.services[id]; other != nil && other.rules != nil {
			nodes = preferring(nodes, func(n *node) bool { return other.rules.Admits(n.object) })
		}
	}
	return nodes
}

// preferring returns the nodes that are good, or all nodes if none is.
func preferring(nodes []*node, good func(*node) bool) []*node {
	if some := slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return !good(n) }); len(some) > 0 {
		return some
	}
	return nodes
}

// fitAll returns those of the nodes that have room for all tasks at once, or the reason why there is none.
// If a task has data on a node, only this node counts.
func (v *view) fitAll(all []boundTask, nodes []*node) ([]*node, *warrenv1.Reason) {
	var data home
	var owner boundTask // of the data
	for _, w := range all {
		switch h := v.home(w.group, w.task); {
		case h.node == nil:
		case data.node == nil:
			data, owner, nodes = h, w, []*node{h.node}
		case h.node != data.node:
			data.other = h.volume
		}
	}
	blame := func(w boundTask, why *warrenv1.Reason) ([]*node, *warrenv1.Reason) {
		if p := why.GetPlacement(); p != nil && w != all[0] {
			p.ForService = w.task.GetServiceName()
		}
		return nil, why
	}
	if data.node != nil {
		if why := v.whyNotHome(owner.group, owner.task, data); why != nil {
			return blame(owner, why)
		}
	}
	for _, w := range all {
		if data.node != nil {
			if why := v.whyNotHome(w.group, w.task, data); why != nil {
				return blame(w, why)
			}
		}
		check := w.group.check
		if data.node != nil {
			check = w.group.checkOnly
		}
		fit := slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return check(n) != fits })
		if len(fit) == 0 {
			return blame(w, w.group.whyAmong(nodes))
		}
		for _, n := range fit {
			n.reserve(w.group, 1)
		}
		defer func() {
			for _, n := range fit {
				n.reserve(w.group, -1)
			}
		}()
		nodes = fit
	}
	return nodes, nil
}

// tryTogether is like findTogether, but for a Trial, in which the leader may have no task yet, or may
// have moved.
func (v *view) tryTogether(s state.Snapshot, g *group, t *warrenv1.Task, now time.Time) (*node, string) {
	members := together.Of(s, s.Service(t.GetServiceId()))
	if leader := members.Leader(t.GetSlot()); leader != nil && leader.GetMeta().GetId() != t.GetServiceId() {
		if n, _ := v.follow(g, t, leader, v.service(leader.GetMeta().GetId()).slots.nodeOf(t.GetSlot())); n != nil {
			return n, ""
		}
	}
	// A task that replaces one of the same revision is a move, as in `service rebalance`.
	moves := slices.ContainsFunc(slot.At(s, t.GetServiceId(), slot.KeyOf(t)).Live, func(old *warrenv1.Task) bool {
		return old.GetRevision() == t.GetRevision()
	})
	n, why := v.lead(s, members, g, t, moves, now)
	return n, reason.Text(why)
}
