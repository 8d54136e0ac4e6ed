package condition_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// backupRuns returns a schedule with one run every five minutes. The letters mean complete, failed, running,
// skipped, skipped for hours, and that the stack was missing.
func backupRuns(letters string) *warrenv1.Schedule {
	var runs []*warrenv1.ScheduleRun
	for i, letter := range letters {
		at := timestamppb.New(statetest.Epoch.Add(time.Duration(i) * 5 * time.Minute))
		run := &warrenv1.ScheduleRun{
			Number: uint64(i + 1), DueAt: at, StartedAt: at, EndedAt: at, State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED,
		}
		switch letter {
		case 'c':
			run.State, run.File, run.Saved = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE, "s3://bucket/shop-1", []string{"db"}
		case 'f':
			run.State = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED
		case 'r':
			run.State, run.EndedAt = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING, nil
		case 's':
			run.StartedAt = nil
		case 'h':
			run.StartedAt, run.EndedAt = nil, timestamppb.New(at.AsTime().Add(2*time.Hour))
		}
		runs = append(runs, run)
	}
	return statetest.StackBackups("s3://bucket/", runs...)
}

func TestWhenBackupsOfStackNeedAlert(t *testing.T) {
	for name, want := range map[string]bool{
		"": false, "c": false, "crs": false, "cf": false, "cfr": false, "cfcf": false, "cffc": false, "cffm": false,
		"f": true, "cff": true, "cffr": true, "cfsfs": true, "crh": true, "cf @daily": true,
	} {
		letters, cron, other := strings.Cut(name, " ")
		schedule, stack := backupRuns(letters), &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}}
		if other {
			schedule.Spec.Cron = cron
		}
		judge := condition.New(statetest.New(t, schedule, stack).Snapshot(), statetest.Epoch.Add(3*time.Hour))
		why := judge.ExplainStack(stack)
		if got := judge.FailedRun(schedule); (got != nil) != want || (why.GetCondition().GetState() == condition.Degraded) != want {
			t.Errorf("%q: got the alert %v and %v, want an alert: %v", name, got, why, want)
		}
		if strings.HasSuffix(letters, "f") && len(why.GetCauses()) != 1 ||
			strings.Contains(why.GetActual(), "last good backup") != strings.Contains(letters, "c") {
			t.Errorf("%q: got %v", name, why)
		}
	}
}

func TestRemedyOffersRestoreOfStack(t *testing.T) {
	remedy := func(schedule *warrenv1.Schedule, volume string) string {
		return condition.New(statetest.New(t, schedule).Snapshot(), statetest.Epoch).RestoreRemedy(statetest.Copy(volume, "n1"))
	}
	if got := remedy(backupRuns("cff"), "db"); !strings.HasSuffix(got, "`warrenctl stack restore shop`") ||
		!strings.Contains(got, "all data of the stack") {
		t.Errorf("got %q", got)
	}
	moved := backupRuns("c")
	moved.Spec.GetStackBackup().Backup.To = "s3://other"
	if got := remedy(backupRuns("c"), "newer") + remedy(backupRuns("f"), "db") + remedy(moved, "db"); got != "" {
		t.Errorf("got %q for data that no restore would find", got)
	}
}
