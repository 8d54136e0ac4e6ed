package condition_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// text returns the causes of an explanation with their remedies.
func text(e *warrenv1.ExplainResponse) string {
	var all strings.Builder
	for _, c := range e.GetCauses() {
		all.WriteString(c.GetMessage() + " → " + c.GetRemedy() + "\n")
	}
	return all.String()
}

func TestCausesOfService(t *testing.T) {
	frozen := statetest.Node("n3", func(n *warrenv1.Node) { n.Status.Faults = []*warrenv1.NodeFault{{Kind: specs.RuntimeFault}} })
	drained := statetest.Node("n3", func(n *warrenv1.Node) { n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN })
	onN3 := func(t *warrenv1.Task) { t.NodeId = "n3" }
	updating := func(s *warrenv1.Service) {
		s.Revision, s.Spec.Update = 2, &warrenv1.UpdatePolicy{Order: warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST}
		s.Rollout = &warrenv1.Rollout{From: 1, To: 2, State: warrenv1.RolloutState_ROLLOUT_STATE_RUNNING}
	}
	pinned := func(s *warrenv1.Service) {
		s.Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.hostname==n3"}}
	}
	refused := func(t *warrenv1.Task) {
		t.NodeId, t.Status.State, t.Status.Serving, t.Status.Message = "", warrenv1.TaskState_TASK_STATE_PENDING, false, "no node fits"
		t.Status.Reason = &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_NO_NODE_FITS, Details: &warrenv1.Reason_Placement{
			Placement: &warrenv1.PlacementReason{Nodes: 3, Refused: []*warrenv1.RefusedNodes{
				{Filter: warrenv1.NodeFilter_NODE_FILTER_DRAINED, Count: 1},
				{Filter: warrenv1.NodeFilter_NODE_FILTER_CONSTRAINT, Count: 1, Values: []string{"node.hostname==n3"}},
			}},
		}}
	}
	one := statetest.Replicated("web", 1)
	for want, objects := range map[string][]state.Object{
		"web.1: runs, but containerd on node n3 does not answer": {one, frozen, web("a", 1, onN3)},
		"web.1: runs again, but failed at 00:59:40 UTC: exit":    {one, web("a", 1, crashed(20*time.Second))},
		"each of 2 tasks waits for node n2":                      {statetest.Replicated("web", 2), web("a", 1, onDownNode), web("b", 2, onDownNode)},
		"does not stop web.1, because a new task could not start on node n3: containerd does not answer, so no task can start or stop → on n3, run `systemctl": {
			statetest.Replicated("web", 1, updating), frozen, web("a", 1, onN3),
		},
		"`warrenctl node activate n3`; or remove the constraint: `warrenctl service update web --constraint-rm ": {
			statetest.Replicated("web", 1, pinned), drained, web("a", 1, refused),
		},
	} {
		j := judge(t, objects...)
		if got := text(j.ExplainService(j.ServiceByName("web"))); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDiskRemedyNamesWhatIsOnTheDisk(t *testing.T) {
	for mount, prunes := range map[string]bool{"/": true, "/data": false} {
		j := judge(t, statetest.Node("n3", func(n *warrenv1.Node) {
			n.Status.Faults = []*warrenv1.NodeFault{{Kind: specs.DiskFault, MountPoint: mount}}
			n.Facts.FileSystems = []*warrenv1.NodeFileSystem{
				{MountPoint: "/data", Folders: []string{"/data" + specs.NamedVolumesFolder}}, {MountPoint: "/", Images: true},
			}
		}))
		if got := j.OfNode(j.Node("n3")).GetRemedy(); strings.Contains(got, "prune") != prunes || strings.Contains(got, "volume ls") == prunes {
			t.Errorf("%s: got %q", mount, got)
		}
	}
}

func TestWorkingSinceEndOfFault(t *testing.T) {
	j := judge(t, statetest.Node("n3", func(n *warrenv1.Node) { n.Status.FaultEndedAt = ago(time.Minute) }),
		statetest.Replicated("web", 1), statetest.Task("a", "web", 1, "n3"))
	for _, c := range []*warrenv1.Condition{j.OfNode(j.Node("n3")), j.OfService(j.ServiceByName("web"), nil)} {
		if c.GetState() != condition.Working || !c.GetSince().AsTime().Equal(now.Add(-time.Minute)) {
			t.Errorf("got %v", c)
		}
	}
}

func TestStoppedJobIsNoProblemOfItsStack(t *testing.T) {
	job := statetest.Job("report", 1, inStack("shop"), func(s *warrenv1.Service) {
		s.Job = &warrenv1.JobRun{Revision: 1, State: warrenv1.JobState_JOB_STATE_STOPPED, EndedAt: ago(time.Minute)}
	})
	stack := &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}}
	j := judge(t, job, statetest.Replicated("web", 1, inStack("shop")), web("a", 1))
	if c, of := j.OfService(j.ServiceByName("report"), nil), j.OfStack(stack); !c.GetStopped() || of.GetState() != condition.Working {
		t.Errorf("the job is %v, the stack is %v", c, of)
	}
}

func TestStartedJobNeedsNoConnections(t *testing.T) {
	job := statetest.Job("report", 1, func(s *warrenv1.Service) {
		s.Job = &warrenv1.JobRun{Revision: 1, State: warrenv1.JobState_JOB_STATE_RUNNING}
	})
	j := judge(t, job, statetest.Task("a", "report", 1, "n1", statetest.NotServing))
	if got := text(j.ExplainService(j.ServiceByName("report"))); !strings.Contains(got, "has started") || strings.Contains(got, "connections") {
		t.Errorf("got %q", got)
	}
	if got := j.ExplainTask(j.Task("a")).String(); !strings.Contains(got, "running") || strings.Contains(got, "connections") {
		t.Errorf("the task: got %q", got)
	}
}

func TestCompletedTaskOfMigrationIsNoProblem(t *testing.T) {
	migrate, web := statetest.Replicated("migrate", 1), statetest.Replicated("web", 1)
	migrate.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
	web.Spec.DependsOn = []*warrenv1.Dependency{{Service: "migrate", Condition: warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED}}
	j := judge(t, migrate, web, statetest.Task("a", "migrate", 1, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_COMPLETE)))
	if got := j.ExplainTask(j.Task("a")).GetCauses(); len(got) > 0 {
		t.Errorf("got %v", got)
	}
}

func TestCopyOfMachineThatJoinedAgain(t *testing.T) {
	volume := &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v"}, Spec: &warrenv1.VolumeSpec{Name: "data"}}
	on := func(node, data string, slots ...string) *warrenv1.VolumeCopy {
		return &warrenv1.VolumeCopy{
			Meta: &warrenv1.Meta{Id: state.VolumeCopyID("v", node)}, VolumeId: "v", VolumeName: "data", NodeId: node, DataId: data, Slots: slots,
		}
	}
	e := judge(t, volume, on("n1", "d", "web.1"), on("n2", "")).ExplainVolume(volume)
	if e.GetActual() != "data on n1" || !strings.Contains(text(e), "`warrenctl volume rm --node n2 data`") {
		t.Errorf("got %v", e)
	}
}

// BenchmarkList measures what a list of 1,000 services computes: the progress alone, and with the conditions.
func BenchmarkList(b *testing.B) {
	objects := []state.Object{statetest.Node("n1")}
	for i := range 1000 {
		service := statetest.Replicated(fmt.Sprint("web", i), 1)
		objects = append(objects, service, statetest.Revision(service), statetest.Task(fmt.Sprint("t", i), service.GetMeta().GetId(), 1, "n1"))
	}
	s := statetest.New(b, objects...).Snapshot()
	b.Run("progress", func(b *testing.B) {
		for b.Loop() {
			for service := range s.Services() {
				progress.Summary(s, service)
			}
		}
	})
	b.Run("conditions", func(b *testing.B) {
		for b.Loop() {
			j := condition.New(s, now)
			for service := range s.Services() {
				j.OfService(service, j.Progress(service))
			}
		}
	})
}
