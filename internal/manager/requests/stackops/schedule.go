package stackops

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/scheduleops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// prunesSchedule is like prunes, but for a schedule of the stack. It also returns true if the deploy
// contains a service with the name of the schedule.
func (d *deployment) prunesSchedule(schedule *warrenv1.Schedule) bool {
	name := schedule.GetSpec().GetName()
	switch {
	case d.saved != nil && schedule.GetSpec().GetJob() == nil: // the content has no schedules of backups
		return false
	case hasService(d.spec, name):
		return true
	case !d.prune || d.rollbackOf == 0:
		return d.prune
	}
	return schedule.GetMeta().GetCreatedAt().AsTime().After(d.restored) && hasSchedule(d.replaced, name)
}

// hasSchedule reports whether a stack has a schedule with this name.
func hasSchedule(spec *warrenv1.StackSpec, name string) bool {
	return slices.ContainsFunc(spec.GetSchedules(), func(s *warrenv1.ScheduleSpec) bool { return s.GetName() == name })
}

// planSchedules creates the schedules of the deploy, or changes them if their specs differ. Their
// jobs can use the networks, secrets and volumes that the same transaction creates.
func (p *stackPlan) planSchedules(ctx context.Context) error {
	const kind = warrenv1.StackObjectKind_STACK_OBJECT_KIND_SCHEDULE
	planned := map[string]bool{}
	for i, spec := range p.spec.GetSchedules() {
		path, name, problems := fmt.Sprintf("spec.schedules[%d]", i), spec.GetName(), len(p.problems)
		spec = proto.CloneOf(spec)
		spec.Labels = p.labelled(spec.GetLabels())
		if job := spec.GetJob(); job != nil {
			job.Labels = p.labelled(job.GetLabels())
			// The client does not always know the platforms, and the managers look them up.
			spec.Action = &warrenv1.ScheduleSpec_Job{Job: admission.WithoutImagePlatforms(job)}
		}
		existing := p.before.Schedule(name)
		switch {
		case planned[name]:
			p.refuse("stack.twice", path+".name", "the schedule %s appears twice: remove one of them", name)
			continue
		case existing != nil && !requests.InStack(existing.GetSpec(), p.deployment.stack):
			p.refuse("stack.owner", path+".name", "schedule %s already exists and %s: choose another name, or delete it with `warrenctl schedule rm %[1]s`", name, ownedBy(existing.GetSpec()))
			continue
		}
		planned[name] = true
		if existing != nil {
			_ = p.refuseError(path, scheduleops.CheckSameAction(existing.GetSpec(), spec)) // always a mistake of the user
		}
		if err := p.refuseError(path, scheduleops.CheckSchedule(ctx, p.next, spec, p.readSecret)); err != nil {
			return err
		}
		if len(p.problems) > problems {
			continue
		}
		written := p.withPause(existing, spec)
		action, by := warrenv1.StackAction_STACK_ACTION_KEEP, caller.From(ctx).Name
		if existing == nil {
			action = warrenv1.StackAction_STACK_ACTION_CREATE
			p.transaction.Create(scheduleops.NewSchedule(p.before, spec, by))
		} else if scheduleops.ReplaceSchedule(p.before, p.transaction, existing, written, by) != existing {
			action = warrenv1.StackAction_STACK_ACTION_UPDATE
		}
		p.add(kind, name, action)
		if action != warrenv1.StackAction_STACK_ACTION_KEEP {
			touched := state.New(time.Now())
			scheduleops.KeepSecrets(p.before, touched, spec)
			p.touch(touched)
			for _, warning := range scheduleops.ScheduleWarnings(p.next, spec) {
				p.warnings = append(p.warnings, name+": "+warning)
			}
		}
		p.content.Schedules = append(p.content.Schedules, spec)
	}
	p.planOtherSchedules(planned)
	return nil
}

// withPause returns the spec to write for a schedule of the stack. If a user has paused the
// schedule, it stays paused after a deploy, unless the files say that it is not paused. If the pause
// comes from the files of the previous deploy, and the new files do not contain it, the schedule is
// resumed.
func (p *stackPlan) withPause(existing *warrenv1.Schedule, spec *warrenv1.ScheduleSpec) *warrenv1.ScheduleSpec {
	if spec.GetPaused() || !existing.GetSpec().GetPaused() || slices.Contains(p.spec.GetResumedSchedules(), spec.GetName()) {
		return spec
	}
	stack := p.deployment.stack
	for _, before := range p.before.StackDeploy(stack, p.before.Stack(stack).GetDeploy()).GetSpec().GetSchedules() {
		if before.GetName() == spec.GetName() && before.GetPaused() {
			return spec
		}
	}
	p.warnings = append(p.warnings, fmt.Sprintf("%s: the schedule stays paused: resume it with `warrenctl schedule resume %[1]s`, or with paused: false in the file", spec.GetName()))
	spec = proto.CloneOf(spec)
	spec.Paused = true
	return spec
}

// planOtherSchedules plans what happens to the stack's schedules that the deploy does not contain.
// It deletes the schedules for which prunesSchedule returns true. Their running jobs continue. The
// response lists all of these schedules.
func (p *stackPlan) planOtherSchedules(planned map[string]bool) {
	for schedule := range stackSchedules(p.before, p.deployment.stack) {
		if planned[schedule.GetSpec().GetName()] {
			continue
		}
		action := warrenv1.StackAction_STACK_ACTION_LEAVE
		if p.prunesSchedule(schedule) {
			action = warrenv1.StackAction_STACK_ACTION_REMOVE
			p.transaction.Delete(schedule)
		}
		p.add(warrenv1.StackObjectKind_STACK_OBJECT_KIND_SCHEDULE, schedule.GetSpec().GetName(), action)
	}
}
