package stackops_test

import (
	"slices"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// withSchedules adds schedules to the request. Their jobs use the network, the secret and the volume
// of the stack.
func withSchedules(req *warrenv1.DeployStackRequest, cron string, names ...string) *warrenv1.DeployStackRequest {
	for _, name := range names {
		job := Spec("", WithKey, func(s *warrenv1.ServiceSpec) {
			s.Mode = &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: 1}}
			s.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
			s.Networks = []*warrenv1.NetworkAttachment{{Network: "shop_default"}}
		})
		req.Spec.Schedules = append(req.Spec.Schedules, &warrenv1.ScheduleSpec{Name: name, Cron: cron, Action: &warrenv1.ScheduleSpec_Job{Job: job}})
	}
	return req
}

func pruning(req *warrenv1.DeployStackRequest) *warrenv1.DeployStackRequest {
	req.Prune = true
	return req
}

// startRun creates the job of a schedule's run, as the schedules loop does.
func startRun(s *Server, schedule string, number uint64) *warrenv1.Service {
	s.T.Helper()
	job := statetest.Replicated(schedule, 1, func(service *warrenv1.Service) {
		service.Spec = specs.ScheduledJob(s.Store.Snapshot().Schedule(schedule).GetSpec(), number)
		service.Meta.Id = service.GetSpec().GetName()
		service.Job = &warrenv1.JobRun{State: warrenv1.JobState_JOB_STATE_RUNNING}
	})
	statetest.Put(s.T, s.Store, job, statetest.Revision(job))
	return job
}

func TestDeployStackWithSchedules(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	s.WantDeploy(withSchedules(StackOf("k", Spec("shop_web")), "@daily", "shop_report", "shop_clean"),
		"create network shop_default", "create schedule shop_clean", "create schedule shop_report", "create secret shop_key", "create service shop_web", "create volume shop_data")
	s.WantDeploy(withSchedules(StackOf("k", Spec("shop_web")), "@daily", "shop_clean", "shop_report"))
	job := startRun(s, "shop_report", 1)

	// The files do not contain the job that the schedule has started, but a deploy must not remove
	// it.
	s.WantDeploy(withSchedules(pruning(StackOf("k", Spec("shop_web"))), "@hourly", "shop_report"), "remove schedule shop_clean", "update schedule shop_report")
	s.WantDeploy(StackOf("k", Spec("shop_web")), "leave schedule shop_report")
	services := func() (names []string) {
		for _, e := range Must(s, s.Stacks.GetStack, &warrenv1.GetStackRequest{Name: "shop"}).GetEntry().GetServices() {
			names = append(names, e.GetService().GetSpec().GetName())
		}
		return names
	}
	if got := services(); !slices.Equal(got, []string{"shop_report-1", "shop_web"}) {
		t.Errorf("the stack has the services %q", got)
	}
	statetest.Put(t, s.Store, func() *warrenv1.Service {
		ended := proto.CloneOf(s.Store.Snapshot().Service(job.GetMeta().GetId()))
		ended.Job.State = warrenv1.JobState_JOB_STATE_COMPLETE
		return ended
	}())
	if got := services(); !slices.Equal(got, []string{"shop_web"}) {
		t.Errorf("after the end of the run, the stack has the services %q", got)
	}

	Must(s, s.Stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop"})
	now := s.Store.Snapshot()
	if now.Schedule("shop_report") != nil || !now.Service(job.GetMeta().GetId()).GetRemoving() {
		t.Error("the schedule or its job is still there")
	}
}

func TestDeployStackKeepsPauseOfSchedule(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	deploy := func(cron string, paused bool) (warnings int) {
		t.Helper()
		req := withSchedules(StackOf("k"), cron, "shop_report")
		req.Spec.Schedules[0].Paused = paused
		res, err := s.Deploy(req)
		if err != nil {
			t.Fatal(err)
		}
		return len(res.GetWarnings())
	}
	wantPaused := func(want bool) {
		t.Helper()
		if got := s.Store.Snapshot().Schedule("shop_report").GetSpec().GetPaused(); got != want {
			t.Errorf("the schedule is paused: %v, want %v", got, want)
		}
	}
	deploy("@daily", false)
	paused := proto.CloneOf(s.Store.Snapshot().Schedule("shop_report").GetSpec())
	paused.Paused = true
	Must(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: paused})
	for _, cron := range []string{"@daily", "@hourly"} {
		if deploy(cron, false) != 1 {
			t.Error("the deploy does not mention the pause")
		}
		wantPaused(true)
	}
	if deploy("@hourly", true) != 0 {
		t.Error("the deploy warns about a pause in the files")
	}
	wantPaused(true)
	deploy("@hourly", false) // the files have set the pause, and no longer do
	wantPaused(false)
	Must(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: paused})
	req := withSchedules(StackOf("k"), "@daily", "shop_report")
	req.Spec.ResumedSchedules = []string{"shop_report"}
	if res, err := s.Deploy(req); err != nil || len(res.GetWarnings()) > 0 {
		t.Errorf("got %v, %v", res.GetWarnings(), err)
	}
	wantPaused(false)
}

// A service and a schedule with the same name come from the same service of the files.
func TestDeployStackTurnsServiceIntoSchedule(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	service, schedule := StackOf("k", Spec("shop_web"), Spec("shop_report")), withSchedules(StackOf("k", Spec("shop_web")), "@daily", "shop_report")
	if _, err := s.Deploy(service); err != nil {
		t.Fatal(err)
	}
	s.WantDeploy(schedule, "create schedule shop_report", "remove service shop_report")
	finishRemovals(s)
	back := Must(s, s.Stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	if got, want := DescribeChanges(back.GetChanges()), []string{"create service shop_report", "remove schedule shop_report"}; !slices.Equal(got, want) {
		t.Errorf("the rollback made the changes %q, want %q", got, want)
	}
	s.WantDeploy(schedule, "create schedule shop_report", "remove service shop_report")
	finishRemovals(s)
	s.WantDeploy(service, "create service shop_report", "remove schedule shop_report")
}

func TestDeployStackReportsProblemsOfSchedules(t *testing.T) {
	foreign := &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "shop_taken"}, Spec: &warrenv1.ScheduleSpec{Name: "shop_taken"}}
	s := ServeSecrets(t, statetest.Node("n1"), foreign)
	req := withSchedules(StackOf("k"), "@daily", "shop_taken", "shop_cron", "shop_image", "shop_secret", "shop_secret")
	req.Spec.Schedules[1].Cron = "61 * * * *"
	req.Spec.Schedules[2].GetJob().Task.Container.Image = "Nginx"
	req.Spec.Schedules[3].GetJob().Task.Container.Secrets[0].Name = "missing"
	_, err := s.Deploy(req)
	want := []string{
		"spec.schedules[0].name stack.owner",
		"spec.schedules[1].cron schedule.cron",
		"spec.schedules[2].job.task.container.image image",
		"spec.schedules[3].job secrets",
		"spec.schedules[4].name stack.twice",
	}
	if got := paths(t, err); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The next run of a schedule needs its network, secret and volume, even if no job exists now.
func TestDeleteRefusedIfScheduleNeedsObject(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	if _, err := s.Deploy(StackOf("k", Spec("shop_web"))); err != nil {
		t.Fatal(err)
	}
	outside := withSchedules(StackOf("k"), "@daily", "report").GetSpec().GetSchedules()[0]
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: outside})
	_, err := Call(s, s.Stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop"})
	Refused(t, err, connect.CodeFailedPrecondition, "schedule report")
	statetest.Remove(t, s.Store, state.KeyOf(s.Store.Snapshot().ServiceByName("shop_web")))
	_, err = Call(s, s.Networks.DeleteNetwork, &warrenv1.DeleteNetworkRequest{Ref: "shop_default"})
	Refused(t, err, connect.CodeFailedPrecondition, "schedule report")
	_, err = Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: "shop_key"})
	Refused(t, err, connect.CodeFailedPrecondition, "schedule rm report")
	_, err = Call(s, s.Volumes.DeleteVolume, &warrenv1.DeleteVolumeRequest{Name: "shop_data"})
	Refused(t, err, connect.CodeFailedPrecondition, "schedule report")
	if res := Must(s, s.Volumes.PruneVolumes, &warrenv1.PruneVolumesRequest{}); len(res.GetVolumes()) > 0 {
		t.Errorf("`volume prune` deleted %v", res.GetVolumes())
	}
}
