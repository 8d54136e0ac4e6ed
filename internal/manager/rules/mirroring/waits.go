package mirroring

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Waits returns why no task can start on a mirrored volume now, or nil. It ignores holds.
func Waits(s state.Snapshot, m *warrenv1.Mirror) *warrenv1.Reason {
	v, status := mirrorwire.Volume(m), m.GetStatus()
	waits := func(state warrenv1.MirrorState, nodes ...string) *warrenv1.Reason {
		var names []string
		for _, id := range nodes {
			names = append(names, hostname(s, id))
		}
		slices.Sort(names)
		return reason.WaitsForMirror(m.GetVolumeName(), state, names...)
	}
	switch writer := s.Node(v.Writer.Node); {
	case v.Recovery != "":
		return waits(warrenv1.MirrorState_MIRROR_STATE_RECOVERING, status.GetNodeIds()...)
	case v.Deleted:
		return waits(warrenv1.MirrorState_MIRROR_STATE_DELETING)
	case v.Next != "" && v.Next != v.Writer.Node:
		return waits(warrenv1.MirrorState_MIRROR_STATE_SWITCHING, v.Next)
	case !isAway(writer) && Unusable(m, writer) != "":
		return reason.MirrorUnsupported(m.GetVolumeName(), hostname(s, v.Writer.Node), Unsupported(writer))
	case !v.Formatted:
		return waits(warrenv1.MirrorState_MIRROR_STATE_CREATING, v.Writer.Node)
	case status.GetState() == warrenv1.MirrorState_MIRROR_STATE_WAITING:
		return waits(warrenv1.MirrorState_MIRROR_STATE_WAITING, status.GetNodeIds()...)
	case v.Release || isAway(writer) && CanTakeOver(s, m):
		return waits(warrenv1.MirrorState_MIRROR_STATE_SWITCHING, v.Peer.Node)
	case isAway(writer):
		return waits(warrenv1.MirrorState_MIRROR_STATE_WAITING, v.Writer.Node)
	case v.Home() == "": // no copy has stored the record that ends the recovery
		return waits(warrenv1.MirrorState_MIRROR_STATE_RECOVERING)
	}
	return nil
}

// Unusable returns why a node cannot use a mirrored volume, or "". Unlike [Unsupported], it accepts a
// node that has a working copy but cannot create new ones, such as after a typo in its volume group.
func Unusable(m *warrenv1.Mirror, n *warrenv1.Node) string {
	id, r, status := n.GetMeta().GetId(), mirrorwire.Record(m.GetRecord()), m.GetStatus()
	troubled := status.GetState() == warrenv1.MirrorState_MIRROR_STATE_WAITING || status.GetProblems()[id] != ""
	if r.Formatted && r.Current(id) && AgentReports(n.GetFacts()) && !troubled {
		return ""
	}
	return Unsupported(n)
}

// Operation returns the name of the command that holds a volume, such as "backup".
func Operation(hold *warrenv1.VolumeHold) string {
	if hold.GetOperation() == warrenv1.VolumeOperation_VOLUME_OPERATION_MIRROR {
		return "conversion"
	}
	return texts.Enum(hold.GetOperation())
}

// Released returns a mirrored volume that the task mounts, and that switches to its other copy as
// soon as its tasks have ended. It returns nil if there is none.
func Released(s state.Snapshot, t *warrenv1.Task) *warrenv1.Mirror {
	for _, m := range Of(s, t) {
		if m.GetRecord().GetRelease() && m.GetRecord().GetRecovery() == "" {
			return m
		}
	}
	return nil
}

// CanTakeOver reports whether the state shows a peer that would take over if the writer failed now.
func CanTakeOver(s state.Snapshot, m *warrenv1.Mirror) bool {
	r := mirrorwire.Record(m.GetRecord())
	return r.Current(r.Peer.Node) && !isAway(s.Node(r.Peer.Node)) && r.Recovery == "" &&
		m.GetStatus().GetState() != warrenv1.MirrorState_MIRROR_STATE_WAITING
}

// Behind returns the node to which a mirrored volume should move but cannot move yet, or "". The
// move waits while a volume of its tasks has no current copy there, or has copies that differ.
func Behind(s state.Snapshot, m *warrenv1.Mirror) string {
	b := BundleOf(s, m.GetVolumeName())
	if to := b.Writer(); to != "" && to != writerOf(m) && !b.canSwitch(to) {
		return to
	}
	return ""
}
