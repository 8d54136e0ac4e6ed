package dispatch

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// audience contains the sessions of the nodes in each group: see netconfig.Groups. A session is in none
// until its sender begins. The leadership's lock guards this type.
type audience map[string]map[*session]struct{} // by group

// neededBy contains the ids of the services that a group needs, and maybe of some that it has needed, by
// group. It is empty if all nodes know all services. The leadership's lock guards this type.
type neededBy map[string]map[string]struct{}

func (n neededBy) add(c *warrenv1.Cluster, s *warrenv1.Service) {
	if !c.GetSpec().GetOnlyUsedServices() {
		return
	}
	for _, group := range netconfig.Audience(c, s) {
		n[group] = union(n[group], idSet(s.GetMeta().GetId()))
	}
}

// indexServices finds out which groups need which services.
func (l *leadership) indexServices(now state.Snapshot) {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.needed)
	for s := range now.Services() {
		l.needed.add(now.Cluster(), s)
	}
}

// spareGroups is how many groups a node may leave before its agent receives the complete list of services
// again.
const spareGroups = 20

// joinGroups adds a session to the groups of its node, and returns the new ones. From then on, changes of
// their services are marked in the session. Only the session's sender calls this method.
func (l *leadership) joinGroups(now state.Snapshot, s *session) (joined map[string]struct{}) {
	groups := netconfig.Groups(now, s.node)
	if len(s.groups) > 2*len(groups)+spareGroups {
		l.leaveGroups(s) // and join those again that the node still needs
		s.groups = map[string]struct{}{}
	}
	for group := range groups {
		if _, in := s.groups[group]; !in {
			joined = union(joined, idSet(group))
		}
	}
	if len(joined) == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for group := range joined {
		s.groups[group] = struct{}{}
		if l.audience[group] == nil {
			l.audience[group] = map[*session]struct{}{}
		}
		l.audience[group][s] = struct{}{}
	}
	return joined
}

// hasJoined reports whether a session has joined the groups of its node. The caller holds the leadership's
// lock.
func (l *leadership) hasJoined(s *session) bool {
	_, in := l.audience[netconfig.EveryNode][s]
	return in
}

// leaveGroups removes a session from its groups.
func (l *leadership) leaveGroups(s *session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for group := range s.groups {
		delete(l.audience[group], s)
		if len(l.audience[group]) == 0 {
			delete(l.audience, group)
		}
	}
}

// noteAudience records the groups that need a service after a change, and those that no longer do. It must
// be called for all changes of a batch before any of them is marked.
func (l *leadership) noteAudience(now state.Snapshot, c state.Change) {
	if before, _ := c.Before.(*warrenv1.Cluster); before != nil && before.GetSpec().GetOnlyUsedServices() != now.Cluster().GetSpec().GetOnlyUsedServices() {
		l.indexServices(now)
	}
	before, _ := c.Before.(*warrenv1.Service)
	after, _ := c.After.(*warrenv1.Service)
	l.mu.Lock()
	if after != nil {
		l.needed.add(now.Cluster(), after)
	} else if before != nil {
		for _, group := range append(netconfig.Audience(now.Cluster(), before), l.formerly[before.GetMeta().GetId()]...) {
			delete(l.needed[group], before.GetMeta().GetId())
		}
	}
	l.mu.Unlock()
	if before == nil || after == nil {
		return
	}
	old := netconfig.Audience(now.Cluster(), before)
	if id := after.GetMeta().GetId(); !slices.Equal(old, netconfig.Audience(now.Cluster(), after)) {
		l.formerly[id] = slices.Compact(slices.Sorted(slices.Values(append(old, l.formerly[id]...))))
	}
}

// everConcerned returns the groups that need a service, or have needed it. Their nodes must learn that
// its tasks have ended.
func (l *leadership) everConcerned(now state.Snapshot, service string) []string {
	return append(slices.Clip(netconfig.Audience(now.Cluster(), now.Service(service))), l.formerly[service]...)
}

// forEachIn calls f for each session in one of the groups, and more than once if it is in several. The
// caller holds the leadership's lock.
func (l *leadership) forEachIn(groups []string, f func(*session)) {
	if slices.Contains(groups, netconfig.EveryNode) {
		for _, s := range l.sessions {
			f(s)
		}
		return
	}
	for _, group := range groups {
		for s := range l.audience[group] {
			f(s)
		}
	}
}

// snapshot returns the state that the sender sends now, after it has joined the groups of the node's
// tasks. A task that the agent receives finds the services of its networks.
func (s *session) snapshot(out *outgoing) state.Snapshot {
	n := &out.network
	mayJoin := n.config || n.allEndpoints || n.regrouped || out.full || len(out.dirty) > 0
	for {
		now := s.leadership.store.Snapshot()
		if !mayJoin {
			return now
		}
		before := len(s.groups)
		joined := s.leadership.joinGroups(now, s)
		if len(joined) == 0 {
			return now
		}
		n.joined = union(n.joined, joined)
		n.allEndpoints = n.allEndpoints || len(s.groups) < before
	}
}

// newServices returns the services that a node needs, and did not need before.
func (l *leadership) newServices(now state.Snapshot, groups map[string]struct{}, n networkChanges) (services []*warrenv1.Service) {
	if !n.allEndpoints {
		groups = n.joined
	}
	if len(groups) == 0 {
		return nil
	}
	if !now.Cluster().GetSpec().GetOnlyUsedServices() {
		return slices.Collect(now.Services())
	}
	ids := map[string]struct{}{}
	l.mu.Lock()
	if len(l.needed) == 0 { // the setting has just changed
		l.mu.Unlock()
		return slices.Collect(now.Services())
	}
	for group := range groups {
		ids = union(ids, l.needed[group])
	}
	l.mu.Unlock()
	cluster := now.Cluster()
	for id := range ids {
		if s := now.Service(id); s != nil && netconfig.Needs(cluster, groups, s) {
			services = append(services, s)
		}
	}
	return services
}
