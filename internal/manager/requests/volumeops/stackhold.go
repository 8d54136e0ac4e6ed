package volumeops

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackHold reserves copies of volumes for the restore of a stack. It is the id of the restore.
type StackHold string

func (id StackHold) hold() *volumeHold {
	return &volumeHold{hold: &warrenv1.VolumeHold{Operation: warrenv1.VolumeOperation_VOLUME_OPERATION_RESTORE, Id: string(id)}}
}

// Create adds a held copy of a plain volume, or the held mirror of a new mirrored volume.
func (id StackHold) Create(s state.Snapshot, t *state.Transaction, volume *warrenv1.Volume, nodeID string) error {
	if !volume.GetSpec().GetMirrored() {
		_, err := id.hold().create(s, t, volume, nodeID)
		return err
	}
	m, err := mirroring.Plan(s, volume, []*warrenv1.Node{s.Node(nodeID)})
	if err != nil {
		return err
	}
	m.Hold = id.hold().hold
	t.Create(m)
	return nil
}

// Take holds copies, unless they are held already. It fails if one of them is gone, or is in use by
// another command. It returns the tasks that use the copies.
func (id StackHold) Take(s state.Snapshot, t *state.Transaction, copies []*warrenv1.VolumeCopy) ([]*warrenv1.Task, error) {
	return copyUsers(s, copies...), id.hold().take(s, t, copies)
}

// Release removes the holds. The transaction may already change the copies.
func (id StackHold) Release(s state.Snapshot, t *state.Transaction) {
	for m := range s.Mirrors() {
		if m.GetHold().GetId() == string(id) {
			state.Amend(t, m, func(m *warrenv1.Mirror) { m.Hold = nil })
		}
	}
	for c := range s.VolumeCopies("") {
		if c.GetHold().GetId() == string(id) && s.Node(c.GetNodeId()) != nil {
			state.Amend(t, c, func(c *warrenv1.VolumeCopy) { setHold(c, nil) })
		}
	}
}

// restoringStack returns the stack whose restore replaces the data of a volume, or nil.
func restoringStack(s state.Snapshot, volumeID string) *warrenv1.Stack {
	for stack := range s.Stacks() {
		for _, target := range stack.GetRestore().GetTargets() {
			if target.GetData().GetVolume().GetMeta().GetId() == volumeID {
				return stack
			}
		}
	}
	return nil
}

// RestorableCopies returns the copies of a volume whose files a restore can replace.
func RestorableCopies(s state.Snapshot, volume *warrenv1.Volume) ([]*warrenv1.VolumeCopy, error) {
	name := volume.GetSpec().GetName()
	if m := mirroring.Named(s, name); m != nil {
		c, err := mirrorCopy(s, m, nil)
		return []*warrenv1.VolumeCopy{c}, err
	}
	copies, _ := usableCopies(s, volume)
	_, err := findLocalVolume(s, name)
	return copies, err
}

// Discard deletes a volume that a restore has created, with its data.
func Discard(s state.Snapshot, t *state.Transaction, volume *warrenv1.Volume) error {
	if err := mirroring.Delete(s, t, volume); err != nil {
		return err
	}
	t.Delete(volume)
	deleteCopies(s, t, slices.Collect(s.VolumeCopies(volume.GetMeta().GetId()))...)
	return nil
}
