package condition_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var shop = &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}}

func TestStackCombinesServicesWithSameCause(t *testing.T) {
	objects := []state.Object{
		shop, statetest.Replicated("db", 1, inStack("shop")), statetest.Task("d", "db", 1, "n2"),
		statetest.Replicated("idle", 0, inStack("shop"), dependsOn("db")),
	}
	for i := range 30 {
		name := fmt.Sprint("s", i)
		objects = append(objects, statetest.Replicated(name, 1, inStack("shop"), dependsOn("db")), statetest.Task(name, name, 1, "n1"))
	}
	got := judge(t, objects...).ExplainStack(shop)
	if c := got.GetCauses(); len(c) != 2 || !strings.HasPrefix(c[0].GetMessage(), "service db is down") || got.GetActual() != "1 of 32 work" ||
		c[1].GetMessage() != "each of 30 services is degraded: depends on db, which is down" {
		t.Errorf("got %v", got)
	}
}

func TestFailedScheduleDegradesStack(t *testing.T) {
	schedule := &warrenv1.Schedule{
		Meta: &warrenv1.Meta{Id: "cron"},
		Spec: &warrenv1.ScheduleSpec{Name: "cron", Cron: "0 3 * * *", Labels: map[string]string{specs.StackLabel: "shop"}},
		Runs: []*warrenv1.ScheduleRun{{Number: 1, State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED, EndedAt: ago(time.Minute)}},
	}
	got := judge(t, shop, schedule).ExplainStack(shop)
	if c := got.GetCondition(); c.GetState() != condition.Degraded || !strings.HasPrefix(c.GetReason(), "schedule cron: run 1 failed") ||
		len(got.GetCauses()) != 1 {
		t.Errorf("got %v", got)
	}
	schedule.Spec.Paused = true
	if c := judge(t, shop, schedule).OfStack(shop); c.GetState() != condition.Working {
		t.Errorf("after a pause: got %v", c)
	}
}

func TestStackNamesRollback(t *testing.T) {
	service := statetest.Replicated("web", 1, inStack("shop"), func(s *warrenv1.Service) {
		s.Rollout = &warrenv1.Rollout{State: warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE, Rollback: true, From: 2, To: 1}
	})
	bad := statetest.Revision(statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Revision = 2 }))
	bad.Failure = "exit code 1"
	got := judge(t, shop, service, bad, web("a", 1)).ExplainStack(shop)
	if c := got.GetCauses(); len(c) != 1 || !strings.HasPrefix(c[0].GetMessage(), "service web: the rollout to revision 2 failed") {
		t.Errorf("got %v", got)
	}
}

func TestDependencyShowsInReasonAndTime(t *testing.T) {
	db := statetest.Replicated("db", 1)
	j := judge(t, db, statetest.Task("d", "db", 1, "n2"), statetest.Replicated("web", 2, dependsOn("db")), web("a", 1), web("b", 2, onDownNode))
	if c := j.OfService(j.Service("web"), nil); !strings.HasPrefix(c.GetReason(), "depends on db, which is down; web.2") {
		t.Errorf("got %v", c)
	}
	back := func(t *warrenv1.Task) { t.Status.StartedAt = ago(26 * time.Second) }
	j = judge(t, db, statetest.Task("d", "db", 1, "n1", back), statetest.Replicated("web", 1, dependsOn("db")), web("a", 1))
	if c := j.OfService(j.Service("web"), nil); now.Sub(c.GetSince().AsTime()) != 26*time.Second {
		t.Errorf("got %v", c)
	}
}

func TestMembersAreNotToldToReplaceAllVolumes(t *testing.T) {
	j := judge(t, statetest.Replicated("web", 3), &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v"}, Spec: &warrenv1.VolumeSpec{Name: "data"}},
		&warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: "v/n2"}, VolumeId: "v", VolumeName: "data", NodeId: "n2"}, web("a", 1, notReady("data")))
	remedy := j.ExplainService(j.Service("web")).GetCauses()[0].GetRemedy()
	if strings.Contains(remedy, "--on-node-loss") || !strings.Contains(remedy, "--dry-run n2") {
		t.Errorf("got %s", remedy)
	}
}

// notReady makes a task wait because a node is not ready: that of the volume, if it is not empty.
func notReady(volume string) edit {
	return func(t *warrenv1.Task) {
		t.NodeId = ""
		t.Status = &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_PENDING, Message: "no node fits", Reason: &warrenv1.Reason{
			Details: &warrenv1.Reason_Placement{Placement: &warrenv1.PlacementReason{
				Nodes: 2, Volume: volume, Refused: []*warrenv1.RefusedNodes{{Filter: warrenv1.NodeFilter_NODE_FILTER_READY}},
			}},
			Code: warrenv1.ReasonCode_REASON_CODE_NO_NODE_FITS,
		}}
	}
}
