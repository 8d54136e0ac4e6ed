package stackdata

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func (f *finder) usePath(source string, u use) {
	if source = path.Clean(source); u.writes() {
		f.paths[source] = append(f.paths[source], u)
	}
	if specs.BackupMethod(u.spec, u.Mount) == byCommand {
		f.warn("%s is saved as files, because the backup command of %s can replace only volumes", source, u.spec.GetName())
	}
}

// addPaths adds the paths of nodes to which the stack writes. A folder comes before the paths in it.
func (f *finder) addPaths() {
	for _, source := range slices.Sorted(maps.Keys(f.paths)) {
		method, nodes, why := f.method(source, f.paths[source]), f.nodesOf(f.paths[source]), ""
		hasOwn := slices.ContainsFunc(specs.OwnFolders, func(own string) bool { return slot.Overlap(own, source) })
		switch {
		case specs.IsSystemPath(source) || hasOwn:
			why, nodes = "it contains files of the node's system or of Warren", nil
		case strings.Contains(source, "{{"):
			why, nodes = "its path is a template; use a volume instead", nil
		case len(nodes) == 0:
			why = "no node has a task that uses it"
		}
		if why != "" && method != skipped {
			f.warn("%s is left out: %s", source, why)
		}
		for _, node := range nodes {
			if outer := slices.IndexFunc(f.parts, func(p Part) bool { return p.contains(node, source) }); outer >= 0 {
				f.parts[outer].Method = safer(f.parts[outer].GetMethod(), method)
				continue
			}
			p := f.newPart(node, source, method)
			p.NodePath, p.Data = source, &warrenv1.NodeData{NodePath: source}
			for _, inner := range f.parts {
				if at := inner.Data.GetVolume().GetSpec().GetFolder().GetNodePath(); p.contains(inner.NodeID, at) {
					f.warn("%s is saved, but `stack restore` cannot replace it, because it contains %s", source, inner)
				}
			}
			if len(nodes) > 1 {
				p.Key = append(p.Key, node)
			}
			f.parts = append(f.parts, p)
		}
	}
}

// contains reports whether the part saves a path of a node.
func (p Part) contains(node, source string) bool {
	at := cmp.Or(p.GetNodePath(), p.Data.GetVolume().GetSpec().GetFolder().GetNodePath())
	return at != "" && p.NodeID == node && p.GetMethod() != skipped && strings.HasPrefix(source+"/", path.Clean(at)+"/")
}

// nodesOf returns the nodes on which the tasks of these mounts run. For jobs, and for services without
// such tasks, it returns the nodes of their past tasks.
func (f *finder) nodesOf(uses []use) (nodes []string) {
	for _, u := range uses {
		if u.service == nil {
			continue
		}
		var present, past []string
		for t := range f.TasksByService(u.service.GetMeta().GetId()) {
			switch {
			case f.Node(t.GetNodeId()) == nil:
			case lifecycle.Wanted(t) && !specs.IsJob(u.spec):
				present = append(present, t.GetNodeId())
			default:
				past = append(past, t.GetNodeId())
			}
		}
		if len(present) == 0 {
			present = past
		}
		nodes = append(nodes, present...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
