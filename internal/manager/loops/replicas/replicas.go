package replicas

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name:    "replicas",
	Decides: "which tasks each service has; when a removed service is deleted",
	Inputs:  []statev1.Table{statev1.Table_TABLE_SERVICE, statev1.Table_TABLE_REVISION, statev1.Table_TABLE_NODE, statev1.Table_TABLE_TASK, statev1.Table_TABLE_SCHEDULE},
	Outputs: []runner.Output{
		// The rollout and liveness loops also change task.desired. Each of the three loops changes
		// it for different tasks.
		{Table: statev1.Table_TABLE_TASK, Create: true, Update: []string{"desired"}},
		{Table: statev1.Table_TABLE_SERVICE, Delete: true},
		{Table: statev1.Table_TABLE_REVISION, Delete: true},
	},
}

// New returns the loop. newID returns an id for a new task.
func New(newID func() string) runner.Loop {
	return &runner.Keyed{
		Declaration: declaration,
		All:         all,
		Affected:    affected,
		DecideOne: func(s state.Snapshot, key string, now time.Time) (*state.Transaction, time.Time) {
			return decide(s, key, now, newID)
		},
	}
}

func all(s state.Snapshot) iter.Seq[string] {
	return func(yield func(string) bool) {
		for service := range s.Services() {
			if !yield(service.GetMeta().GetId()) {
				return
			}
		}
	}
}

// affected lists the services to decide on after a change. A change of a task counts only if the
// task was created or deleted, has ended, or has a new desired state. Otherwise the loop would
// decide again at each step of thousands of starting tasks.
func affected(s state.Snapshot, c state.Change) iter.Seq[string] {
	return func(yield func(string) bool) {
		for id := range stopping.Affected(s, c) {
			if service := s.Service(id); (service.GetSpec().GetGlobal() != nil || service.GetRemoving()) && !yield(id) {
				return
			}
		}
		switch o := cmp.Or[state.Object](c.After, c.Before).(type) {
		case *warrenv1.Service:
			yield(o.GetMeta().GetId())
		case *warrenv1.Task:
			before, _ := c.Before.(*warrenv1.Task)
			after, _ := c.After.(*warrenv1.Task)
			if before == nil || after == nil || before.GetDesired() != after.GetDesired() ||
				lifecycle.Ended(before.GetStatus().GetState()) != lifecycle.Ended(after.GetStatus().GetState()) {
				yieldWithDependencies(s, o.GetServiceId(), yield)
			}
		case *warrenv1.Revision:
			before, _ := c.Before.(*warrenv1.Revision)
			after, _ := c.After.(*warrenv1.Revision)
			if !slices.Equal(before.GetImagePlatforms(), after.GetImagePlatforms()) {
				yield(o.GetServiceId())
			}
		case *warrenv1.Schedule: // a removed job is kept until its schedule has recorded the result
			before, _ := c.Before.(*warrenv1.Schedule)
			for _, run := range before.GetRuns() {
				if run.GetState() == warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING && run.GetServiceId() != "" && !yield(run.GetServiceId()) {
					return
				}
			}
		case *warrenv1.Node:
			for service := range s.Services() {
				if (service.GetSpec().GetGlobal() != nil || service.GetRemoving()) && !yield(service.GetMeta().GetId()) {
					return
				}
			}
		}
	}
}

// yieldWithDependencies yields a service, and the services whose removal may wait for its tasks.
func yieldWithDependencies(s state.Snapshot, id string, yield func(string) bool) {
	if !yield(id) || !s.Service(id).GetRemoving() {
		return
	}
	for _, name := range stopping.Dependencies(s, s.Service(id)) {
		if other := s.ServiceByName(name); other.GetRemoving() && !yield(other.GetMeta().GetId()) {
			return
		}
	}
}

// decide returns the writes that create missing tasks and remove surplus tasks of one service. It
// also returns when to check the service again. For jobs, it only handles their removal.
func decide(s state.Snapshot, serviceID string, now time.Time, newID func() string) (*state.Transaction, time.Time) {
	service := s.Service(serviceID)
	if service == nil {
		return nil, time.Time{}
	}
	d := &decision{s: s, service: service, rule: stopping.For(s, service, now), now: now, newID: newID, transaction: state.New(now)}
	if specs.IsJob(service.GetSpec()) && !service.GetRemoving() {
		return nil, time.Time{} // the jobs loop creates and stops the tasks of jobs
	}
	slots := slot.Of(s, serviceID)
	switch {
	case service.GetRemoving():
		d.removeService(slots)
	case service.GetSpec().GetGlobal() != nil:
		d.global(d.slotsOfMode(slots))
	default:
		d.replicated(d.slotsOfMode(slots))
	}
	return d.transaction, d.wake
}

// decision collects the writes for one service, and contains the data that they depend on.
type decision struct {
	s           state.Snapshot
	service     *warrenv1.Service
	rule        *stopping.Rule
	now         time.Time
	newID       func() string
	transaction *state.Transaction
	checked     bool // the transaction checks that the service has not changed
	wake        time.Time
}

// full reports whether the transaction has reached its size limit. The loop makes the remaining
// decisions when this transaction has been applied.
func (d *decision) full() bool { return d.transaction.Len() >= state.MaxOperations }

// removeService removes the tasks of a service, and then deletes the service with its revisions. No
// other task can be created meanwhile, because each transaction that creates a task checks that the
// service has not changed.
func (d *decision) removeService(slots []slot.Slot) {
	for i := range slots {
		d.removeSlot(&slots[i])
	}
	// Even a service without tasks stays while a dependent runs, because it links the dependent with
	// its own dependencies, as a finished migration does.
	if len(slots) > 0 || d.s.AwaitsResult(d.service.GetMeta().GetId()) || d.rule.Dependent() != nil {
		return
	}
	for r := range d.s.Revisions(d.service.GetMeta().GetId()) {
		d.transaction.Delete(r)
	}
	d.transaction.Delete(d.service)
}

// slotsOfMode handles a service that has changed from replicated to global, or back: it removes the
// slots of the earlier mode. It returns the remaining slots.
func (d *decision) slotsOfMode(slots []slot.Slot) []slot.Slot {
	kept := slots[:0]
	for i := range slots {
		if slots[i].Fits(d.service) {
			kept = append(kept, slots[i])
		} else {
			d.removeSlot(&slots[i])
		}
	}
	return kept
}

// removeSlot removes all tasks of a slot. If the transaction has no room for all of them,
// removeSlot removes none: if only some tasks were removed, the loop would create a new task in the
// slot.
func (d *decision) removeSlot(s *slot.Slot) {
	if d.full() {
		return
	}
	cause := stopping.Scaling
	if d.service.GetRemoving() {
		cause = stopping.Removal
	}
	for _, tasks := range [][]*warrenv1.Task{s.Live, s.Ending, s.Ended} {
		for _, t := range tasks {
			d.rule.Remove(d.transaction, t, cause)
		}
	}
}

// replicated creates or removes slots until their number is the number of replicas.
func (d *decision) replicated(slots []slot.Slot) {
	used := make([]*slot.Slot, 0, len(slots))
	taken, freeing := make(map[uint32]bool, len(slots)), map[uint32]bool{}
	for i := range slots {
		s := &slots[i]
		if s.InUse() {
			used = append(used, s)
		}
		// The number of a removed slot can be used again when the slot's tasks have ended.
		if taken[s.Number] = s.InUse() || len(s.Ending) > 0; taken[s.Number] && !s.InUse() {
			freeing[s.Number] = true
		}
	}
	want := int(d.service.GetSpec().GetReplicated().GetReplicas())
	if surplus := len(used) - want; surplus > 0 {
		d.checkService()
		d.sortSurplus(used)
		for _, s := range used[:surplus] {
			d.removeSlot(s)
		}
		used = used[surplus:]
		slices.SortFunc(used, func(a, b *slot.Slot) int { return cmp.Compare(a.Number, b.Number) })
	}
	for _, s := range used {
		d.fill(s)
	}
	missing := want - len(used)
	gaps := d.providerGaps()
	for number := uint32(1); missing > 0 && !d.full(); number++ {
		switch {
		case gaps[number]:
		case !taken[number]:
			d.fill(&slot.Slot{Key: slot.Key{Number: number}})
			missing--
		case freeing[number] && specs.HasLocalVolumes(d.service.GetSpec().GetTask()):
			missing-- // wait for this number: a slot with another one would start without the data
		}
	}
}

// worstFirst sorts the slots of a service in the order in which a scale-down removes them: slots
// without a task, then slots whose task is not running, then slots whose task runs but does not
// serve, and at last slots whose task serves. If only slots with a serving task are left, a
// scale-down removes the newest slot on the node with the most serving tasks, so that the remaining
// tasks are spread over the nodes. If two slots are equal, the slot with the higher number comes
// first.
func worstFirst(slots []*slot.Slot) {
	// Number the serving tasks on each node, and remove the tasks with the highest numbers first.
	// This always removes a task from the node with the most serving tasks.
	copies := map[string]int{}
	nth := make(map[*slot.Slot]int, len(slots))
	slices.SortFunc(slots, olderFirst)
	for _, s := range slots {
		if worth(s) == serving {
			copies[s.Live[0].GetNodeId()]++
			nth[s] = copies[s.Live[0].GetNodeId()]
		}
	}
	slices.SortFunc(slots, func(a, b *slot.Slot) int {
		return cmp.Or(cmp.Compare(worth(a), worth(b)), cmp.Compare(nth[b], nth[a]), olderFirst(b, a))
	})
}

// The results of the function `worth`, from the lowest to the highest. A scale-down removes the
// slots with the lowest result first. The result depends only on the slot's best task.
const (
	empty = iota
	waiting
	running
	serving
)

func worth(s *slot.Slot) int {
	switch {
	case len(s.Live) == 0:
		return empty
	case slot.Serving(s.Live[0]):
		return serving
	case slot.Running(s.Live[0]):
		return running
	}
	return waiting
}

// olderFirst compares two slots for sorting: by the creation time of their best task, the oldest
// first, and then by number.
func olderFirst(a, b *slot.Slot) int {
	return cmp.Or(createdAt(a).Compare(createdAt(b)), cmp.Compare(a.Number, b.Number))
}

func createdAt(s *slot.Slot) time.Time {
	if len(s.Live) == 0 {
		return time.Time{}
	}
	return s.Live[0].GetMeta().GetCreatedAt().AsTime()
}

// global creates or removes slots of a global service until there is one slot on each node that the
// placement allows.
func (d *decision) global(slots []slot.Slot) {
	rules, err := placement.Compile(d.service.GetSpec().GetPlacement())
	if err != nil {
		return // the API refuses invalid placements, but a newer manager may have written this one
	}
	rules = rules.ForImage(d.s.Revision(d.service.GetMeta().GetId(), d.service.GetRevision()).GetImagePlatforms())
	byNode := make(map[string]*slot.Slot, len(slots))
	for i := range slots {
		byNode[slots[i].NodeID] = &slots[i]
	}
	for n := range d.s.Nodes() {
		s := byNode[n.GetMeta().GetId()]
		delete(byNode, n.GetMeta().GetId())
		if s == nil {
			s = &slot.Slot{Key: slot.Key{NodeID: n.GetMeta().GetId()}}
		}
		d.onNode(s, n, rules)
	}
	for i := range slots {
		if byNode[slots[i].NodeID] != nil {
			d.removeSlot(&slots[i]) // the node was removed from the cluster
		}
	}
}

// onNode decides about a global service's slot on one node. A node that accepts no new tasks keeps
// its existing task. On a drained node, the slot keeps only its history.
func (d *decision) onNode(s *slot.Slot, n *warrenv1.Node, rules *placement.Rules) {
	before := d.transaction.Len()
	switch {
	case !rules.Admits(n):
		d.removeSlot(s)
	case n.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
		for _, t := range s.Live {
			if d.full() {
				break
			}
			if w := d.rule.Stop(d.transaction, t, stopping.Drain); w != nil {
				d.wake = times.Earlier(d.wake, w.Until)
			}
		}
	case placement.Open(n):
		d.fill(s)
	}
	if d.transaction.Len() > before {
		d.transaction.Check(n)
	}
}

// fill creates a task in a slot without a live task, unless the slot needs no more tasks or must
// wait after a failure.
func (d *decision) fill(s *slot.Slot) {
	if len(s.Live) > 0 || d.full() || slot.Undecided(d.service) {
		return
	}
	revision := s.Next(d.service)
	if s.Done(d.service, revision) {
		return
	}
	if len(s.Ending) > 0 && d.rule.StopFirst {
		return // the loop decides again when this task has ended
	}
	if at := s.NotBefore(d.service, revision, d.now); at.After(d.now) {
		d.wake = times.Earlier(d.wake, at)
		return
	}
	d.checkService()
	d.transaction.Create(slot.NewTaskOf(d.newID(), d.service, revision, s.Key, d.now))
}

// checkService adds a check to the transaction: the transaction is refused if the service has
// changed, for example because it was scaled again.
func (d *decision) checkService() {
	if !d.checked {
		d.transaction.Check(d.service)
		d.checked = true
	}
}
