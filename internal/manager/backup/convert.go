package backup

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxObjectBytes is the maximum size of an object in a snapshot.
const maxObjectBytes = 16 << 20

// conversion changes the state in a backup so that the cluster has only one manager, whose id is
// self.
type conversion struct {
	self     string
	managers []string // ids of the managers in the backup
	now      time.Time
}

// removeManagers records all managers except self as removed, so that their certificates are
// invalid.
func (c conversion) removeManagers(kept *statev1.Authority) {
	kept.Removed = slices.DeleteFunc(kept.GetRemoved(), func(r *statev1.RemovedMember) bool {
		return r.GetName() == c.self || c.now.After(r.GetUntil().AsTime())
	})
	for _, id := range c.managers {
		if id != c.self && !authority.IsRemoved(kept, id) {
			kept.Removed = append(kept.Removed, &statev1.RemovedMember{Name: id, Until: timestamppb.New(authority.Forever), RemovedAt: timestamppb.New(c.now)})
		}
	}
}

// convertSnapshot copies a raft snapshot and converts its objects. It leaves out the list of
// managers, to which the remaining manager adds itself when it has its certificate. Nodes that are
// not down are marked as disconnected, so that their agents have time to find the manager before
// tasks are moved. Schedules and messages about problems are paused.
func (c conversion) convertSnapshot(w io.Writer, from io.Reader) error {
	in := bufio.NewReaderSize(from, 1<<20)
	limits := protodelim.UnmarshalOptions{MaxSize: maxObjectBytes}
	var header statev1.SnapshotHeader
	if err := limits.UnmarshalFrom(in, &header); err != nil {
		return fmt.Errorf("read the state in the backup: %w", err)
	}
	volumes := map[string]bool{} // by id; they come before their copies in the snapshot
	objects := header.GetObjects()
	header.Objects -= uint64(len(c.managers))
	if _, err := protodelim.MarshalTo(w, &header); err != nil {
		return err
	}
	for range objects {
		var o statev1.Object
		if err := limits.UnmarshalFrom(in, &o); err != nil {
			return fmt.Errorf("read the state in the backup: %w", err)
		}
		switch o := o.GetKind().(type) {
		case *statev1.Object_Member:
			continue
		case *statev1.Object_Cluster:
			pauseAlerts(o.Cluster.GetSpec())
		case *statev1.Object_Authority:
			c.removeManagers(o.Authority)
		case *statev1.Object_Node:
			c.resetNode(o.Node)
		case *statev1.Object_Volume:
			volumes[o.Volume.GetMeta().GetId()] = true
		case *statev1.Object_VolumeCopy:
			if volumes[o.VolumeCopy.GetVolumeId()] {
				keepCopy(o.VolumeCopy)
			}
		case *statev1.Object_Mirror:
			recoverMirror(o.Mirror)
		case *statev1.Object_Stack:
			forgetRestore(o.Stack)
			if f := o.Stack.GetFollow(); f != nil { // the migration of a newer commit may have run already
				f.Paused = true
			}
		case *statev1.Object_Schedule:
			c.pauseSchedule(o.Schedule)
		}
		if _, err := protodelim.MarshalTo(w, &o); err != nil {
			return err
		}
	}
	return nil
}

// resetNode marks a node as disconnected since now, unless the node is down. The node's agent then
// has as much time to reconnect as after a restart of the agent.
func (c conversion) resetNode(n *warrenv1.Node) {
	if n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN {
		return
	}
	if n.GetStatus() == nil {
		n.Status = &warrenv1.NodeStatus{}
	}
	n.Status.State = warrenv1.NodeState_NODE_STATE_DISCONNECTED
	n.Status.Since = timestamppb.New(c.now)
	n.Status.Message = "the cluster was restored from a backup"
}

// pauseSchedule pauses a schedule until a user resumes it. Otherwise all runs that were due since
// the backup would start at once, and could replace good backups: the volumes of the restored
// cluster may be new and empty. A cluster that was restored only for an exercise would also write
// to the folders of the real cluster. For the same reasons, pauseSchedule ends the backups that
// were running.
func (c conversion) pauseSchedule(s *warrenv1.Schedule) {
	if s.GetSpec() == nil {
		return
	}
	s.NextAt, s.Orders = nil, nil
	if !s.GetSpec().GetPaused() {
		// `cluster restore` suggests to resume only the schedules with this writer. Users had
		// paused the others before the backup.
		s.RightsOf = cmp.Or(s.GetRightsOf(), s.GetWrittenBy())
		s.Spec.Paused, s.WrittenBy, s.WrittenAt = true, specs.WrittenByWarren, 0
	}
	for _, run := range s.GetRuns() {
		if run.GetState() == warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING && run.GetServiceId() == "" {
			run.State, run.EndedAt = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED, timestamppb.New(c.now)
			run.Message = "the cluster was restored from a backup"
		}
	}
}

// pauseAlerts pauses the messages about problems until a user resumes them. A cluster that was
// restored only for an exercise lacks its nodes, and would wake people up.
func pauseAlerts(spec *warrenv1.ClusterSpec) {
	for _, receiver := range spec.GetAlerts() {
		receiver.Paused = true
	}
}

// KeepCopies returns a transaction that prevents the deletion of all copies of existing volumes, and
// begins the recovery of mirrored volumes. A manager needs it that becomes the only one of its
// cluster, because its state may be outdated.
func KeepCopies(s state.Snapshot) *state.Transaction {
	t := state.New(time.Now())
	for stack := range s.Stacks() {
		if r := stack.GetRestore(); r != nil && !r.GetCommitted() {
			state.Update(t, stack, forgetRestore)
		}
	}
	for m := range s.Mirrors() {
		state.Update(t, m, recoverMirror)
	}
	for v := range s.Volumes() {
		for c := range s.VolumeCopies(v.GetMeta().GetId()) {
			if c.GetDeleting() {
				state.Update(t, c, keepCopy)
			}
		}
	}
	return t
}

// forgetRestore makes the leader end the restore of a stack without touching any data. The restore may
// have been completed since this state, and tasks may have written to its volumes.
func forgetRestore(stack *warrenv1.Stack) {
	if r := stack.GetRestore(); r != nil {
		stack.Restore = &warrenv1.StackRestore{Id: r.GetId()}
	}
}

// keepCopy prevents a node from deleting its copy of a volume that still exists. The copy was
// marked for deletion in an older state, because a command was still creating the copy, or because
// the volume had moved to another node. Since then, this copy may have become the only copy of the
// volume. So keepCopy marks the copy as stored, and the scheduler waits for the copy's node. If the
// node does not have the copy, the node's first report removes the record.
func keepCopy(c *warrenv1.VolumeCopy) {
	if c.GetDeleting() {
		c.Deleting, c.Stored, c.Hold, c.Slots, c.UsedAt = false, true, nil, nil, state.LastUse(c)
	}
}
