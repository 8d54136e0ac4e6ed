package folderops

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// inherit finds the folders that the stack already mounts from the nodes without a record. Earlier
// versions and Docker's API send only absolute sources, which depend on the folder of that deploy.
func (c *Choice) inherit() {
	claimed := map[string]bool{} // the sources that stand for a known folder
	for _, f := range c.known {
		claimed[f.GetNodePath()] = claimed[f.GetNodePath()] || !f.GetInherited()
	}
	var open []*folder
	for _, f := range c.used {
		if f.source.GetChoice() != undecided || c.stillWaits(f) || c.neverFound(f) {
			continue
		}
		for _, m := range f.mounts {
			had := m.had(m.Mount)
			if at := bindSource(had); f.mayBe(at) && (!claimed[at] || at == f.GetNodePath() || at == f.source.GetSource()) {
				m.kept = had.GetSource()
			}
			if had.GetPath() == f.GetPath() {
				c.follow(f, had)
			}
		}
		open = append(open, f)
	}
	for _, f := range open {
		i := slices.IndexFunc(f.mounts, func(m *mount) bool { return m.kept != "" })
		// A service that has a volume for the folder must keep the volume, too.
		changes := func(m *mount) bool { return m.kept == "" && m.before != nil }
		if i >= 0 && (f.GetKind() == undecided || f.GetKind() != onNode && !slices.ContainsFunc(f.mounts, changes)) {
			f.bind(path.Clean(f.mounts[i].kept))
		}
		for _, m := range f.mounts {
			claimed[path.Clean(m.kept)] = true
		}
	}
	c.inheritMoved(open, claimed)
}

// follow corrects the record of a folder if a rollback has undone a choice of the user. `had` is the
// mount that a service has for the folder.
func (c *Choice) follow(f *folder, had *warrenv1.Mount) {
	v := c.s.VolumeByName(had.GetSource())
	switch {
	case (f.GetKind() == inVolume || f.GetKind() == travels) && specs.IsFolderVolume(had) && c.owns(v.GetSpec()):
		if !slices.ContainsFunc(f.mounts, func(m *mount) bool { return m.hadVolume(f.GetVolume()) }) {
			c.attach(f, v)
		}
	case f.GetKind() != onNode:
	case had.GetType() == warrenv1.MountType_MOUNT_TYPE_FILES:
		f.Kind, f.NodePath, f.Nodes, f.LackingNodes = travels, "", nil, nil
	case specs.IsFolderVolume(had) && v.GetSpec().GetFolder() != nil:
		f.bind(path.Join(v.GetSpec().GetFolder().GetNodePath(), had.GetVolume().GetSubpath()))
		c.attach(f, v)
	}
}

// inheritMoved finds the folders whose mounts have changed their service or their target, or whose
// services were removed.
func (c *Choice) inheritMoved(open []*folder, claimed map[string]bool) {
	earlier := bindsOf(c.s, c.Stack)
	for _, f := range sorted(c.knownAt.values) {
		if f.GetInherited() {
			earlier = append(earlier, bind{source: f.GetNodePath()})
		}
	}
	for _, f := range c.used {
		claimed[f.source.GetSource()] = true
	}
	deployed := map[string]bool{}
	for _, p := range programs(c.s, c.Stack, c.Spec) {
		deployed[p.name] = true
	}
	byEnding := bindsByEnding(earlier, open)
	for _, f := range slices.Backward(open) { // ./conf/data before ./data
		if f.GetKind() != undecided {
			continue
		}
		binds := byEnding[f.source.GetSource()]
		i := slices.IndexFunc(binds, func(b bind) bool { return b.source == f.source.GetSource() })
		exact := i >= 0
		if !exact {
			binds = byEnding[ending(f.GetPath())]
			i = slices.IndexFunc(binds, func(b bind) bool { return !claimed[b.source] && f.mayBe(b.source) })
		}
		if i < 0 {
			continue
		}
		b := binds[i]
		if !exact && b.program != "" && !c.Prune && !deployed[b.program] {
			c.refuse(f, "unclear", "%s may be the folder %s, which %s mounts from the nodes: if so, deploy with --folder %[1]s=%[2]s, "+
				"otherwise with --folder %[1]s=%[4]s", f.GetPath(), b.source, b.program, f.otherwise())
			continue
		}
		claimed[b.source] = true
		f.bind(b.source)
	}
}

// bindsByEnding returns the binds whose sources end with the source or the ending of one of the folders.
func bindsByEnding(binds []bind, folders []*folder) map[string][]bind {
	all := map[string][]bind{}
	for _, f := range folders {
		all[f.source.GetSource()], all[ending(f.GetPath())] = nil, nil
	}
	for _, b := range binds {
		for start := range len(b.source) {
			if rest := b.source[start:]; start == 0 || rest[0] == '/' {
				if found, wanted := all[rest]; wanted {
					all[rest] = append(found, b)
				}
			}
		}
	}
	return all
}

// otherwise returns the value of --folder that ignores where earlier deploys have found the folder.
func (f *folder) otherwise() string {
	if isRelative(f.GetPath()) {
		return "send"
	}
	return "node"
}

// bind makes a path on the nodes the place of a folder's files.
func (f *folder) bind(at string) {
	if f.GetKind() != onNode || f.GetNodePath() != at {
		f.Nodes, f.LackingNodes = nil, nil
	}
	f.Kind, f.NodePath, f.Volume, f.File, f.volume, f.subpath = onNode, at, "", false, nil, ""
}

// mayBe reports whether the absolute `source` could mean f in a deploy from any directory.
func (f *folder) mayBe(source string) bool {
	return source == f.source.GetSource() || endsWith(source, f.GetPath())
}

// endsWith reports whether an absolute source is a relative path, such as ./data, on some computer.
func endsWith(source, name string) bool {
	return source != "" && !path.IsAbs(name) && strings.HasSuffix(source, ending(name)) && !specs.IsSystemPath(source)
}

// ending returns the part of a path that does not depend on the computer, such as /data for ../data.
func ending(name string) string {
	return strings.TrimSuffix(path.Join("/", strings.TrimPrefix(name, "~")), "/")
}

// bind is a path on the nodes that a service or a schedule mounts.
type bind struct{ program, source string }

// bindsOf returns the paths on the nodes that a stack mounts now.
func bindsOf(s state.Snapshot, stack string) (all []bind) {
	add := func(name string, spec *warrenv1.ServiceSpec) {
		for _, m := range mountsOf(spec) {
			if source := bindSource(m); source != "" {
				all = append(all, bind{name, source})
			}
		}
	}
	for service := range s.ServicesFrom("") {
		if requests.InStack(service.GetSpec(), stack) && !requests.IsScheduled(service) {
			add(service.GetSpec().GetName(), service.GetSpec())
		}
	}
	for schedule := range s.Schedules() {
		if requests.InStack(schedule.GetSpec(), stack) {
			add(schedule.GetSpec().GetName(), schedule.GetSpec().GetJob())
		}
	}
	return all
}

// Remove adds the changes of folders to the transaction that removes a stack. It deletes the
// records of folders that have neither a volume nor a path on the nodes. It adds records for
// mounted paths of the nodes that have no record yet, because the services that mount them will be
// gone.
func Remove(s state.Snapshot, t *state.Transaction, stack string) {
	if !s.Knows(&warrenv1.Folder{}) {
		return
	}
	if s.Stack(stack).GetCopy() != nil { // it leaves nothing
		for f := range s.Folders(stack) {
			t.Delete(f)
		}
		return
	}
	recorded, found := map[string]bool{}, foundSources(s, stack)
	for f := range s.Folders(stack) {
		recorded[f.GetNodePath()], recorded[f.GetPath()] = true, true
		// Files that travel can have a volume from earlier deploys. Without a record, they would return to it.
		if f.GetNodePath() == "" && s.VolumeByName(cmp.Or(f.GetVolume(), volumeName(stack, f.GetPath()))) == nil {
			t.Delete(f)
		} else if f.GetKind() == undecided && found[f.GetNodePath()] {
			state.Update(t, f, func(after *warrenv1.Folder) { after.Kind = onNode })
		}
	}
	for _, b := range bindsOf(s, stack) {
		if !recorded[b.source] && !specs.IsSystemPath(b.source) {
			recorded[b.source] = true
			t.Create(&warrenv1.Folder{
				Meta: &warrenv1.Meta{Id: state.FolderID(stack, b.source)}, Stack: stack, Path: b.source,
				Kind: onNode, NodePath: b.source, Inherited: true,
			})
		}
	}
}
