package restoreops

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// place chooses the node of each target. Data is restored to the node that currently has the volume
// or path, unless that node is down.
func (r *restore) place(s state.Snapshot) error {
	data, _ := stackdata.Files(s, r.stack)
	if err := r.match(s, data); err != nil {
		return err
	}
	paths := r.targetsWhere(func(to *target) bool { return to.volume() == nil && s.Hostname(to.GetNodeId()) != to.part.GetNode() })
	for _, to := range paths {
		if r.deploys() {
			r.unpinPath(to.name)
		} else if to.GetNodeId() == "" {
			return refusal.NotPossible("no task on a node that is up uses %s, so its services must move: leave out --data-only", to)
		}
	}
	for _, to := range slices.Clone(r.targets) {
		if to.GetNodeId() == "" && slices.Contains(r.targets, to) {
			if err := r.placeGroup(s, r.groupOf(to)); err != nil {
				return err
			}
		}
	}
	for _, to := range paths {
		if r.deploys() {
			r.pinPath(s, to.name)
		}
	}
	for _, to := range r.targets {
		if err := checkNode(s.Node(to.GetNodeId())); err != nil {
			return err
		}
		if !placement.Open(s.Node(to.GetNodeId())) {
			if r.copy != nil {
				return refusal.NotPossible("the copy's data would be on node %s, which accepts no tasks: activate the node, "+
					"or run `warrenctl stack rm %s` and copy to another node", s.Hostname(to.GetNodeId()), r.stack)
			}
			r.warn("node %s receives data, but accepts no tasks until `warrenctl node activate %[1]s`", s.Hostname(to.GetNodeId()))
		}
		if to.GetCreated() {
			r.checkMirror(s, to.volume(), s.Node(to.GetNodeId()))
		}
		if to.volume() != nil && to.present != nil && to.present.GetNodeId() != to.GetNodeId() {
			r.supersede(s, to.present)
		}
	}
	for _, p := range data {
		if len(p.Copies) == 0 || !stackdata.IsLost(s, p.NodeID) || slices.Contains(r.lost, p.Copies[0]) || p.GetVolumes()[0].GetMirrored() {
			continue
		}
		if p.GetMethod() == warrenv1.BackupMethod_BACKUP_METHOD_NONE && r.wholeStack() {
			r.supersede(s, p.Copies[0])
		} else {
			r.warn("%s on node %s is not restored: its tasks still wait for this node", p, p.GetNode())
		}
	}
	return nil
}

func (r *restore) supersede(s state.Snapshot, c *warrenv1.VolumeCopy) {
	r.lost = append(r.lost, c)
	r.warn("node %[1]s is down, and keeps its copy of volume %[2]s, which no task uses again. If the node returns, "+
		"`warrenctl volume backup --node %[1]s %[2]s FILE` saves this copy", s.Hostname(c.GetNodeId()), c.GetVolumeName())
}

// match finds the present counterpart of each target. `data` is what the stack has now.
func (r *restore) match(s state.Snapshot, data []stackdata.Part) (err error) {
	free := map[string][]*warrenv1.VolumeCopy{} // a path on a node counts as a copy here
	for _, p := range data {
		free[p.GetNodePath()] = append(free[p.GetNodePath()], &warrenv1.VolumeCopy{NodeId: p.NodeID, Stored: true})
	}
	for _, to := range r.targets {
		if s.VolumeByName(to.name) != nil {
			if free[to.name], err = volumeops.RestorableCopies(s, to.volume()); err != nil {
				return err
			}
		}
	}
	for _, fits := range []func(*target, *warrenv1.VolumeCopy) bool{
		func(to *target, c *warrenv1.VolumeCopy) bool {
			return slices.ContainsFunc(c.GetSlots(), func(name string) bool { return slices.Contains(to.part.GetSlots(), name) })
		},
		func(to *target, c *warrenv1.VolumeCopy) bool { return s.Hostname(c.GetNodeId()) == to.part.GetNode() },
		func(to *target, _ *warrenv1.VolumeCopy) bool {
			return len(r.targetsOf(to.name)) == 1 && len(free[to.name]) == 1
		},
	} {
		for _, to := range r.targets {
			i := slices.IndexFunc(free[to.name], func(c *warrenv1.VolumeCopy) bool { return fits(to, c) })
			if i < 0 || to.present != nil {
				continue
			}
			to.present = free[to.name][i]
			free[to.name] = slices.Delete(free[to.name], i, i+1)
			if !stackdata.IsLost(s, to.present.GetNodeId()) || to.volume().GetSpec().GetMirrored() {
				to.NodeId, to.replaces = to.present.GetNodeId(), to.present.GetStored()
			}
		}
	}
	return nil
}

// groupOf returns the targets that must be on the same node as `first`. They were on one node in
// the backup, and are connected, directly or through other targets: one service mounts both, their
// services share a namespace, or they belong to the same part.
func (r *restore) groupOf(first *target) []*target {
	group := []*target{first}
	for i := 0; i < len(group); i++ {
		users := r.usersOf(group[i].name)
		group = append(group, r.targetsWhere(func(to *target) bool {
			shared := slices.ContainsFunc(users, func(p *warrenv1.ServiceSpec) bool {
				return len(mountsOf(p, to.name)) > 0 || slices.ContainsFunc(r.usersOf(to.name), func(q *warrenv1.ServiceSpec) bool {
					return slices.Contains(specs.NamespaceProviders(p.GetTask()), q.GetName()) ||
						slices.Contains(specs.NamespaceProviders(q.GetTask()), p.GetName())
				})
			})
			return (shared || to.part == group[i].part) && to.part.GetNode() == first.part.GetNode() && !slices.Contains(group, to)
		})...)
	}
	return group
}

// placeGroup chooses one node for those targets of a group that have none.
func (r *restore) placeGroup(s state.Snapshot, group []*target) error {
	var users []*warrenv1.ServiceSpec
	for _, to := range group {
		users = append(users, r.usersOf(to.name)...)
	}
	nodes, err := r.candidates(s, group, users)
	if err != nil {
		return err
	}
	group = slices.DeleteFunc(group, func(to *target) bool { return to.GetNodeId() != "" })
	var refused []string
	for _, node := range nodes {
		if err := r.fits(s, group, users, node); err != nil {
			refused = append(refused, err.Error())
			continue
		}
		for _, to := range group {
			to.NodeId = node.GetMeta().GetId()
		}
		return nil
	}
	first := group[0]
	unneeded := !slices.ContainsFunc(users, func(p *warrenv1.ServiceSpec) bool { return !specs.IsGlobal(p) })
	if unneeded && slices.ContainsFunc(r.targetsOf(first.name), func(to *target) bool { return to.GetNodeId() != "" }) {
		r.warn("%s of node %s is not restored, because no node is left for it", first, first.part.GetNode())
		r.targets = r.targetsWhere(func(to *target) bool { return !slices.Contains(group, to) })
		return nil
	}
	return refusal.NotPossible("no node can receive %s, which was on node %s: %s", first, first.part.GetNode(),
		cmp.Or(strings.Join(refused[:min(3, len(refused))], "; "), "no node is up: `warrenctl node ls` shows the nodes"))
}

// candidates returns the nodes that could receive a group of targets, the best first. `users` are
// the services that mount the targets. If other data already ties these services to a node, that
// node is the only candidate.
func (r *restore) candidates(s state.Snapshot, group []*target, users []*warrenv1.ServiceSpec) ([]*warrenv1.Node, error) {
	if i := slices.IndexFunc(group, func(to *target) bool { return to.GetNodeId() != "" }); i >= 0 {
		return []*warrenv1.Node{s.Node(group[i].GetNodeId())}, nil
	}
	for _, user := range users {
		for m := range specs.LocalVolumes(user.GetTask()) {
			copies := reachableCopies(s, s.VolumeByName(m.GetSource()))
			if len(copies) == 1 && specs.Replicas(user) == 1 && len(r.targetsOf(m.GetSource())) == 0 {
				return []*warrenv1.Node{s.Node(copies[0].GetNodeId())}, nil
			}
		}
	}
	if r.req.GetNode() != "" {
		node, err := requests.FindNode(s, r.req.GetNode())
		// The other copies of a volume need other nodes.
		if err != nil || !slices.ContainsFunc(r.targetsOf(group[0].name), func(to *target) bool { return to.GetNodeId() == node.GetMeta().GetId() }) {
			return []*warrenv1.Node{node}, err
		}
	}
	rank := func(n *warrenv1.Node) (rank int) {
		if r.copy != nil {
			return r.copy.rank(n)
		}
		for _, to := range group {
			if spec := to.volume().GetSpec(); spec.GetMirrored() && mirroring.Fits(s, n, spec.GetSizeBytes()) != nil {
				return 2
			}
		}
		if n.GetFacts().GetHostname() == group[0].part.GetNode() {
			return 0
		}
		return 1
	}
	load := func(n *warrenv1.Node) int { // data of other nodes of the backup
		return len(r.targetsWhere(func(to *target) bool {
			return to.GetNodeId() == n.GetMeta().GetId() && to.part.GetNode() != group[0].part.GetNode()
		}))
	}
	nodes := slices.SortedFunc(s.Nodes(), func(a, b *warrenv1.Node) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(load(a), load(b)), specs.CompareForData(a, b))
	})
	return slices.DeleteFunc(nodes, func(n *warrenv1.Node) bool { return stackdata.IsLost(s, n.GetMeta().GetId()) }), nil
}

// fits returns an error if a node cannot receive new targets, or cannot run their users.
func (r *restore) fits(s state.Snapshot, group []*target, users []*warrenv1.ServiceSpec, node *warrenv1.Node) error {
	nodeID, host := node.GetMeta().GetId(), node.GetFacts().GetHostname()
	if err := checkNode(node); err != nil {
		return err
	}
	for _, to := range group {
		others := r.targetsOf(to.name)
		switch {
		case to.volume().GetSpec().GetMirrored() && len(others) > 1:
			return fmt.Errorf("%s is mirrored, but the backup has several copies: delete the volume first", to)
		case slices.ContainsFunc(others, func(other *target) bool { return other.GetNodeId() == nodeID }):
			return fmt.Errorf("node %s receives another copy: add a node", host)
		case s.VolumeCopy(to.volume().GetMeta().GetId(), nodeID).GetDeleting():
			return fmt.Errorf("node %s still deletes an old copy: try again", host)
		case s.VolumeCopy(to.volume().GetMeta().GetId(), nodeID) != nil:
			return fmt.Errorf("node %s has another copy: delete it with `warrenctl volume rm --node %[1]s %s`", host, to.name)
		}
	}
	if chosen, _ := requests.FindNode(s, r.req.GetNode()); r.req.GetNode() != "" && chosen == node {
		return nil // the user can change constraints only after the restore, which would undo the change
	}
	if !placement.Open(node) {
		return fmt.Errorf("node %s accepts no tasks: run `warrenctl node activate %[1]s`", host)
	}
	for _, user := range users {
		rules, err := placement.Compile(user.GetPlacement())
		if err != nil || !rules.ForImage(r.saved.GetRevisions()[user.GetName()].GetImagePlatforms()).Admits(node) {
			return fmt.Errorf("%s may not run on node %s: add --node %[2]s, and change its placement afterwards",
				cmp.Or(user.GetName(), "a scheduled job"), host)
		}
	}
	return r.checkRoom(s, users, node)
}

// checkRoom returns an error if a node lacks the CPUs or memory reserved by the services that mount
// the restored data. The scheduler cannot check this, because their specs are not in the state yet.
func (r *restore) checkRoom(s state.Snapshot, users []*warrenv1.ServiceSpec, node *warrenv1.Node) error {
	var cpus, memory int64
	reserve := func(task *warrenv1.TaskSpec) {
		cpus, memory = cpus+task.GetReservations().GetNanoCpus(), memory+task.GetReservations().GetMemoryBytes()
	}
	for t := range s.TasksByNode(node.GetMeta().GetId()) {
		if lifecycle.Wanted(t) && named(r.programs, t.GetServiceName()) == nil {
			reserve(s.Revision(t.GetServiceId(), t.GetRevision()).GetTask())
		}
	}
	for _, program := range r.programs {
		bound := func(to *target) bool {
			return to.GetNodeId() == node.GetMeta().GetId() && len(mountsOf(program, to.name)) > 0
		}
		if !specs.IsJob(program) && (slices.Contains(users, program) || slices.ContainsFunc(r.targets, bound)) {
			reserve(program.GetTask())
		}
	}
	if has := node.GetFacts().GetResources(); cpus > has.GetNanoCpus() || memory > has.GetMemoryBytes() {
		return fmt.Errorf("node %s has no room for the reservations of the tasks: make room, or add --node %[1]s", node.GetFacts().GetHostname())
	}
	return nil
}

// checkNode returns an error if a node cannot take part in a restore now.
func checkNode(node *warrenv1.Node) error {
	if why := requests.NotReady(node); why != "" {
		return refusal.Errorf(refusal.Away, "%s cannot receive the data: %s: try again when `warrenctl node ls` shows another state",
			requests.NodeName(node), why)
	}
	if !slices.Contains(node.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_STACK_BACKUPS) {
		return refusal.NotPossible("the agent of %s is too old for backups of stacks: upgrade it", requests.NodeName(node))
	}
	return nil
}

// reachableCopies returns the copies of a volume, which may be nil, whose nodes are not down.
func reachableCopies(s state.Snapshot, volume *warrenv1.Volume) []*warrenv1.VolumeCopy {
	if volume == nil {
		return nil
	}
	copies, _ := volumeops.RestorableCopies(s, volume)
	return slices.DeleteFunc(copies, func(c *warrenv1.VolumeCopy) bool { return !c.GetStored() || stackdata.IsLost(s, c.GetNodeId()) })
}
