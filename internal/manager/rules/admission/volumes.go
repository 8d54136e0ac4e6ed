package admission

import (
	"cmp"
	"fmt"
	"iter"
	"path"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// assignVolumes checks the volumes that a spec names. If a volume already exists, the returned spec
// contains the volume's options and folder. Other parts of Warren read these only from the spec, to
// find out whether the data of a task is on a single node. If the service uses a volume that it did
// not use before, the transaction also writes this volume, so that nobody can delete the volume at
// the same time.
func assignVolumes(s state.Snapshot, t *state.Transaction, before, spec *warrenv1.ServiceSpec) (*warrenv1.ServiceSpec, error) {
	var mounts []int
	for i, m := range spec.GetTask().GetContainer().GetMounts() {
		if m.GetType() == warrenv1.MountType_MOUNT_TYPE_VOLUME {
			mounts = append(mounts, i)
		}
	}
	if len(mounts) == 0 {
		return spec, nil
	}
	used := map[string]bool{}
	for _, m := range before.GetTask().GetContainer().GetMounts() {
		for volume := range existingVolumes(s, before, m) {
			used[volume.GetMeta().GetId()] = true
		}
	}
	spec = proto.CloneOf(spec)
	var broken problems
	for _, i := range mounts {
		m := spec.GetTask().GetContainer().GetMounts()[i]
		existing := slices.Collect(existingVolumes(s, spec, m))
		for _, volume := range existing {
			if id := volume.GetMeta().GetId(); !used[id] {
				used[id] = true
				state.Update(t, volume, func(*warrenv1.Volume) {})
			}
		}
		if len(existing) > 0 && specs.IsGlobal(spec) && isMirrored(s, existing[0]) {
			broken.add("volume.mirrored", fmt.Sprintf("task.container.mounts[%d].source", i), "volume %s is mirrored, so only one node at a time "+
				"can use it, but the mode global runs a task on every node: use the mode replicated, or another volume", existing[0].GetSpec().GetName())
		}
		if len(existing) > 0 && existing[0].GetSpec().GetFolder() != nil {
			m.Volume = cmp.Or(m.GetVolume(), &warrenv1.VolumeMount{})
			m.Volume.Folder = existing[0].GetSpec().GetFolder()
		}
		if f := m.GetVolume().GetFolder(); f.GetFile() && m.GetVolume().GetSubpath() == "" {
			// An agent of an earlier version would otherwise mount a folder in place of the file.
			m.Volume.Subpath = path.Base(f.GetPath())
		}
		if problem := adoptOptions(spec, m, existing); problem != "" {
			broken.add("volume.options", fmt.Sprintf("task.container.mounts[%d].volume.options", i), "%s", problem)
		}
	}
	return spec, broken.err()
}

// isMirrored reports whether a volume is mirrored, or is being converted into a mirrored one.
func isMirrored(s state.Snapshot, volume *warrenv1.Volume) bool {
	m := s.Mirror(volume.GetMeta().GetId())
	return volume.GetSpec().GetMirrored() || m != nil && !m.GetRecord().GetDeleted()
}

// adoptOptions copies the options of the existing volumes to a mount that has no options. If the
// mount has other options than the volumes, adoptOptions returns a text that says so.
func adoptOptions(spec *warrenv1.ServiceSpec, m *warrenv1.Mount, existing []*warrenv1.Volume) (problem string) {
	if len(existing) == 0 {
		return ""
	}
	if first := existing[0].GetSpec().GetOptions(); len(m.GetVolume().GetOptions()) == 0 && len(first) > 0 {
		if m.Volume == nil {
			m.Volume = &warrenv1.VolumeMount{}
		}
		m.Volume.Options = first
	}
	given := m.GetVolume().GetOptions()
	same := func(v *warrenv1.Volume) bool { return specs.SameVolumeOptions(v.GetSpec().GetOptions(), given) }
	for _, v := range existing {
		own := v.GetSpec().GetOptions()
		switch {
		case same(v):
		case !slices.ContainsFunc(existing, same) || specs.IsLocalVolume(own) || specs.IsLocalVolume(given):
			return fmt.Sprintf("volume %s exists with %s, not with %s: remove the options, or use another name",
				v.GetSpec().GetName(), specs.VolumeOptions(own), specs.VolumeOptions(given))
		case len(existing) < int(specs.Replicas(spec)):
			// Each slot needs its own volume, and each existing volume has its own folder on a file
			// server. For a slot without a volume, Warren would create a volume with the options of
			// an existing volume. Then two slots would use the same folder.
			return fmt.Sprintf("the volumes %s have different options, but not all of the %d replicas have a volume: create the others with `warrenctl volume create`",
				m.GetSource(), specs.Replicas(spec))
		}
	}
	return ""
}

// existingVolumes yields the existing volumes that a mount uses in the tasks of a service.
func existingVolumes(s state.Snapshot, spec *warrenv1.ServiceSpec, m *warrenv1.Mount) iter.Seq[*warrenv1.Volume] {
	return func(yield func(*warrenv1.Volume) bool) {
		if !specs.IsNamedVolume(m) {
			return
		}
		first, last := uint32(0), uint32(0) // tasks of global services have slot 0
		if specs.VolumePerSlot(m) && !specs.IsGlobal(spec) {
			first, last = 1, specs.Replicas(spec)
		}
		for slot := first; slot <= last; slot++ {
			name, err := specs.VolumeName(m, spec.GetName(), slot)
			if volume := s.VolumeByName(name); err == nil && volume != nil && !yield(volume) {
				return
			}
		}
	}
}
