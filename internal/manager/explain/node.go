package explain

import (
	"cmp"
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/lifecycle"
	"github.com/cuemby/warren/internal/manager/placement"
	"github.com/cuemby/warren/internal/manager/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Node explains what is wrong with a node, and lists what happened to it.
func Node(at state.Snapshot, n *warrenv1.Node, events []*warrenv1.Event, now time.Time) *warrenv1.ExplainResponse {
	s := sources{at, events, now}
	return &warrenv1.ExplainResponse{
		Object: warrenv1.EventObject_EVENT_OBJECT_NODE, Id: n.GetMeta().GetId(), Name: s.nodeName(n.GetMeta().GetId()),
		Wanted: s.wantedOfNode(n), Actual: s.actualOfNode(n),
		Causes:     s.nodeCauses(n).list(),
		Happenings: s.nodeHistory(n),
	}
}

func (s sources) wantedOfNode(n *warrenv1.Node) string {
	switch n.GetSpec().GetAvailability() {
	case warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE:
		return "ready, keeps its tasks and takes no new ones" + by(n.GetWrittenBy())
	case warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
		text := "drained" + by(n.GetWrittenBy())
		if deadline := n.GetSpec().GetDrainDeadline(); deadline != nil {
			text += "; tasks that are left at " + s.at(deadline) + " are stopped"
		}
		return text
	}
	return "ready, takes tasks"
}

func (s sources) actualOfNode(n *warrenv1.Node) string {
	tasks := 0
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		if !lifecycle.Ended(t.GetStatus().GetState()) {
			tasks++
		}
	}
	return word(n.GetStatus().GetState().String(), "NODE_STATE_") + s.since(n.GetStatus().GetSince()) + ", " + plural(tasks, "task")
}

// nodeCauses returns why a node is not ready, why a drained node still has tasks, and other
// problems of the node.
func (s sources) nodeCauses(n *warrenv1.Node) causes {
	var all causes
	name := s.nodeName(n.GetMeta().GetId())
	status := n.GetStatus()
	switch status.GetState() {
	case warrenv1.NodeState_NODE_STATE_DOWN:
		all.add(cause{
			rank: nodeDown, message: "is down" + s.since(status.GetSince()) + reasonSuffix(status.GetMessage()),
			remedy: fmt.Sprintf("start the machine and its warren-agent, and see that it reaches a manager; or remove it for good: `warrenctl node rm %s`", name),
		})
	case warrenv1.NodeState_NODE_STATE_UNKNOWN, warrenv1.NodeState_NODE_STATE_DISCONNECTED:
		all.add(cause{
			rank: nodeUnconnected, message: "is not connected to any manager" + s.since(status.GetSince()) + reasonSuffix(status.GetMessage()),
			remedy: "see whether warren-agent runs there and reaches a manager: `systemctl status warren-agent`",
		})
	}
	s.drainCauses(&all, n)
	if duplicate := status.GetCopy(); duplicate != nil {
		machine := duplicate.GetAddr()
		if duplicate.GetHostname() != "" {
			machine = duplicate.GetHostname() + " at " + machine
		}
		all.add(cause{
			rank: surroundings, key: "copy", message: "was copied: the machine " + machine + " has the same identity, and was refused at " + s.at(duplicate.GetAt()),
			remedy: "on the copy, run `warrenctl cluster leave --agent` and then `warrenctl cluster join`, which makes it a node of its own; or switch it off",
		})
	}
	if problem := n.GetNetwork().GetProblem(); problem != "" {
		all.add(cause{rank: surroundings, key: "subnet", message: "has no subnet of the overlay: " + problem})
	}
	if status.GetOverlay().GetState() == warrenv1.OverlayState_OVERLAY_STATE_FAILED {
		all.add(cause{rank: surroundings, key: "overlay", message: "its overlay has failed" + reasonSuffix(firstLine(status.GetOverlay().GetError()))})
	}
	if blocked := status.GetOverlay().GetFirewall(); blocked != "" {
		all.add(cause{rank: surroundings, key: "firewall", message: blocked})
	}
	if status.GetOverlay().GetIpv6() == warrenv1.OverlayIpv6_OVERLAY_IPV6_FAILED {
		all.add(cause{rank: surroundings, key: "ipv6", message: "its tasks have no IPv6" + reasonSuffix(firstLine(status.GetOverlay().GetIpv6Problem()))})
	}
	for _, taken := range status.GetOverlay().GetTakenPorts() {
		all.add(cause{
			rank: surroundings, key: "port " + specs.TakenPort(taken).String(),
			message: fmt.Sprintf("%s uses the published port %s there, and receives its connections", cmp.Or(taken.GetBy(), "another program"), specs.TakenPort(taken)),
			remedy:  "stop that program, or publish the service on another port",
		})
	}
	if placement.Open(n) {
		s.startCauses(&all, n)
	}
	return all
}

// drainCauses adds the tasks that are still on a drained node, with the reason why each of them is
// still there.
func (s sources) drainCauses(all *causes, n *warrenv1.Node) {
	if n.GetSpec().GetAvailability() != warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN {
		return
	}
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		if lifecycle.Ended(t.GetStatus().GetState()) {
			continue
		}
		about := cause{rank: inProgress, objects: []string{s.taskName(t)}, noun: "task"}
		if !lifecycle.Wanted(t) {
			about.key, about.message = "stopping", "is being stopped"
			all.add(about)
			continue
		}
		in := slot.At(s.Snapshot, t.GetServiceId(), slot.KeyOf(t))
		if c, waits := s.drainWait(t); waits {
			all.add(c)
			continue
		}
		switch next := successor(&in, t); {
		case next == nil && s.addFailedMove(all, s.Service(t.GetServiceId()), &in):
		case next == nil:
			about.key, about.message = "turn", "waits for its turn to be replaced"
			all.add(about)
		case !slot.Unassigned(next) || !s.addStuckTask(all, in.Live, next):
			about.key, about.message = "starting", "its replacement is starting"
			if next.GetHeld() {
				about.key, about.message = "held", "runs until its replacement is prepared"
			}
			all.add(about)
		}
	}
}

// successor returns the task that will replace t, or nil if there is none yet.
func successor(in *slot.Slot, t *warrenv1.Task) *warrenv1.Task {
	for _, next := range in.Live {
		if next != t && next.GetNodeId() != t.GetNodeId() {
			return next
		}
	}
	return nil
}

// startCauses adds problems of the node's tasks to the causes that explain the node's state: an
// image cannot be pulled, a program cannot start, or a program runs out of memory. The node itself
// may be the reason for these problems.
func (s sources) startCauses(all *causes, n *warrenv1.Node) {
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		recent := s.now.Sub(t.GetStatus().GetSince().AsTime()) < loopTime
		if t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_REJECTED && recent || lifecycle.Wanted(t) {
			if c, wrong := s.diagnose(t); wrong && (c.rank == imagePull || c.rank == startFailure || c.rank == outOfMemory) {
				all.add(c)
			}
		}
	}
}
