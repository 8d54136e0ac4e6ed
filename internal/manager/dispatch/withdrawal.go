package dispatch

import (
	"time"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// withdrawalTimeout limits how long a task continues to run because a node has not confirmed that
// it has stopped sending connections to the task. A confirmation takes some milliseconds. A node
// that does not confirm is probably cut off from the network.
const withdrawalTimeout = 3 * time.Second

// repeatDelay is how long a withdrawal waits until it sends the endpoint again: see repeat.
const repeatDelay = 100 * time.Millisecond

// withdrawals contains the tasks that should stop but still receive connections. To lose no
// connection, such a task may stop only when all reachable nodes have confirmed that they no longer
// send new connections to the task. A node whose agent has just disconnected still sends
// connections as before. The withdrawal waits for this node too, because its agent may reconnect in
// a moment.
//
// Withdrawals belong to a leadership. A new leader starts again with the tasks that should stop,
// and also waits for the nodes that have not connected to it yet. The leadership's lock guards the
// fields.
type withdrawals struct {
	leadership *leadership
	tasks      map[string]*withdrawal
}

// withdrawal describes the progress of one task's withdrawal.
type withdrawal struct {
	node string
	// version is a version of the endpoint list. From this version on, the task receives no new
	// connections.
	version uint64
	// pending contains the nodes that have not confirmed this version.
	pending map[string]struct{}
	timer   *time.Timer
}

// mayStop reports whether the agent may now receive the order to stop a task that should stop
// according to the snapshot. If mayStop returns false, the task is marked in the session of its
// node later, as soon as it may stop.
func (w *withdrawals) mayStop(now state.Snapshot, t *warrenv1.Task) bool {
	if !netconfig.TakesConnections(t) {
		return true
	}
	w.leadership.mu.Lock()
	defer w.leadership.mu.Unlock()
	id := t.GetMeta().GetId()
	if !netconfig.TakesConnections(w.leadership.store.Snapshot().Task(id)) {
		return true // too late to add a withdrawal: remove may already have been called
	}
	task := w.tasks[id]
	if task == nil {
		task = &withdrawal{node: t.GetNodeId(), version: now.Index(), pending: w.nodesBehind(netconfig.Audience(now.Cluster(), now.Service(t.GetServiceId())), now.Index())}
		task.timer = time.AfterFunc(withdrawalTimeout, func() { w.timeOut(id, task) })
		time.AfterFunc(repeatDelay, func() { w.repeat(id, task) })
		w.tasks[id] = task
		w.leadership.logger.Debug("waiting until no node sends a task new connections, before it stops",
			"service", t.GetServiceName(), "task", id, "node", t.GetNodeId(), "version", task.version, "pending", len(task.pending))
	}
	return len(task.pending) == 0
}

// nodesBehind returns the nodes in the given groups that have not confirmed this version of the
// endpoints. This includes nodes without a session if their agents are expected or may reconnect soon.
func (w *withdrawals) nodesBehind(groups []string, version uint64) map[string]struct{} {
	nodes := map[string]struct{}{}
	for node := range w.leadership.expected {
		nodes[node] = struct{}{}
	}
	for node, since := range w.leadership.disconnected {
		if time.Since(since) < withdrawalTimeout {
			nodes[node] = struct{}{}
		} else {
			delete(w.leadership.disconnected, node)
		}
	}
	w.leadership.forEachIn(groups, func(s *session) {
		if s.appliedVersion < version {
			nodes[s.node] = struct{}{}
		}
	})
	for node, s := range w.leadership.sessions {
		if !w.leadership.hasJoined(s) { // it has not sent the endpoints yet, and so does not know who needs them
			nodes[node] = struct{}{}
		}
	}
	return nodes
}

// acknowledge records that the node of a session applies the given version of the endpoints. It
// ignores a version that is newer than this manager's own state: the node received such a version
// before the cluster was restored from a backup.
func (w *withdrawals) acknowledge(s *session, version uint64) {
	if version > w.leadership.store.Snapshot().Index() {
		return
	}
	w.leadership.mu.Lock()
	defer w.leadership.mu.Unlock()
	if w.leadership.sessions[s.node] == s {
		s.appliedVersion = max(s.appliedVersion, version)
		w.leadership.logger.Debug("node applied endpoints", "node", s.node, "version", version)
		w.acknowledgeUpTo(s.node, version)
	}
}

// releaseNode makes all withdrawals stop waiting for a node, because the node cannot be reached.
// The caller holds the leadership's lock.
func (w *withdrawals) releaseNode(node string) { w.acknowledgeUpTo(node, ^uint64(0)) }

// acknowledgeUpTo records that a node has confirmed a version of the endpoints, which includes all
// earlier versions. The withdrawals that wait for one of these versions no longer wait for this
// node.
func (w *withdrawals) acknowledgeUpTo(node string, version uint64) {
	for id, task := range w.tasks {
		if _, pending := task.pending[node]; pending && task.version <= version {
			delete(task.pending, node)
			w.stopIfAcknowledged(id, task)
		}
	}
}

// stopIfAcknowledged checks whether all nodes have confirmed that they no longer send new
// connections to a task. If so, it marks the task in the session of its node. The agent then
// receives the order to stop the task.
func (w *withdrawals) stopIfAcknowledged(id string, task *withdrawal) {
	if len(task.pending) > 0 {
		return
	}
	task.timer.Stop()
	if s := w.leadership.sessions[task.node]; s != nil {
		s.markTask(id)
	}
}

// repeat sends the endpoint of a task again to the nodes that have not confirmed that they send it no new
// connections. They may have confirmed an earlier version, which already was without these connections, but
// was not the one that the withdrawal waits for.
func (w *withdrawals) repeat(id string, task *withdrawal) {
	w.leadership.mu.Lock()
	defer w.leadership.mu.Unlock()
	if w.tasks[id] != task {
		return
	}
	for node := range task.pending {
		if s := w.leadership.sessions[node]; s != nil {
			s.markNetwork(networkChanges{tasks: idSet(id)})
		}
	}
}

// timeOut lets a task stop although some nodes have not confirmed in time.
func (w *withdrawals) timeOut(id string, task *withdrawal) {
	w.leadership.mu.Lock()
	defer w.leadership.mu.Unlock()
	if w.tasks[id] != task || len(task.pending) == 0 {
		return
	}
	for node := range task.pending {
		w.leadership.logger.Warn("stopping a task although a node may still send it new connections", "task", id, "node", node)
	}
	clear(task.pending)
	w.stopIfAcknowledged(id, task)
}

// remove ends the withdrawal of a task that no longer receives connections, for whatever reason. If
// the task still exists, its agent receives the order to stop the task. Otherwise a program that
// crashes during its withdrawal would be restarted and never receive the order to stop.
func (w *withdrawals) remove(id string) {
	w.leadership.mu.Lock()
	defer w.leadership.mu.Unlock()
	if task := w.tasks[id]; task != nil {
		clear(task.pending)
		w.stopIfAcknowledged(id, task)
		delete(w.tasks, id)
	}
}

// close ends all withdrawals. The caller holds the leadership's lock.
func (w *withdrawals) close() {
	for _, task := range w.tasks {
		task.timer.Stop()
	}
	clear(w.tasks)
}
