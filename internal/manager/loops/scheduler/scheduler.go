package scheduler

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/times"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// batch limits the number of tasks that one decision writes. So if there are very many tasks, the
// first ones can start before the last ones are placed, and raft entries stay small. The next
// decision continues with the remaining tasks.
const batch = state.MaxOperations

var declaration = runner.Declaration{
	Name:    "scheduler",
	Decides: "which node each pending task runs on, or why no node fits",
	Inputs: []statev1.Table{
		statev1.Table_TABLE_SERVICE, statev1.Table_TABLE_REVISION, statev1.Table_TABLE_NODE, statev1.Table_TABLE_TASK,
		statev1.Table_TABLE_VOLUME, statev1.Table_TABLE_VOLUME_COPY, statev1.Table_TABLE_SCHEDULE,
		statev1.Table_TABLE_NETWORK, statev1.Table_TABLE_MIRROR, statev1.Table_TABLE_STACK,
	},
	Outputs: []runner.Output{
		{Table: statev1.Table_TABLE_TASK, Update: []string{"node_id", "status"}}, // only of pending tasks
		{Table: statev1.Table_TABLE_VOLUME, Create: true},
		{Table: statev1.Table_TABLE_VOLUME_COPY, Create: true, Update: []string{"slots", "used_at"}},
	},
}

// Scheduler is the control loop that chooses a node for each pending task. Create it with New.
type Scheduler struct {
	view  *view
	newID func() string // returns an id for a new volume, or for its data
	// together contains the proposals of the last decision that place several tasks. It maps the
	// key of each such proposal to the ids of the tasks.
	together map[string][]string
	// refused contains the ids of tasks whose proposals were refused. The next decision reads these
	// tasks again.
	refused []string
}

var _ runner.Loop = (*Scheduler)(nil)

// New returns a scheduler that has not observed any state yet. newID returns an id for a new
// volume.
func New(newID func() string) *Scheduler { return &Scheduler{view: newView(), newID: newID} }

// Declare implements runner.Loop.
func (*Scheduler) Declare() runner.Declaration { return declaration }

// Reset implements runner.Loop.
func (s *Scheduler) Reset(at state.Snapshot) {
	s.view, s.refused = newView(), nil
	s.view.load(at)
}

// Observe implements runner.Loop.
func (s *Scheduler) Observe(at state.Snapshot, changes []state.Change) {
	for _, c := range changes {
		s.view.observe(at, c)
	}
	if slices.ContainsFunc(changes, changesGroups) || slices.ContainsFunc(changes, changesRestore) {
		s.view.regroup(at)
		s.view.mirrors.stale = true
	}
	s.view.updateOrders(at, changes)
}

// Refused implements runner.Loop. The next decision reads the proposal's tasks again.
func (s *Scheduler) Refused(p runner.Proposal) {
	if tasks := s.together[p.Key]; tasks != nil {
		s.refused = append(s.refused, tasks...)
	} else {
		s.refused = append(s.refused, p.Key)
	}
}

// Decide implements runner.Loop. Every proposal changes only one task, or the tasks that share
// volumes. So if another writer has changed a task in the meantime, only the proposal with this
// task is refused.
func (s *Scheduler) Decide(at state.Snapshot, now time.Time) runner.Decision {
	s.view.updateMirrors(at)
	for _, id := range s.refused {
		s.view.retryRefused(at, id)
	}
	s.refused = s.refused[:0]

	s.view.placed, s.view.reasons = s.view.placed[:0], s.view.reasons[:0]
	wake := s.view.placeHeld(at, now, batch)
	more := s.view.place(now, batch)
	wake = times.Earlier(wake, s.view.explain(now, batch))
	if more {
		wake = now
	}
	d := runner.Decision{Wake: wake, Proposals: make([]runner.Proposal, 0, len(s.view.placed)+len(s.view.reasons))}
	var withVolumes []choice
	for _, p := range s.view.placed {
		if len(p.group.mounts) > 0 {
			withVolumes = append(withVolumes, p)
			continue
		}
		d.Proposals = append(d.Proposals, propose(p.task, now, p.write(now)))
	}
	s.together = nil
	for _, choices := range joinByVolume(withVolumes) {
		d.Proposals = append(d.Proposals, s.proposeWithVolumes(choices, now))
	}
	for _, p := range s.view.reasons {
		d.Proposals = append(d.Proposals, propose(p.task, now, func(t *warrenv1.Task) { t.Status.Message, t.Status.Reason = p.text, p.reason }))
	}
	return d
}

// write returns a function that writes the chosen node to a task.
func (p choice) write(now time.Time) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		t.NodeId = p.node.id
		t.Status.State = warrenv1.TaskState_TASK_STATE_ASSIGNED
		t.Status.Since = timestamppb.New(now)
		t.Status.Message, t.Status.Reason = p.warning, nil
	}
}

func propose(t *warrenv1.Task, now time.Time, edit func(*warrenv1.Task)) runner.Proposal {
	transaction := state.New(now)
	update(transaction, t, edit)
	return runner.Proposal{Key: t.GetMeta().GetId(), Transaction: transaction}
}

func update(transaction *state.Transaction, t *warrenv1.Task, edit func(*warrenv1.Task)) {
	state.Update(transaction, t, func(t *warrenv1.Task) {
		if t.Status == nil {
			t.Status = &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_PENDING}
		}
		edit(t)
	})
}
