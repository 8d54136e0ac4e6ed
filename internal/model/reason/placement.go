package reason

import (
	"slices"
	"strconv"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// placement returns a text that explains why no node fits a task.
func placement(p *warrenv1.PlacementReason) string {
	if p.GetVolume() != "" && len(p.GetRefused()) > 0 {
		return home(p, p.GetRefused()[0])
	}
	var parts []string
	for _, r := range p.GetRefused() {
		if r.GetFilter() == warrenv1.NodeFilter_NODE_FILTER_VOLUME {
			return "no node fits: the data of volumes " + strings.Join(r.GetValues(), " and ") + " is on different nodes"
		}
		if p.GetNode() != "" {
			return "node " + p.GetNode() + " " + refusalText(r)
		}
		parts = append(parts, strconv.FormatUint(uint64(r.GetCount()), 10)+" "+refusalText(r)+oldAgent(r))
	}
	if p.GetNodes() == 0 {
		return "no node fits: the cluster has no nodes"
	}
	return "no node fits: " + plural(int64(p.GetNodes()), "node") + ": " + strings.Join(parts, ", ")
}

// Superseded is the second value of a refusal by NODE_FILTER_VOLUME if a restore has replaced the
// node's copy of the volume.
const Superseded = "superseded"

// home returns a text that explains why a task waits for the node that has its data.
func home(p *warrenv1.PlacementReason, r *warrenv1.RefusedNodes) string {
	if r.GetFilter() == warrenv1.NodeFilter_NODE_FILTER_VOLUME {
		if slices.Contains(r.GetValues()[min(1, len(r.GetValues())):], Superseded) {
			return "waits until the old copy of volume " + p.GetVolume() + " on node " + p.GetNode() + " is deleted, which a restore has replaced"
		}
		if len(r.GetValues()) > 1 { // what a command does with the volume
			return "waits for the end of the " + r.GetValues()[1] + " of volume " + p.GetVolume() + " on node " + p.GetNode()
		}
		return "waits for node " + p.GetNode() + ", which is still deleting old data of volume " + p.GetVolume()
	}
	return "waits for node " + p.GetNode() + ", which has the data of volume " + p.GetVolume() + " and " + refusalText(r)
}

// Amount formats a number of processors in billionths, or of bytes of memory, such as 2 cpus or
// 1.5 GiB memory. The filter is the one that compares this amount with the nodes.
func Amount(filter warrenv1.NodeFilter, amount int64) string {
	if filter == warrenv1.NodeFilter_NODE_FILTER_CPU {
		return cpus(amount)
	}
	return bytes(amount) + " memory"
}

// refusalText returns a text that explains why a filter of the scheduler refused some nodes, such
// as "lack 1 cpu".
func refusalText(r *warrenv1.RefusedNodes) string {
	is, has, lacks, does, runs := "is", "has", "lacks", "does", "runs"
	if r.GetCount() != 1 {
		is, has, lacks, does, runs = "are", "have", "lack", "do", "run"
	}
	switch r.GetFilter() {
	case warrenv1.NodeFilter_NODE_FILTER_MEMBER:
		return is + " not in the cluster"
	case warrenv1.NodeFilter_NODE_FILTER_READY:
		if len(r.GetValues()) > 0 { // the state of the only node
			return is + " " + r.GetValues()[0]
		}
		return is + " not ready"
	case warrenv1.NodeFilter_NODE_FILTER_PAUSED:
		return is + " paused"
	case warrenv1.NodeFilter_NODE_FILTER_DRAINED:
		return is + " drained"
	case warrenv1.NodeFilter_NODE_FILTER_PLATFORM:
		return is + " not of " + strings.Join(r.GetValues(), " or ")
	case warrenv1.NodeFilter_NODE_FILTER_AGENT_VERSION:
		return has + " an agent that is too old for " + strings.Join(r.GetValues(), ", ")
	case warrenv1.NodeFilter_NODE_FILTER_CONSTRAINT:
		return does + " not meet " + strings.Join(r.GetValues(), ", ")
	case warrenv1.NodeFilter_NODE_FILTER_SUBNET:
		return lacks + " a subnet of the overlay" + reported(r)
	case warrenv1.NodeFilter_NODE_FILTER_OVERLAY:
		return has + " an overlay network that has failed" + reported(r)
	case warrenv1.NodeFilter_NODE_FILTER_PORT:
		return has + " port " + strings.Join(r.GetValues(), ", ") + " taken by another task"
	case warrenv1.NodeFilter_NODE_FILTER_CPU, warrenv1.NodeFilter_NODE_FILTER_MEMORY:
		return lacks + " " + Amount(r.GetFilter(), r.GetAmount()) + reported(r)
	case warrenv1.NodeFilter_NODE_FILTER_DEVICES:
		return lacks + " " + devices(r)
	case warrenv1.NodeFilter_NODE_FILTER_MAX_PER_NODE:
		return "already " + runs + " " + plural(r.GetAmount(), "task") + ", the most per node"
	}
	return runs + " none of it yet" // the scheduler tries such a node next
}

// devices returns the devices that a task reserves and the refused nodes lack, and in brackets what
// one of the nodes has: "2 free devices nvidia.com/gpu (n1 has 1)".
func devices(r *warrenv1.RefusedNodes) string {
	kind := strings.Join(r.GetValues(), ", ")
	wants := "all devices " + kind + " for one task"
	if r.GetAmount() >= 0 {
		wants = plural(r.GetAmount(), "free device") + " " + kind
	}
	has := strconv.FormatInt(r.GetCapacity(), 10)
	if r.GetCapacity() == 0 {
		has = "none"
	}
	return wants + " (" + r.GetNode() + " has " + has + ")"
}

// oldAgent returns, in brackets, the name of a node whose agent is too old.
func oldAgent(r *warrenv1.RefusedNodes) string {
	switch {
	case r.GetFilter() != warrenv1.NodeFilter_NODE_FILTER_AGENT_VERSION || r.GetNode() == "":
		return ""
	case r.GetCount() > 1:
		return " (such as " + r.GetNode() + ")"
	}
	return " (" + r.GetNode() + ")"
}

// reported returns, in brackets, the error that a refused node has reported about itself. If the
// filter refused several nodes, this is the error of only one of them, so the text also contains
// the name of this node.
func reported(r *warrenv1.RefusedNodes) string {
	switch {
	case r.GetError() == "":
		return ""
	case r.GetCount() > 1:
		return " (" + r.GetNode() + ": " + r.GetError() + ")"
	}
	return " (" + r.GetError() + ")"
}
