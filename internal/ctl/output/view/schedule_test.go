package view_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestScheduleTables(t *testing.T) {
	now := time.Date(2026, 11, 23, 22, 0, 0, 0, time.UTC)
	at := func(ago time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(-ago)) }
	job := &warrenv1.ScheduleSpec_Job{Job: &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "report:2@sha256:" + strings.Repeat("a", 64)}}}}
	report := &warrenv1.Schedule{
		Spec:   &warrenv1.ScheduleSpec{Name: "report", Cron: "0 3 * * *", Action: job},
		NextAt: timestamppb.New(time.Date(2026, 11, 24, 3, 0, 0, 0, time.UTC)),
		Runs: []*warrenv1.ScheduleRun{
			{Number: 7, DueAt: at(43 * time.Hour), StartedAt: at(43 * time.Hour), EndedAt: at(43*time.Hour - 90*time.Second), State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE, ServiceName: "report-7"},
			{Number: 8, DueAt: at(19 * time.Hour), StartedAt: at(19 * time.Hour), EndedAt: at(19*time.Hour - 1500*time.Millisecond), State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED, ServiceName: "report-8", ExitCode: 3, Message: "report-8.1 failed"},
			{Number: 9, DueAt: at(time.Hour), EndedAt: at(time.Hour), State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED, Message: "run 8 had not ended"},
			{Number: 10, DueAt: at(time.Minute), StartedAt: at(time.Minute), State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING, ServiceName: "report-10", By: "anna"},
		},
	}
	paused := &warrenv1.Schedule{Spec: &warrenv1.ScheduleSpec{Name: "off", Cron: "@daily", Paused: true, Action: &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: &warrenv1.ScheduledBackup{To: "/srv"}}}}
	failed := &warrenv1.Schedule{Spec: &warrenv1.ScheduleSpec{Name: "bad", Cron: "@every 10s", Action: job}, NextAt: at(0), Runs: report.GetRuns()[1:2]}
	for name, c := range map[string]struct {
		table *output.Table
		want  []string
	}{
		"ls": {view.Schedules([]*warrenv1.Schedule{report, paused, failed}, now), []string{
			"report|0 3 * * *|Running about a minute ago|2026-11-24 03:00 (in 5 hours)|job report:2|UTC|skip|once|0|",
			"off|@daily||paused|backup of the cluster to /srv|UTC|skip|once|0|",
			"bad|@every 10s|Failed (exit code 3) 19 hours ago|2026-11-23 22:00 (now)|job report:2|UTC|skip|once|0|",
		}},
		"history": {view.ScheduleRuns(report, now), []string{
			"10|2026-11-23 21:59:00|2026-11-23 21:59:00|1m0s|Running||report-10||anna||",
			"9|2026-11-23 21:00:00|||Skipped|||run 8 had not ended|||",
			"8|2026-11-23 03:00:00|2026-11-23 03:00:00|1.5s|Failed|3|report-8|report-8.1 failed|||",
			"7|2026-11-22 03:00:00|2026-11-22 03:00:00|1m30s|Complete|0|report-7||||",
		}},
	} {
		var got []string
		for _, row := range c.table.Rows {
			var cells []string
			for _, cell := range row.Cells {
				cells = append(cells, cell.Text)
			}
			got = append(got, strings.Join(cells, "|"))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got\n%s\nwant\n%s", name, strings.Join(got, "\n"), strings.Join(c.want, "\n"))
		}
	}
}

func TestNextRunsInTimeZoneOfSchedule(t *testing.T) {
	now := time.Date(2026, 11, 23, 22, 0, 0, 0, time.UTC)
	tokyo := time.FixedZone("JST", 9*3600)
	got := view.NextRuns([]time.Time{
		time.Date(2026, 11, 24, 1, 30, 0, 0, time.UTC), time.Date(2026, 11, 24, 9, 30, 0, 0, tokyo), time.Date(2026, 11, 25, 3, 0, 10, 0, tokyo),
	}, now)
	want := []string{
		"Tue 2026-11-24 01:30 UTC, in 4 hours",
		"Tue 2026-11-24 09:30 JST, 00:30 UTC, in 3 hours",
		"Wed 2026-11-25 03:00:10 JST, 2026-11-24 18:00:10 UTC, in 20 hours",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
