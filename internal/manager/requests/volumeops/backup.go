package volumeops

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// BackUpVolume implements warrenv1connect.VolumeServiceHandler.
func (h *Handler) BackUpVolume(ctx context.Context, req *warrenv1.BackUpVolumeRequest, stream warrenv1connect.VolumeServiceBackUpVolumeServerStream) error {
	return h.backUp(ctx, req, true, stream.Send)
}

// NewBackUp returns the implementation of BackUpVolume, for the backups of schedules. It fails if
// the tasks must not stop now, so that the run shows the reason, and tries again.
func NewBackUp(store *state.Store, proposer state.Proposer, exchange *relay.Exchange) func(context.Context, *warrenv1.BackUpVolumeRequest, func(*warrenv1.BackUpVolumeResponse) error) error {
	h := &Handler{Store: store, Write: requests.Writer{Store: store, Proposer: proposer}, Exchange: exchange}
	return func(ctx context.Context, req *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error {
		return h.backUp(ctx, req, false, send)
	}
}

func (h *Handler) backUp(ctx context.Context, req *warrenv1.BackUpVolumeRequest, waits bool, send func(*warrenv1.BackUpVolumeResponse) error) (err error) {
	h.awaitWriter(ctx, req.GetName())
	s := h.Store.Snapshot()
	volume, err := findLocalVolume(s, req.GetName())
	if err != nil {
		return err
	}
	c, err := chooseCopy(s, volume, req.GetNode())
	if node, _ := requests.FindNode(s, req.GetNode()); req.GetNode() != "" {
		if old := s.VolumeCopy(volume.GetMeta().GetId(), node.GetMeta().GetId()); old.GetSuperseded() && !old.GetDeleting() {
			c, err = old, nil
		}
	}
	if err != nil {
		return err
	}
	if c == nil {
		return refusal.NotPossible("volume %s has no data yet: no task has used it", volume.GetSpec().GetName())
	}
	if err := checkReachable(s, c.GetNodeId()); err != nil {
		return err
	}
	unused := len(copyUsers(s, c)) == 0
	var hold *volumeHold // nil while the backup holds nothing
	// Reserve the copy for this backup (a hold), even if no task uses the copy now. If the copy
	// belongs to a slot, the slot's next task may start soon, for example after the back-off of a
	// program that crashes.
	if req.GetStop() && (!unused || len(c.GetSlots()) > 0 || isWriterCopy(c)) {
		hold = h.newHold(warrenv1.VolumeOperation_VOLUME_OPERATION_BACKUP)
		defer func() {
			if hold != nil {
				hold.release(ctx)
			}
		}()
		if waits {
			hold.waiting = func(why string) error {
				// Clients read the node and the consistency from the first message.
				return send(&warrenv1.BackUpVolumeResponse{
					Waiting: why, Node: s.Hostname(c.GetNodeId()), Consistency: warrenv1.BackupConsistency_BACKUP_CONSISTENCY_STOPPED,
				})
			}
		}
		if _, err := hold.stopTasks(ctx, []*warrenv1.VolumeCopy{c}); err != nil {
			return err
		}
		unused = true
	}
	from, err := h.open(ctx, c.GetNodeId(), &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_ReadVolume{
		ReadVolume: &warrenv1.ReadVolumePurpose{VolumeId: c.GetVolumeId(), Mirrored: isWriterCopy(c)},
	}})
	if err != nil {
		return err
	}
	defer from.Close()
	defer h.endOnSwitch(ctx, c, from, hold)(&err)
	checked := false // whether a task could have started to use the copy
	for first := true; ; first = false {
		part, err := h.receive(ctx, from)
		if err != nil {
			return err
		}
		m := &warrenv1.BackUpVolumeResponse{Data: part.GetData(), ReadBytes: part.GetReadBytes(), TotalBytes: part.GetTotalBytes(), Done: part.GetDone()}
		if first {
			m.Node, m.Consistency = s.Hostname(c.GetNodeId()), part.GetConsistency()
			checked = unused && hold == nil && part.GetConsistency() != warrenv1.BackupConsistency_BACKUP_CONSISTENCY_SNAPSHOT
			if unused {
				m.Consistency = warrenv1.BackupConsistency_BACKUP_CONSISTENCY_STOPPED
			}
		}
		// A node that was replaced as the writer can still read old files from its memory.
		if part.GetDone() && isWriterCopy(c) && refreshed(h.Store.Snapshot(), c) == nil {
			return errSwitched(c)
		}
		if hold != nil && (part.GetDone() || first && part.GetConsistency() == warrenv1.BackupConsistency_BACKUP_CONSISTENCY_SNAPSHOT) {
			// Without the hold, tasks may have changed the files while the node read them.
			if !hold.stillHolds(refreshed(h.Store.Snapshot(), c)) {
				return errHoldLost
			}
			// The node no longer reads the volume's files, so the tasks that use the volume can
			// start again.
			hold.release(ctx)
			hold = nil
		}
		if checked && part.GetDone() && usedSince(s, h.Store.Snapshot(), c) {
			return refusal.Errorf(refusal.Changed, "a task has started to use volume %s during the backup, so the files in the backup may be inconsistent: try again with --stop", c.GetVolumeName())
		}
		if err := send(m); err != nil {
			return err
		}
		if part.GetDone() {
			return nil
		}
	}
}

// findLocalVolume returns the volume with the given name, if the nodes keep its data.
func findLocalVolume(s state.Snapshot, name string) (*warrenv1.Volume, error) {
	volume, err := FindVolume(s, name)
	if err == nil && !specs.IsLocalVolume(volume.GetSpec().GetOptions()) {
		return nil, refusal.NotPossible("volume %s is a file system that the nodes mount (%s): copy the files in this file system directly", name, specs.VolumeOptions(volume.GetSpec().GetOptions()))
	}
	return volume, err
}

// chooseCopy returns the copy of a volume on a node. If no node is named, the volume must have at
// most one copy. If the volume has no copy at all, chooseCopy returns nil. For a mirrored volume, it
// returns the result of writerCopy.
func chooseCopy(s state.Snapshot, volume *warrenv1.Volume, ref string) (*warrenv1.VolumeCopy, error) {
	name := volume.GetSpec().GetName()
	if m := mirroring.Named(s, name); m != nil {
		return writerCopy(s, m, ref)
	}
	copies, hosts := usableCopies(s, volume)
	if ref != "" {
		node, err := requests.FindNode(s, ref)
		if err != nil {
			return nil, err
		}
		for _, c := range copies {
			if c.GetNodeId() == node.GetMeta().GetId() {
				return c, nil
			}
		}
		if len(copies) == 0 {
			return nil, nil
		}
		return nil, refusal.NotPossible("%s has no copy of volume %s: the data is on %s", requests.NodeName(node), name, strings.Join(hosts, ", "))
	}
	if len(copies) > 1 {
		return nil, refusal.Errorf(refusal.Mistake, "volume %s has different copies on %s: choose one with --node; "+
			"or, as for a schedule without --node, delete the outdated copy: `warrenctl volume rm %[1]s --node NODE`", name, strings.Join(hosts, ", "))
	}
	if len(copies) == 0 {
		return nil, nil
	}
	return copies[0], nil
}

// usableCopies returns the copies of a volume that tasks can use, and the hostnames of their nodes,
// sorted.
func usableCopies(s state.Snapshot, volume *warrenv1.Volume) (copies []*warrenv1.VolumeCopy, hosts []string) {
	for c := range s.VolumeCopies(volume.GetMeta().GetId()) {
		if state.Usable(c) {
			copies = append(copies, c)
			hosts = append(hosts, cmp.Or(s.Hostname(c.GetNodeId()), c.GetNodeId()))
		}
	}
	slices.Sort(hosts)
	return copies, hosts
}

// checkReachable returns an error if the node that has the data of a volume is not connected.
// Commands call it before they stop tasks: the tasks of such a node cannot confirm that they have
// stopped, and tasks that wait for the node would be replaced for nothing.
func checkReachable(s state.Snapshot, nodeID string) error {
	node := s.Node(nodeID)
	if problem := requests.NotReady(node); problem != "" {
		return refusal.Errorf(refusal.Away, "%s has the data, and cannot be reached now: %s", requests.NodeName(node), problem)
	}
	return nil
}

func (h *Handler) open(ctx context.Context, nodeID string, ask *warrenv1.OpenStream) (*relay.Stream, error) {
	s := h.Store.Snapshot()
	if err := checkReachable(s, nodeID); err != nil {
		return nil, err
	}
	// An earlier version may have been installed again. It does not find data at a path of the node.
	volume := cmp.Or(ask.GetWriteVolume().GetVolume(), s.Volume(ask.GetReadVolume().GetVolumeId()))
	if err := checkFolderSupport(volume, s.Node(nodeID)); err != nil && volume.GetSpec().GetFolder().GetNodePath() != "" {
		return nil, err
	}
	if ask.GetReadVolume().GetMirrored() || ask.GetWriteVolume().GetVolume().GetSpec().GetMirrored() {
		if err := checkMirrorSupport(s.Mirror(volume.GetMeta().GetId()), s.Node(nodeID)); err != nil {
			return nil, err
		}
	}
	stream, err := h.Exchange.Open(ctx, nodeID, ask)
	if err != nil {
		return nil, requests.StreamError(ctx, h.Store, nodeID, err, requests.TransferEnded)
	}
	return stream, nil
}

// receive returns the next part of a volume's files from an agent.
func (h *Handler) receive(ctx context.Context, from *relay.Stream) (*warrenv1.VolumeData, error) {
	m, err := from.Receive(ctx)
	if err != nil {
		return nil, requests.StreamError(ctx, h.Store, from.Node(), err, requests.TransferEnded)
	}
	return m.GetVolumeData(), nil
}

func (h *Handler) send(ctx context.Context, to *relay.Stream, m *warrenv1.RelayResponse) error {
	if err := to.Send(ctx, m); err != nil {
		return requests.StreamError(ctx, h.Store, to.Node(), err, requests.TransferEnded)
	}
	return nil
}

// finishTimeout limits how long an agent may take to write the last files to its disk.
const finishTimeout = 10 * time.Minute

// finish notifies an agent that all files were sent, and waits until the agent has written them to
// the volume. It continues to wait if the caller disconnects, because tasks must not start while
// the agent replaces the files.
func (h *Handler) finish(ctx context.Context, to *relay.Stream, folderRecord []byte) (*warrenv1.VolumeData, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishTimeout)
	defer cancel()
	if err := h.send(ctx, to, &warrenv1.RelayResponse{Done: true, FolderRecord: folderRecord}); err != nil {
		return nil, err
	}
	return h.receive(ctx, to)
}

// create adds the record of a new copy, whose files a command will write. The record is marked for
// deletion until the command has completed the copy.
func (v *volumeHold) create(s state.Snapshot, t *state.Transaction, volume *warrenv1.Volume, nodeID string) (*warrenv1.VolumeCopy, error) {
	if err := checkFolderSupport(volume, s.Node(nodeID)); err != nil {
		return nil, err
	}
	if c := s.VolumeCopy(volume.GetMeta().GetId(), nodeID); c != nil {
		if err := v.checkFree(s, c); err != nil {
			return nil, err
		}
		return nil, refusal.NotPossible("%s already has a copy of volume %s: delete it with `warrenctl volume rm --node %s %[2]s`", requests.NodeName(s.Node(nodeID)), volume.GetSpec().GetName(), cmp.Or(s.Hostname(nodeID), nodeID))
	}
	c := &warrenv1.VolumeCopy{
		Meta:     &warrenv1.Meta{Id: state.VolumeCopyID(volume.GetMeta().GetId(), nodeID)},
		VolumeId: volume.GetMeta().GetId(), VolumeName: volume.GetSpec().GetName(), NodeId: nodeID,
		Deleting: true, Hold: v.hold,
	}
	t.Create(c)
	if volume.GetMeta().GetVersion() != 0 {
		// The scheduler may place the volume's first task at the same time, and create another,
		// empty copy. The scheduler's transaction checks the volume, and this transaction writes
		// the volume. So only one of the two transactions succeeds.
		state.Amend(t, volume, func(*warrenv1.Volume) {})
	}
	return c, nil
}

// newCopyNode returns the node for a new copy: the named node, or the node with the most free
// space.
func newCopyNode(s state.Snapshot, ref string) (*warrenv1.Node, error) {
	if ref != "" {
		node, err := requests.FindNode(s, ref)
		if err != nil {
			return nil, err
		}
		if problem := requests.NotReady(node); problem != "" {
			return nil, refusal.Errorf(refusal.Away, "%s cannot receive the data: %s", requests.NodeName(node), problem)
		}
		// An older agent would never confirm that it has deleted the incomplete copy, and tasks
		// wait for this confirmation.
		if !slices.Contains(node.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES) {
			return nil, refusal.NotPossible("the agent of %s is too old for volumes: upgrade it", requests.NodeName(node))
		}
		return node, nil
	}
	var best *warrenv1.Node
	for node := range s.Nodes() {
		if placement.Open(node) && slices.Contains(node.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES) &&
			(best == nil || specs.CompareForData(node, best) < 0) {
			best = node
		}
	}
	if best == nil {
		return nil, refusal.Errorf(refusal.Away, "no node can receive the data: `warrenctl node ls` shows the nodes; their agents may be too old")
	}
	return best, nil
}

// errHoldLost means that a command has lost its reservation of volumes (the hold), because the
// managers have elected another leader in the meantime.
var errHoldLost = refusal.Errorf(refusal.Changed, "another manager has become the leader in the meantime: try again")
