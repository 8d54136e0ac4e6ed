package stackdata

import (
	"path"
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Schedules returns the schedules that back up a stack, ordered by name.
func Schedules(s state.Snapshot, stack string) (all []*warrenv1.Schedule) {
	for schedule := range s.Schedules() {
		if b := schedule.GetSpec().GetStackBackup(); b != nil && b.GetStack() == stack {
			all = append(all, schedule)
		}
	}
	return all
}

// Backup is the last complete backup of a stack's schedule. VolumeBackup is nil if there is none.
type Backup struct {
	*warrenv1.VolumeBackup
	Stack, ID string
}

// LastBackup returns the newest complete backup of a stack.
func LastBackup(s state.Snapshot, stack string) Backup {
	return newest(lastBackups(s, func(of string, _ []string) bool { return of == stack }))
}

// BackupWith returns the newest backup that contains a volume or a path of nodes. If `stack` is empty, the
// backups of all stacks count. Backups on the disk of a manager that is away count only if there are no others.
func BackupWith(s state.Snapshot, stack, name string) Backup {
	all := lastBackups(s, func(of string, saved []string) bool {
		return (stack == "" || of == stack) && slices.Contains(saved, name)
	})
	if i := slices.IndexFunc(all, func(b Backup) bool { return slot.Readable(s, b.VolumeBackup) }); i >= 0 {
		return all[i]
	}
	return newest(all)
}

// VolumeBackup returns the newest backup of a copy's volume. If that is a tar archive, Stack is empty. The
// copy may be nil.
func VolumeBackup(s state.Snapshot, volume string, c *warrenv1.VolumeCopy) Backup {
	tar, b := slot.LatestBackup(s, volume, c), BackupWith(s, "", volume)
	switch {
	case b.VolumeBackup == nil:
	case tar == nil || !slot.Readable(s, tar):
		return b
	case slot.Readable(s, b.VolumeBackup) && b.GetAt().AsTime().After(tar.GetAt().AsTime()):
		return b
	}
	return Backup{VolumeBackup: tar}
}

// RestoreCommand returns the command that restores the backup of a volume. The flags apply to tar archives.
func (b Backup) RestoreCommand(volume, flags string) string {
	if b.Stack != "" {
		return "warrenctl stack restore " + b.Stack
	}
	return "warrenctl volume restore " + volume + " --latest --replace" + flags
}

// lastBackups returns the last backups of the schedules, newest first. A backup in a schedule's former
// target does not count, because a restore would not find it.
func lastBackups(s state.Snapshot, wanted func(stack string, saved []string) bool) (all []Backup) {
	for schedule := range s.Schedules() {
		spec := schedule.GetSpec().GetStackBackup()
		if spec == nil {
			continue
		}
		for _, run := range slices.Backward(schedule.GetRuns()) {
			if run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE {
				continue
			}
			if wanted(spec.GetStack(), run.GetSaved()) && path.Dir(run.GetFile()) == path.Clean(spec.GetBackup().GetTo()) {
				all = append(all, Backup{Stack: spec.GetStack(), ID: run.GetBackupId(), VolumeBackup: &warrenv1.VolumeBackup{
					Schedule: schedule.GetMeta().GetId(), Run: run.GetNumber(), At: run.GetStartedAt(),
					File: run.GetFile(), SizeBytes: run.GetSizeBytes(), Manager: run.GetManager(),
				}})
			}
			break
		}
	}
	slices.SortStableFunc(all, func(a, b Backup) int { return b.GetAt().AsTime().Compare(a.GetAt().AsTime()) })
	return all
}

func newest(all []Backup) Backup {
	if len(all) == 0 {
		return Backup{}
	}
	return all[0]
}

// Rehearsals returns the schedule that rehearses the backups of a stack, or nil.
func Rehearsals(s state.Snapshot, stack string) *warrenv1.Schedule {
	if schedule := s.Schedule(specs.RehearsalSchedule(stack)); schedule.GetSpec().GetRehearsal() != nil {
		return schedule
	}
	return nil
}

// LastRehearsal returns the newest rehearsal of a stack that has succeeded, or nil.
func LastRehearsal(s state.Snapshot, stack string) *warrenv1.ScheduleRun {
	for _, run := range slices.Backward(Rehearsals(s, stack).GetRuns()) {
		if run.GetState() == warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE {
			return run
		}
	}
	return nil
}
