package steps

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name:    "steps",
	Decides: "which task runs the steps of pre_start that run once, and which steps have succeeded",
	Inputs:  []statev1.Table{statev1.Table_TABLE_REVISION, statev1.Table_TABLE_TASK},
	Outputs: []runner.Output{{Table: statev1.Table_TABLE_REVISION, Update: []string{"steps"}}},
}

// New returns the control loop. Its keys are the ids of services.
func New() runner.Loop {
	return &runner.Keyed{Declaration: declaration, All: all, Affected: affected, DecideOne: decide}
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

func affected(s state.Snapshot, c state.Change) iter.Seq[string] {
	var revision *warrenv1.Revision
	switch o := cmp.Or(c.After, c.Before).(type) {
	case *warrenv1.Task:
		revision = s.Revision(o.GetServiceId(), o.GetRevision())
	case *warrenv1.Revision:
		revision = o
	}
	return func(yield func(string) bool) {
		if unfinished(revision) {
			yield(revision.GetServiceId())
		}
	}
}

// unfinished reports whether a revision has a step that has not succeeded in any task.
func unfinished(r *warrenv1.Revision) bool {
	return int(r.GetSteps().GetDone()) < len(r.GetTask().GetPreStart())
}

func decide(s state.Snapshot, service string, now time.Time) (*state.Transaction, time.Time) {
	tasks := map[uint64][]*warrenv1.Task{}
	for task := range s.TasksByService(service) {
		if unfinished(s.Revision(service, task.GetRevision())) {
			tasks[task.GetRevision()] = append(tasks[task.GetRevision()], task)
		}
	}
	t := state.New(now)
	for _, number := range slices.Sorted(maps.Keys(tasks)) {
		r := s.Revision(service, number)
		before, after := cmp.Or(r.GetSteps(), &warrenv1.StepProgress{}), next(r, tasks[number])
		if proto.Equal(before, after) {
			continue
		}
		if runner := s.Task(before.GetRunner()); runner.GetHeld() && after.GetRunner() != before.GetRunner() {
			t.Check(runner) // as soon as it is no longer held, it starts the step
		}
		state.Update(t, r, func(r *warrenv1.Revision) { r.Steps = after })
	}
	return t, time.Time{}
}

// next returns the new record of a revision with these tasks.
func next(r *warrenv1.Revision, tasks []*warrenv1.Task) *warrenv1.StepProgress {
	steps := r.GetTask().GetPreStart()
	p := proto.CloneOf(cmp.Or(r.GetSteps(), &warrenv1.StepProgress{}))
	var runner *warrenv1.Task
	for _, task := range tasks {
		p.Done = max(p.GetDone(), min(task.GetStatus().GetStepsDone(), uint32(len(steps))))
		addDigests(p, r.GetTask(), task)
		if task.GetMeta().GetId() == p.GetRunner() {
			runner = task
		}
	}
	at := slices.IndexFunc(steps[p.GetDone():], func(step *warrenv1.Step) bool { return !step.GetPerReplica() })
	if at < 0 {
		p.Runner, p.FailedAt, p.Failure = "", nil, nil
		return p
	}
	number := p.GetDone() + uint32(at) + 1 // of the next step that runs once
	if lifecycle.Ended(runner.GetStatus().GetState()) {
		why := runner.GetStatus().GetReason()
		if h := why.GetHook(); h.GetList() == reason.PreStart && h.GetNumber() == number {
			p.FailedAt, p.Failure = runner.GetMeta().GetUpdatedAt(), why
		}
		runner = nil
	}
	best := choose(tasks, p)
	// A held runner cannot start a step that writes to the old task's files, but another task may wait
	// for this step after its own old task was stopped.
	if runner == nil || runner.GetHeld() && best != nil && !best.GetHeld() && number > specs.EarlySteps(r.GetTask()) {
		runner = best
	}
	p.Runner = runner.GetMeta().GetId()
	return p
}

// addDigests records the digests that a task has found for the images of steps, unless the revision
// has them already.
func addDigests(p *warrenv1.StepProgress, template *warrenv1.TaskSpec, task *warrenv1.Task) {
	for _, image := range specs.Images(template)[1:] {
		digest := task.GetStatus().GetStepDigests()[image]
		if digest == "" || p.GetDigests()[image] != "" {
			continue
		}
		if p.Digests == nil {
			p.Digests = map[string]string{}
		}
		p.Digests[image] = digest
	}
}

// choose returns the task that can run the next step soonest, or nil if no task can run it.
func choose(tasks []*warrenv1.Task, p *warrenv1.StepProgress) *warrenv1.Task {
	able := slices.DeleteFunc(slices.Clone(tasks), func(t *warrenv1.Task) bool {
		return !lifecycle.Wanted(t) || t.GetStatus().GetState() < warrenv1.TaskState_TASK_STATE_ASSIGNED ||
			specs.FailsWithStep(t, p)
	})
	if len(able) == 0 {
		return nil
	}
	held := func(t *warrenv1.Task) int {
		if t.GetHeld() {
			return 1
		}
		return 0
	}
	return slices.MinFunc(able, func(a, b *warrenv1.Task) int {
		return cmp.Or(
			cmp.Compare(held(a), held(b)),
			cmp.Compare(b.GetStatus().GetStepsDone(), a.GetStatus().GetStepsDone()),
			cmp.Compare(a.GetSlot(), b.GetSlot()),
			cmp.Compare(a.GetMeta().GetId(), b.GetMeta().GetId()),
		)
	})
}
