package slot

import (
	"cmp"
	"slices"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// LatestBackup returns the newest backup that a schedule has written of a volume, or nil. Backups on
// the disk of a manager that is away count only if there are no others. If the volume has several
// copies, `of` selects the backups of one copy; it may be nil.
func LatestBackup(s state.Snapshot, volume string, of *warrenv1.VolumeCopy) *warrenv1.VolumeBackup {
	var all []*warrenv1.VolumeBackup
	for schedule := range s.Schedules() {
		if schedule.GetSpec().GetVolumeBackup().GetVolume() != volume {
			continue
		}
		for _, run := range schedule.GetRuns() {
			if run.GetState() == warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE &&
				cmp.Or(run.GetVolume(), volume) == volume && !ofOtherCopy(s, run, of) {
				all = append(all, &warrenv1.VolumeBackup{
					Schedule: schedule.GetMeta().GetId(), Run: run.GetNumber(), At: run.GetStartedAt(),
					File: run.GetFile(), SizeBytes: run.GetSizeBytes(), Manager: run.GetManager(),
				})
			}
		}
	}
	if len(all) == 0 {
		return nil
	}
	slices.SortStableFunc(all, func(a, b *warrenv1.VolumeBackup) int { return b.GetAt().AsTime().Compare(a.GetAt().AsTime()) })
	return all[max(0, slices.IndexFunc(all, func(b *warrenv1.VolumeBackup) bool { return Readable(s, b) }))]
}

// ofOtherCopy reports whether a run has saved another copy than c, and tasks still use this copy.
func ofOtherCopy(s state.Snapshot, run *warrenv1.ScheduleRun, c *warrenv1.VolumeCopy) bool {
	if c == nil || run.GetDataId() == "" || run.GetDataId() == c.GetDataId() {
		return false
	}
	for other := range s.VolumeCopies(c.GetVolumeId()) {
		if other.GetDataId() == run.GetDataId() && len(other.GetSlots()) > 0 {
			return true
		}
	}
	return false
}

// Readable reports whether a backup is on shared storage, or on the disk of a reachable manager.
func Readable(s state.Snapshot, b *warrenv1.VolumeBackup) bool {
	for m := range s.Members() {
		if m.GetHostname() == b.GetManager() && m.GetUnreachableSince() == nil {
			return true
		}
	}
	return b.GetManager() == ""
}
