package schedules

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func volumeCopy(node string, edits ...func(*warrenv1.VolumeCopy)) *warrenv1.VolumeCopy {
	c := &warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: "v1/" + node}, VolumeId: "v1", VolumeName: "pgdata", NodeId: node, Stored: true}
	for _, edit := range edits {
		edit(c)
	}
	return c
}

func empty(data string) func(*warrenv1.VolumeCopy) {
	return func(c *warrenv1.VolumeCopy) { c.DataId, c.BeganEmpty = data, true }
}

func filled(data string) func(*warrenv1.VolumeCopy) {
	return func(c *warrenv1.VolumeCopy) { c.DataId = data }
}

// saving returns a schedule that backs up the volume pgdata, and whose last backup contains this
// data.
func saving(node, data string) *warrenv1.Schedule {
	return report(func(s *warrenv1.Schedule) {
		s.Spec.Action = &warrenv1.ScheduleSpec_VolumeBackup{VolumeBackup: &warrenv1.ScheduledVolumeBackup{Volume: "pgdata", Node: node}}
		s.Runs = []*warrenv1.ScheduleRun{
			{Number: 1, State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE, StartedAt: timestamppb.New(statetest.Epoch.Add(-time.Hour)), Node: "n1", DataId: data},
			{Number: 2, State: failed, StartedAt: timestamppb.New(statetest.Epoch.Add(-time.Minute))},
		}
		s.LastRun = 2
	})
}

func TestBackupsPausedIfSavedCopyIsLost(t *testing.T) {
	for name, c := range map[string]struct {
		schedule *warrenv1.Schedule
		copies   []state.Object
		paused   bool
	}{
		"the same copy":                      {saving("", "a"), []state.Object{volumeCopy("n1", empty("a"))}, false},
		"moved to another node":              {saving("", "a"), []state.Object{volumeCopy("n2", empty("a"))}, false},
		"restored from a backup":             {saving("", "a"), []state.Object{volumeCopy("n2", filled("b"))}, false},
		"found on a node that joined again":  {saving("", "a"), []state.Object{volumeCopy("n2")}, false},
		"began again on another node":        {saving("", "a"), []state.Object{volumeCopy("n2", empty("b"))}, true},
		"began again, saved by old managers": {saving("", ""), []state.Object{volumeCopy("n2", empty("b"))}, true},
		"a user has chosen another copy":     {saving("n2", "a"), []state.Object{volumeCopy("n1", empty("a")), volumeCopy("n2", empty("b"))}, false},
		"the old node may return":            {saving("", "a"), []state.Object{volumeCopy("n1", empty("a")), volumeCopy("n2", empty("b"))}, false},
		"no copy":                            {saving("", "a"), nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t, c.schedule, append(c.copies, &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "pgdata"}}, statetest.Node("n1"), statetest.Node("n2"))...)
			if got := f.schedule(); got.GetSpec().GetPaused() != c.paused || (got.GetNextAt() == nil) != c.paused || (got.GetLostCopy() != nil) != c.paused {
				t.Errorf("got %v", got)
			}
		})
	}
}

func TestBackupsOfNewCopyContinueAfterResume(t *testing.T) {
	volume := &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "pgdata"}}
	f := start(t, saving("", "a"), volume, statetest.Node("n2"), volumeCopy("n2", empty("b")))
	f.expect("never", "1 01 00:00 complete", "2 01 00:00 failed")
	f.edit(func(s *warrenv1.Schedule) { s.Spec.Paused = false }).decide().at("03:00:00")
	if runs := f.schedule().GetRuns(); len(runs) != 3 || !isRunning(runs[2]) {
		t.Errorf("the next run has not started: %v", runs)
	}
	f.edit(func(s *warrenv1.Schedule) {
		s.Runs[2].State, s.Runs[2].DataId = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE, "b"
	}).decide()
	if f.schedule().GetLostCopy() != nil || f.schedule().GetSpec().GetPaused() {
		t.Errorf("got %v", f.schedule())
	}
}

func TestBackupIgnoresCopyOfMachineThatJoinedAgain(t *testing.T) {
	volume := &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v"}, Spec: &warrenv1.VolumeSpec{Name: "data"}}
	on := func(node, data string, slots ...string) *warrenv1.VolumeCopy {
		return &warrenv1.VolumeCopy{
			Meta: &warrenv1.Meta{Id: state.VolumeCopyID("v", node)}, VolumeId: "v", VolumeName: "data", NodeId: node, DataId: data, Slots: slots,
		}
	}
	for other, want := range map[*warrenv1.VolumeCopy]string{on("n1", ""): "n2", on("n1", "d1"): "", on("n1", "", "db.2"): ""} {
		s := statetest.New(t, volume, other, on("n2", "d2", "db.1")).Snapshot()
		if got := SavedCopy(s, &warrenv1.ScheduledVolumeBackup{Volume: "data"}).GetNodeId(); got != want {
			t.Errorf("beside %v: got %q, want %q", other, got, want)
		}
	}
}
