package jobs

import (
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// survey contains what the tasks of a job show about its current run. It is computed in one pass
// over the tasks, because a job can have 100,000 of them.
type survey struct {
	service *warrenv1.Service
	// numbered contains the slots of a replicated job; the index is the slot's number minus one.
	numbered []progress
	// onNodes contains the slots of a global job, by node.
	onNodes map[string]*progress
	// active contains the tasks that have not ended, of all runs.
	active []*warrenv1.Task
	// busy counts the slots with an active task.
	busy int
	// complete and failed count the slots whose program has succeeded, or failed for good.
	complete, failed int
	// firstFailed is the task that failed first.
	firstFailed *warrenv1.Task
}

// progress is how far the current run has come in one slot.
type progress struct {
	// These are the two tasks of this run that ended last. Tasks that completed or failed for good
	// are not included.
	last, before *warrenv1.Task
	// busy is set if a task of the slot has not ended. This task may belong to an earlier run.
	busy bool
	// done is set if the slot's program has succeeded, or failed for good.
	done, failed bool
	// unstartable counts the tasks whose program or image does not exist.
	unstartable uint32
}

func surveyOf(s state.Snapshot, service *warrenv1.Service) *survey {
	v := &survey{service: service}
	if specs.IsGlobal(service.GetSpec()) {
		v.onNodes = map[string]*progress{}
	} else {
		v.numbered = make([]progress, specs.Replicas(service.GetSpec()))
	}
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		v.add(t)
	}
	return v
}

// at returns the progress in t's slot, or nil if the job should not have this slot.
func (v *survey) at(t *warrenv1.Task) *progress {
	if !slot.KeyOf(t).Fits(v.service) {
		return nil
	}
	if v.onNodes != nil {
		p := v.onNodes[t.GetNodeId()]
		if p == nil {
			p = &progress{}
			v.onNodes[t.GetNodeId()] = p
		}
		return p
	}
	if number := int(t.GetSlot()); number <= len(v.numbered) {
		return &v.numbered[number-1]
	}
	return nil
}

func (v *survey) add(t *warrenv1.Task) {
	p := v.at(t)
	if p == nil {
		p = &progress{}
	}
	if !lifecycle.Ended(t.GetStatus().GetState()) {
		if slot.Unassigned(t) && !lifecycle.Wanted(t) {
			return // it never had a node, and its record will be deleted
		}
		v.active = append(v.active, t)
		if !p.busy {
			p.busy = true
			v.busy++
		}
		return
	}
	if t.GetRevision() != v.service.GetRevision() || t.GetDesired() == warrenv1.DesiredState_DESIRED_STATE_REMOVE || p.done {
		return
	}
	switch t.GetStatus().GetState() {
	case warrenv1.TaskState_TASK_STATE_COMPLETE:
		p.done = true
		v.complete++
	case warrenv1.TaskState_TASK_STATE_FAILED:
		v.fail(p, t)
	default:
		if isUnstartable(t) {
			if p.unstartable++; p.unstartable >= specs.JobStartAttempts(v.service.GetSpec()) {
				v.fail(p, t)
				return
			}
		}
		if v.service.GetSpec().GetTask().GetAttached() && interrupted(t) {
			v.fail(p, t) // its user has left, so nobody would attach to another task
			return
		}
		if p.last == nil || t.GetMeta().GetVersion() > p.last.GetMeta().GetVersion() {
			p.last, p.before = t, p.last
		} else if p.before == nil || t.GetMeta().GetVersion() > p.before.GetMeta().GetVersion() {
			p.before = t
		}
	}
}

// fail records that the program of a slot has failed for good in the task t.
func (v *survey) fail(p *progress, t *warrenv1.Task) {
	p.done, p.failed = true, true
	v.failed++
	if v.firstFailed == nil || t.GetMeta().GetVersion() < v.firstFailed.GetMeta().GetVersion() {
		v.firstFailed = t
	}
}

// isUnstartable reports whether a node has rejected a task for a reason that will not go away by
// itself.
func isUnstartable(t *warrenv1.Task) bool {
	return t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_REJECTED && reason.Unstartable(reason.Of(t.GetStatus()))
}

// nodesOf returns the nodes on which a global job must still run: those that its placement allows,
// unless they are paused, drained or down. If a node went down while it ran the job's task, the job
// waits for this node.
func (v *survey) nodesOf(s state.Snapshot) []*warrenv1.Node {
	rules, err := placement.Compile(v.service.GetSpec().GetPlacement())
	if err != nil {
		return nil // the API refuses invalid placements, but a newer manager may have written this one
	}
	rules = rules.ForImage(s.Revision(v.service.GetMeta().GetId(), v.service.GetRevision()).GetImagePlatforms())
	var nodes []*warrenv1.Node
	for n := range s.Nodes() {
		p := v.onNodes[n.GetMeta().GetId()]
		started := p != nil && (p.busy || p.last != nil)
		switch {
		case p != nil && p.done || !rules.Admits(n):
		case n.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
		case started, placement.Open(n),
			n.GetSpec().GetAvailability() != warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE && n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_DOWN:
			nodes = append(nodes, n)
		}
	}
	return nodes
}
