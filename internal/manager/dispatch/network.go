package dispatch

import (
	"iter"
	"maps"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxNetworkBytes limits the size of one message with peers or endpoints. While the connect library waits
// for an agent's next message, it keeps a buffer, which may be as large as the last message that was sent
// to any agent. With 5,000 agents and messages of 1 MB, the manager would need 2 GB.
const maxNetworkBytes = 16 << 10

// networkChanges lists the parts of the network configuration that an agent may have to receive:
// either everything, or objects by id.
type networkChanges struct {
	config                 bool // the node's own configuration
	allPeers, allEndpoints bool
	peers                  []string // nodes; only takeOutgoing sets this field
	services, tasks        map[string]struct{}
	joined                 map[string]struct{} // groups of nodes: see audience
	regrouped              bool                // the node may have to join other groups
	reach                  bool                // which nodes the node can reach: see markReachChange
}

func allNetworkChanges() networkChanges {
	return networkChanges{config: true, allPeers: true, allEndpoints: true}
}

func (n *networkChanges) add(more networkChanges) {
	n.config = n.config || more.config
	n.allPeers = n.allPeers || more.allPeers
	n.allEndpoints = n.allEndpoints || more.allEndpoints
	n.services = union(n.services, more.services)
	n.tasks = union(n.tasks, more.tasks)
	n.joined = union(n.joined, more.joined)
	n.regrouped = n.regrouped || more.regrouped
	n.reach = n.reach || more.reach
}

// union adds the ids to the set and returns the set. If `set` is nil, union creates it.
func union(set, ids map[string]struct{}) map[string]struct{} {
	if set == nil && len(ids) > 0 {
		set = make(map[string]struct{}, len(ids))
	}
	maps.Copy(set, ids)
	return set
}

func idSet(id string) map[string]struct{} { return map[string]struct{}{id: {}} }

func (s *session) markNetwork(n networkChanges) {
	s.mu.Lock()
	s.network.add(n)
	s.mu.Unlock()
	s.wakeSender()
}

// markNetworkChange marks in each session the parts of the network configuration that must be sent
// to the agent after a change of the state.
func (l *leadership) markNetworkChange(now state.Snapshot, c state.Change) {
	object := c.After
	if object == nil {
		object = c.Before
	}
	id := object.GetMeta().GetId()
	switch object := object.(type) {
	case *warrenv1.Cluster:
		before, _ := c.Before.(*warrenv1.Cluster)
		services := before.GetSpec().GetOnlyUsedServices() != object.GetSpec().GetOnlyUsedServices()
		l.forEachSession(func(s *session) { s.markNetwork(networkChanges{config: true, allEndpoints: services}) })
	case *warrenv1.Node:
		before, _ := c.Before.(*warrenv1.Node)
		after, _ := c.After.(*warrenv1.Node)
		if s := l.session(id); s != nil {
			s.markNetwork(networkChanges{config: true, allPeers: netconfig.OwnPeersChanged(before, after)})
		}
		if netconfig.PeerChanged(before, after) {
			l.markPeer(id, netconfig.Peer(nil, before) == nil)
		}
		if after == nil {
			l.peers.remove(id)
		}
		l.markReachChange(now, id, before, after)
	case *warrenv1.Network:
		// Services that join a new network have changes of their own.
		if before, _ := c.Before.(*warrenv1.Network); before == nil || proto.Equal(before.GetSpec(), object.GetSpec()) {
			return
		}
		for s := range now.Services() {
			if service := s.GetMeta().GetId(); specs.OnNetwork(s.GetSpec(), id) {
				l.markIn(l.everConcerned(now, service), networkChanges{services: idSet(service)})
			}
		}
	case *warrenv1.Service:
		before, _ := c.Before.(*warrenv1.Service)
		after, _ := c.After.(*warrenv1.Service)
		if netconfig.ServiceFrontChanged(before, after) {
			// The nodes of its tasks may belong to other networks now.
			mark := networkChanges{services: idSet(id), regrouped: before != nil}
			if len(l.formerly[id]) > 0 {
				for task := range now.TasksByService(id) { // other nodes need them now
					mark.tasks = union(mark.tasks, idSet(task.GetMeta().GetId()))
				}
			}
			l.markIn(l.everConcerned(now, id), mark)
		}
		if after == nil {
			delete(l.formerly, id)
			l.services.remove(id)
		}
	case *warrenv1.Task:
		before, _ := c.Before.(*warrenv1.Task)
		after, _ := c.After.(*warrenv1.Task)
		if netconfig.TaskEndpointChanged(before, after) {
			l.markIn(l.everConcerned(now, object.GetServiceId()), networkChanges{tasks: idSet(id)})
		} else if (netconfig.LostTaskEndpoint(before) == nil) != (netconfig.LostTaskEndpoint(after) == nil) {
			if s := l.session(object.GetNodeId()); s != nil {
				s.markNetwork(networkChanges{tasks: idSet(id)})
			}
		}
		if netconfig.TakesConnections(before) && !netconfig.TakesConnections(after) {
			l.withdrawals.remove(id)
		}
	}
}

// peerDelay is how long new peers wait for others, for each session beyond fullRateSessions. When
// 5,000 nodes join, each of them receives a message with many peers every two seconds, and not one for each
// node.
const peerDelay = 400 * time.Microsecond

// markPeer marks a changed peer in all sessions except its own. In large clusters, the senders wake up a
// moment later, unless there is something else to send. So a node always knows the peers of the tasks
// that it learns.
func (l *leadership) markPeer(node string, isNew bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastPeer = l.lastPeer.append(node)
	if delay := peerDelay * time.Duration(len(l.sessions)-fullRateSessions); delay <= 0 || !isNew {
		l.wakeSenders()
	} else if !l.waking {
		l.waking = true
		time.AfterFunc(delay, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.waking = false
			l.wakeSenders()
		})
	}
}

// wakeSenders wakes the senders of all sessions. The caller holds the leadership's lock.
func (l *leadership) wakeSenders() {
	for _, s := range l.sessions {
		s.wakeSender()
	}
}

// markIn marks changes in the sessions of the nodes in some groups.
func (l *leadership) markIn(groups []string, n networkChanges) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forEachIn(groups, func(s *session) { s.markNetwork(n) })
}

// updateOverlay queues a write of the overlay status that the agent has reported.
func (l *leadership) updateOverlay(s *session, status *warrenv1.OverlayStatus) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sessions[s.node] == s {
		l.nodeWriter.queue(s.node, nodeUpdate{state: warrenv1.NodeState_NODE_STATE_READY, overlay: status})
	}
}

// sendNetwork sends the parts of the network configuration that have changed. The argument n lists
// these parts.
func (s *session) sendNetwork(w messageStream, now state.Snapshot, n networkChanges) error {
	self := now.Node(s.node)
	if config := netconfig.NodeConfig(now.Cluster(), self); n.config && config != nil && !proto.Equal(config, s.sentConfig) {
		s.sentConfig = config
		if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Network{Network: config}}); err != nil {
			return err
		}
	}
	if n.allPeers || len(n.peers) > 0 {
		if s.leadership.peers.current(now, self, s.peersDigest) {
			n.allPeers, n.peers = false, nil // the agent receives a message without changes
		}
		s.peersDigest = nil
		for piece := range s.leadership.peers.messages(now, self, n) {
			if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Peers{Peers: piece}}); err != nil {
				return err
			}
		}
	}
	if n.allEndpoints || len(n.services) > 0 || len(n.tasks) > 0 || len(n.joined) > 0 || n.reach {
		added, unchanged := s.leadership.services.split(now, s.node, s.leadership.newServices(now, s.groups, n), s.serviceDigests)
		s.serviceDigests = nil
		for piece := range endpointMessages(now, s.node, s.groups, added, n) {
			piece.UnchangedServices, unchanged = unchanged, nil
			if !piece.GetMore() {
				piece.UnreachableNodes = *s.leadership.unreachable.Load()
				piece.Isolated = specs.Fault(self, specs.OverlayFault).GetIsolated()
			}
			if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Endpoints{Endpoints: piece}}); err != nil {
				return err
			}
		}
	}
	return nil
}

// endpointMessages yields messages with the endpoints that have changed. The argument n lists these
// endpoints, `groups` contains the groups of the node, and `added` the services that it did not need
// before. The last message is sent even if it is empty, because it contains the version that the agent
// acknowledges.
func endpointMessages(now state.Snapshot, node string, groups map[string]struct{}, added []*warrenv1.Service, n networkChanges) iter.Seq[*warrenv1.Endpoints] {
	return func(yield func(*warrenv1.Endpoints) bool) {
		piece, size := &warrenv1.Endpoints{Version: now.Index(), Full: n.allEndpoints}, 0
		next := func(grown int) bool {
			if size += grown; size < maxNetworkBytes {
				return true
			}
			piece.More = true
			if !yield(piece) {
				return false
			}
			piece, size = &warrenv1.Endpoints{Version: now.Index()}, 0
			return true
		}
		for id, service := range neededServices(now, groups, added, n) {
			if f := netconfig.ServiceFront(service); f != nil {
				f.Internal = netconfig.IsInternal(now, service.GetSpec())
				f.EnableIpv6 = netconfig.EnableIPv6(now, service.GetSpec())
				piece.Services = append(piece.Services, f)
				if !next(proto.Size(f)) {
					return
				}
			} else if !n.allEndpoints {
				piece.RemovedServices = append(piece.RemovedServices, id)
				if !next(len(id)) {
					return
				}
			}
		}
		hostname := netconfig.Hostnames(now)
		for id, task := range changedTasks(now, added, n) {
			e := netconfig.TaskEndpoint(task)
			if e != nil {
				e.Hostname = hostname(task)
			} else if task.GetNodeId() == node {
				e = netconfig.LostTaskEndpoint(task)
			}
			if e != nil {
				piece.Tasks = append(piece.Tasks, e)
				if !next(proto.Size(e)) {
					return
				}
			} else if !n.allEndpoints {
				piece.RemovedTasks = append(piece.RemovedTasks, id)
				if !next(len(id)) {
					return
				}
			}
		}
		yield(piece)
	}
}

// neededServices yields the new services, and the others that have changed. A service that the node does
// not need is yielded as nil.
func neededServices(now state.Snapshot, groups map[string]struct{}, added []*warrenv1.Service, n networkChanges) iter.Seq2[string, *warrenv1.Service] {
	return func(yield func(string, *warrenv1.Service) bool) {
		for _, service := range added {
			if !yield(service.GetMeta().GetId(), service) {
				return
			}
		}
		if n.allEndpoints {
			return
		}
		for id := range n.services {
			service := now.Service(id)
			if !netconfig.Needs(now.Cluster(), groups, service) {
				service = nil
			}
			if !yield(id, service) {
				return
			}
		}
	}
}

// changedTasks yields the tasks of new services, and the others that have changed. The node may not need
// their services any more. But an agent resets the connections to a task that is removed, and open
// connections should continue until the task ends. They still end with the node's next session, because its
// complete list lacks these tasks. A deleted task is yielded as nil.
func changedTasks(now state.Snapshot, added []*warrenv1.Service, n networkChanges) iter.Seq2[string, *warrenv1.Task] {
	return func(yield func(string, *warrenv1.Task) bool) {
		for _, service := range added {
			for task := range now.TasksByService(service.GetMeta().GetId()) {
				if !yield(task.GetMeta().GetId(), task) {
					return
				}
			}
		}
		if n.allEndpoints {
			return
		}
		for id := range n.tasks {
			if !yield(id, now.Task(id)) {
				return
			}
		}
	}
}

// selectObjects yields all objects, or those with the given ids. A deleted object is yielded as
// nil.
func selectObjects[T state.Object](all bool, ids []string, every iter.Seq[T], get func(string) T) iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		if all {
			for o := range every {
				if !yield(o.GetMeta().GetId(), o) {
					return
				}
			}
			return
		}
		for _, id := range ids {
			if !yield(id, get(id)) {
				return
			}
		}
	}
}
