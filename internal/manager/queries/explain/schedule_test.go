package explain_test

import (
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/queries/explain"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestExplainScheduleNamesFailedAndSkippedRuns(t *testing.T) {
	const (
		running  = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING
		complete = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE
		failed   = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED
		skipped  = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED
	)
	run := func(number uint64, state warrenv1.ScheduleRunState, message string) *warrenv1.ScheduleRun {
		r := &warrenv1.ScheduleRun{Number: number, State: state, Message: message, StartedAt: ago(10 * time.Minute), EndedAt: ago(5 * time.Minute)}
		if state == running {
			r.EndedAt, r.ServiceId, r.ServiceName = nil, "web", "web"
		}
		return r
	}
	for name, c := range map[string]struct {
		runs   []*warrenv1.ScheduleRun
		actual string
		cause  string // of the first cause, or empty
		remedy string
	}{
		"no run":           {nil, "no run yet", "", ""},
		"complete":         {[]*warrenv1.ScheduleRun{run(1, failed, "x"), run(2, complete, "")}, "run 2 complete at 00:55:00 UTC", "", ""},
		"failed once":      {[]*warrenv1.ScheduleRun{run(1, complete, ""), run(2, failed, "exit code 3")}, "run 2 failed at 00:55:00 UTC", "run 2 failed at 00:55:00 UTC: exit code 3", "warrenctl schedule run nightly"},
		"failed twice":     {[]*warrenv1.ScheduleRun{run(1, failed, "x"), run(2, failed, "y")}, "run 2 failed at 00:55:00 UTC", "run 2 failed at 00:55:00 UTC: y; 2 runs have failed since the last success", "warrenctl schedule run nightly"},
		"skipped":          {[]*warrenv1.ScheduleRun{run(2, skipped, "run 1 had not ended")}, "run 2 skipped at 00:55:00 UTC", "run 2 was skipped at 00:55:00 UTC: run 1 had not ended", "--overlap"},
		"job cannot start": {[]*warrenv1.ScheduleRun{run(2, running, "")}, "run 2 running since 00:50:00 UTC", "no node fits", ""},
	} {
		t.Run(name, func(t *testing.T) {
			schedule := &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "nightly"}, Runs: c.runs, NextAt: ago(-2 * time.Hour), Spec: &warrenv1.ScheduleSpec{
				Name: "nightly", Cron: "0 3 * * *", Action: &warrenv1.ScheduleSpec_Job{Job: &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "report:2"}}}},
			}}
			service := web(1)
			objects := []state.Object{schedule, service, statetest.Revision(service), task(1, waits("no node fits"))}
			got := explain.Schedule(statetest.New(t, objects...).Snapshot(), schedule, nil, now)
			if want := "run report:2: 0 3 * * * UTC, next at 03:00:00 UTC"; got.GetWanted() != want || got.GetActual() != c.actual {
				t.Errorf("desired %q, want %q; current %q, want %q", got.GetWanted(), want, got.GetActual(), c.actual)
			}
			if (len(got.GetCauses()) > 0) != (c.cause != "") {
				t.Fatalf("the causes are %v", got.GetCauses())
			}
			if c.cause != "" && (!strings.Contains(got.GetCauses()[0].GetMessage(), c.cause) || !strings.Contains(got.GetCauses()[0].GetRemedy(), c.remedy)) {
				t.Errorf("the first cause is %v, want %q and %q", got.GetCauses()[0], c.cause, c.remedy)
			}
			if len(got.GetHappenings()) < len(c.runs) {
				t.Errorf("the history is %v", got.GetHappenings())
			}
		})
	}
}
