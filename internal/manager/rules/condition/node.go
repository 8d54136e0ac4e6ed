package condition

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ExplainNode explains what is wrong with a node.
func (s Judge) ExplainNode(n *warrenv1.Node) *warrenv1.ExplainResponse {
	return &warrenv1.ExplainResponse{
		Object: warrenv1.EventObject_EVENT_OBJECT_NODE, Id: n.GetMeta().GetId(), Name: s.NodeName(n.GetMeta().GetId()),
		Wanted: s.wantedOfNode(n), Actual: s.actualOfNode(n),
		Causes:    s.nodeCauses(n).list(),
		Condition: s.OfNode(n),
	}
}

// OfNode returns the condition of a node. The problems of single tasks do not count.
func (s Judge) OfNode(n *warrenv1.Node) *warrenv1.Condition {
	c := s.fromCauses(s.machineCauses(n), workingSince(n))
	if specs.IsProblem(c.GetState()) {
		affect(c, s.affectedByNode(n))
	}
	return c
}

// workingSince returns since when a node that has no problem is connected and without faults.
func workingSince(n *warrenv1.Node) time.Time {
	return times.Later(n.GetStatus().GetSince().AsTime(), n.GetStatus().GetFaultEndedAt().AsTime())
}

// affectedByNode returns the volumes with data on a node, the services that have or have just lost a
// task there, and the services that depend on these.
func (s Judge) affectedByNode(n *warrenv1.Node) (objects []*warrenv1.AffectedObject) {
	services := s.entering(n)
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		state := t.GetStatus().GetState()
		if lifecycle.Wanted(t) || !lifecycle.Ended(state) || isDown(n) && state == warrenv1.TaskState_TASK_STATE_LOST {
			services = append(services, s.Service(t.GetServiceId()))
		}
	}
	for c := range s.VolumeCopiesByNode(n.GetMeta().GetId()) {
		if volume := s.Volume(c.GetVolumeId()); volume != nil && state.Usable(c) {
			all, users := s.volumeCauses(volume)
			services = append(services, users...)
			objects = append(objects, &warrenv1.AffectedObject{
				Object: warrenv1.EventObject_EVENT_OBJECT_VOLUME, Name: c.GetVolumeName(),
				State: s.fromCauses(all, s.now).GetState(),
			})
		}
	}
	for _, volume := range s.mirrorsOn(n) {
		all, users := s.volumeCauses(volume)
		services = append(services, users...)
		objects = append(objects, &warrenv1.AffectedObject{
			Object: warrenv1.EventObject_EVENT_OBJECT_VOLUME, Name: volume.GetSpec().GetName(), State: s.fromCauses(all, s.now).GetState(),
		})
	}
	for _, service := range slices.Compact(slices.Clone(services)) {
		if service != nil && s.own(service, nil).GetState() == Down {
			services = append(services, s.dependents(service)...)
		}
	}
	return append(objects, s.affectedServices(services)...)
}

func (s Judge) wantedOfNode(n *warrenv1.Node) string {
	switch n.GetSpec().GetAvailability() {
	case warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE:
		return "ready, keeps its tasks and takes no new ones" + by(n.GetWrittenBy())
	case warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
		text := "drained" + by(n.GetWrittenBy())
		if deadline := n.GetSpec().GetDrainDeadline(); deadline != nil {
			text += "; tasks that are left at " + s.Time(deadline) + " are stopped"
		}
		return text
	}
	return "ready, takes tasks"
}

func (s Judge) actualOfNode(n *warrenv1.Node) string {
	tasks := 0
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		if !lifecycle.Ended(t.GetStatus().GetState()) {
			tasks++
		}
	}
	return texts.Enum(n.GetStatus().GetState()) + s.since(n.GetStatus().GetSince()) + ", " + texts.Plural(tasks, "task")
}

// nodeCauses returns the problems of a node, and those of its tasks that it may have caused.
func (s Judge) nodeCauses(n *warrenv1.Node) causes {
	all := s.machineCauses(n)
	if placement.Open(n) {
		s.startCauses(&all, n)
	}
	if !isDown(n) {
		s.nodeMirrorCauses(&all, n)
	}
	return all
}

// machineCauses returns why a node is not ready, why a drained node still has tasks, and other
// problems of the node.
func (s Judge) machineCauses(n *warrenv1.Node) causes {
	var all causes
	status := n.GetStatus()
	since := status.GetSince().AsTime().UnixNano()
	switch status.GetState() {
	case warrenv1.NodeState_NODE_STATE_DOWN:
		all.add(cause{
			rank: nodeDown, state: Down, at: since,
			message: "has not answered" + s.since(cmp.Or(status.GetAnsweredAt(), status.GetSince())) + reasonSuffix(status.GetMessage()),
			remedy:  fmt.Sprintf("start the machine and its warren-agent, and see that it reaches a manager; %s", s.removal(n)),
		})
	case warrenv1.NodeState_NODE_STATE_UNKNOWN, warrenv1.NodeState_NODE_STATE_DISCONNECTED:
		state := Degraded
		if status.GetState() == warrenv1.NodeState_NODE_STATE_DISCONNECTED { // the agent has announced its stop
			state = Changing
		}
		all.add(cause{
			rank: nodeUnconnected, state: state, at: since,
			message: "is not connected to any manager" + s.since(status.GetSince()) + reasonSuffix(status.GetMessage()),
			remedy:  "see whether warren-agent runs there and reaches a manager: `systemctl status warren-agent`",
		})
	}
	var draining causes
	s.drainCauses(&draining, n)
	for _, c := range draining {
		c.state, c.at = Changing, cmp.Or(c.at, n.GetMeta().GetUpdatedAt().AsTime().UnixNano())
		all = append(all, c)
	}
	if duplicate := status.GetCopy(); duplicate != nil {
		machine := duplicate.GetAddr()
		if duplicate.GetHostname() != "" {
			machine = duplicate.GetHostname() + " at " + machine
		}
		all.add(cause{
			rank: surroundings, key: "copy", message: "was copied: the machine " + machine + " has the same identity, and was refused at " + s.Time(duplicate.GetAt()),
			remedy: "on the copy, run `warrenctl cluster leave --agent` and then `warrenctl cluster join`, which makes it a node of its own; or switch it off",
		})
	}
	if isDown(n) {
		return all // its last report is outdated
	}
	for _, f := range status.GetFaults() {
		all.add(s.faultCause(n, f))
	}
	if problem := n.GetNetwork().GetProblem(); problem != "" {
		all.add(cause{rank: surroundings, state: Degraded, key: "subnet", message: "has no subnet of the overlay: " + problem})
	}
	if status.GetOverlay().GetState() == warrenv1.OverlayState_OVERLAY_STATE_FAILED &&
		status.GetState() == warrenv1.NodeState_NODE_STATE_READY { // the overlay also fails when a machine goes down
		all.add(cause{rank: surroundings, state: Degraded, key: "overlay", message: "its overlay has failed" + reasonSuffix(firstLine(status.GetOverlay().GetError()))})
	}
	if c, is := s.firewallCause(n); is {
		all.add(c)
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
	return all
}

// removal returns how a user can remove a node that is down.
func (s Judge) removal(n *warrenv1.Node) string {
	name := s.NodeName(n.GetMeta().GetId())
	if len(s.mirrorsOn(n)) > 0 || slices.ContainsFunc(slices.Collect(s.VolumeCopiesByNode(n.GetMeta().GetId())), state.Usable) {
		restore := ""
		for c := range s.VolumeCopiesByNode(n.GetMeta().GetId()) {
			if state.Usable(c) && stackdata.BackupWith(s.Snapshot, "", c.GetVolumeName()).Stack != "" {
				restore = "restore its stacks (`stack restore`), and "
			}
		}
		return "before you remove it for good, " + restore + "see which data would be lost: `warrenctl node rm --force --dry-run " + name + "`"
	}
	return "or remove it for good: `warrenctl node rm " + name + "`"
}

// drainCauses adds the tasks that are still on a drained node, with the reason why each of them is
// still there.
func (s Judge) drainCauses(all *causes, n *warrenv1.Node) {
	if n.GetSpec().GetAvailability() != warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN {
		return
	}
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		if lifecycle.Ended(t.GetStatus().GetState()) {
			continue
		}
		if c, slow := s.slowStop(t); slow {
			all.add(c)
			continue
		}
		about := cause{rank: inProgress, objects: []string{s.TaskName(t)}, noun: "task"}
		if !lifecycle.Wanted(t) {
			about.key, about.message = "stopping", "is being stopped"
			all.add(about)
			continue
		}
		in := slot.At(s.Snapshot, t.GetServiceId(), slot.KeyOf(t))
		if c, waits := s.moveWait(t); waits {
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
func (s Judge) startCauses(all *causes, n *warrenv1.Node) {
	for t := range s.TasksByNode(n.GetMeta().GetId()) {
		recent := s.now.Sub(t.GetStatus().GetSince().AsTime()) < loopTime
		if t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_REJECTED && recent || lifecycle.Wanted(t) {
			if c, wrong := s.diagnose(t); wrong && (c.rank == imagePull || c.rank == startFailure || c.rank == outOfMemory) {
				all.add(c)
			}
		}
	}
}
