package restoreops

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const byCommand = warrenv1.BackupMethod_BACKUP_METHOD_COMMAND

// target is a copy of a volume, or a path of a node, that receives data of the backup.
type target struct {
	*warrenv1.RestoreTarget
	part *warrenv1.BackupPart
	// name is that of the volume, or the path.
	name string
	// present is the existing copy that the restored data replaces, or nil. Its node may be down.
	present *warrenv1.VolumeCopy
	// replaces is set if the node already has data in this volume or path.
	replaces bool
}

func (to *target) volume() *warrenv1.Volume { return to.GetData().GetVolume() }

func (to *target) String() string { return describe(to.GetData()) }

func describe(data *warrenv1.NodeData) string {
	return cmp.Or(data.GetNodePath(), "volume "+data.GetVolume().GetSpec().GetName())
}

// isIn reports whether a part has the present data of the target.
func (to *target) isIn(s state.Snapshot, p *warrenv1.BackupPart) bool {
	return p.GetNode() == s.Hostname(to.GetNodeId()) && slices.Contains(stackdata.Names(p), to.name)
}

func (r *restore) targetsWhere(is func(*target) bool) []*target {
	return slices.DeleteFunc(slices.Clone(r.targets), func(to *target) bool { return !is(to) })
}

func (r *restore) targetsOf(name string) []*target {
	return r.targetsWhere(func(to *target) bool { return to.name == name })
}

// parts yields the parts that are restored, with their targets. Only a command has more than one.
func (r *restore) parts() iter.Seq2[*warrenv1.BackupPart, []*target] {
	return func(yield func(*warrenv1.BackupPart, []*target) bool) {
		for _, part := range r.backup.Record.GetParts() {
			if targets := r.targetsWhere(func(to *target) bool { return to.part == part }); len(targets) > 0 && !yield(part, targets) {
				return
			}
		}
	}
}

func within(inner, folder string) bool { return strings.HasPrefix(path.Clean(inner)+"/", folder+"/") }

// mountsOf returns the mounts with which a program uses a volume, or a path of the nodes.
func mountsOf(program *warrenv1.ServiceSpec, name string) (all []*warrenv1.Mount) {
	for _, m := range program.GetTask().GetContainer().GetMounts() {
		_, uses := specs.UsesVolume(m, program.GetName(), name)
		if uses || path.IsAbs(name) && within(sourceOf(m), name) {
			all = append(all, m)
		}
	}
	return all
}

func sourceOf(m *warrenv1.Mount) string {
	return path.Clean(cmp.Or(specs.NodeFolder(m.GetVolume().GetOptions()), m.GetSource()))
}

func (r *restore) usersOf(name string) []*warrenv1.ServiceSpec {
	return slices.DeleteFunc(slices.Clone(r.programs), func(p *warrenv1.ServiceSpec) bool { return len(mountsOf(p, name)) == 0 })
}

// wrote reports whether a program in the backup could write to a volume or to a whole path.
func (r *restore) wrote(name string) bool {
	return slices.ContainsFunc(specs.StackTemplates(r.saved.GetSpec()), func(p *warrenv1.ServiceSpec) bool {
		return slices.ContainsFunc(mountsOf(p, name), func(m *warrenv1.Mount) bool {
			return !m.GetReadOnly() && (!path.IsAbs(name) || sourceOf(m) == name)
		})
	})
}

// findTargets decides which data is restored, and where.
func (r *restore) findTargets(ctx context.Context, s state.Snapshot) error {
	for _, part := range r.backup.Record.GetParts() {
		names := stackdata.Names(part)
		if part.GetSnapshot() == "" || !r.wholeStack() && named(part.GetVolumes(), r.req.GetVolume()) == nil {
			continue
		}
		if len(names) > 1 && part.GetMethod() != byCommand || part.GetNodePath() != "" && part.GetMethod() == byCommand {
			return r.invalid("the method for " + names[0] + " does not fit its data")
		}
		for _, name := range names {
			if err := r.addTarget(ctx, s, part, name); err != nil {
				return err
			}
		}
	}
	r.skipOuterPaths(s)
	if len(r.targets) == 0 && !r.deploys() {
		return refusal.NotFound("backup %s has no data of %s: `warrenctl stack backup ls %s` lists the others",
			r.backup.Record.GetId(), cmp.Or(r.req.GetVolume(), "the stack"), r.stack)
	}
	return r.place(s)
}

// skipOuterPaths leaves out paths that contain the folder of a volume. Nodes refuse to replace them,
// because that would delete the volume's data.
func (r *restore) skipOuterPaths(s state.Snapshot) {
	volumes := slices.Collect(s.Volumes())
	for _, to := range r.targets {
		volumes = append(volumes, to.volume())
	}
	r.targets = slices.DeleteFunc(r.targets, func(to *target) bool {
		outer := to.volume() == nil && slices.ContainsFunc(volumes, func(v *warrenv1.Volume) bool {
			return requests.InStack(v.GetSpec(), r.stack) && within(v.GetSpec().GetFolder().GetNodePath(), to.name)
		})
		if outer {
			r.warn("%s is not restored, except for the volumes in it: restic can read its other files from repository %s", to, to.part.GetRepository())
		}
		return outer
	})
}

func (r *restore) addTarget(ctx context.Context, s state.Snapshot, part *warrenv1.BackupPart, name string) error {
	to := &target{part: part, name: name, RestoreTarget: &warrenv1.RestoreTarget{Data: &warrenv1.NodeData{NodePath: part.GetNodePath()}}}
	if part.GetNodePath() == "" {
		spec, volume := named(part.GetVolumes(), name), s.VolumeByName(name)
		if len(specs.CheckVolume(spec)) > 0 || !specs.IsLocalVolume(spec.GetOptions()) {
			return r.invalid(fmt.Sprintf("the settings of volume %q are invalid", name))
		}
		if others := r.targetsOf(name); len(others) > 0 {
			volume = others[0].volume()
		} else if volume == nil {
			volume, to.Created = &warrenv1.Volume{Meta: &warrenv1.Meta{Id: id.New()}, Spec: proto.CloneOf(spec)}, true
		}
		if volume.GetSpec().GetFolder().GetFile() != spec.GetFolder().GetFile() {
			return r.invalid("volume " + name + " has changed between a file and a folder")
		}
		to.Data.Volume = volume
	}
	if !requests.InStack(to.volume().GetSpec(), r.stack) && !r.wrote(name) {
		if !r.wholeStack() {
			return r.invalid(name + " does not belong to the stack")
		}
		r.warn("%s is not restored, because it does not belong to the stack", to)
		return nil
	}
	if why := r.whyForeign(ctx, s, to.volume()); why != "" {
		if !r.wholeStack() {
			return refusal.Errorf(refusal.Forbidden, "%s cannot be restored, because %s", to, why)
		}
		r.warn("%s is not restored, because %s", to, why)
		return nil
	}
	if at := cmp.Or(part.GetNodePath(), to.volume().GetSpec().GetFolder().GetNodePath()); at != "" {
		if !path.IsAbs(at) || path.Clean(at) != at || specs.IsSystemPath(at) {
			return r.invalid(fmt.Sprintf("%q is no folder for data", at))
		}
		if !requests.MayGiveHostAccess(ctx, s) {
			return refusal.Errorf(refusal.Forbidden, "the restore writes to %s on a node, which needs access to the nodes: "+
				"ask someone who may mount this path, or restore single volumes with `volume restore NAME --at TIME`", at)
		}
	}
	r.targets = append(r.targets, to)
	return nil
}

// whyForeign returns why the restore must not write to an external volume, or "".
func (r *restore) whyForeign(ctx context.Context, s state.Snapshot, volume *warrenv1.Volume) string {
	switch name := volume.GetSpec().GetName(); {
	case volume == nil || requests.InStack(volume.GetSpec(), r.stack):
	case pki.IsStackUser(caller.From(ctx).Role):
		return "it is external: ask an operator of the whole cluster"
	case !requests.InStack(volume.GetSpec(), ""):
		return "it belongs to another stack"
	case r.wholeStack():
		for service := range requests.VolumeUsers(s, name) {
			if !requests.InStack(service.GetSpec(), r.stack) && !requests.HoldsNothing(s, service) {
				return fmt.Sprintf("service %s uses it, too: `warrenctl volume restore %s --stack %s --backup %s` restores it",
					service.GetSpec().GetName(), name, r.stack, r.backup.Record.GetId())
			}
		}
	}
	return ""
}
