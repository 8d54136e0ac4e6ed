package scheduler

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// waits reports whether t waits for the scheduler: to choose a node, or to check whether t fits on
// the node that it already has.
func waits(t *warrenv1.Task) bool {
	return lifecycle.Wanted(t) && t.GetStatus().GetState() <= warrenv1.TaskState_TASK_STATE_PENDING
}

// occupies reports whether t is on its node, so that its reservations are in use.
func occupies(t *warrenv1.Task) bool {
	s := t.GetStatus().GetState()
	return t.GetNodeId() != "" && s > warrenv1.TaskState_TASK_STATE_PENDING && !lifecycle.Ended(s)
}

// setTask updates the view with a change of a task. `before` is nil for a new task, and `after` is
// nil for a deleted one.
func (v *view) setTask(s state.Snapshot, before, after *warrenv1.Task) {
	if before != nil && after != nil && v.updateWaiting(before, after) {
		return
	}
	v.recordFailure(before, after)
	// Add the task to its new group before it leaves its old group. If both are the same group and
	// this is its only task, the view would otherwise remove the group.
	from, to := v.groupOf(s, before), v.groupOf(s, after)
	if to != nil {
		to.tasks++
	}
	if from != nil {
		from.tasks--
		v.leave(from, before)
		v.releaseGroup(from)
	}
	if to != nil {
		v.join(to, after)
	}
}

// updateWaiting updates a task that waited before and still waits. The task keeps its position in
// the queue. updateWaiting reports whether it has handled the change.
func (v *view) updateWaiting(before, after *warrenv1.Task) bool {
	if !waits(before) || !waits(after) || before.GetNodeId() != after.GetNodeId() {
		return false
	}
	id := after.GetMeta().GetId()
	g := v.service(after.GetServiceId()).groups[after.GetRevision()]
	switch {
	case g == nil || before.GetRevision() != after.GetRevision():
		return false
	case v.held[id] != nil && v.placedAlone(after):
		v.held[id].task = after
	case g.pending[id] != nil:
		g.pending[id] = after
		// Another writer has changed the task, so the task may not have the group's reason yet.
		g.explained.unwritten = g.explained.unwritten || !g.explained.isIn(after)
	case g.bound[id] != nil:
		n := v.waitingNode(after)
		n.waiting[id], g.bound[id] = after, after
		if after.GetStatus().GetMessage() == before.GetStatus().GetMessage() {
			v.boundNodes.add(n)
		}
	default:
		return false
	}
	return true
}

// join adds t to the tasks on its node, or to the waiting tasks if t is not placed yet.
func (v *view) join(g *group, t *warrenv1.Task) {
	id := t.GetMeta().GetId()
	switch {
	case occupies(t):
		v.occupy(g, v.node(t.GetNodeId()), t)
	case waits(t) && v.placedAlone(t):
		v.held[id] = &heldTask{boundTask: boundTask{t, g}}
		v.awaitVolumes(g, t)
	case waits(t) && t.GetNodeId() != "":
		n := v.node(t.GetNodeId())
		n.waiting[id], g.bound[id] = t, t
		v.awaitVolumes(g, t)
		v.boundNodes.add(n)
	case waits(t):
		if len(g.mounts) > 0 {
			v.awaitVolumes(g, t)
			if n := v.home(g, t).node; n != nil {
				n.waiting[id], g.bound[id], v.homes[id] = t, t, n
				v.boundNodes.add(n)
				return
			}
		}
		g.pending[id] = t
		g.queue = append(g.queue, id)
		g.explained.unwritten = true
		if g.blocked && g.besideReplaced(t.GetSlot()) != nil {
			v.retry(g)
		}
		v.enqueue(g)
	}
}

// leave reverses the method `join`. If the scheduler has already chosen a node for t, t is no
// longer among the waiting tasks.
func (v *view) leave(g *group, t *warrenv1.Task) {
	id := t.GetMeta().GetId()
	switch {
	case occupies(t):
		v.vacate(g, v.node(t.GetNodeId()), t)
	case waits(t) && v.placedAlone(t):
		delete(v.held, id)
		v.stopAwaitingVolumes(g, t)
	case waits(t) && t.GetNodeId() != "":
		n := v.node(t.GetNodeId())
		delete(n.waiting, id)
		delete(g.bound, id)
		v.stopAwaitingVolumes(g, t)
		v.releaseNode(n)
	case waits(t):
		if len(g.mounts) > 0 {
			v.stopAwaitingVolumes(g, t)
			if n := v.homes[id]; n != nil {
				delete(n.waiting, id)
				delete(g.bound, id)
				delete(v.homes, id)
				v.releaseNode(n)
				return
			}
		}
		delete(g.pending, id)
		g.compactQueue()
	}
}

// waitingNode returns the node on which a bound task waits.
func (v *view) waitingNode(t *warrenv1.Task) *node {
	if t.GetNodeId() != "" {
		return v.node(t.GetNodeId())
	}
	return v.homes[t.GetMeta().GetId()]
}

// compactQueue shortens the queue if it contains many tasks that no longer wait.
func (g *group) compactQueue() {
	if len(g.queue) > 2*len(g.pending)+64 {
		g.queue = slices.DeleteFunc(g.queue, func(id string) bool { return g.pending[id] == nil })
	}
}

// claim counts a waiting task on its chosen node in the view, before the placement is written to
// the state.
func (v *view) claim(g *group, t *warrenv1.Task, n *node) {
	v.leave(g, t)
	v.occupy(g, n, t)
	v.claims[t.GetMeta().GetId()] = claim{group: g, node: n, task: t}
	v.placed = append(v.placed, choice{task: t, group: g, node: n})
}

// confirm reports whether t is on the node that the scheduler has chosen for it. If so, the view
// already counts t on this node, and need not change.
func (v *view) confirm(t *warrenv1.Task) bool {
	c, ok := v.claims[t.GetMeta().GetId()]
	if !ok || !occupies(t) || !lifecycle.Wanted(t) || t.GetNodeId() != c.node.id || t.GetRevision() != c.group.revision {
		return false
	}
	delete(v.claims, t.GetMeta().GetId())
	return true
}

// unclaim removes a task from the node that the scheduler has chosen for it: the proposal was
// refused, or another change of the task was observed.
func (v *view) unclaim(id string) (*group, bool) {
	c, ok := v.claims[id]
	if ok {
		delete(v.claims, id)
		v.vacate(c.group, c.node, c.task)
	}
	return c.group, ok
}

// retryRefused makes a task wait again if its placement was refused and no change of the task was
// observed.
func (v *view) retryRefused(s state.Snapshot, id string) {
	if g, ok := v.unclaim(id); ok {
		if t := s.Task(id); t != nil {
			v.join(g, t)
		}
	}
}

// service returns the service with the given id. It adds the service if the view does not have it.
func (v *view) service(id string) *service {
	s := v.services[id]
	if s == nil {
		s = &service{id: id, view: v, perNode: map[*node]int{}, groups: map[uint64]*group{}}
		v.services[id] = s
	}
	return s
}

// setService updates the view with a new or changed service. If its rules have changed, its waiting
// tasks are tried again.
func (v *view) setService(o *warrenv1.Service) {
	s := v.service(o.GetMeta().GetId())
	before := s.object
	s.object = o
	v.setVolumeUser(s.id, futureSpec(o))
	if before.GetSpec().GetNodeLoss().GetAction() != o.GetSpec().GetNodeLoss().GetAction() {
		for _, g := range s.groups {
			v.findHomesOf(g)
		}
	}
	if before != nil && before.GetRemoving() == o.GetRemoving() && specs.AwaitsDependencies(before) == specs.AwaitsDependencies(o) &&
		proto.Equal(before.GetSpec().GetPlacement(), o.GetSpec().GetPlacement()) {
		return
	}
	s.rules, s.broken = placement.Compile(o.GetSpec().GetPlacement())
	for _, g := range s.inOrder() {
		g.compileRules()
		v.retry(g)
	}
}

// updateOrders recomputes whether services are stop-first, for the services that the changes can
// affect. One service affects another only through depends_on and shared namespaces.
func (v *view) updateOrders(at state.Snapshot, changes []state.Change) {
	sharing := false
	for range at.ServicesSharing() {
		sharing = true
		break
	}
	linked := func(o state.Object) bool {
		s, _ := o.(*warrenv1.Service)
		return sharing || len(s.GetSpec().GetDependsOn()) > 0 || s.GetSpec().GetTask().GetSharing() != nil
	}
	for _, c := range changes {
		switch specChanged := changesGroups(c); {
		case specChanged && (linked(c.Before) || linked(c.After)):
			v.setOrders(at)
			return
		case specChanged && c.After != nil, changesOrder(c):
			v.setOrder(at, at.Service(c.After.GetMeta().GetId()))
		}
	}
}

// setOrders updates the update order of all services.
func (v *view) setOrders(at state.Snapshot) {
	for o := range at.Services() {
		v.setOrder(at, o)
	}
}

// setOrder updates the update order of one service, which may be nil.
func (v *view) setOrder(at state.Snapshot, o *warrenv1.Service) {
	s := v.services[o.GetMeta().GetId()]
	if s == nil || s.stopFirst == stopping.ModeOf(at, o).StopFirst {
		return
	}
	s.stopFirst = !s.stopFirst
	for _, g := range s.inOrder() {
		v.retry(g)
	}
}

// changesOrder reports whether a change alters the service's own order. A rollback has its own order.
func changesOrder(c state.Change) bool {
	before, _ := c.Before.(*warrenv1.Service)
	after, _ := c.After.(*warrenv1.Service)
	return after != nil && (rolloutpolicy.Of(before).Order != rolloutpolicy.Of(after).Order ||
		rolloutpolicy.SideBySide(before) != rolloutpolicy.SideBySide(after))
}

// setRevision updates the view with a change of a revision. Only a change of the image's platforms
// matters here: a node may report them after the first task was created.
func (v *view) setRevision(before, after *warrenv1.Revision) {
	if after == nil || slices.Equal(before.GetImagePlatforms(), after.GetImagePlatforms()) {
		return
	}
	v.changes++
	s := v.services[after.GetServiceId()]
	if s == nil || s.groups[after.GetNumber()] == nil {
		return
	}
	g := s.groups[after.GetNumber()]
	g.platforms = after.GetImagePlatforms()
	g.compileRules()
	v.retry(g)
}

// compileRules updates the group's rules after a change of the service's placement or of the
// image's platforms.
func (g *group) compileRules() {
	if g.rules = g.service.rules; g.rules != nil {
		g.rules = g.rules.ForImage(g.platforms)
	}
}

func (v *view) dropService(id string) {
	s := v.service(id)
	s.object, s.rules, s.failures = nil, nil, nil
	v.setVolumeUser(id, nil)
	v.releaseService(s)
}

// releaseService removes a service that the state no longer has and that has no tasks.
func (v *view) releaseService(s *service) {
	if s.object == nil && len(s.groups) == 0 {
		delete(v.services, s.id)
	}
}

// inOrder returns the groups, ordered by revision.
func (s *service) inOrder() []*group {
	groups := make([]*group, 0, len(s.groups))
	for _, g := range s.groups {
		groups = append(groups, g)
	}
	slices.SortFunc(groups, func(a, b *group) int { return int(int64(a.revision) - int64(b.revision)) })
	return groups
}

// groupOf returns t's group, and creates it if necessary. It returns nil if t is nil or has ended,
// since ended tasks are in no group.
func (v *view) groupOf(s state.Snapshot, t *warrenv1.Task) *group {
	if t == nil || lifecycle.Ended(t.GetStatus().GetState()) {
		return nil
	}
	owner := v.service(t.GetServiceId())
	g := owner.groups[t.GetRevision()]
	if g == nil {
		revision := s.Revision(t.GetServiceId(), t.GetRevision())
		g = &group{
			service: owner, revision: t.GetRevision(),
			need:      amountOf(revision.GetTask().GetReservations()),
			ports:     portsOf(revision.GetTask()),
			devices:   devicesOf(revision.GetTask()),
			overlay:   specs.OnOverlay(revision.GetTask()),
			features:  specs.Features(revision.GetTask()),
			mounts:    namedVolumes(revision.GetTask()),
			template:  revision != nil,
			image:     revision.GetTask().GetContainer().GetImage(),
			platforms: revision.GetImagePlatforms(),
			present:   map[*node]int{},
			pending:   map[string]*warrenv1.Task{},
			bound:     map[string]*warrenv1.Task{},
		}
		g.compileRules()
		g.requireInternal(s)
		owner.groups[t.GetRevision()] = g
	}
	return g
}

// releaseGroup removes a group that has no tasks.
func (v *view) releaseGroup(g *group) {
	if g.tasks > 0 {
		return
	}
	delete(g.service.groups, g.revision)
	v.releaseService(g.service)
}

// awaitsDependencies reports whether the service's tasks must not be placed yet, because they wait
// for other services. The dependencies loop writes this reason to the tasks.
func (s *service) awaitsDependencies() bool { return specs.AwaitsDependencies(s.object) }

// enqueue queues a group, unless its tasks are known to fit on no node, or wait for other services.
func (v *view) enqueue(g *group) {
	if !g.queued && !g.blocked && len(g.pending) > 0 && !g.service.awaitsDependencies() {
		g.queued = true
		v.queued = append(v.queued, g)
	}
}

// retry makes the next decision try a group's tasks on every node again.
func (v *view) retry(g *group) {
	if g.blocked {
		g.blocked = false
		v.blocked = slices.DeleteFunc(v.blocked, func(other *group) bool { return other == g })
	}
	v.enqueue(g)
	for _, t := range g.bound {
		v.boundNodes.add(v.waitingNode(t))
	}
}
