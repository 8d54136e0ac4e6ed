package backupops

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestBackupByHandWaitsForRunAndStartsItsOwn(t *testing.T) {
	now := timestamppb.Now()
	earlier := &warrenv1.ScheduleRun{Number: 1, StartedAt: now, Message: "trying again: no answer"}
	skipped := &warrenv1.ScheduleRun{Number: 2, EndedAt: now}
	schedule := statetest.StackBackups("/backups", earlier, skipped)
	if got := progressOf(runToFollow(schedule, 1), 1, nil).GetActivity(); got != "waiting for the previous backup: trying again: no answer" {
		t.Errorf("got the activity %q", got)
	}
	earlier.EndedAt = now
	if got := runToFollow(schedule, 1); got != nil {
		t.Errorf("%v counts as the caller's backup", got)
	}
	schedule.Runs = append(schedule.Runs, &warrenv1.ScheduleRun{Number: 3, StartedAt: now, EndedAt: now})
	if got := runToFollow(schedule, 1); got.GetNumber() != 3 {
		t.Errorf("got %v, want run 3", got)
	}
}
