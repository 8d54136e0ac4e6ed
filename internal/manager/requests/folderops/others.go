package folderops

import (
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// warnOfOtherStack adds a warning if another stack has a volume for the same folder of the user's computer.
// With Compose, both would see the same files, and a stack could be renamed without a loss of data.
func (c *Choice) warnOfOtherStack(f *folder) {
	if v := c.ofOtherStacks[f.source.GetSource()].GetSpec(); v != nil && !c.StackUser {
		c.warn(f, "%s does not get the data that stack %s has for the same folder: to copy it, run `warrenctl volume backup %s`, "+
			"and restore the backup", f.GetPath(), v.GetLabels()[specs.StackLabel], v.GetName())
	}
}

// foreign returns the folders that other stacks have created inside a path of the nodes, and that its mounts
// must mount too. Other nodes can have an old copy of such a folder, which a move has left there. A service
// keeps these mounts. A new mount gets them if all of them are on one node.
func (c *Choice) foreign(f *folder) []*folder {
	if f.GetKind() != onNode || specs.IsSystemPath(f.GetNodePath()) {
		return nil
	}
	var mounted, all []*folder
	var hosts []string
	for _, v := range c.createdAt.inside(f.GetNodePath()) {
		spec := v.GetSpec()
		rest, _ := within(f.GetNodePath(), spec.GetFolder().GetNodePath())
		if rest == "" || requests.InStack(spec, c.Stack) {
			continue
		}
		inner := &folder{volume: v, Folder: &warrenv1.Folder{
			Path: strings.TrimSuffix(f.GetPath(), "/") + "/" + rest, Kind: created, NodePath: spec.GetFolder().GetNodePath(), Volume: spec.GetName(),
		}}
		if slices.ContainsFunc(f.nested, func(known *folder) bool { return known.volume == v }) {
			continue // the stack mounts it itself
		}
		if slices.ContainsFunc(f.mounts, func(m *mount) bool { return m.hadVolume(spec.GetName()) }) {
			mounted = append(mounted, inner)
		}
		all, hosts = append(all, inner), append(hosts, nodesOf(c.s, v)...)
	}
	slices.Sort(hosts)
	switch hosts = slices.Compact(hosts); {
	case !f.chosen() || c.StackUser || len(hosts) == 0:
		return mounted
	case len(hosts) == 1 && c.allMayRunOn(f, hosts[0]):
		return all
	}
	c.warn(f, "other stacks have folders inside %s, such as %s, on %s: tasks on another node see an old copy, or nothing",
		f.GetNodePath(), all[0].GetNodePath(), strings.Join(hosts, ", "))
	return mounted
}

// hadVolume reports whether the existing service mounts a volume.
func (p program) hadVolume(name string) bool {
	return slices.ContainsFunc(mountsOf(p.before), func(m *warrenv1.Mount) bool { return specs.IsFolderVolume(m) && m.GetSource() == name })
}

// allMayRunOn reports whether a node may run all services that mount a folder.
func (c *Choice) allMayRunOn(f *folder, host string) bool {
	i := slices.IndexFunc(c.nodes, func(n *warrenv1.Node) bool { return hostname(n) == host })
	return i >= 0 && !slices.ContainsFunc(f.mounts, func(m *mount) bool { return !m.rules.Admits(c.nodes[i]) })
}
