package volumeops

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// While the tasks run, a move copies the latest changes of their files in several passes. It
	// stops the tasks when a pass has taken less than shortPass, or after maxPasses passes. It also
	// does so if a pass was hardly faster than the previous one: the tasks change files faster than
	// they can be copied, or the node is overloaded.
	shortPass = time.Second
	maxPasses = 6
	// startTimeout limits how long a move waits for the tasks on the new node.
	startTimeout = 2 * time.Minute
	// progressPause is the time between two messages about the progress.
	progressPause = 100 * time.Millisecond
)

// MoveVolume implements warrenv1connect.VolumeServiceHandler. The tasks that use the volume may use
// other volumes on the same node. These volumes move too, because a task needs all its volumes on
// one node.
//
// While a new copy is incomplete, it is marked for deletion. At the end, one transaction (the
// switch) completes the new copies and marks the old copies for deletion. So if the move fails at
// any time, tasks use complete copies, and the nodes delete the other copies.
func (h *Handler) MoveVolume(ctx context.Context, req *warrenv1.MoveVolumeRequest, stream warrenv1connect.VolumeServiceMoveVolumeServerStream) error {
	m := &volumeMove{service: h, hold: h.newHold(warrenv1.VolumeOperation_VOLUME_OPERATION_MOVE), report: stream.Send}
	m.hold.waiting = func(why string) error {
		res := m.message(warrenv1.MovePhase_MOVE_PHASE_COPYING)
		res.Preparing = why
		return m.report(res)
	}
	if mirroring.Named(h.Store.Snapshot(), req.GetName()) != nil {
		return m.moveMirror(ctx, req)
	}
	defer m.hold.release(ctx)
	if err := m.prepare(ctx, req); err != nil {
		return err
	}
	defer m.close()
	if err := m.copyWhileRunning(ctx); err != nil {
		return err
	}
	if err := m.hold.awaitStoppable(ctx, m.copies); err != nil {
		return err
	}
	if err := m.send(warrenv1.MovePhase_MOVE_PHASE_STOPPING); err != nil {
		return err
	}
	stoppedAt := time.Now()
	broken := brokenSlots(h.Store.Snapshot(), m.copies)
	slots, err := m.hold.stopTasks(ctx, m.copies)
	if err != nil {
		return err
	}
	if err := m.finish(ctx); err != nil {
		return err
	}
	if err := m.switchNodes(ctx); err != nil {
		return err
	}
	m.releaseNodeFolders(ctx)
	// The volume is on the new node now. It stays there even if the caller has disconnected and the
	// next messages fail.
	if err := m.send(warrenv1.MovePhase_MOVE_PHASE_STARTING); err != nil {
		return err
	}
	return stream.Send(m.result(ctx, slots, append(m.waitingSlots(), slots...), broken, stoppedAt))
}

// result waits for the tasks on the new node, and returns the last message. `slots` names the tasks that
// were stopped, `all` those that need the volumes, and `broken` those that did not work before.
func (m *volumeMove) result(ctx context.Context, slots, all []string, broken map[string]bool, stoppedAt time.Time) *warrenv1.MoveVolumeResponse {
	res := m.message(warrenv1.MovePhase_MOVE_PHASE_DONE)
	res.Tasks = slices.Compact(slices.Sorted(slices.Values(all)))
	if len(slots) > 0 {
		res.StoppedAt = timestamppb.New(stoppedAt)
	}
	awaited := slices.DeleteFunc(slices.Clone(res.GetTasks()), func(name string) bool { return broken[name] })
	if m.awaitTasks(ctx, awaited) {
		res.Downtime = durationpb.New(0)
		if len(slots) > 0 {
			res.Downtime = durationpb.New(time.Since(stoppedAt))
		}
	}
	return res
}

// volumeMove is one call of MoveVolume.
type volumeMove struct {
	service *Handler
	hold    *volumeHold
	report  func(*warrenv1.MoveVolumeResponse) error
	copies  []*warrenv1.VolumeCopy // on the old node
	to      string                 // the id of the new node
	transfers
	shown time.Time
}

// transfers copies the files of several volumes.
type transfers []*volumeTransfer

// volumeTransfer copies the files of one volume from one agent to another.
type volumeTransfer struct {
	from, to    *relay.Stream
	read, total int64
	// folderRecord is the same as in VolumeData.
	folderRecord []byte
}

// prepare checks the request, creates the new copies, prepares the new node, and opens the streams.
func (m *volumeMove) prepare(ctx context.Context, req *warrenv1.MoveVolumeRequest) error {
	h := m.service
	_, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		volume, err := findLocalVolume(s, req.GetName())
		if err != nil {
			return err
		}
		c, err := chooseCopy(s, volume, req.GetFrom())
		if err != nil {
			return err
		}
		if isWriterCopy(c) {
			return refusal.Errorf(refusal.Changed, "volume %s has just become a mirrored volume: try again", req.GetName())
		}
		if c == nil {
			return refusal.NotPossible("volume %s has no data yet: no task has used it", req.GetName())
		}
		node, err := newCopyNode(s, req.GetTo())
		if err != nil {
			return err
		}
		m.to = node.GetMeta().GetId()
		if m.to == c.GetNodeId() {
			return refusal.NotPossible("volume %s is on %s already", req.GetName(), requests.NodeName(node))
		}
		if err := cmp.Or(checkReachable(s, c.GetNodeId()), m.hold.checkStoppable(s, c), checkWritable(node)); err != nil {
			return err
		}
		m.copies = movedTogether(s, c)
		if err := canRunOn(s, m.copies, node); err != nil {
			return err
		}
		if err := checkRoom(s, m.copies, node); err != nil {
			return err
		}
		for _, c := range m.copies {
			if err := m.hold.checkFree(s, c); err != nil {
				return err
			}
			if _, err := m.hold.create(s, t, s.Volume(c.GetVolumeId()), m.to); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := m.checkPaths(ctx); err != nil {
		return err
	}
	if err := m.tryTasks(ctx); err != nil {
		return err
	}
	if err := m.prepareMirrors(ctx); err != nil {
		return err
	}
	// After a long wait between the passes, the last one would have many changes to copy.
	if err := m.hold.awaitStoppable(ctx, m.copies); err != nil {
		return err
	}
	s := h.Store.Snapshot()
	for _, c := range m.copies {
		from, err := h.open(ctx, c.GetNodeId(), &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_ReadVolume{
			ReadVolume: &warrenv1.ReadVolumePurpose{VolumeId: c.GetVolumeId(), Moving: true},
		}})
		if err != nil {
			m.close()
			return err
		}
		one := &volumeTransfer{from: from}
		m.transfers = append(m.transfers, one)
		if one.to, err = h.open(ctx, m.to, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_WriteVolume{
			// Replace files that an interrupted earlier move may have left on the node.
			WriteVolume: &warrenv1.WriteVolumePurpose{Volume: s.Volume(c.GetVolumeId()), Moving: true, Replace: true},
		}}); err != nil {
			m.close()
			return err
		}
	}
	return nil
}

// checkWritable returns an error if a node has reported a file system that is full or read-only.
func checkWritable(node *warrenv1.Node) error {
	for _, f := range node.GetStatus().GetFaults() {
		if fs := specs.FileSystemOf(node, f); specs.RefusesWrites(f, fs) {
			return refusal.NotPossible("%s cannot receive the data: %s; choose another node", requests.NodeName(node), reason.Fault(f, fs))
		}
	}
	return nil
}

// movedTogether returns the given copy of a volume, and the copies of other volumes on the same
// node that must move with it. These are the copies that the same tasks use: a task needs all its
// volumes on one node. Connected folders move too, even if their services have no tasks now.
func movedTogether(s state.Snapshot, c *warrenv1.VolumeCopy) []*warrenv1.VolumeCopy {
	together, isConnected := []*warrenv1.VolumeCopy{c}, connected(s)
	for i := 0; i < len(together); i++ {
		users := &warrenv1.VolumeCopy{Slots: slotsWith(s, together[i])}
		for other := range s.VolumeCopiesByNode(c.GetNodeId()) {
			shared := isConnected(other, together[i]) || sharesSlot(other, users)
			known := slices.ContainsFunc(together, func(t *warrenv1.VolumeCopy) bool { return t.GetVolumeId() == other.GetVolumeId() })
			if shared && !known && !other.GetDeleting() {
				together = append(together, other)
			}
		}
	}
	return together
}

// canRunOn returns an error if the services that use the copies cannot run on a node.
func canRunOn(s state.Snapshot, copies []*warrenv1.VolumeCopy, node *warrenv1.Node) error {
	if !placement.Open(node) {
		return refusal.NotPossible("%s accepts no tasks now: run `warrenctl node activate %s` first", requests.NodeName(node), cmp.Or(node.GetFacts().GetHostname(), node.GetMeta().GetId()))
	}
	for _, c := range copies {
		for _, slot := range slotsWith(s, c) {
			name, _, _ := strings.Cut(slot, ".")
			service := s.ServiceByName(name)
			switch {
			case service == nil:
			case specs.IsGlobal(service.GetSpec()):
				return refusal.NotPossible("volume %s cannot move: service %s has a task with its own copy on each node", c.GetVolumeName(), name)
			case !placement.Admits(service.GetSpec().GetPlacement(), node):
				return refusal.NotPossible("volume %s cannot move to %s: the constraints of service %s do not allow this node", c.GetVolumeName(), requests.NodeName(node), name)
			}
		}
	}
	return checkFolders(s, copies, node)
}

func (m *volumeMove) close() {
	for _, t := range m.transfers {
		t.from.Close()
		if t.to != nil {
			t.to.Close()
		}
	}
}

// message describes the progress of the move.
func (m *volumeMove) message(phase warrenv1.MovePhase) *warrenv1.MoveVolumeResponse {
	res := &warrenv1.MoveVolumeResponse{Phase: phase}
	for _, t := range m.transfers {
		res.CopiedBytes += t.read
		res.TotalBytes += max(t.total, t.read)
	}
	return res
}

func (m *volumeMove) send(phase warrenv1.MovePhase) error { return m.report(m.message(phase)) }

// pass copies the files that the old node sends in one pass to the new node.
func (m *volumeMove) pass(ctx context.Context, t *volumeTransfer, phase warrenv1.MovePhase) error {
	for {
		part, err := m.service.receive(ctx, t.from)
		if err != nil {
			return err
		}
		if len(part.GetData()) > 0 {
			if err := m.service.send(ctx, t.to, &warrenv1.RelayResponse{Data: part.GetData()}); err != nil {
				return err
			}
		}
		t.read, t.total, t.folderRecord = part.GetReadBytes(), part.GetTotalBytes(), part.GetFolderRecord()
		if now := time.Now(); now.Sub(m.shown) >= progressPause {
			m.shown = now
			if err := m.send(phase); err != nil {
				return err
			}
		}
		if part.GetDone() {
			return nil
		}
	}
}

// copyWhileRunning copies all files while the tasks run. Then it copies the latest changes again
// and again, until few changes are left.
func (m *volumeMove) copyWhileRunning(ctx context.Context) error {
	var previous time.Duration
	for pass := range maxPasses {
		began := time.Now()
		for _, t := range m.transfers {
			if pass > 0 {
				if err := m.service.send(ctx, t.from, &warrenv1.RelayResponse{SendChanges: true}); err != nil {
					return err
				}
			}
			if err := m.pass(ctx, t, warrenv1.MovePhase_MOVE_PHASE_COPYING); err != nil {
				return err
			}
		}
		took := time.Since(began)
		if took < shortPass || pass > 0 && took > previous*3/4 {
			return nil
		}
		previous = took
	}
	return nil
}

// finish copies the last changes, after the tasks have stopped, and waits until the new node has
// all files on its disk.
func (m *volumeMove) finish(ctx context.Context) error {
	for _, t := range m.transfers {
		if err := m.service.send(ctx, t.from, &warrenv1.RelayResponse{SendChanges: true, Done: true}); err != nil {
			return err
		}
		if err := m.pass(ctx, t, warrenv1.MovePhase_MOVE_PHASE_FINISHING); err != nil {
			return err
		}
		if _, err := m.service.finish(ctx, t.to, t.folderRecord); err != nil {
			return err
		}
	}
	return nil
}

// switchNodes makes tasks use the new copies, and lets the old node delete its copies.
func (m *volumeMove) switchNodes(ctx context.Context) error {
	_, err := m.service.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		for _, c := range m.copies {
			before, after := s.VolumeCopy(c.GetVolumeId(), c.GetNodeId()), s.VolumeCopy(c.GetVolumeId(), m.to)
			if !m.hold.stillHolds(before) || !m.hold.stillHolds(after) {
				return errHoldLost
			}
			state.Update(t, after, func(c *warrenv1.VolumeCopy) {
				c.Deleting, c.Stored, c.Hold, c.Slots = false, true, nil, before.GetSlots()
				c.DataId, c.BeganEmpty, c.UsedAt = before.GetDataId(), before.GetBeganEmpty(), state.LastUse(before)
				c.Written = c.GetWritten() || before.GetWritten()
			})
			state.Update(t, before, func(c *warrenv1.VolumeCopy) { c.Deleting, c.Hold, c.Slots = true, nil, nil })
		}
		return nil
	})
	return err
}

// waitingSlots returns the names of the slots that need the moved copies now.
func (m *volumeMove) waitingSlots() (names []string) {
	s := m.service.Store.Snapshot()
	for _, t := range m.waitingTasks(s) {
		names = append(names, requests.TaskName(s, t))
	}
	return names
}

// waitingTasks returns the tasks that need the moved copies now. They may not have run before the move,
// for example because the old node is drained.
func (m *volumeMove) waitingTasks(s state.Snapshot) (tasks []*warrenv1.Task) {
	for _, c := range m.copies {
		for _, name := range c.GetSlots() {
			service, _, _ := strings.Cut(name, ".")
			for t := range s.TasksByService(s.ServiceByName(service).GetMeta().GetId()) {
				spec := s.Revision(t.GetServiceId(), t.GetRevision()).GetTask()
				moved := func(v *warrenv1.Volume) bool { return v.GetMeta().GetId() == c.GetVolumeId() }
				if lifecycle.Wanted(t) && t.GetSlot() > 0 && requests.TaskName(s, t) == name &&
					slices.ContainsFunc(slices.Collect(maps.Values(slot.Volumes(s, t, spec))), moved) {
					tasks = append(tasks, t)
				}
			}
		}
	}
	return tasks
}

// brokenSlots returns the names of the slots whose tasks use the copies, and crash or run without
// serving. A move does not repair them, so it does not wait for them.
func brokenSlots(s state.Snapshot, copies []*warrenv1.VolumeCopy) map[string]bool {
	broken := map[string]bool{}
	for _, t := range copyUsers(s, copies...) {
		status := t.GetStatus()
		started := slot.Running(t) && status.GetHealth().GetState() != warrenv1.HealthState_HEALTH_STATE_STARTING
		if lifecycle.Wanted(t) && !slot.Serving(t) && (started || status.GetExit() != nil) {
			broken[requests.TaskName(s, t)] = true
		}
	}
	return broken
}

// awaitTasks waits until all slots have a task on the new node that serves or has completed. It returns
// false if this takes longer than startTimeout.
func (m *volumeMove) awaitTasks(ctx context.Context, slots []string) bool {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return m.service.awaitState(ctx, func(s state.Snapshot) bool {
		running := map[string]bool{}
		for t := range m.tasksOnNewNodes(s) {
			if slot.Serving(t) || t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_COMPLETE {
				running[requests.TaskName(s, t)] = true
			}
		}
		return !slices.ContainsFunc(slots, func(slot string) bool { return !running[slot] })
	})
}

// tasksOnNewNodes yields the tasks of the nodes that have the data afterwards. In a conversion, these are
// the nodes of the copies.
func (m *volumeMove) tasksOnNewNodes(s state.Snapshot) iter.Seq[*warrenv1.Task] {
	nodes := map[string]bool{}
	for _, c := range m.copies {
		nodes[cmp.Or(m.to, c.GetNodeId())] = true
	}
	var tasks []*warrenv1.Task
	for node := range nodes {
		tasks = slices.AppendSeq(tasks, s.TasksByNode(node))
	}
	return slices.Values(tasks)
}
