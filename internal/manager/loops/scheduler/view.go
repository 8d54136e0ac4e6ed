package scheduler

import (
	"cmp"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// view is the scheduler's copy of what it needs from the state: the reservations of the tasks on
// each node, the nodes of each service's tasks, and the tasks that wait for a node. Changes of the
// state update it.
//
// After each observed change, the view is the same as a new view that the method `load` fills from
// the current state, with two exceptions. The view keeps failures of tasks whose records were
// deleted. And it contains claims: a placement counts as soon as the scheduler has decided it,
// before it is written and observed.
type view struct {
	nodes    map[string]*node
	services map[string]*service
	order    *order // nil if nodes were added or removed since it was built
	// topologies contains a topology for each list of spread preferences. It is nil after nodes
	// were added or removed, or labels have changed.
	topologies map[string]*topology
	claims     map[string]claim
	volumes    map[string]*volume // by name
	folders    folders
	sharing    sharing
	mirrors    mirrors
	// standby contains the room that nodes keep for takeovers, by the ids of the node and the service.
	standby map[string]map[string]standby
	// homes maps the id of a waiting task without a node_id to the only node on which the task can
	// run, because the data of its volumes is there.
	homes map[string]*node
	// rehome contains the waiting tasks whose home may have changed, with their groups. The set
	// `changed` contains volumes: the home of every task that waits for one of these volumes may
	// have changed, too.
	rehome  map[string]*group
	changed set[*volume]

	// queued contains the groups with tasks to place, and blocked contains the groups whose tasks
	// fit on no node. Each group is in at most one of the two lists, and both lists have the order
	// in which the groups were added.
	queued, blocked []*group
	// These nodes may accept tasks that they refused before. Blocked groups are tried only on these
	// nodes.
	better set[*node]
	// boundNodes are the nodes for which bound tasks wait. A bound task may run only on its node: it
	// belongs to a global service, or its data is there.
	boundNodes set[*node]
	// held contains the waiting tasks that are held or run together with other tasks, by id. They are in
	// none of the other lists.
	held map[string]*heldTask
	// joined contains the ids of the services whose tasks run together with tasks of other services.
	joined set[string]
	// restoring contains the ids of the services whose tasks wait in `held` for the restore of their stack.
	restoring set[string]
	// neighbors contains the sets of together.Neighbors, by the id of each of their services. These services
	// are in `joined`, too.
	neighbors map[string][]string
	// changes counts the changes that may affect the reasons why tasks wait, and observed counts all
	// changes of the scheduler's inputs.
	changes, observed uint64

	// spare is the room that jobs leave free for updates. It is nil if no job needs resources.
	spare *spare
	// keptFree contains the nodes that have refused a task of a job because of this room.
	keptFree set[*node]
	// faulty contains the nodes that accept new tasks, but have faults.
	faulty set[*node]

	// placed and reasons are the results of the current decision.
	placed  []choice
	reasons []taskReason
}

// choice is a task and the node chosen for it.
type choice struct {
	task  *warrenv1.Task
	group *group
	node  *node
	// warning explains why another node would have been better. It is usually empty.
	warning string
}

// taskReason is a task and why it waits.
type taskReason struct {
	task *warrenv1.Task
	explanation
}

// node describes a node, and the resources that its tasks use. It stays in the view as long as it has
// tasks, even if the node was removed from the state.
type node struct {
	id     string
	object *warrenv1.Node // nil if the state has no such node
	open   bool
	// reserved includes every task that was placed on the node and has not ended, whatever its
	// desired state. The free resources are capacity minus reserved.
	capacity, reserved amount
	tasks              int
	// ports contains the number of tasks that use each of the node's ports. It includes the same
	// tasks as the field `reserved`.
	ports map[specs.NodePort]int
	// devices contains the number of devices of each kind that the node's tasks have reserved. It
	// includes the same tasks as the field `reserved`.
	devices map[string]reservedDevices
	// overlayVerdict is the reason why tasks on the overlay cannot run on this node, or the verdict
	// `fits` if they can.
	overlayVerdict verdict
	index          int // the node's index in the view's order, while that order is valid
	// waiting contains the pending tasks that may run only on this node.
	waiting map[string]*warrenv1.Task
}

// amount is an amount of a node's resources.
type amount struct {
	cpus   int64 // billionths
	memory int64 // bytes
}

// service is the data that all tasks of a service share.
type service struct {
	id     string
	view   *view
	object *warrenv1.Service // nil if the state has no such service
	rules  *placement.Rules  // nil if they are invalid
	broken error             // why the rules are invalid
	// stopFirst is the same as in stopping.Mode.
	stopFirst bool
	// perNode counts the service's tasks on each node that are desired to run and have not ended. A
	// numbered slot counts only once, on the node of its newest task.
	perNode  map[*node]int
	slots    slots
	onNodes  map[*node][]location    // the tasks of a global service; nil for none
	failures map[string]nodeFailures // by node id; nil for none
	groups   map[uint64]*group       // by revision
}

// group is the tasks of one service and revision. They differ only in their names and slots.
type group struct {
	service  *service
	revision uint64
	need     amount
	ports    []specs.NodePort // the ports of its node that each task uses, without duplicates
	devices  []devices        // the devices that each task reserves, ordered by kind
	overlay  bool             // the tasks have addresses on the overlay
	features []warrenv1.AgentFeature
	mounts   []*warrenv1.Mount // the mounts that use named volumes
	template bool              // the revision exists
	image    string
	// platforms are the platforms of the image; nil if they are not known. rules are the service's
	// rules for this image; nil if they are invalid.
	platforms []string
	rules     *placement.Rules
	// tasks is the number of tasks that have not ended, with or without a node. The map `present`
	// contains the number of these tasks on each node.
	tasks   int
	present map[*node]int
	// pending contains the tasks that wait and may run on any node. The list `queue` contains their
	// ids in the order of their arrival. It also contains ids of some tasks that no longer wait.
	pending map[string]*warrenv1.Task
	queue   []string
	// bound contains the waiting tasks that may run only on one node.
	bound map[string]*warrenv1.Task

	queued, blocked bool
	explained       explanation
}

// explanation is the reason why the tasks of a blocked group wait. The tasks share one reason
// object, which is never modified. Explanations are compared by their text.
type explanation struct {
	reason *warrenv1.Reason
	text   string
	// These are the value of view.changes and the time when the reason was found.
	changes uint64
	at      time.Time
	// unwritten is set if some tasks may not have the text of this explanation yet.
	unwritten bool
}

// claim is a placement that the scheduler has decided, but has not observed in the state yet.
type claim struct {
	group *group
	node  *node
	task  *warrenv1.Task
}

func newView() *view {
	return &view{
		nodes:      map[string]*node{},
		services:   map[string]*service{},
		claims:     map[string]claim{},
		volumes:    map[string]*volume{},
		homes:      map[string]*node{},
		held:       map[string]*heldTask{},
		rehome:     map[string]*group{},
		changed:    set[*volume]{},
		better:     set[*node]{},
		boundNodes: set[*node]{},
		keptFree:   set[*node]{},
		faulty:     set[*node]{},
	}
}

// load fills an empty view from the state.
func (v *view) load(s state.Snapshot) {
	for n := range s.Nodes() {
		v.setNode(nil, n)
	}
	for o := range s.Volumes() {
		v.setVolume(nil, o)
	}
	for o := range s.VolumeCopies("") {
		v.setVolumeCopy(nil, o)
	}
	for o := range s.Mirrors() {
		v.setMirror(nil, o)
	}
	v.updateMirrors(s)
	for o := range s.Services() {
		v.setService(o)
	}
	for o := range s.Schedules() {
		v.setSchedule(o.GetMeta().GetId(), o)
	}
	v.regroup(s)
	v.setOrders(s)
	tasks := slices.Collect(s.Tasks())
	slices.SortFunc(tasks, byAge)
	for _, t := range tasks {
		v.setTask(s, nil, t)
	}
}

// byAge orders tasks by their last write. For a task that waits, this is usually its creation.
func byAge(a, b *warrenv1.Task) int {
	return cmp.Or(
		cmp.Compare(a.GetMeta().GetVersion(), b.GetMeta().GetVersion()),
		cmp.Compare(a.GetMeta().GetId(), b.GetMeta().GetId()),
	)
}

// observe updates the view with a change. s is the state after the change, or a later one.
func (v *view) observe(s state.Snapshot, c state.Change) {
	switch o := cmp.Or(c.After, c.Before).(type) {
	case *warrenv1.Node:
		before, _ := c.Before.(*warrenv1.Node)
		after, _ := c.After.(*warrenv1.Node)
		v.setNode(before, after)
	case *warrenv1.Service:
		if c.After != nil {
			v.setService(o)
			v.checkInternal(s, o.GetMeta().GetId())
		} else {
			v.dropService(o.GetMeta().GetId())
		}
	case *warrenv1.Task:
		before, _ := c.Before.(*warrenv1.Task)
		after, _ := c.After.(*warrenv1.Task)
		if !v.confirm(after) {
			v.unclaim(o.GetMeta().GetId())
			v.setTask(s, before, after)
		}
	case *warrenv1.Network:
		v.setNetwork(s, c)
	case *warrenv1.Revision:
		before, _ := c.Before.(*warrenv1.Revision)
		after, _ := c.After.(*warrenv1.Revision)
		v.setRevision(before, after)
	case *warrenv1.Volume:
		before, _ := c.Before.(*warrenv1.Volume)
		after, _ := c.After.(*warrenv1.Volume)
		v.setVolume(before, after)
	case *warrenv1.VolumeCopy:
		before, _ := c.Before.(*warrenv1.VolumeCopy)
		after, _ := c.After.(*warrenv1.VolumeCopy)
		v.setVolumeCopy(before, after)
	case *warrenv1.Mirror:
		before, _ := c.Before.(*warrenv1.Mirror)
		after, _ := c.After.(*warrenv1.Mirror)
		v.setMirror(before, after)
	case *warrenv1.Schedule:
		after, _ := c.After.(*warrenv1.Schedule)
		v.setSchedule(o.GetMeta().GetId(), after)
	default:
		return
	}
	v.observed++
}

// amountOf returns the resources that the scheduler counts.
func amountOf(r *warrenv1.Resources) amount {
	return amount{cpus: r.GetNanoCpus(), memory: r.GetMemoryBytes()}
}

// portsOf returns the ports of their node that tasks of a template use. It leaves out ports that
// the node chooses.
func portsOf(t *warrenv1.TaskSpec) (ports []specs.NodePort) {
	for _, p := range t.GetHostPorts() {
		taken := specs.NewNodePort(p)
		if taken.Number > 0 && !slices.Contains(ports, taken) {
			ports = append(ports, taken)
		}
	}
	return ports
}

// set is a set of values. The builtin function clear empties it.
type set[T comparable] map[T]struct{}

func (s set[T]) add(x T)    { s[x] = struct{}{} }
func (s set[T]) remove(x T) { delete(s, x) }

func (s set[T]) has(x T) bool {
	_, has := s[x]
	return has
}
