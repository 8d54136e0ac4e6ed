package slot

import (
	"cmp"
	"iter"
	"slices"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Key identifies a slot within its service.
type Key struct {
	// Number is 1, 2, 3 and so on in a replicated service, and 0 in a global one.
	Number uint32
	// NodeID is the slot's node in a global service and empty in a replicated one.
	NodeID string
}

// KeyOf returns the key of t's slot.
func KeyOf(t *warrenv1.Task) Key {
	if t.GetSlot() > 0 {
		return Key{Number: t.GetSlot()}
	}
	return Key{NodeID: t.GetNodeId()}
}

// Fits reports whether a service can have this slot. A replicated service has only numbered slots,
// and a global service has only slots that belong to a node. A service that changed from replicated
// to global, or back, may still have tasks in slots of the other kind.
func (k Key) Fits(service *warrenv1.Service) bool {
	return specs.IsGlobal(service.GetSpec()) == (k.Number == 0)
}

func compareKeys(a, b Key) int {
	if c := cmp.Compare(a.Number, b.Number); c != 0 {
		return c
	}
	return cmp.Compare(a.NodeID, b.NodeID)
}

// Slot is one slot with its tasks. The tasks belong to the state, so callers must not change them.
type Slot struct {
	Key
	// Live tasks are desired to run and have not ended. If there are too many, the first task is
	// the one to keep. Serving tasks come first, then other running tasks, then tasks that do not
	// run. Equal tasks are ordered by revision with the newest first, then by state with the latest
	// first, then by age with the oldest first.
	Live []*warrenv1.Task
	// Ending tasks are no longer desired to run, but may still run.
	Ending []*warrenv1.Task
	// Ended is the slot's history. The task that ended last comes first.
	Ended []*warrenv1.Task
	// Spent tasks have records that can be deleted when nothing is left on the node (see Deletable):
	// tasks to be removed that have ended, and tasks that are no longer desired to run and were never
	// assigned to a node.
	Spent []*warrenv1.Task
}

// InUse reports whether the service still has this slot. A slot is removed by setting the desired
// state of all its tasks to remove, including the ended ones.
func (s *Slot) InUse() bool {
	return len(s.Live) > 0 || len(s.Ended) > 0 || slices.ContainsFunc(s.Ending, func(t *warrenv1.Task) bool {
		return t.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_REMOVE
	})
}

// Of returns all slots of a service that have at least one task, ordered by their number or node.
func Of(s state.Snapshot, serviceID string) []Slot {
	return group(s.TasksByService(serviceID))
}

// At returns one slot of a service. Its cost does not depend on the size of the service.
func At(s state.Snapshot, serviceID string, key Key) Slot {
	tasks := s.TasksBySlot(serviceID, key.Number)
	if key.Number == 0 {
		tasks = s.TasksByNode(key.NodeID)
	}
	slots := group(func(yield func(*warrenv1.Task) bool) {
		for t := range tasks {
			if t.GetServiceId() == serviceID && KeyOf(t) == key && !yield(t) {
				return
			}
		}
	})
	if len(slots) == 0 {
		return Slot{Key: key}
	}
	return slots[0]
}

// group groups tasks by slot. All slots share one array, so that a service of 10,000 tasks needs
// few allocations.
func group(tasks iter.Seq[*warrenv1.Task]) []Slot {
	all := slices.Collect(tasks)
	slices.SortStableFunc(all, func(a, b *warrenv1.Task) int { return compareKeys(KeyOf(a), KeyOf(b)) })
	slots := make([]Slot, 0, len(all))
	for len(all) > 0 {
		s := Slot{Key: KeyOf(all[0])}
		n := 1
		for n < len(all) && KeyOf(all[n]) == s.Key {
			n++
		}
		rest := all[:n:n]
		if n > 1 {
			slices.SortFunc(rest, compareTasks)
		}
		s.Live, rest = take(rest, live)
		s.Ending, rest = take(rest, ending)
		s.Ended, rest = take(rest, ended)
		s.Spent = rest
		slots, all = append(slots, s), all[n:]
	}
	return slots
}

// class identifies one of the four lists of tasks in Slot: live, ending, ended or spent.
type class int

const (
	live class = iota
	ending
	ended
	spent
)

func classOf(t *warrenv1.Task) class {
	switch {
	case lifecycle.Wanted(t):
		return live
	case lifecycle.Ended(t.GetStatus().GetState()):
		if t.GetDesired() == warrenv1.DesiredState_DESIRED_STATE_REMOVE {
			return spent
		}
		return ended
	case Unassigned(t):
		return spent
	}
	return ending
}

// take splits the tasks of a slot, which are sorted by class. The result `taken` contains the tasks
// of the class c, which must be at the front. The result `rest` contains all other tasks.
func take(tasks []*warrenv1.Task, c class) (taken, rest []*warrenv1.Task) {
	n := 0
	for n < len(tasks) && classOf(tasks[n]) == c {
		n++
	}
	return tasks[:n:n], tasks[n:]
}

// compareTasks sorts the tasks of one slot: first by class, that is, by the list of Slot to which a
// task belongs, and then in the order of this list.
func compareTasks(a, b *warrenv1.Task) int {
	if c := cmp.Compare(classOf(a), classOf(b)); c != 0 {
		return c
	}
	if classOf(a) == ended {
		// Sort ended tasks by the raft index of their last write. It shows when the managers
		// received the report that a task had ended. Unlike a time, the index never decreases.
		if c := cmp.Compare(b.GetMeta().GetVersion(), a.GetMeta().GetVersion()); c != 0 {
			return c
		}
	}
	return cmp.Or(
		compareBools(Serving(b), Serving(a)),
		compareBools(Running(b), Running(a)),
		cmp.Compare(b.GetRevision(), a.GetRevision()),
		cmp.Compare(b.GetStatus().GetState(), a.GetStatus().GetState()),
		a.GetMeta().GetCreatedAt().AsTime().Compare(b.GetMeta().GetCreatedAt().AsTime()),
		cmp.Compare(a.GetMeta().GetId(), b.GetMeta().GetId()),
	)
}

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// Running reports whether t's program runs. The task may not serve yet: see Serving.
func Running(t *warrenv1.Task) bool {
	return t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_RUNNING
}

// Serving reports whether t serves, and can therefore replace another task. The node's agent
// decides this: t's program must run, and must listen on a port that the service declares, and on
// the ports of the task that t replaces.
func Serving(t *warrenv1.Task) bool {
	return Running(t) && t.GetStatus().GetServing()
}

// NeverStarted reports whether no task in these slots was ever sent to a node.
func NeverStarted(slots []Slot) bool {
	sent := func(t *warrenv1.Task) bool {
		// When a node is lost, the tasks that waited for this node are marked as lost, too. These
		// tasks have no attempt, because they were never sent to the node.
		waited := t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_LOST && t.GetStatus().GetAttempt() == 0
		return !Unassigned(t) && !waited
	}
	for i := range slots {
		for _, tasks := range [][]*warrenv1.Task{slots[i].Live, slots[i].Ending, slots[i].Ended, slots[i].Spent} {
			if slices.ContainsFunc(tasks, sent) {
				return false
			}
		}
	}
	return true
}

// Deletable reports whether the record of a spent task can be deleted, so that users who wait for its
// removal find nothing of the task on its node. If the node cannot report that it has deleted the
// task, the record is not kept: a node that is down deletes the task when it returns, and agents of
// earlier releases delete it when its record is deleted.
func Deletable(s state.Snapshot, t *warrenv1.Task) bool {
	return Unassigned(t) || t.GetStatus().GetDeleted() || !ReportsDeletion(s.Node(t.GetNodeId()))
}

// ReportsDeletion reports whether the managers can expect a report from a node when the node has
// deleted a task.
func ReportsDeletion(n *warrenv1.Node) bool {
	return n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_DOWN &&
		slices.Contains(n.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_REPORTS_DELETION)
}

// Unassigned reports whether t was never assigned to a node. Nothing of such a task can run.
func Unassigned(t *warrenv1.Task) bool {
	return t.GetStatus().GetState() <= warrenv1.TaskState_TASK_STATE_PENDING
}
