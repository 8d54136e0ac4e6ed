package risks_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/queries/risks"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCheckKnowsBackupsOfStacks(t *testing.T) {
	with := func(more ...state.Object) risks.Cluster {
		return risks.Cluster{Snapshot: snapshot(t, append(more, statetest.Node("n1"), &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}},
			statetest.StackVolume("shop", "db"), statetest.Copy("db", "n1"))...)}
	}
	saved := func(manager string) risks.Cluster {
		return with(statetest.StackBackups("/backups", &warrenv1.ScheduleRun{
			State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE, StartedAt: timestamppb.New(statetest.Epoch),
			File: "/backups/shop-1", Saved: []string{"db"}, Manager: manager,
		}))
	}
	tar := statetest.StackBackups("")
	tar.Spec.Action = &warrenv1.ScheduleSpec_VolumeBackup{VolumeBackup: &warrenv1.ScheduledVolumeBackup{Volume: "db"}}
	expect(t, with(), "no scheduled backup…`warrenctl stack backup shop --schedule")
	expect(t, with(tar), "schedule backups has not saved it yet…`warrenctl schedule run backups`")
	expect(t, with(statetest.StackBackups("/backups")), "schedule backups has not saved it yet")
	expect(t, saved("n1"), "its latest backup, too…stack backup shop --name offsite-shop")
	expect(t, saved(""), "a backup from…`warrenctl stack restore shop`")
	notices := risks.Check(saved(""), statetest.Epoch.Add(20*time.Minute)).GetNotices()
	if !slices.ContainsFunc(notices, func(n string) bool { return strings.HasPrefix(n, "stack shop: last good backup 20 minutes ago") }) {
		t.Errorf("got %q", notices)
	}
}
