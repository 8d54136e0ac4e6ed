package liveness

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name: "liveness",
	Decides: "which nodes are down, and whether their tasks are lost or wait for them; " +
		"which tasks move because containerd does not answer, or follow a mirrored volume",
	Inputs: []statev1.Table{
		statev1.Table_TABLE_CLUSTER, statev1.Table_TABLE_NODE, statev1.Table_TABLE_TASK, statev1.Table_TABLE_SERVICE, statev1.Table_TABLE_MIRROR,
	},
	Outputs: []runner.Output{
		// The loop marks the node as down. If the time of the node's status is in the future, the
		// loop corrects this time. The status may also name another machine that is a copy of the
		// node's machine. The loop removes this record when it is old.
		{Table: statev1.Table_TABLE_NODE, Update: []string{"status"}},
		// The loop marks the task as lost, or as waiting for its node and not serving.
		{Table: statev1.Table_TABLE_TASK, Update: []string{"status", "desired"}},
	},
}

// Defaults of the cluster's settings. A node is down if it has been silent for longer than
// DefaultNodeGrace. If the node's agent has ended the session, for example to restart, the limit is
// DefaultRestartGrace.
const (
	DefaultNodeGrace    = clusterspec.DefaultNodeGrace
	DefaultRestartGrace = time.Minute
)

// gracePerNode extends the default grace period in the same proportion as heartbeats become rarer in
// clusters with more than 200 nodes. If a manager fails, its agents may notice this only after three
// heartbeats, and thousands of them need seconds to connect again.
const gracePerNode = DefaultNodeGrace / 200

// Limits for nodes that other nodes watch. They apply only if users have not chosen a grace period.
const (
	// unreachableGrace is the limit for a node that does not answer the other nodes either.
	unreachableGrace = time.Second
	// connectTime is how long a new leader waits for the agent of an unreachable node. It is shorter
	// than the grace period, because the other nodes kept watching the node during the election.
	connectTime = 500 * time.Millisecond
	// answeringGrace is the limit for a node that answers the other nodes. Its tasks probably work. If
	// 20 % of all packets are lost, its agent can need several seconds to connect again.
	answeringGrace = 15 * time.Second
)

// New returns the loop of a manager that became the leader at the time `leading`. Unless a node is
// unreachable, its grace period starts no earlier, because this manager could not receive the node's
// heartbeats before it was the leader.
func New(leading time.Time) runner.Loop {
	waiting := waitingNodes{}
	return &runner.Keyed{
		Declaration: declaration,
		All:         all,
		Affected:    waiting.affected,
		DecideOne: func(s state.Snapshot, key string, now time.Time) (*state.Transaction, time.Time) {
			waiting.update(s, key)
			return decide(s, key, now, leading)
		},
	}
}

// waitingNodes contains the ids of the nodes that are down, and have tasks that another node could take
// later. It affects only how often the loop decides, not what it decides.
type waitingNodes map[string]bool

func (w waitingNodes) update(s state.Snapshot, nodeID string) {
	delete(w, nodeID)
	if s.Node(nodeID).GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_DOWN {
		return
	}
	for t := range s.TasksByNode(nodeID) {
		if t.GetSlot() > 0 && lifecycle.Wanted(t) {
			w[nodeID] = true
		}
	}
}

// makesRoom reports whether a change may let another node take the task of a node that is down.
func makesRoom(c state.Change) bool {
	switch before := c.Before.(type) {
	case *warrenv1.Task:
		after, _ := c.After.(*warrenv1.Task)
		return !lifecycle.Ended(before.GetStatus().GetState()) && (after == nil || lifecycle.Ended(after.GetStatus().GetState()))
	case *warrenv1.Service:
		after, _ := c.After.(*warrenv1.Service)
		return !proto.Equal(before.GetSpec(), after.GetSpec()) || before.GetRemoving() != after.GetRemoving()
	}
	n, _ := c.After.(*warrenv1.Node)
	return placement.Open(n)
}

// all returns the ids of all nodes, and of removed nodes that still have tasks.
func all(s state.Snapshot) iter.Seq[string] {
	return func(yield func(string) bool) {
		for n := range s.Nodes() {
			if !yield(n.GetMeta().GetId()) {
				return
			}
		}
		for t := range s.Tasks() {
			if onLostNode(s, t) && !yield(t.GetNodeId()) {
				return
			}
		}
	}
}

func (w waitingNodes) affected(s state.Snapshot, c state.Change) iter.Seq[string] {
	return func(yield func(string) bool) {
		if len(w) > 0 && makesRoom(c) {
			for _, id := range slices.Sorted(maps.Keys(w)) {
				if !yield(id) {
					return
				}
			}
		}
		switch o := cmp.Or(c.After, c.Before).(type) {
		case *warrenv1.Cluster:
			all(s)(yield)
		case *warrenv1.Node:
			yield(o.GetMeta().GetId())
		case *warrenv1.Mirror:
			slices.Values(nodesOfMirror(s, c))(yield)
		case *warrenv1.Task:
			if c.After != nil && (onLostNode(s, o) || stuck(s, o) || leftByMirror(s, o) || s.Node(o.GetNodeId()).GetStatus().GetShuttingDown()) {
				yield(o.GetNodeId())
			}
		case *warrenv1.Service:
			before, _ := c.Before.(*warrenv1.Service)
			after, _ := c.After.(*warrenv1.Service)
			if before.GetRemoving() == after.GetRemoving() && proto.Equal(before.GetSpec().GetNodeLoss(), after.GetSpec().GetNodeLoss()) &&
				specs.WaitsForNode(before.GetSpec()) == specs.WaitsForNode(after.GetSpec()) &&
				(before == nil) == (after == nil) {
				return
			}
			for t := range s.TasksByService(o.GetMeta().GetId()) {
				if onLostNode(s, t) && !yield(t.GetNodeId()) {
					return
				}
			}
		}
	}
}

// onLostNode reports whether a task has not ended, although its node is down or was removed.
func onLostNode(s state.Snapshot, t *warrenv1.Task) bool {
	if t.GetNodeId() == "" || lifecycle.Ended(t.GetStatus().GetState()) {
		return false
	}
	n := s.Node(t.GetNodeId())
	return n == nil || n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN
}

// decide returns the writes that mark one node as down, and the node's tasks as lost or waiting. It
// also returns when to check the node again. The node may have been removed.
func decide(s state.Snapshot, nodeID string, now, leading time.Time) (*state.Transaction, time.Time) {
	transaction := state.New(now)
	n := s.Node(nodeID)
	if n == nil {
		return transaction, markAllLost(s, nodeID, transaction, now)
	}
	if followMirrors(s, nodeID, transaction, now); transaction.Len() > 0 {
		return transaction, now
	}
	since := n.GetStatus().GetSince().AsTime()
	if n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_DOWN {
		grace, waiting := graceOf(n, s.Cluster().GetSpec(), s.NodeCount())
		if !waiting {
			return transaction, times.Earlier(forgetCopy(transaction, n, now), moveStuck(s, n, transaction, now))
		}
		if since.After(now) {
			// The time of the status is in the future, because the clock of the manager that wrote
			// the status was ahead. Without a correction, the grace period would start only at that
			// time.
			state.Update(transaction, n, func(n *warrenv1.Node) { n.Status.Since = timestamppb.New(now) })
			return transaction, now.Add(grace)
		}
		end := times.Later(since, leading).Add(grace)
		if n.GetStatus().GetUnreachable() && s.Cluster().GetSpec().GetNodeGrace() == nil {
			end = times.Later(since.Add(grace), leading.Add(connectTime))
		}
		if end.After(now) {
			if wake := withdrawAll(s, n, transaction, now); transaction.Len() > 0 {
				return transaction, times.Earlier(wake, end)
			}
			return nil, end
		}
		silent := now.Sub(since).Round(100 * time.Millisecond)
		state.Update(transaction, n, func(n *warrenv1.Node) {
			n.Status.Stopped = n.Status.State == warrenv1.NodeState_NODE_STATE_DISCONNECTED
			n.Status.State, n.Status.ShuttingDown = warrenv1.NodeState_NODE_STATE_DOWN, false
			n.Status.Since, n.Status.AnsweredAt = timestamppb.New(now), timestamppb.New(since)
			n.Status.Message = fmt.Sprintf("it was marked as down after %s of silence", silent)
		})
		// The same transaction updates the node's tasks, so that they receive no new connections
		// from now on.
		n = proto.CloneOf(n)
		n.Status.State, n.Status.Since = warrenv1.NodeState_NODE_STATE_DOWN, timestamppb.New(now)
		_, wake := updateTasks(s, n, transaction, now, leading)
		return transaction, wake
	}
	some, wake := updateTasks(s, n, transaction, now, leading)
	if some {
		transaction.Check(n) // refuse the transaction if the node has reconnected
	}
	return transaction, wake
}

// copyLifetime is how long a node's status contains the record of a copy of the node's machine,
// such as a clone of a virtual machine. The managers refuse the agent of the copy, and this agent
// does not connect again by itself. So the managers cannot find out whether the copy still exists.
const copyLifetime = 24 * time.Hour

// forgetCopy removes the record of a copy of n's machine if the record is older than copyLifetime.
// Otherwise it returns the time at which the record will be that old.
func forgetCopy(transaction *state.Transaction, n *warrenv1.Node, now time.Time) (wake time.Time) {
	if n.GetStatus().GetCopy() == nil {
		return time.Time{}
	}
	if end := n.GetStatus().GetCopy().GetAt().AsTime().Add(copyLifetime); end.After(now) {
		return end
	}
	state.Update(transaction, n, func(n *warrenv1.Node) { n.Status.Copy = nil })
	return time.Time{}
}

// updateTasks marks the tasks of a node that is down as lost, or as waiting for it. It reports
// whether it has updated any task, and returns the time at which the next wait ends.
func updateTasks(s state.Snapshot, n *warrenv1.Node, transaction *state.Transaction, now, leading time.Time) (some bool, wake time.Time) {
	// While there was no leader, the node could not reconnect. So the new leader gives the node a whole
	// grace period to reconnect, and until then no limit of a wait ends.
	at, graceEnd := now, leading.Add(clusterspec.NodeGrace(s.Cluster().GetSpec()))
	if graceEnd.After(now) {
		at = n.GetStatus().GetSince().AsTime()
	}
	rules := stopping.At(s, at)
	checked := map[string]bool{} // the services that were already checked
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		if lifecycle.Ended(t.GetStatus().GetState()) {
			continue
		}
		if transaction.Len() >= state.MaxOperations {
			return some, now // decide again immediately about the remaining tasks
		}
		service := s.Service(t.GetServiceId())
		if w := rules(t).Lose(transaction, t, n, now, downReason(n, service, nil)); w != nil {
			if !w.Until.IsZero() {
				wake = times.Earlier(wake, times.Later(w.Until, graceEnd))
			}
			some = markWaiting(transaction, t, downReason(n, service, w)) || some
			continue
		}
		some = true
		if id := t.GetServiceId(); service.GetSpec().GetNodeLoss().GetWait() != nil && !checked[id] {
			checked[id] = true
			transaction.Check(service) // refuse the transaction if a user has extended the wait
		}
	}
	return some, wake
}

// downReason returns the reason of a task on a node that is down. w is nil if the task is lost.
func downReason(n *warrenv1.Node, service *warrenv1.Service, w *stopping.Wait) *warrenv1.Reason {
	r := &warrenv1.NodeReason{
		Node: cmp.Or(n.GetFacts().GetHostname(), n.GetMeta().GetId()), DownSince: n.GetStatus().GetSince(), Waits: w != nil,
	}
	why := &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NODE_DOWN, Details: &warrenv1.Reason_Node{Node: r}}
	switch {
	case w == nil:
	case w.Situation == stopping.NoOtherNode:
		why.Text = reason.NoOtherNode
	case !w.Until.IsZero():
		r.WaitsUntil = timestamppb.New(w.Until)
	default:
		r.HasData = service.GetSpec().GetNodeLoss().GetAction() == warrenv1.NodeLossAction_NODE_LOSS_ACTION_UNSPECIFIED
	}
	return why
}

// markWaiting marks a task as waiting for its node and reports whether this changed anything. The
// task keeps its state, so that the next report of the node's agent continues from this state.
func markWaiting(transaction *state.Transaction, t *warrenv1.Task, why *warrenv1.Reason) bool {
	text := reason.Text(why)
	if !t.GetStatus().GetServing() && t.GetStatus().GetMessage() == text {
		return false
	}
	state.Update(transaction, t, func(t *warrenv1.Task) { t.Status.Serving, t.Status.Message, t.Status.Reason = false, text, why })
	return true
}

// graceOf returns how long a node may stay in its current state before it is down. `bounded` is
// false if there is no limit. `nodes` is the size of the cluster.
func graceOf(n *warrenv1.Node, spec *warrenv1.ClusterSpec, nodes int) (grace time.Duration, bounded bool) {
	switch n.GetStatus().GetState() {
	case warrenv1.NodeState_NODE_STATE_UNKNOWN:
		reconnecting := time.Duration(nodes) * gracePerNode
		switch {
		case spec.GetNodeGrace() != nil:
			return clusterspec.NodeGrace(spec), true
		case n.GetStatus().GetUnreachable():
			return unreachableGrace, true
		case n.GetStatus().GetAnswering():
			return max(answeringGrace, reconnecting), true
		}
		return max(DefaultNodeGrace, reconnecting), true
	case warrenv1.NodeState_NODE_STATE_DISCONNECTED:
		return specs.Duration(spec.GetRestartGrace(), DefaultRestartGrace), true
	}
	return 0, false
}

// markAllLost marks the tasks of a removed node as lost. It returns when to decide again: now if
// one transaction cannot contain all of them, and otherwise the zero time.
func markAllLost(s state.Snapshot, nodeID string, transaction *state.Transaction, now time.Time) (wake time.Time) {
	why := &warrenv1.Reason{
		Code:    warrenv1.ReasonCode_REASON_CODE_NODE_REMOVED,
		Details: &warrenv1.Reason_Node{Node: &warrenv1.NodeReason{Node: cmp.Or(s.Hostname(nodeID), nodeID)}},
	}
	rules := stopping.At(s, now)
	for t := range s.TasksByNode(nodeID) {
		if lifecycle.Ended(t.GetStatus().GetState()) {
			continue
		}
		if transaction.Len() >= state.MaxOperations {
			return now
		}
		rules(t).Lose(transaction, t, nil, now, why)
	}
	return time.Time{}
}
