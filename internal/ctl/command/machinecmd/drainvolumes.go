package machinecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/datacmd"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// moveVolumes moves the data of all volumes on these nodes to other nodes. The data of global services
// stays, because these services have a task with its own data on each node.
func moveVolumes(ctx context.Context, s *command.Session, refs []string) error {
	leaving := map[string]bool{}
	for _, ref := range refs {
		entry, err := s.Node(ctx, ref)
		if err != nil {
			return err
		}
		leaving[entry.GetNode().GetMeta().GetId()] = true
	}
	stays := map[string]bool{} // ids of copies
	for {
		// If a task uses several volumes, one move moves all of them. So read the list again after
		// each move.
		name, c, err := nextToMove(ctx, s, leaving, stays)
		if err != nil {
			return err
		}
		if c == nil {
			return switchMirrors(ctx, s, leaving)
		}
		if len(c.GetCopy().GetSlots()) > 0 && !slices.ContainsFunc(c.GetCopy().GetSlots(), func(slot string) bool { return !strings.HasSuffix(slot, "."+c.GetHostname()) }) {
			stays[c.GetCopy().GetMeta().GetId()] = true
			s.Err.Printf("The data of volume %s on %s stays there: it belongs to a global service.", name, c.GetHostname())
			continue
		}
		if err := moveAnywhere(ctx, s, name, c.GetCopy().GetNodeId(), "", leaving); err != nil {
			return fmt.Errorf("move volume %s away from %s: %w", name, c.GetHostname(), err)
		}
	}
}

// nextToMove returns the next volume to move, with its copy on one of the nodes that are being
// drained. It returns nil if there is none left. It skips the copies whose ids are in the set
// `stays`.
func nextToMove(ctx context.Context, s *command.Session, leaving, stays map[string]bool) (string, *warrenv1.VolumeCopyEntry, error) {
	entries, err := s.ListVolumes(ctx, false)
	if err != nil {
		return "", nil, err
	}
	for _, e := range entries {
		for _, c := range e.GetCopies() {
			// A copy that the node has not stored has no data, for example because the node cannot pull
			// the image of its first task. The next task creates the volume on another node.
			if leaving[c.GetCopy().GetNodeId()] && c.GetCopy().GetStored() && !c.GetCopy().GetDeleting() &&
				!c.GetCopy().GetSuperseded() && !stays[c.GetCopy().GetMeta().GetId()] {
				return e.GetVolume().GetSpec().GetName(), c, nil
			}
		}
	}
	return "", nil, nil
}

// switchMirrors moves the writers of mirrored volumes away from the nodes that are being drained. The
// managers replace the second copies on these nodes by themselves, after ten minutes.
func switchMirrors(ctx context.Context, s *command.Session, leaving map[string]bool) error {
	for moved := map[string]bool{}; ; {
		entries, err := s.ListVolumes(ctx, false) // again, because one move can switch several volumes
		at := slices.IndexFunc(entries, func(e *warrenv1.VolumeEntry) bool {
			members := view.MirrorMembers(e)
			return len(members) > 0 && leaving[members[0].GetNodeId()]
		})
		if err != nil || at < 0 {
			return err
		}
		name, members := entries[at].GetVolume().GetSpec().GetName(), view.MirrorMembers(entries[at])
		if moved[name] {
			return fmt.Errorf("volume %s was moved away, but its writer is on node %s again: see `warrenctl why volume %[1]s`", name, members[0].GetHostname())
		}
		// For the managers, a move means that the user has chosen the second copy.
		if entries[at].GetMirror().GetMirror().GetStatus().GetCopiesDiffer() {
			return fmt.Errorf("the two copies of volume %s differ: choose one first, as `warrenctl why volume %[1]s` explains", name)
		}
		moved[name] = true
		if err := moveAnywhere(ctx, s, name, members[0].GetNodeId(), members[len(members)-1].GetNodeId(), leaving); err != nil {
			return fmt.Errorf("move volume %s away from %s: %w", name, members[0].GetHostname(), err)
		}
	}
}

// moveAnywhere moves the data on the node `from` to a node that its services can use: to `preferred`, or
// else to the one with the most free space. Both are ids of nodes.
func moveAnywhere(ctx context.Context, s *command.Session, name, from, preferred string, leaving map[string]bool) error {
	entries, err := s.ListNodes(ctx)
	if err != nil {
		return err
	}
	var nodes []*warrenv1.Node
	for _, e := range entries {
		n := e.GetNode()
		if n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY && n.GetSpec().GetAvailability() <= warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE &&
			slices.Contains(n.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES) && !leaving[n.GetMeta().GetId()] {
			nodes = append(nodes, n)
		}
	}
	slices.SortStableFunc(nodes, specs.CompareForData)
	if at := slices.IndexFunc(nodes, func(n *warrenv1.Node) bool { return n.GetMeta().GetId() == preferred }); at > 0 {
		nodes = slices.Concat(nodes[at:at+1], nodes[:at], nodes[at+1:])
	}
	err = fmt.Errorf("no other node accepts tasks: add a node, or activate one with `warrenctl node activate`")
	for _, n := range nodes {
		req := &warrenv1.MoveVolumeRequest{Name: name, From: from, To: n.GetMeta().GetId()}
		if err = datacmd.MoveVolume(ctx, s, req, n.GetFacts().GetHostname()); connect.CodeOf(err) != connect.CodeFailedPrecondition {
			return err // moved, or a failure that other nodes would have too
		}
	}
	return err
}
