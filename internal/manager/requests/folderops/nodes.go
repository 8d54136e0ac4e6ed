package folderops

import (
	"cmp"
	"maps"
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// presence is what a node has at a path.
type presence int

const (
	unknown   presence = iota // the node has not answered
	absent                    // the path does not exist
	unmounted                 // the path is on a disk that is not mounted
	vacant                    // an empty folder
	occupied                  // a file, or a folder with files
)

func (c *Choice) presence(n *warrenv1.Node, at string) presence {
	return c.presences[n.GetMeta().GetId()][at]
}

// presencesOf returns what the nodes have answered, by the id of the node and then by path.
func presencesOf(nodes []*warrenv1.Node, answers Answers) map[string]map[string]presence {
	all := map[string]map[string]presence{}
	for _, n := range nodes {
		answer := answers.Paths[n.GetMeta().GetId()]
		if answer == nil {
			continue
		}
		has, usual := make(map[string]presence, len(answers.Asked)), vacant
		if !hasFolders(n) { // older agents do not report which folders have files
			usual = occupied
		}
		for _, at := range answers.Asked {
			has[at] = usual
		}
		set := func(paths []string, p presence) {
			for _, at := range paths {
				if has[at] != unknown {
					has[at] = p
				}
			}
		}
		set(answer.GetOccupied(), occupied)
		set(answer.GetPaths(), absent)
		set(slices.Collect(maps.Keys(answer.GetUnmounted())), unmounted)
		all[n.GetMeta().GetId()] = has
	}
	return all
}

func hasFolders(n *warrenv1.Node) bool {
	return slices.Contains(n.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_FOLDERS)
}

func hostname(n *warrenv1.Node) string {
	return cmp.Or(n.GetFacts().GetHostname(), n.GetMeta().GetId())
}

// admitted returns the nodes that may run a service which mounts the folder, now or later.
func (c *Choice) admitted(f *folder) []*warrenv1.Node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *warrenv1.Node) bool {
		return !slices.ContainsFunc(f.mounts, func(m *mount) bool { return m.rules.Admits(n) })
	})
}

// with returns those of the nodes that have one of the given presences at a path.
func (c *Choice) with(nodes []*warrenv1.Node, at string, wanted ...presence) []*warrenv1.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *warrenv1.Node) bool { return !slices.Contains(wanted, c.presence(n, at)) })
}

// findOnNodes decides about a folder if a node has it, or could have it. It returns false if it is
// certain that no node which may run the services has the folder.
func (c *Choice) findOnNodes(f *folder) bool {
	nodes := c.admitted(f)
	for _, wanted := range []presence{occupied, vacant} {
		for _, at := range f.candidates {
			if found := c.with(nodes, at, wanted); slices.ContainsFunc(found, placement.Open) {
				f.bind(at)
				c.recordNodes(f)
				if isRelative(f.GetPath()) && f.source.GetExists() && len(f.GetLackingNodes()) > 0 && f.source.GetChoice() == undecided {
					c.warn(f, "%s is not sent, because node %s has it, so tasks cannot run on the nodes without it: "+
						"to send it, deploy with --folder %[1]s=send", f.GetPath(), hostname(found[0]))
				}
				return true
			}
		}
		if c.refuseUnclear(f, nodes, wanted) {
			return true
		}
	}
	return false
}

// refuseUnclear refuses the choice if a node that accepts no tasks has the folder, or if nobody knows
// what a node has. It reports whether there is such a node.
func (c *Choice) refuseUnclear(f *folder, nodes []*warrenv1.Node, has presence) bool {
	for _, at := range f.candidates {
		if found := c.with(nodes, at, has, unknown, unmounted); len(found) > 0 {
			if c.AllowWaiting {
				c.wait(f, at)
				return true
			}
			fact, remedy := c.whyUnclear(found[0], at)
			if isRelative(f.GetPath()) && f.source.GetChoice() != onNode {
				remedy += "; or deploy with --folder " + f.GetPath() + "=send to use the files beside the Compose file"
			}
			c.refuse(f, "unclear", "%s: %s; with --allow-waiting, the tasks wait for a node that has %s", fact, remedy, at)
			return true
		}
	}
	return false
}

func (c *Choice) whyUnclear(n *warrenv1.Node, at string) (fact, remedy string) {
	host := hostname(n)
	switch p := c.presence(n, at); {
	case p == unmounted:
		point := c.answers.Paths[n.GetMeta().GetId()].GetUnmounted()[at]
		return at + " may be on node " + host + ", where " + point + " is not mounted", "mount it there"
	case p != unknown:
		return at + " exists only on node " + host + ", which is drained or paused",
			"run `warrenctl node update " + host + " --availability active`, or copy the files to another node"
	case n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_READY:
		return at + " may be on node " + host + ", which is not connected",
			"deploy again when it is back, or remove it with `warrenctl node rm " + host + "`"
	case !slices.Contains(n.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES):
		return at + " may be on node " + host + ", whose agent is too old to look for it", "upgrade the agent"
	}
	return at + " may be on node " + host + ", which has not answered in time", "deploy again"
}

// recordNodes records which nodes have a folder, if some do not. For a single task, an empty folder
// does not count while another node has files. Several tasks may each have a folder of their own.
func (c *Choice) recordNodes(f *folder) {
	f.Nodes, f.LackingNodes = nil, nil
	at, has, lacks := f.GetNodePath(), []presence{occupied, vacant}, []presence{absent, unmounted}
	several := func(m *mount) bool { return specs.IsGlobal(m.spec) || specs.Replicas(m.spec) > 1 }
	if !slices.ContainsFunc(f.mounts, several) && len(c.with(c.admitted(f), at, occupied)) > 0 {
		has, lacks = has[:1], append(lacks, vacant)
	}
	if lacking := c.with(c.nodes, at, lacks...); len(lacking) > 0 && !specs.IsSystemPath(at) {
		f.Nodes, f.LackingNodes = hostnames(c.with(c.nodes, at, has...)), hostnames(lacking)
	}
}

func hostnames(nodes []*warrenv1.Node) (names []string) {
	for _, n := range nodes {
		names = append(names, hostname(n))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// refreshNodes adds the nodes to which users have copied a folder since the last deploy.
func (c *Choice) refreshNodes(f *folder) {
	if len(f.GetLackingNodes()) == 0 {
		return
	}
	for _, n := range c.with(c.nodes, f.GetNodePath(), occupied) {
		if host := hostname(n); !slices.Contains(f.GetNodes(), host) && !c.createdInside(n, f.GetNodePath()) {
			f.Nodes = slices.Sorted(slices.Values(append(f.Nodes, host)))
			f.LackingNodes = slices.DeleteFunc(f.LackingNodes, func(other string) bool { return other == host })
		}
	}
	if !slices.ContainsFunc(c.nodes, f.isOn) && !c.AllowWaiting {
		c.refuse(f, "lost", "%s was on node %s, which is no longer in the cluster: copy its files to the same path on another node, "+
			"or deploy with --folder %s=%s", f.GetNodePath(), f.GetNodes()[0], f.GetPath(), f.otherwise())
	}
}

func (f *folder) isOn(n *warrenv1.Node) bool { return slices.Contains(f.GetNodes(), hostname(n)) }

// createdInside reports whether a node has a path only because a deploy has created a folder in it.
func (c *Choice) createdInside(n *warrenv1.Node, at string) bool {
	return slices.ContainsFunc(c.createdAt.inside(at), func(v *warrenv1.Volume) bool {
		return c.s.VolumeCopy(v.GetMeta().GetId(), n.GetMeta().GetId()) != nil
	})
}

// maxExcluded limits the constraints for one folder. A service has at most 64 constraints.
const maxExcluded = 16

// constraints returns the constraints that keep a service on the nodes that have a folder.
func (c *Choice) constraints(f *folder, p program) []string {
	if len(f.GetLackingNodes()) == 0 || specs.IsGlobal(p.spec) {
		return nil
	}
	allowed := slices.DeleteFunc(slices.Clone(c.nodes), func(n *warrenv1.Node) bool { return !p.rules.Admits(n) })
	if slices.ContainsFunc(c.nodes, f.isOn) && !slices.ContainsFunc(allowed, f.isOn) {
		return nil // the placement allows only other nodes, which need a folder of their own
	}
	return Constraints(f.Folder)
}

// Constraints returns the constraints that allow only the nodes that have a folder.
func Constraints(f *warrenv1.Folder) (all []string) {
	if len(f.GetNodes()) == 1 && len(f.GetLackingNodes()) > 0 {
		return []string{"node.hostname == " + f.GetNodes()[0]}
	}
	for _, host := range f.GetLackingNodes()[:min(maxExcluded, len(f.GetLackingNodes()))] {
		all = append(all, "node.hostname != "+host)
	}
	return all
}
