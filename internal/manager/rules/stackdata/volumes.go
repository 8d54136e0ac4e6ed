package stackdata

import (
	"cmp"
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// addVolume adds the data of a volume, if it belongs to the stack.
func (f *finder) addVolume(volume *warrenv1.Volume) {
	name, options, owner := volume.GetSpec().GetName(), volume.GetSpec().GetOptions(), scope.StackOf(volume.GetSpec())
	var uses []use
	for _, u := range f.uses {
		if _, is := specs.UsesVolume(u.Mount, u.spec.GetName(), name); is {
			uses = append(uses, u)
		}
	}
	written := slices.ContainsFunc(uses, use.writes)
	writtenWhole := slices.ContainsFunc(uses, func(u use) bool { return u.writes() && u.whole() })
	if owner != f.stack && !written {
		return
	}
	method, why := f.method("volume "+name, uses), ""
	switch {
	case owner != f.stack && owner != "":
		why = "it belongs to another stack"
	case specs.IsOnServer(options):
		why = "it is on a file server; back it up there"
	case owner != f.stack && !writtenWhole: // the stack's users must not read or replace the rest
		why = "the stack writes only to a subpath of it"
	case specs.NodeFolder(options) != "":
		for _, u := range uses {
			f.usePath(specs.NodeFolder(options), u)
		}
	case specs.IsLocalVolume(options):
		copies := f.copiesOf(volume)
		for _, c := range copies {
			f.addCopy(volume, c, copies, uses, method)
		}
		if len(copies) == 0 {
			why = "no node has data of it yet"
		}
	}
	if why != "" && written && method != skipped {
		f.warn("volume %s is left out: %s", name, why)
	}
}

// copiesOf returns the copies of a volume that contain present data.
func (f *finder) copiesOf(volume *warrenv1.Volume) (copies []*warrenv1.VolumeCopy) {
	id := volume.GetMeta().GetId()
	if volume.GetSpec().GetMirrored() {
		if c := mirroring.AsCopy(f.Mirror(id)); c != nil && f.Mirror(id).GetRecord().GetFormatted() {
			return append(copies, c)
		}
		return nil
	}
	all := slices.Collect(f.VolumeCopies(id))
	inUse := func(c *warrenv1.VolumeCopy) bool { return state.Usable(c) && len(c.GetSlots()) > 0 }
	for _, c := range all {
		switch {
		case !state.Usable(c) || !c.GetStored():
		case specs.IsLeftover(c, slices.Values(all)),
			IsLost(f.Snapshot, c.GetNodeId()) && !inUse(c) && slices.ContainsFunc(all, inUse):
			f.warn("the copy of volume %s on node %s is left out: the tasks use another copy",
				c.GetVolumeName(), f.Hostname(c.GetNodeId()))
		default:
			copies = append(copies, c)
		}
	}
	return copies
}

// IsLost reports whether a node is down or was removed.
func IsLost(s state.Snapshot, nodeID string) bool {
	node := s.Node(nodeID)
	return node == nil || node.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN
}

// addCopy adds c, which is one of `all` copies of a volume.
func (f *finder) addCopy(volume *warrenv1.Volume, c *warrenv1.VolumeCopy, all []*warrenv1.VolumeCopy,
	uses []use, method warrenv1.BackupMethod,
) {
	name := volume.GetSpec().GetName()
	p := f.newPart(c.GetNodeId(), name, method)
	p.Volumes, p.Copies = []*warrenv1.VolumeSpec{volume.GetSpec()}, []*warrenv1.VolumeCopy{c}
	p.Slots, p.DataId, p.BeganEmpty = c.GetSlots(), cmp.Or(c.GetDataId(), p.GetDataId()), c.GetBeganEmpty()
	if len(all) > 1 {
		p.Key = append(p.Key, distinction(c, all))
	}
	for _, u := range uses {
		if !f.commands || u.GetStep() != 0 || !u.whole() || specs.BackupMethod(u.spec, u.Mount) != byCommand {
			continue
		}
		task, expected := f.taskOf(u, c, len(all) == 1)
		if !expected {
			continue // for example, the service has no replicas: the files are saved instead
		}
		if i := slices.IndexFunc(f.parts, func(p Part) bool { return task != nil && p.Task == task }); i >= 0 {
			f.parts[i].Volumes, f.parts[i].Copies = append(f.parts[i].Volumes, volume.GetSpec()), append(f.parts[i].Copies, c)
			return
		}
		p.Method, p.Service, p.Command, p.Task = byCommand, u.spec.GetName(), u.spec.GetBackup().GetCommand(), task
		p.Key = append(p.Key, "command")
		f.parts = append(f.parts, p)
		return
	}
	p.Data = &warrenv1.NodeData{Volume: volume}
	f.parts = append(f.parts, p)
}

// distinction returns a name that distinguishes c from the volume's other copies. It prefers a slot
// that only c has, because the slot stays the same if the data moves to another node. Otherwise it
// returns the id of the node.
func distinction(c *warrenv1.VolumeCopy, all []*warrenv1.VolumeCopy) string {
	for _, name := range slices.Sorted(slices.Values(c.GetSlots())) {
		shares := func(other *warrenv1.VolumeCopy) bool { return other != c && slices.Contains(other.GetSlots(), name) }
		if !slices.ContainsFunc(all, shares) {
			return name
		}
	}
	return c.GetNodeId()
}

// taskOf returns the task that can run the backup command for a copy, or nil. `expected` reports whether
// such a task should exist.
func (f *finder) taskOf(u use, c *warrenv1.VolumeCopy, onlyCopy bool) (task *warrenv1.Task, expected bool) {
	number, _ := specs.UsesVolume(u.Mount, u.spec.GetName(), c.GetVolumeName())
	expected = onlyCopy && max(number, 1) <= specs.Replicas(u.spec)
	for t := range f.TasksByService(u.service.GetMeta().GetId()) {
		volumes := slot.Volumes(f.Snapshot, t, f.Revision(t.GetServiceId(), t.GetRevision()).GetTask())
		if !lifecycle.Wanted(t) || t.GetNodeId() != c.GetNodeId() || volumes[u.GetSource()].GetMeta().GetId() != c.GetVolumeId() {
			continue
		}
		expected = true
		if runs(t) && t.GetStatus().GetHealth().GetState() != warrenv1.HealthState_HEALTH_STATE_STARTING {
			return t, true
		}
	}
	return nil, expected
}

func runs(t *warrenv1.Task) bool { return lifecycle.Wanted(t) && slot.Running(t) }
