package serviceops_test

import (
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// endRun records that the current run of a job has ended, as the jobs loop does.
func endRun(s *Server, job string) {
	s.T.Helper()
	t := state.New(statetest.Epoch)
	state.Update(t, s.Store.Snapshot().ServiceByName(job), func(o *warrenv1.Service) {
		o.Job = &warrenv1.JobRun{Revision: o.GetRevision(), State: warrenv1.JobState_JOB_STATE_COMPLETE}
		o.WrittenAt = o.GetMeta().GetVersion()
	})
	statetest.Commit(s.T, s.Proposer.Proposer, t)
}

func TestRerunAndStopJob(t *testing.T) {
	s := Serve(t)
	job := Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("import", AsJob)}).GetService()
	rerun := func(replace bool) (*warrenv1.RerunJobResponse, error) {
		return s.Services.RerunJob(t.Context(), &warrenv1.RerunJobRequest{Ref: "import", Replace: replace})
	}
	_, err := rerun(false)
	Refused(t, err, connect.CodeFailedPrecondition, "job import has not ended", "job rerun --replace import")
	if res, err := rerun(true); err != nil || res.GetService().GetRevision() != 2 {
		t.Fatalf("replacing a run got %v, %v", res, err)
	}
	endRun(s, "import")
	if res, err := rerun(false); err != nil || res.GetService().GetRevision() != 3 || s.Store.Snapshot().Revision(job.GetMeta().GetId(), 3) == nil {
		t.Fatalf("another run got %v, %v", res, err)
	}

	stopped := Must(s, s.Services.StopJob, &warrenv1.StopJobRequest{Ref: "import"}).GetService()
	if stopped.GetJobOrders().GetStoppedRevision() != 3 {
		t.Errorf("stopped %v", stopped)
	}
	if _, err := rerun(false); err != nil {
		t.Errorf("a stopped job cannot run again: %v", err)
	}
	endRun(s, "import")
	if again := Must(s, s.Services.StopJob, &warrenv1.StopJobRequest{Ref: "import"}).GetService(); again.GetJobOrders().GetStoppedRevision() != 3 {
		t.Errorf("stopping a job that has ended changed it: %v", again)
	}
}

// Users of one stack would otherwise get an operator's rights when an operator runs their job again, or
// changes a secret before.
func TestRerunJobKeepsRightsOfAuthor(t *testing.T) {
	secret := &warrenv1.Secret{Meta: &warrenv1.Meta{Id: "secret/key"}, Spec: &warrenv1.SecretSpec{Name: "key"}, Versions: []*warrenv1.SecretVersion{{Number: 1}}}
	s := Serve(t, secret, &warrenv1.User{Meta: &warrenv1.Meta{Id: "ci"}, Role: warrenv1.Role_ROLE_OPERATOR})
	root := s.Caller
	s.Caller.Role, s.Caller.Name = warrenv1.Role_ROLE_OPERATOR, "ci"
	job := Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("import", AsJob, func(s *warrenv1.ServiceSpec) {
		s.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: "key"}}
	})}).GetService()
	endRun(s, "import")
	statetest.Put(t, s.Store, &warrenv1.Secret{Meta: secret.GetMeta(), Spec: secret.GetSpec(), Versions: []*warrenv1.SecretVersion{{Number: 1}, {Number: 2}}})
	s.Caller = root
	Must(s, s.Services.RerunJob, &warrenv1.RerunJobRequest{Ref: "import"})
	r := s.Store.Snapshot().Revision(job.GetMeta().GetId(), 2)
	if r.GetWrittenBy() != "root" || r.GetRightsOf() != "ci" || r.GetTask().GetContainer().GetSecrets()[0].GetVersion() != 2 {
		t.Errorf("got %v", r)
	}
}

// Only a change of the template starts a new run.
func TestJobUpdateStartsRunIfTemplateChanged(t *testing.T) {
	s := Serve(t)
	Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("import", AsJob)})
	endRun(s, "import")
	Must(s, s.Services.RerunJob, &warrenv1.RerunJobRequest{Ref: "import"})
	image := func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "nginx:2" }
	for _, c := range []struct {
		name string
		edit func(*warrenv1.ServiceSpec)
		run  uint64
	}{
		{"the template from before the second run", func(*warrenv1.ServiceSpec) {}, 2},
		{"another time to keep it", func(s *warrenv1.ServiceSpec) { s.Job = &warrenv1.JobPolicy{Keep: durationpb.New(0)} }, 2},
		{"more tasks", func(s *warrenv1.ServiceSpec) { s.GetReplicatedJob().Replicas = 5 }, 2},
		{"another image", image, 3},
		{"the first image again", func(*warrenv1.ServiceSpec) {}, 4},
	} {
		got := Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "import", Spec: Spec("import", AsJob, c.edit)}).GetService()
		if got.GetRevision() != c.run {
			t.Errorf("%s: run %d, want %d", c.name, got.GetRevision(), c.run)
		}
		if r := s.Store.Snapshot().Revision(got.GetMeta().GetId(), got.GetRevision()); !proto.Equal(r.GetTask(), got.GetSpec().GetTask()) {
			t.Errorf("%s: the revision has another template: %v", c.name, r)
		}
	}
}

func TestJobsRefuseRollouts(t *testing.T) {
	s := Serve(t)
	create := func(edits ...func(*warrenv1.ServiceSpec)) error {
		_, err := s.Services.CreateService(t.Context(), &warrenv1.CreateServiceRequest{Spec: Spec("import", edits...)})
		return err
	}
	Refused(t, create(AsJob, func(s *warrenv1.ServiceSpec) { s.Update = &warrenv1.UpdatePolicy{Parallelism: 2} }), connect.CodeInvalidArgument, "a job has no rollouts", "for updates")
	Refused(t, create(AsJob, func(s *warrenv1.ServiceSpec) { s.Rollback = &warrenv1.UpdatePolicy{Parallelism: 2} }), connect.CodeInvalidArgument, "a job has no rollouts", "for rollbacks")
	Refused(t, create(func(s *warrenv1.ServiceSpec) { s.Job = &warrenv1.JobPolicy{} }), connect.CodeInvalidArgument, "only jobs have a timeout", "replicated-job")
	if err := create(AsJob); err != nil {
		t.Fatal(err)
	}
	Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web")})
	_, err := s.Services.ScaleService(t.Context(), &warrenv1.ScaleServiceRequest{Ref: "import", Replicas: 3})
	Refused(t, err, connect.CodeFailedPrecondition, "import is a job", "service update import --replicas")
	_, err = s.Services.RollBackService(t.Context(), &warrenv1.RollBackServiceRequest{Ref: "import"})
	Refused(t, err, connect.CodeFailedPrecondition, "jobs have no rollbacks", "job rerun import")
	_, err = s.Services.PauseRollout(t.Context(), &warrenv1.PauseRolloutRequest{Ref: "import"})
	Refused(t, err, connect.CodeFailedPrecondition, "jobs have no rollouts")
	_, err = s.Services.RebalanceService(t.Context(), &warrenv1.RebalanceServiceRequest{Ref: "import"})
	Refused(t, err, connect.CodeFailedPrecondition, "import is a job")
	_, err = s.Services.RerunJob(t.Context(), &warrenv1.RerunJobRequest{Ref: "web"})
	Refused(t, err, connect.CodeFailedPrecondition, "web is not a job", "service update web --force")
	_, err = s.Services.StopJob(t.Context(), &warrenv1.StopJobRequest{Ref: "web"})
	Refused(t, err, connect.CodeFailedPrecondition, "web is not a job", "service scale web=0")
	_, err = s.Services.UpdateService(t.Context(), &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", AsJob)})
	Refused(t, err, connect.CodeInvalidArgument, "cannot be changed from replicated to replicated-job")
}
