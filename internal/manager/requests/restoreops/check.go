package restoreops

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/backup/content"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// check plans the restore, and tries all its writes with the rights of the user on a copy of the state.
// It returns the first message of the answer.
func (r *restore) check(ctx context.Context) (*warrenv1.RestoreStackResponse, error) {
	text, err := r.backup.Content(ctx)
	if err != nil {
		return nil, err
	}
	origin := r.stack
	if r.copy != nil {
		origin = r.copy.GetOriginal()
	}
	c, err := content.Parse(text, origin)
	if err = cmp.Or(err, content.Validate(r.backup.Record)); err != nil {
		return nil, r.invalid(err.Error())
	}
	s := r.Write.Store.Snapshot()
	if err := r.checkStack(s); err != nil {
		return nil, err
	}
	if r.copy != nil {
		if err := r.translate(ctx, s, c); err != nil {
			return nil, err
		}
	}
	present := specs.StackTemplates(content.Of(s, r.stack).GetSpec())
	r.saved, r.programs = &stackops.Saved{StackContent: c, Stack: r.stack}, present
	if r.deploys() {
		r.programs = specs.StackTemplates(c.GetSpec())
	} else if now, then := s.Stack(r.stack).GetDeploy(), r.backup.Record.GetDeploy(); now != 0 && now != then {
		r.warn("the data is from deploy %d, but the services stay as in deploy %d, and their migrations do not run again", then, now)
	}
	if err := r.findTargets(ctx, s); err != nil {
		return nil, err
	}
	if err := r.adapt(s); err != nil {
		return nil, err
	}
	if err := r.tryWrites(ctx); err != nil {
		return nil, err
	}
	first := &warrenv1.RestoreStackResponse{Backup: r.backup.Record, Deploy: r.result.GetDeploy()}
	first.Replaces = r.deploys() && len(present) > 0 || len(r.lost) > 0 ||
		slices.ContainsFunc(r.targets, func(to *target) bool { return to.replaces })
	for part, targets := range r.parts() {
		r.warnOfEmptyStart(part)
		r.warnOfSlots(s, targets[0])
		part = proto.CloneOf(part)
		part.Node = s.Hostname(targets[0].GetNodeId())
		first.Parts = append(first.Parts, part)
	}
	if r.copy == nil || !r.copy.req.GetNoData() {
		r.warnOfUnsaved(s)
	} else if len(present) > 0 {
		r.warn("the copy keeps its present data")
	}
	if first.Warnings = r.warnings; first.GetReplaces() && !r.req.GetNoBackup() {
		_, err = r.undoSchedule(s)
	}
	return first, err
}

func (r *restore) invalid(why string) error {
	return refusal.NotPossible("backup %s cannot be restored: %s: choose another one", r.backup.Record.GetId(), why)
}

// checkStack returns an error if no restore of the stack can begin.
func (r *restore) checkStack(s state.Snapshot) error {
	if r.copy != nil {
		if err := r.copy.CheckName(s, r.copy.req.GetReplace()); err != nil {
			return err
		}
	}
	switch stack := s.Stack(r.stack); {
	case stack.GetCopy() != nil && r.copy == nil:
		return refusal.NotPossible("stack %s is a copy: renew it with `warrenctl stack copy %s %[1]s --replace`", r.stack, stack.GetCopy().GetOriginal())
	case stack.GetRemoving():
		return refusal.NotPossible("stack %s is still being removed: restore it when `warrenctl stack ls` no longer shows it", r.stack)
	case stack.GetRestore().GetProblem() == "":
		return stackops.CheckNoRestore(stack)
	case !r.wholeStack() && stack.GetRestore().GetWholeStack():
		return refusal.NotPossible("the last restore of stack %s is incomplete: run `warrenctl stack restore %[1]s`", r.stack)
	}
	return nil
}

// tryWrites makes the writes of all steps on a copy of the state.
func (r *restore) tryWrites(ctx context.Context) error {
	for part, targets := range r.parts() {
		if part.GetMethod() != byCommand {
			continue
		}
		loader, err := r.loader(part, targets)
		if err != nil {
			return err
		}
		planned := requests.WithPlan(ctx, &requests.Plan{})
		if err := cmp.Or(r.begin(planned), r.startLoader(planned, loader, true)); err != nil {
			return err
		}
	}
	planned := requests.WithPlan(ctx, &requests.Plan{})
	if err := r.begin(planned); err != nil {
		return err
	}
	if _, err := r.stop(planned); err != nil {
		return err
	}
	return r.commit(planned, true)
}

// warnOfUnsaved warns of data that the stack goes on using, and that the backup lacks.
func (r *restore) warnOfUnsaved(s state.Snapshot) {
	var saved []string
	for _, part := range r.backup.Record.GetParts() {
		saved = append(saved, stackdata.Names(part)...)
	}
	present, _ := stackdata.Files(s, r.stack)
	for _, p := range present {
		name, excluded := stackdata.Names(p.BackupPart)[0], p.GetMethod() == warrenv1.BackupMethod_BACKUP_METHOD_NONE
		if r.wholeStack() && !excluded && !slices.Contains(saved, name) && len(r.usersOf(name)) > 0 {
			r.warn("this backup does not contain %s, which keeps its present data", p)
		}
	}
}

// warnOfEmptyStart warns if the data of a part began empty after other data was lost. The newest backup is
// then hardly the one that the user wants.
func (r *restore) warnOfEmptyStart(part *warrenv1.BackupPart) {
	if !part.GetBeganEmpty() {
		return
	}
	for earlier := range r.backup.Earlier {
		if slices.ContainsFunc(earlier.GetParts(), func(p *warrenv1.BackupPart) bool {
			return p.GetRepository() == part.GetRepository() && p.GetDataId() != part.GetDataId()
		}) {
			r.warn("volume %s began empty before this backup: the last backup of its earlier data is %s, which --backup chooses",
				strings.Join(stackdata.Names(part), ", "), earlier.GetId())
			return
		}
	}
}

// warnOfSlots warns of data for a slot that its service will not have. A scale-down can leave gaps between
// the numbers of slots, but a new service counts from 1.
func (r *restore) warnOfSlots(s state.Snapshot, to *target) {
	for _, name := range to.part.GetSlots() {
		service, rest, _ := strings.Cut(name, ".")
		number, _ := strconv.ParseUint(rest, 10, 32)
		spec := named(r.programs, service)
		separate := len(r.targetsOf(to.name)) > 1 || slices.ContainsFunc(mountsOf(spec, to.name), specs.VolumePerSlot)
		if spec.GetReplicated() == nil || !separate || uint32(number) <= specs.Replicas(spec) {
			continue
		}
		if now := slot.At(s, s.ServiceByName(service).GetMeta().GetId(), slot.Key{Number: uint32(number)}); !now.InUse() {
			r.warn("%s has data of task %s, which will not run: if you need this data, run `warrenctl service scale %s=%d`", to, name, service, number)
		}
	}
}
