package stackcopy

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var serviceInName = regexp.MustCompile(`\{\{\s*\.Service\.Name\s*\}\}`)

// nodePathOf returns the path of the nodes for which a volume stands, or "".
func nodePathOf(v interface {
	GetOptions() map[string]string
	GetFolder() *warrenv1.VolumeFolder
},
) string {
	return cmp.Or(v.GetFolder().GetNodePath(), specs.NodeFolder(v.GetOptions()))
}

// isShared reports whether all volumes with these options have the same files, whatever their names.
func isShared(options map[string]string) bool {
	return !specs.IsLocalVolume(options) && options["type"] != "tmpfs"
}

// mount renames the volume or the files of a mount. A volume for a path of the nodes becomes a bind mount.
func (d *deploy) mount(spec *warrenv1.ServiceSpec, m *warrenv1.Mount) {
	if m.GetType() == warrenv1.MountType_MOUNT_TYPE_FILES {
		m.Source = d.secret(specs.FilesKind, m.GetSource())
	}
	if m.GetType() != warrenv1.MountType_MOUNT_TYPE_VOLUME {
		return
	}
	v := cmp.Or(m.GetVolume(), &warrenv1.VolumeMount{})
	if at := cmp.Or(nodePathOf(v), nodePathOf(d.s.VolumeByName(m.GetSource()).GetSpec())); at != "" {
		m.Type, m.Source, m.Volume, m.Path = warrenv1.MountType_MOUNT_TYPE_BIND, path.Join(at, v.GetSubpath()), nil, ""
		return
	}
	if isShared(v.GetOptions()) {
		d.noteIf(true, "an empty volume instead of %s (%s)", v.GetOptions()["device"], v.GetOptions()["type"])
		v.Options, v.Subpath = nil, ""
	}
	if m.GetSource() == "" {
		return
	}
	if at := serviceInName.FindStringIndex(m.GetSource()); at == nil || at[0] > 0 {
		m.Source = d.ownNoted("volume", serviceInName.ReplaceAllLiteralString(m.GetSource(), d.inOriginal(spec.GetName())))
	}
	m.Volume, v.Labels, v.Files = v, d.labelled(v.GetLabels()), d.secret(specs.FilesKind, v.GetFiles())
}

// declareVolumes makes all volumes of the deploy plain volumes of the copy.
func (d *deploy) declareVolumes() {
	var volumes []*warrenv1.VolumeSpec
	all, seen := d.spec.GetVolumes(), map[string]bool{}
	for _, name := range d.spec.GetExternalVolumes() {
		all = append(all, &warrenv1.VolumeSpec{Name: name})
	}
	for _, v := range all {
		if own := d.volume(v); nodePathOf(v) == "" && !seen[own.GetName()] {
			d.about(own.GetName())
			d.noteIf(v.GetMirrored(), "a plain volume instead of a mirrored one")
			volumes, seen[own.GetName()] = append(volumes, own), true
		}
	}
	d.spec.Volumes, d.spec.ExternalVolumes = volumes, nil
}

func (c *Copy) volume(v *warrenv1.VolumeSpec) *warrenv1.VolumeSpec {
	own := &warrenv1.VolumeSpec{Name: c.own(v.GetName()), Driver: v.GetDriver(), Labels: c.labelled(v.GetLabels()), Folder: v.GetFolder()}
	if !isShared(v.GetOptions()) {
		own.Options = v.GetOptions()
	}
	return own
}

// volumeFor returns the volume that replaces a path of the nodes.
func (c *Copy) volumeFor(root string) *warrenv1.VolumeSpec {
	kind := "node"
	if c.GetNodePaths()[root] { // a volume cannot change between a folder and a file
		kind = "file"
	}
	return &warrenv1.VolumeSpec{
		Name:   c.Name + "_" + specs.FilesName(kind, root),
		Labels: c.labelled(nil), Folder: &warrenv1.VolumeFolder{Path: root, File: c.GetNodePaths()[root]},
	}
}

// within reports whether a path is `root` or is inside it, and returns the rest of the path.
func within(root, inner string) (rest string, found bool) {
	rest, found = strings.CutPrefix(path.Clean(inner)+"/", root+"/")
	return strings.TrimSuffix(rest, "/"), found
}

// isSystem reports whether a path of the nodes can contain sockets, devices, or the volumes of other stacks.
func isSystem(source string) bool {
	return specs.IsSystemPath(source) || slices.ContainsFunc(specs.OwnFolders, func(own string) bool { return slot.Overlap(own, source) })
}

// IsolateFolders gives the copy volumes in place of the paths of nodes that the stack writes to. Paths that
// it only reads stay, because they usually contain settings, which are in no backup.
func (c *Copy) IsolateFolders(spec *warrenv1.StackSpec) {
	var written []string
	for program := range c.programs(spec) {
		for m := range specs.WrittenMounts(program.GetTask()) {
			if specs.IsFolderOfNode(m) && !isSystem(m.GetSource()) {
				written = append(written, path.Clean(m.GetSource()))
			}
		}
	}
	// bind uses the first root that contains a mount's source. So list the paths with restored data
	// first, and sort parent folders before the paths inside them.
	slices.Sort(written)
	roots := append(slices.Sorted(maps.Keys(c.GetNodePaths())), slices.Compact(written)...)
	for program := range c.programs(spec) {
		container := program.GetTask().GetContainer()
		var mounts []*warrenv1.Mount
		for _, m := range container.GetMounts() {
			if m.GetType() == warrenv1.MountType_MOUNT_TYPE_BIND {
				mounts = append(mounts, c.bind(m, container.GetMounts(), roots)...)
			} else {
				mounts = append(mounts, m)
			}
		}
		container.Mounts = mounts
		if b := program.GetBackup(); b != nil {
			gone := func(target string) bool { return !hasTarget(mounts, target) }
			b.SkippedMounts, b.FileMounts = slices.DeleteFunc(b.GetSkippedMounts(), gone), slices.DeleteFunc(b.GetFileMounts(), gone)
		}
	}
}

func hasTarget(mounts []*warrenv1.Mount, target string) bool {
	return slices.ContainsFunc(mounts, func(m *warrenv1.Mount) bool { return path.Clean(m.GetTarget()) == path.Clean(target) })
}

// bind returns the mounts that replace a bind mount. `all` are the mounts of its container.
func (c *Copy) bind(m *warrenv1.Mount, all []*warrenv1.Mount, roots []string) []*warrenv1.Mount {
	source := path.Clean(m.GetSource())
	inVolume := func(root, subpath, target string) *warrenv1.Mount {
		v := c.volumeFor(root)
		c.noteIf(true, "volume %s instead of the node's %s", v.GetName(), root)
		return &warrenv1.Mount{
			Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: v.GetName(), Target: target, ReadOnly: m.GetReadOnly(), Step: m.GetStep(),
			Volume: &warrenv1.VolumeMount{NoCopy: true, Subpath: subpath, Labels: v.GetLabels(), Folder: v.GetFolder()},
		}
	}
	if isSystem(source) {
		if !slices.Contains([]string{"/etc/localtime", "/etc/timezone", "/etc/passwd", "/etc/group"}, source) {
			c.noteIf(true, "no mount of the node's %s", source)
			return nil
		}
		c.noteIf(!m.GetReadOnly(), "a read-only mount of the node's %s", source)
		m.ReadOnly = true
	}
	mounts := []*warrenv1.Mount{m}
	for _, root := range roots {
		if rest, found := within(root, source); found {
			mounts[0] = inVolume(root, rest, m.GetTarget())
			break
		}
		// If the bind mount contains this root, mount the root's volume inside the bind mount.
		// Otherwise the task would see the original's data there.
		rest, found := within(source, root)
		target := path.Join(m.GetTarget(), rest)
		covered := slices.ContainsFunc(mounts[1:], func(outer *warrenv1.Mount) bool { return slot.Overlap(outer.GetTarget(), target) })
		if found && !covered && !hasTarget(all, target) {
			mounts = append(mounts, inVolume(root, "", target))
		}
	}
	return mounts
}
