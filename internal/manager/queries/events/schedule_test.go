package events_test

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestEventsOfSchedules(t *testing.T) {
	schedule := func(paused bool, runs ...*warrenv1.ScheduleRun) *warrenv1.Schedule {
		return &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "nightly"}, WrittenBy: "ann", Runs: runs, Spec: &warrenv1.ScheduleSpec{Name: "nightly", Cron: "@daily", Timezone: "Europe/Berlin", Paused: paused}}
	}
	run := func(state warrenv1.ScheduleRunState, message, by string) *warrenv1.ScheduleRun {
		r := &warrenv1.ScheduleRun{Number: 7, State: state, Message: message, By: by, ServiceName: "nightly-7"}
		if state != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED {
			r.StartedAt = timestamppb.New(statetest.Epoch)
		}
		return r
	}
	const (
		running  = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING
		complete = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE
		failed   = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED
		skipped  = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED
		stopped  = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED
	)
	for _, c := range []struct {
		before, after *warrenv1.Schedule
		want          []string
	}{
		{nil, schedule(false), []string{"created by ann: schedule nightly created: @daily in Europe/Berlin"}},
		{schedule(false), schedule(true), []string{"paused by ann: schedule nightly is paused"}},
		{schedule(true), schedule(false), []string{"updated by ann: schedule nightly is no longer paused"}},
		{schedule(false), schedule(false, run(running, "", "bob")), []string{"started by bob: schedule nightly started run 7: nightly-7"}},
		{schedule(false), schedule(false, run(failed, "no network", "")), []string{"started: schedule nightly started run 7: nightly-7", "failed: schedule nightly failed in run 7: no network"}},
		{schedule(false, run(running, "", "bob")), schedule(false, run(failed, "exit code 3", "bob")), []string{"failed: schedule nightly failed in run 7: exit code 3"}},
		{schedule(false, run(running, "", "")), schedule(false, run(complete, "", "")), []string{"complete: schedule nightly completed run 7"}},
		{schedule(false, run(running, "", "")), schedule(false, run(stopped, "stopped by ann", "")), []string{"stopped: schedule nightly stopped run 7: stopped by ann"}},
		{schedule(false), schedule(false, run(skipped, "run 6 had not ended", "")), []string{"skipped: schedule nightly skipped run 7: run 6 had not ended"}},
		{schedule(false, run(skipped, "run 6 had not ended", "")), schedule(false, run(skipped, "and again", "")), nil},
		{schedule(false), nil, []string{"removed: schedule nightly removed"}},
	} {
		var change state.Change
		if c.before != nil {
			change.Before = c.before
		}
		if c.after != nil {
			change.After = c.after
		}
		var got []string
		for _, e := range events.From(statetest.New(t).Snapshot(), change, statetest.Epoch) {
			text := e.GetAction()
			if e.GetBy() != "" {
				text += " by " + e.GetBy()
			}
			if got = append(got, text+": "+e.GetMessage()); !slices.Contains(events.Actions, e.GetAction()) || e.GetObject() != warrenv1.EventObject_EVENT_OBJECT_SCHEDULE {
				t.Errorf("the event %v is not listed", e)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
