package rollout

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// candidate is a slot whose task must be replaced and has no replacement yet.
type candidate struct {
	*slotState
	task    *warrenv1.Task
	trigger trigger
	// failed is set if a replacement was started and has failed.
	failed bool
}

// full reports whether the transaction has reached its size limit.
func (d *decision) full() bool { return d.transaction.Len()+len(d.dependencies) >= state.MaxOperations }

// processSlot completes the replacement that is in progress in a slot. If a new replacement can
// start, it adds the slot's task to the candidates for startReplacements.
func (d *decision) processSlot(p *slotState) {
	if d.policy.StopFirst && len(p.updated) > 0 && len(p.outdated) > 0 && slot.Unassigned(p.updated[0]) {
		// The order was start-first when this replacement was created, and it may wait for what the
		// old task uses, such as a port of the node. So the old task must stop first.
		d.retire(p.updated)
		p.updated = nil
	}
	switch {
	case len(p.Live) == 0:
		d.countWaiting(p)
	case len(p.updated) > 0:
		d.processUpdated(p, p.updated[0])
	case len(p.outdated) > 0:
		d.provenFirst(p.outdated)
		d.processOutdated(p, p.outdated[0])
	default:
		// The first of the leaving tasks is the best one. The slot does not need the remaining
		// tasks.
		d.retireFor(p.leaving[0], p.leaving[1:])
		d.addCandidate(p, p.leaving[0], p.trigger)
	}
}

// provenFirst moves a serving task of the revision from which the rollout has started to the front. If
// the rollout has superseded another one, the newer task of that one was not good yet.
func (d *decision) provenFirst(outdated []*warrenv1.Task) {
	r := d.service.GetRollout()
	i := slices.IndexFunc(outdated, func(t *warrenv1.Task) bool { return t.GetRevision() == r.GetFrom() && slot.Serving(t) })
	if i > 0 && underway(d.service) && !r.GetRollback() {
		outdated[0], outdated[i] = outdated[i], outdated[0]
	}
}

// processUpdated handles a slot with an updated task. The slot's other tasks stop when the updated
// task can replace them. Other tasks that do not run stop immediately.
func (d *decision) processUpdated(p *slotState, updated *warrenv1.Task) {
	d.retireFor(updated, p.updated[1:])
	due := slices.Concat(p.outdated, p.leaving)
	if d.mayReplace(p, updated) {
		d.retireFor(updated, due)
		return
	}
	kept := d.taskToKeep(due)
	for _, t := range due {
		if t != kept {
			d.retire([]*warrenv1.Task{t})
		}
	}
	d.countWaiting(p)
}

// mayReplace reports whether a new task may replace the slot's other tasks now. During the first
// batch of a rollout, the old tasks stay until the new tasks are good. So a release that crashes
// soon after its start does no harm.
func (d *decision) mayReplace(p *slotState, updated *warrenv1.Task) bool {
	if len(p.outdated) > 0 && d.awaitsRequests() {
		return false
	}
	if len(p.outdated) > 0 && underway(d.service) && (!d.active || !d.firstBatchGood() || p.failed) {
		return d.evaluator.good(updated, d.now)
	}
	// Nobody waits for an automatic move, so the old task serves until the new one is good.
	if p.trigger == misplaced && p.leaving[0].GetMove() != nil && slot.Serving(updated) && !d.evaluator.good(updated, d.now) {
		d.wakeAt(d.goodAt(updated))
		return false
	}
	return d.reliable(p, updated)
}

// taskToKeep returns the task that stays until the new task can replace it, or nil. It is the best
// of the tasks that run and whose drain deadline has not passed.
func (d *decision) taskToKeep(due []*warrenv1.Task) *warrenv1.Task {
	var best *warrenv1.Task
	for _, t := range due {
		if slot.Running(t) && d.due(t) != overdue && (best == nil || !slot.Serving(best) && slot.Serving(t)) {
			best = t
		}
	}
	return best
}

// processOutdated handles a slot without a task of the current revision. If some tasks must leave
// their node, they are stopped when another task of the slot serves and may stay on its node.
func (d *decision) processOutdated(p *slotState, old *warrenv1.Task) {
	d.retireFor(old, p.outdated[1:])
	if len(p.leaving) == 0 {
		d.addCandidate(p, old, outdated)
		return
	}
	if d.reliable(p, old) {
		d.retireFor(old, p.leaving)
		return
	}
	if p.trigger == overdue || !slot.Serving(p.leaving[0]) {
		d.retire(p.leaving)
		p.leaving = nil
		d.addCandidate(p, old, outdated)
		return
	}
	d.retireFor(p.leaving[0], p.leaving[1:])
	d.moving++
	// Do not wait until the outdated task serves, because it may never do so.
	d.addCandidate(p, old, outdated)
}

// addCandidate adds a slot's task to the tasks that must be replaced.
func (d *decision) addCandidate(p *slotState, t *warrenv1.Task, why trigger) {
	if p.closed && why == outdated {
		return
	}
	if why != overdue && slices.ContainsFunc(p.Live, func(t *warrenv1.Task) bool { return d.atWork(t, d.cause(t)) }) {
		d.updating++ // the slot gets no further task until the migration or the step has ended
		return
	}
	if why == outdated && d.finished(p) {
		d.retire([]*warrenv1.Task{t}) // its replacement has already completed
		return
	}
	failed := why == outdated && (p.failed || d.failedInRollout(p.Slot))
	d.candidates = append(d.candidates, candidate{slotState: p, task: t, trigger: why, failed: failed})
}

// countWaiting counts a slot for which other slots may have to wait. It adds one to updating,
// moving or notServing. If the policy allows some slots to fail, a failed slot does not delay other
// slots.
func (d *decision) countWaiting(p *slotState) {
	before := d.updating + d.moving + d.notServing
	switch {
	case p.failed:
	case len(p.Live) == 0 && wasReplaced(p.Slot), len(p.outdated) > 0:
		d.updating++
	case len(p.Live) == 0:
		d.notServing++
	case len(p.leaving) > 0:
		d.moving++
	case d.reliable(p, p.updated[0]):
	case wasReplaced(p.Slot):
		d.updating++
	case d.delaysOthers(p.Slot, p.updated[0]):
		d.notServing++
	}
	if p.closed {
		d.closedWaiting += d.updating + d.moving + d.notServing - before
	}
}

// retireFor stops tasks that are replaced by the task `kept`. The transaction is refused if this
// task has changed in the meantime.
func (d *decision) retireFor(kept *warrenv1.Task, tasks []*warrenv1.Task) {
	if len(tasks) > 0 {
		d.dependOn(kept)
	}
	d.retire(tasks)
}

// retire stops tasks that have been replaced or that the slot does not need.
func (d *decision) retire(tasks []*warrenv1.Task) {
	for _, t := range tasks {
		if d.full() {
			return
		}
		d.stop(t)
	}
}

// stop stops one task, unless it must not stop now. The transaction is refused if the service or the
// task's node has changed in the meantime, because the task may then have to continue.
func (d *decision) stop(t *warrenv1.Task) {
	if w := d.rule.Stop(d.transaction, t, d.cause(t)); w != nil {
		d.wakeAt(w.Until)
		return
	}
	d.checked[state.KeyOf(t)] = true
	d.checkDue(t)
}

// dependOn makes the transaction depend on a task that stays: the transaction is refused if the
// task has changed in the meantime. The checks are added at the end of the decision, because the
// decision may still stop the task.
func (d *decision) dependOn(t *warrenv1.Task) { d.dependencies = append(d.dependencies, t) }

// checkDue makes the transaction depend on the service, and on t's node if t must leave the node.
// If the service or the node has changed, t may not need a replacement any more.
func (d *decision) checkDue(t *warrenv1.Task) {
	d.check(d.service)
	if n := d.snapshot.Node(t.GetNodeId()); n != nil && d.moveTrigger(t) != notDue {
		d.check(n)
	}
}

// check makes the transaction depend on an object: the transaction is refused if the object has
// changed. If the transaction already checks or writes the object, check does nothing.
func (d *decision) check(o state.Object) {
	if k := state.KeyOf(o); !d.checked[k] {
		d.checked[k] = true
		d.transaction.Check(o)
	}
}
