package volumeops

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// releaseTimeout limits how long a command may take to remove its holds when it ends. If the holds
// cannot be removed in this time, this manager is probably no longer the leader, and the next
// leader removes them (ReleaseVolumes).
const releaseTimeout = 10 * time.Second

// volumeHold reserves copies of volumes for one command. While a copy is held, the scheduler starts
// no task that uses it, and no other command can hold it.
type volumeHold struct {
	write requests.Writer
	hold  *warrenv1.VolumeHold
	// created is the id of the volume that the command has created, or "".
	created string
	// waiting tells the user why the command does not stop its tasks yet. If it is nil, the command fails
	// instead of waiting.
	waiting func(why string) error
}

func (h *Handler) newHold(operation warrenv1.VolumeOperation) *volumeHold {
	return &volumeHold{write: h.Write, hold: &warrenv1.VolumeHold{Operation: operation, Id: id.New()}}
}

// checkFree returns an error if the command cannot hold a copy, because the copy is being deleted
// or another command holds it.
func (v *volumeHold) checkFree(s state.Snapshot, c *warrenv1.VolumeCopy) error {
	host := cmp.Or(s.Hostname(c.GetNodeId()), c.GetNodeId())
	switch restore := restoringStack(s, c.GetVolumeId()).GetRestore(); {
	case restore != nil && restore.GetId() != v.hold.GetId():
		return refusal.NotPossible("volume %s is being restored with its stack: try again when that has finished", c.GetVolumeName())
	case c.GetHold() != nil && c.GetHold().GetId() != v.hold.GetId():
		return refusal.NotPossible("volume %s is in use on %s by another command (%s): try again when that has finished",
			c.GetVolumeName(), host, mirroring.Operation(c.GetHold()))
	case c.GetDeleting() && c.GetHold() == nil:
		return refusal.NotPossible("the copy of volume %s on %s is being deleted: try again when `warrenctl volume inspect %[1]s` no longer shows it", c.GetVolumeName(), host)
	}
	return nil
}

// stillHolds reports whether the command still holds a copy. It returns false if another manager
// has become the leader in the meantime, because a new leader removes all holds.
func (v *volumeHold) stillHolds(c *warrenv1.VolumeCopy) bool {
	return c.GetHold().GetId() == v.hold.GetId()
}

// setHold sets or removes the hold of a copy. This does not count as a use of the copy: otherwise a
// backup or a move of an old copy would make new services use the old data.
func setHold(c *warrenv1.VolumeCopy, hold *warrenv1.VolumeHold) {
	c.Hold, c.UsedAt = hold, state.LastUse(c)
}

// take adds the writes that reserve existing copies for the command, unless it holds them already.
func (v *volumeHold) take(s state.Snapshot, t *state.Transaction, copies []*warrenv1.VolumeCopy) error {
	for _, of := range copies {
		switch c := refreshed(s, of); {
		case c == nil && isWriterCopy(of):
			return errSwitched(of)
		case c == nil:
			return refusal.NotPossible("the copy of volume %s on %s was deleted", of.GetVolumeName(), cmp.Or(s.Hostname(of.GetNodeId()), of.GetNodeId()))
		case !v.stillHolds(c):
			if err := v.checkFree(s, c); err != nil {
				return err
			}
			v.add(s, t, c)
		}
	}
	return nil
}

// add adds a write to t that puts the hold on the copy c. For a mirrored volume, the hold is stored in
// the volume's Mirror.
func (v *volumeHold) add(s state.Snapshot, t *state.Transaction, c *warrenv1.VolumeCopy) {
	if m := mirrorOf(s, c); m != nil {
		state.Update(t, m, func(m *warrenv1.Mirror) { m.Hold = v.hold })
	} else {
		state.Update(t, c, func(c *warrenv1.VolumeCopy) { setHold(c, v.hold) })
	}
}

// releaseMirrors adds the writes that remove those holds of mirrored volumes for which `ends` is true.
func releaseMirrors(s state.Snapshot, t *state.Transaction, ends func(holdID string) bool) {
	for m := range s.Mirrors() {
		if m.GetHold() != nil && ends(m.GetHold().GetId()) {
			state.Update(t, m, func(m *warrenv1.Mirror) { m.Hold = nil })
		}
	}
}

// release removes all holds of the command, so that tasks which wait for the copies can start. If
// the command has created a copy of a volume and not completed it, the copy is still marked for
// deletion, and its node deletes it now. If the command has also created the volume itself, release
// deletes the volume.
func (v *volumeHold) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	_, _ = v.write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		releaseMirrors(s, t, func(id string) bool { return id == v.hold.GetId() })
		for c := range s.VolumeCopies("") {
			if !v.stillHolds(c) {
				continue
			}
			state.Update(t, c, func(c *warrenv1.VolumeCopy) { setHold(c, nil) })
			if volume := s.Volume(c.GetVolumeId()); volume != nil && c.GetVolumeId() == v.created && c.GetDeleting() {
				t.Delete(volume)
			}
		}
		return nil
	})
}

// copyUsers returns the tasks that use copies and have not ended. It ignores tasks that the
// scheduler has not accepted yet: their programs do not run, and they wait while a copy is held.
// For example, when the last task of a global service on a node ends, the service immediately gets
// such a task.
func copyUsers(s state.Snapshot, copies ...*warrenv1.VolumeCopy) []*warrenv1.Task {
	names := map[string]map[string]bool{} // by node
	for _, c := range copies {
		if names[c.GetNodeId()] == nil {
			names[c.GetNodeId()] = map[string]bool{}
		}
		names[c.GetNodeId()][c.GetVolumeName()] = true
	}
	var tasks []*warrenv1.Task
	for node, volumes := range names {
		for t := range s.TasksByNode(node) {
			if lifecycle.Ended(t.GetStatus().GetState()) || slot.Unassigned(t) {
				continue
			}
			for m := range specs.LocalVolumes(s.Revision(t.GetServiceId(), t.GetRevision()).GetTask()) {
				if name, err := specs.VolumeName(m, t.GetServiceName(), t.GetSlot()); err == nil && volumes[name] {
					tasks = append(tasks, t)
					break
				}
			}
		}
	}
	return tasks
}

// userNames returns the names of tasks for a message.
func userNames(s state.Snapshot, tasks []*warrenv1.Task) string {
	names := make([]string, len(tasks))
	for i, t := range tasks {
		names[i] = requests.TaskName(s, t)
	}
	return strings.Join(names, ", ")
}

// ReleaseVolumes returns a function that removes the holds of the earlier leader's commands, which
// ended with that leadership. Call ReleaseVolumes at the beginning of the leadership, because it finds
// these holds in the current state.
func ReleaseVolumes(store *state.Store, proposer state.Proposer) func(context.Context) error {
	left := map[string]string{}
	for c := range store.Snapshot().VolumeCopies("") {
		if c.GetHold() != nil {
			left[c.GetMeta().GetId()] = c.GetHold().GetId()
		}
	}
	ofMirrors := map[string]bool{}
	for m := range store.Snapshot().Mirrors() {
		ofMirrors[m.GetHold().GetId()] = true
	}
	for stack := range store.Snapshot().Stacks() { // the restore of a stack outlasts its leader
		delete(ofMirrors, stack.GetRestore().GetId())
		maps.DeleteFunc(left, func(_, hold string) bool { return hold == stack.GetRestore().GetId() })
	}
	write := requests.Writer{Store: store, Proposer: proposer}
	return func(ctx context.Context) error {
		_, err := write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
			releaseMirrors(s, t, func(id string) bool { return ofMirrors[id] })
			for c := range s.VolumeCopies("") {
				if hold, had := left[c.GetMeta().GetId()]; had && c.GetHold().GetId() == hold {
					state.Update(t, c, func(c *warrenv1.VolumeCopy) { setHold(c, nil) })
				}
			}
			return nil
		})
		return err
	}
}
