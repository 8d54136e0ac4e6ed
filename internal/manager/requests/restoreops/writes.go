package restoreops

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var errAbandoned = refusal.Errorf(refusal.Changed, "the restore was abandoned, for example because the leader has changed: try again")

// begin records the restore, so that the next leader can clean up. It creates the missing volumes and
// copies, which no task can use yet.
func (r *restore) begin(ctx context.Context) error {
	if r.copy != nil {
		ctx = asManager(ctx) // only this transaction gives the operators of the original their rights for the copy
	}
	_, err := r.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		if err := r.checkStack(s); err != nil {
			return err
		}
		stack, record := s.Stack(r.stack), &warrenv1.StackRestore{Id: r.id}
		if incomplete := stack.GetRestore(); incomplete != nil {
			volumeops.StackHold(incomplete.GetId()).Release(s, t)
			record.WholeStack, record.Problem = true, "an earlier restore has replaced only a part of the data"
		}
		for _, to := range r.targets {
			record.Targets = append(record.Targets, proto.CloneOf(to.RestoreTarget))
			if err := r.createCopy(s, t, to); err != nil {
				return err
			}
		}
		if stack == nil {
			t.Create(&warrenv1.Stack{Meta: &warrenv1.Meta{Id: r.stack}, Restore: record, Copy: r.copy.settings(t.Now())})
		} else {
			state.Update(t, stack, func(after *warrenv1.Stack) { after.Restore = record })
		}
		return nil
	})
	return err
}

func (r *restore) createCopy(s state.Snapshot, t *state.Transaction, to *target) error {
	if to.volume() == nil || to.present.GetNodeId() == to.GetNodeId() {
		return nil
	}
	if to.GetCreated() {
		t.Create(proto.CloneOf(to.volume()))
	}
	next, _, err := s.DryRun(t) // each mirror needs a port of its own
	volumeID := to.volume().GetMeta().GetId()
	if err != nil || next.Volume(volumeID) == nil {
		return refusal.Errorf(refusal.Changed, "%s was created or deleted in the meantime: try again", to)
	}
	return volumeops.StackHold(r.id).Create(next, t, cmp.Or(s.Volume(volumeID), to.volume()), to.GetNodeId())
}

// hold holds the copies, and returns the tasks that must not run while their data is replaced.
func (r *restore) hold(s state.Snapshot, t *state.Transaction) ([]*warrenv1.Task, error) {
	if s.Stack(r.stack).GetRestore().GetId() != r.id {
		return nil, errAbandoned
	}
	var copies []*warrenv1.VolumeCopy
	for _, to := range r.targets {
		if err := checkTarget(s, to.RestoreTarget); err != nil {
			return nil, err
		}
		if to.volume() != nil {
			volumeID := to.volume().GetMeta().GetId()
			c := cmp.Or(mirroring.AsCopy(mirroring.Named(s, to.name)), s.VolumeCopy(volumeID, to.GetNodeId()))
			if c.GetVolumeId() != volumeID {
				return nil, refusal.Errorf(refusal.Changed, "%s was deleted in the meantime: try again", to)
			}
			copies = append(copies, c)
		}
	}
	tasks, err := volumeops.StackHold(r.id).Take(s, t, copies)
	if r.wholeStack() {
		tasks = union(tasks, tasksOf(s, r.stack))
	}
	return tasks, err
}

// tasksOf returns the tasks of a stack that have not ended.
func tasksOf(s state.Snapshot, stack string) (tasks []*warrenv1.Task) {
	for service := range s.Services() {
		if requests.InStack(service.GetSpec(), stack) {
			tasks = slices.AppendSeq(tasks, s.TasksByService(service.GetMeta().GetId()))
		}
	}
	return slices.DeleteFunc(tasks, func(t *warrenv1.Task) bool { return lifecycle.Ended(t.GetStatus().GetState()) })
}

func union(few, many []*warrenv1.Task) []*warrenv1.Task {
	return append(slices.DeleteFunc(few, func(t *warrenv1.Task) bool { return slices.Contains(many, t) }), many...)
}

// mayRun reports whether the restore must wait for the end of a task.
func mayRun(s state.Snapshot, t *warrenv1.Task) bool {
	return !slot.Unassigned(t) && !stackdata.IsLost(s, t.GetNodeId())
}

// stop keeps new tasks from starting, and stops the others. It returns how many have not ended yet.
func (r *restore) stop(ctx context.Context) (running int, err error) {
	_, err = r.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		tasks, err := r.hold(s, t)
		if err != nil {
			return err
		}
		if stack := s.Stack(r.stack); r.wholeStack() && !stack.GetRestore().GetWholeStack() {
			state.Update(t, stack, func(after *warrenv1.Stack) { after.Restore.WholeStack = true })
		} else if t.Len() > 0 {
			t.Check(stack)
		}
		tasks = slices.DeleteFunc(tasks, func(task *warrenv1.Task) bool { return !mayRun(s, task) })
		running = len(tasks)
		rules := stopping.At(s, t.Now())
		for _, task := range tasks {
			// Only a fault blocks the restore. Ignore all other reasons to delay the stop: they
			// could make the restore wait for a repair that only the restore itself can make.
			if w := rules(task).MayStop(task, stopping.VolumeOperation); w != nil && w.Fault != nil {
				return refusal.Errorf(refusal.Away, "nothing was restored, because %s; `warrenctl why node %s` shows the remedy",
					w.While(), s.Hostname(task.GetNodeId()))
			}
			if t.Len() < state.MaxOperations {
				rules(task).Stop(t, task, stopping.UserOrder)
			}
		}
		return nil
	})
	return running, err
}

// commit writes the transaction after which the restore can no longer be abandoned. With `trial`
// (see tryWrites), it accepts that tasks still run, and that the values of secrets are not uploaded
// yet.
func (r *restore) commit(ctx context.Context, trial bool) error {
	after, err := r.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		r.result = &warrenv1.RestoreStackResponse{}
		tasks, err := r.hold(s, t)
		if err != nil {
			return err
		}
		if t.Len() > 0 || !trial && slices.ContainsFunc(tasks, func(task *warrenv1.Task) bool { return mayRun(s, task) }) {
			return refusal.Errorf(refusal.Changed, "nothing was restored, because a task has started, or its node has returned: try again")
		}
		if r.deploys() {
			if r.result.Deploy, err = r.deploy(ctx, s, t, r.saved, trial); err != nil {
				return err
			}
			r.stopScheduledJobs(ctx, s, t)
			r.addSchedule(ctx, s, t)
		}
		for _, to := range r.targets {
			r.completeCopy(s, t, to)
		}
		waiting, err := volumeops.Supersede(s, t, r.lost...)
		rules := stopping.At(s, t.Now())
		for _, task := range union(waiting, tasks) {
			if !slot.Unassigned(task) { // its node is down; the Finisher removes pending tasks
				rules(task).Stop(t, task, stopping.Failure)
			}
		}
		state.Amend(t, s.Stack(r.stack), func(after *warrenv1.Stack) {
			after.Restore.Committed, after.Restore.Problem, after.Copy = true, "", r.copy.settings(t.Now())
		})
		return err
	})
	r.existed = after.Stack(r.stack).GetDeploy() != 0
	if err == nil && r.deploys() {
		r.result.Deploy.Stack = after.Stack(r.stack)
	}
	if err == nil && r.copy != nil {
		r.result.Deploy.Isolation = r.copy.Notes()
	}
	return err
}

func (r *restore) deploy(
	ctx context.Context, s state.Snapshot, t *state.Transaction, saved *stackops.Saved, trial bool,
) (*warrenv1.DeployStackResponse, error) {
	res, unstored, err := r.Stacks.PlanSaved(ctx, s, t, saved)
	if len(unstored) > 0 && !trial {
		return nil, refusal.Errorf(refusal.Changed, "%s was changed during the restore: try again", unstored[0])
	}
	return res, err
}

// stopScheduledJobs ends the runs that schedules of the replaced deploy have started.
func (r *restore) stopScheduledJobs(ctx context.Context, s state.Snapshot, t *state.Transaction) {
	for job := range s.Services() {
		if requests.InStack(job.GetSpec(), r.stack) && requests.IsScheduled(job) && !specs.JobEnded(job) {
			state.Amend(t, job, func(after *warrenv1.Service) {
				after.JobOrders = &warrenv1.JobOrders{StoppedRevision: job.GetRevision(), By: caller.From(ctx).Name}
			})
		}
	}
}

// completeCopy records that a copy has new data, and that the slots of the backup use it.
func (r *restore) completeCopy(s state.Snapshot, t *state.Transaction, to *target) {
	if to.volume() == nil {
		return
	}
	if m := mirroring.Named(s, to.name); m != nil {
		state.Amend(t, m, func(m *warrenv1.Mirror) { m.DataId, m.BeganEmpty = id.New(), false })
		return
	}
	slots := r.slotsOf(s, to)
	moves := func(name string) bool { return slices.Contains(slots, name) }
	for c := range s.VolumeCopies(to.volume().GetMeta().GetId()) {
		state.Amend(t, c, func(c *warrenv1.VolumeCopy) {
			c.Slots = slices.DeleteFunc(c.Slots, moves)
			if c.GetNodeId() != to.GetNodeId() {
				c.UsedAt = state.LastUse(c)
				return
			}
			c.Slots, c.UsedAt = append(c.Slots, slots...), 0
			c.Deleting, c.Stored, c.DataId, c.BeganEmpty = false, true, id.New(), false
			c.Written = c.GetWritten() && !to.part.GetUnwritten()
		})
	}
}

// slotsOf returns the slots that will use a restored copy.
func (r *restore) slotsOf(s state.Snapshot, to *target) (slots []string) {
	for _, name := range to.part.GetSlots() {
		service, rest, _ := strings.Cut(name, ".")
		switch spec := named(r.programs, service); {
		case specs.IsGlobal(spec) || rest == to.part.GetNode():
			slots = append(slots, service+"."+s.Hostname(to.GetNodeId()))
		case specs.Replicas(spec) == 1 && len(r.targetsOf(to.name)) == 1:
			// Also assign the copy to slot 1. A newly created service starts with this slot, and
			// its task would not use a copy that belongs to another slot.
			slots = append(slots, name, service+".1")
		default:
			slots = append(slots, name)
		}
	}
	if len(r.targetsOf(to.name)) == 1 {
		slots = append(slots, to.present.GetSlots()...)
	}
	return slices.Compact(slices.Sorted(slices.Values(slots)))
}
