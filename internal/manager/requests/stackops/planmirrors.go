package stackops

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// newMirror is a mirrored volume that the deploy creates.
type newMirror struct {
	path   string // of the volume in the request, such as spec.volumes[2]
	volume *warrenv1.Volume
}

// plannedSize returns the size that an existing volume has after the deploy. A deploy only lets a
// mirrored volume of its stack grow. It never converts a volume, because that stops its tasks and
// copies its data, and it never shrinks a volume or removes its second copy.
func (p *stackPlan) plannedSize(path string, existing *warrenv1.Volume, wanted *warrenv1.VolumeSpec) int64 {
	has, name := existing.GetSpec(), wanted.GetName()
	size := func(spec *warrenv1.VolumeSpec) string { return specs.MirrorSizeFlag(spec.GetSizeBytes()) }
	warn := func(format string, args ...any) { p.warnings = append(p.warnings, fmt.Sprintf(format, args...)) }
	own, rollback := requests.InStack(has, p.deployment.stack), p.rollbackOf != 0 || p.saved != nil
	// The size at the top of the files is a minimum, and converts nothing.
	forAll := wanted.GetMirrored() && wanted.GetSizeBytes() == specs.MirrorSize(p.spec.GetMirroredBytes())
	switch {
	case forAll && !has.GetMirrored():
		warn("volume %s already exists, and is not mirrored: `warrenctl stack mirror %s` converts it", name, p.deployment.stack)
	case forAll && wanted.GetSizeBytes() < has.GetSizeBytes():
	case wanted.GetMirrored() && !has.GetMirrored() && rollback:
		warn("volume %s is not mirrored any more: `warrenctl volume mirror %[1]s --size %s` converts it", name, size(wanted))
	case wanted.GetMirrored() && !has.GetMirrored():
		p.refuse("volume.mirrored", path+".mirrored", "volume %s already exists and is not mirrored: "+
			"convert it with `warrenctl volume mirror %[1]s --size %s`, which stops its tasks for a moment, and deploy again", name, size(wanted))
	case !has.GetMirrored() || rollback:
	case !wanted.GetMirrored():
		if own {
			warn("volume %s stays mirrored: to keep this in the files, add `x-warren: {mirrored: true, size: %s}`", name, size(has))
		}
	case wanted.GetSizeBytes() < has.GetSizeBytes():
		warn("volume %s keeps its size of %s, because a mirrored volume cannot shrink to %s", name, size(has), size(wanted))
	case wanted.GetSizeBytes() == has.GetSizeBytes():
	case !own:
		warn("volume %s keeps its size of %s, because it %s: `warrenctl volume mirror %[1]s --size %[4]s` enlarges it",
			name, size(has), ownedBy(has), size(wanted))
	default:
		err := mirroring.CheckGrowth(p.before, p.before.Mirror(existing.GetMeta().GetId()), wanted.GetSizeBytes())
		_ = p.refuseError(path+".size_bytes", err) // CheckGrowth returns only mistakes of the user
		warn("volume %s grows from %s to %s; a rollback does not shrink it", name, size(has), size(wanted))
		return wanted.GetSizeBytes()
	}
	return has.GetSizeBytes()
}

// planMirroredFolders applies the size at the top of the files to the folders of the stack.
func (p *stackPlan) planMirroredFolders(created []*warrenv1.Volume) {
	const path = "spec.mirrored_bytes"
	for _, volume := range created {
		if volume.GetSpec().GetMirrored() {
			p.newMirrors = append(p.newMirrors, newMirror{path, volume})
		}
	}
	if p.spec.GetMirroredBytes() == 0 {
		return
	}
	if problem := specs.CheckMirrorSize(p.spec.GetMirroredBytes()); problem != "" {
		p.refuse("volume.size", path, "%s", problem)
		return
	}
	seen := map[string]bool{}
	for _, template := range stackTemplates(p.spec) {
		for m := range specs.WrittenMounts(template) {
			at, existing := m.GetVolume().GetFolder().GetNodePath(), p.before.VolumeByName(m.GetSource())
			if m.GetType() == warrenv1.MountType_MOUNT_TYPE_BIND && !specs.IsSystemPath(m.GetSource()) {
				at = m.GetSource()
			}
			switch {
			case seen[m.GetSource()]:
			case at != "":
				p.warnings = append(p.warnings, mirroring.NodePathError(at).Error())
			case specs.IsFolderVolume(m) && existing != nil:
				wanted := &warrenv1.VolumeSpec{Name: m.GetSource(), Mirrored: true, SizeBytes: specs.MirrorSize(p.spec.GetMirroredBytes())}
				if size := p.plannedSize(path, existing, wanted); size != existing.GetSpec().GetSizeBytes() {
					state.Update(p.transaction, existing, func(v *warrenv1.Volume) { v.Spec.SizeBytes = size })
					p.add(warrenv1.StackObjectKind_STACK_OBJECT_KIND_VOLUME, m.GetSource(), warrenv1.StackAction_STACK_ACTION_UPDATE)
				}
			}
			seen[m.GetSource()] = true
		}
	}
}

// planMirrors chooses the nodes for the new mirrored volumes. It runs after the services are planned,
// because the choice depends on their placement, and on the other volumes that they mount.
func (p *stackPlan) planMirrors() error {
	for i, n := range p.newMirrors {
		m, err := mirroring.Plan(p.next, n.volume, nil)
		if err != nil {
			return p.refuseError(n.path, mirroring.AfterOthers(err, i)) // the other volumes would mostly repeat it
		}
		for _, warning := range mirroring.Warnings(p.next, m) {
			if !slices.Contains(p.warnings, warning) {
				p.warnings = append(p.warnings, warning)
			}
		}
		p.transaction.Create(m)
		t := state.New(time.Now())
		t.Create(proto.CloneOf(m))
		if p.next, _, err = p.next.DryRun(t); err != nil {
			return fmt.Errorf("plan the copies of volume %s: %w", m.GetVolumeName(), err)
		}
	}
	return nil
}
