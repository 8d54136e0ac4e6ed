package scheduler

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Trial finds out where tasks would be placed. It uses the scheduler's own view of a state and
// writes nothing. Tasks are added and removed one after the other, and each step sees the result of
// the earlier steps. Create it with NewTrial.
type Trial struct {
	view *view
	at   state.Snapshot
	now  time.Time
	// The group, the candidates and the reason of the last call of Place. The next call continues
	// with them if it is for the same group and nothing else has changed.
	of   *group
	best *candidates
	why  string
}

// NewTrial returns a trial on a state. Tasks that wait for a node in that state continue to wait.
func NewTrial(at state.Snapshot, now time.Time) *Trial {
	t := &Trial{view: newView(), at: at, now: now}
	t.view.load(at)
	return t
}

// Place adds one more task of a service's revision to a slot, and returns the id of its node. In a
// global service, the slot's key contains the node. If no node fits, the id is empty, and `why` is
// the scheduler's reason. The task counts as the newest of its slot.
func (t *Trial) Place(service *warrenv1.Service, revision uint64, key slot.Key) (id, why string) {
	task := t.trialTask(service, revision, key)
	g := t.view.groupOf(t.at, task)
	g.tasks++ // so that the view does not remove the group
	var n *node
	h := t.view.home(g, task)
	switch {
	case t.view.runsTogether(task):
		t.reset()
		n, why = t.view.tryTogether(t.at, g, task, t.now)
	case key.NodeID == "" && h.node != nil:
		n, why = t.atHome(g, task, h)
	case key.NodeID != "":
		n, why = t.checkNode(g, key.NodeID)
	case g.service.isReplacement(key.Number):
		n, why = t.replacement(g, key.Number)
	default:
		n, why = t.findNode(g)
	}
	if n == nil {
		g.tasks--
		if g.tasks == 0 {
			t.reset()
		}
		t.view.releaseGroup(g)
		return "", why
	}
	t.view.occupy(g, n, task)
	if t.best != nil {
		t.best.placed()
	}
	return n.id, ""
}

// trialTask returns the task that Place adds. It is newer than all existing tasks.
func (t *Trial) trialTask(service *warrenv1.Service, revision uint64, key slot.Key) *warrenv1.Task {
	task := slot.NewTaskOf("tried", service, revision, key, t.now)
	task.Meta.CreatedAt = timestamppb.New(t.now.AddDate(100, 0, 0))
	return task
}

// findNode finds the best node for a task of g. If no node fits, it returns the reason.
func (t *Trial) findNode(g *group) (*node, string) {
	if t.of != g {
		t.of, t.best, t.why = g, t.view.allCandidates(g, nil, t.now), ""
	}
	n := t.best.take()
	if n == nil && t.why == "" {
		t.why = reason.Text(t.view.why(g))
	}
	return n, t.why
}

// replacement finds the best node for a task of g that replaces the tasks in its slot. If no node
// fits, it returns the reason.
func (t *Trial) replacement(g *group, number uint32) (*node, string) {
	t.reset()
	n := t.view.allCandidates(g, g.excludeSlot(number), t.now).take()
	n = t.view.preferHome(g, number, n, t.now)
	g.includeSlot(number)
	if n == nil {
		return nil, reason.Text(t.view.why(g))
	}
	return n, ""
}

// checkNode checks whether a task of g fits on the node with the given id, the only node where the
// task may run.
func (t *Trial) checkNode(g *group, id string) (*node, string) {
	t.reset()
	n := t.view.node(id)
	if verdict := g.checkBound(n); verdict != fits {
		why := reason.Text(g.whyNot(n, verdict))
		t.view.releaseNode(n)
		return nil, why
	}
	return n, ""
}

// atHome checks whether a task of g fits on the node that has its data.
func (t *Trial) atHome(g *group, task *warrenv1.Task, h home) (*node, string) {
	t.reset()
	if why := t.view.whyNotHome(g, task, h); why != nil {
		return nil, reason.Text(why)
	}
	return h.node, ""
}

// reset makes the next call of Place check all nodes again.
func (t *Trial) reset() { t.of, t.best, t.why = nil, nil, "" }

// Undo removes a task that Place has put on a node.
func (t *Trial) Undo(service *warrenv1.Service, revision uint64, key slot.Key, node string) {
	t.reset()
	g := t.view.service(service.GetMeta().GetId()).groups[revision]
	t.view.vacate(g, t.view.nodes[node], t.trialTask(service, revision, key))
	g.tasks--
	t.view.releaseGroup(g)
}

// Retire changes the desired state of a running task, as if it was being stopped. The task still
// uses its node.
func (t *Trial) Retire(task *warrenv1.Task) {
	if occupies(task) && lifecycle.Wanted(task) {
		t.reset()
		t.view.setTask(t.at, task, retired(task))
	}
}

// Remove removes a task as if it had ended. The task must be retired, or have been stopped before.
func (t *Trial) Remove(task *warrenv1.Task) {
	if occupies(task) {
		t.reset()
		t.view.setTask(t.at, retired(task), nil)
	}
}

// Restore adds a task to its node again, after Retire and Remove.
func (t *Trial) Restore(task *warrenv1.Task) {
	if occupies(task) {
		t.reset()
		t.view.setTask(t.at, nil, task)
	}
}

// retired returns a copy of a task that is no longer desired to run.
func retired(task *warrenv1.Task) *warrenv1.Task {
	task = proto.CloneOf(task)
	task.Desired = max(task.Desired, warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN)
	return task
}
