package requests_test

import (
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/access"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestStackUserSeesAndChangesOnlyOwnStack(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"), statetest.Replicated("shop_web", 1, InStack("shop")), statetest.Replicated("blog_web", 1, InStack("blog")),
		statetest.Task("t1", "shop_web", 1, "n1"), statetest.Task("t2", "blog_web", 1, "n1"))
	s.AsStackUser(StackOperator)
	if got := Must(s, s.Services.ListServices, &warrenv1.ListServicesRequest{}).GetServices(); len(got) != 1 || got[0].GetService().GetSpec().GetName() != "shop_web" {
		t.Errorf("the list has the services %v", got)
	}
	if got := Must(s, s.Tasks.ListTasks, &warrenv1.ListTasksRequest{}).GetTasks(); len(got) != 1 || got[0].GetTask().GetMeta().GetId() != "t1" {
		t.Errorf("the list has the tasks %v", got)
	}
	Must(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "shop_web", Replicas: 2})
	for _, ref := range []string{"blog_web", "missing"} {
		_, err := Call(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: ref, Replicas: 2})
		Refused(t, err, connect.CodePermissionDenied, "user ci may only use stack shop, and not service "+ref)
	}
	_, err := Call(s, s.Tasks.GetTask, &warrenv1.GetTaskRequest{Ref: "t2"})
	Refused(t, err, connect.CodePermissionDenied, "not task t2")
	privileged := proto.CloneOf(s.Store.Snapshot().ServiceByName("shop_web").GetSpec())
	privileged.Task.Container.Privileged = true
	_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "shop_web", Spec: privileged})
	Refused(t, err, connect.CodePermissionDenied, "ask an operator of the whole cluster")
	moved := proto.CloneOf(s.Store.Snapshot().ServiceByName("shop_web").GetSpec())
	moved.Labels = map[string]string{specs.StackLabel: "blog"}
	_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "shop_web", Spec: moved})
	Refused(t, err, connect.CodePermissionDenied, "would move an object to another stack")

	own := map[string]string{specs.StackLabel: "shop"}
	backup := &warrenv1.ScheduledVolumeBackup{Volume: "shop_data", Backup: &warrenv1.ScheduledBackup{To: "/backups", Keep: 1, PassphraseSecret: "shop_key"}}
	saved := &warrenv1.ScheduleSpec{Name: "shop_save", Cron: "@daily", Labels: own, Action: &warrenv1.ScheduleSpec_VolumeBackup{VolumeBackup: backup}}
	theft := proto.CloneOf(saved)
	theft.GetVolumeBackup().Volume = "blog_data"
	statetest.Put(t, s.Store, &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "shop_save"}, Spec: saved},
		&warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "blog_data"}},
		&warrenv1.Secret{Meta: &warrenv1.Meta{Id: "secret/shop_key"}, Spec: &warrenv1.SecretSpec{Name: "shop_key", Labels: own}, Versions: []*warrenv1.SecretVersion{{Number: 1}}})
	_, err = Call(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: theft})
	Refused(t, err, connect.CodePermissionDenied, "backups of volume blog_data")

	s.AsStackUser(StackDeployer)
	_, err = Call(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "shop_web", Replicas: 2})
	Refused(t, err, connect.CodePermissionDenied, `stack-deployer ci may not run "warrenctl service scale"`)
}

func TestStackUserDeploysWithoutReachingOthers(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	blog := StackOf("k")
	blog.Name, blog.Spec = "blog", &warrenv1.StackSpec{
		Networks: []*warrenv1.NetworkSpec{{Name: "blog_default"}}, Volumes: []*warrenv1.VolumeSpec{{Name: "blog_data"}},
		Secrets: []*warrenv1.StackSecret{{Spec: &warrenv1.SecretSpec{Name: "blog_key"}}},
	}
	if _, err := s.Deploy(blog); err != nil {
		t.Fatal(err)
	}
	web := Spec("web")
	web.Routes = []*warrenv1.Route{{Host: "blog.test", Port: 80}, {Host: "*.blog.test", Port: 80}}
	if _, err := s.Services.CreateService(t.Context(), &warrenv1.CreateServiceRequest{Spec: web}); err != nil {
		t.Fatal(err)
	}
	withRoute := func(host, path string) func(*warrenv1.DeployStackRequest) {
		return func(r *warrenv1.DeployStackRequest) {
			r.Spec.Services[0].Routes = []*warrenv1.Route{{Host: host, Path: path, Port: 80}}
		}
	}
	root := s.Caller
	s.AsStackUser(StackDeployer)
	if _, err := s.Deploy(StackOf("k1", Spec("shop_web", WithKey))); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Deploy(blog); err == nil || !strings.Contains(err.Error(), "may only use stack shop, and not stack blog") {
		t.Errorf("deploy another stack: %v", err)
	}
	onNetwork := func(r *warrenv1.DeployStackRequest) {
		r.Spec.Services[0].Networks = append(r.Spec.Services[0].Networks, &warrenv1.NetworkAttachment{Network: "blog_default"})
	}
	container := func(r *warrenv1.DeployStackRequest) *warrenv1.ContainerSpec {
		return r.GetSpec().GetServices()[0].GetTask().GetContainer()
	}
	for want, edit := range map[string]func(*warrenv1.DeployStackRequest){
		"network blog_default":  onNetwork,
		"route blog.test/login": withRoute("blog.test", "/login"),
		"route a.blog.test":     withRoute("a.blog.test", ""),
		"secret blog_key":       func(r *warrenv1.DeployStackRequest) { container(r).Secrets[0].Name = "blog_key" },
		"volume blog_data":      func(r *warrenv1.DeployStackRequest) { container(r).Mounts[0].Source = "blog_data" },
		"the files :/export (nfs)": func(r *warrenv1.DeployStackRequest) {
			r.Spec.Volumes = append(r.Spec.Volumes, &warrenv1.VolumeSpec{Name: "shop_files", Options: map[string]string{"type": "nfs", "device": ":/export", "o": "addr=10.0.0.1"}})
		},
		"bind mount /srv": func(r *warrenv1.DeployStackRequest) {
			container(r).Mounts[0] = &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/srv", Target: "/data"}
		},
	} {
		req := StackOf("k1", Spec("shop_web", WithKey))
		edit(req)
		for _, dryRun := range []bool{true, false} {
			req.DryRun = dryRun
			if _, err := s.Deploy(req); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("with %s, dry run %v: %v", want, dryRun, err)
			}
		}
	}

	// What an administrator has deployed once, stays possible.
	shared := StackOf("k1", Spec("shop_web", WithKey))
	onNetwork(shared)
	s.Caller = root
	if _, err := s.Deploy(shared); err != nil {
		t.Fatal(err)
	}
	s.AsStackUser(StackDeployer)
	shared.SecretValues = [][]byte{[]byte("k2")}
	withRoute("shop.test", "/login")(shared) // a free host name
	if _, err := s.Deploy(shared); err != nil {
		t.Errorf("deploy with the network that the stack uses already: %v", err)
	}
}

// A program that can use Docker's API has the rights of its author, also with a config that a user of
// its stack has changed.
func TestStackUserCannotChangeConfigOfProgramWithMoreRights(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	root := s.Caller
	own := map[string]string{specs.StackLabel: "shop"}
	for _, name := range []string{"followed", "fixed"} {
		s.CreatedSecret(AConfig, name, "run: job")
		Must(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Kind: AConfig, Name: name, Labels: &warrenv1.SecretLabels{Labels: own}})
	}
	cron := func(spec *warrenv1.ServiceSpec) {
		spec.Labels = own
		spec.Task.Container.DockerSocket = warrenv1.DockerSocket_DOCKER_SOCKET_WRITE
		spec.Task.Container.Secrets = []*warrenv1.SecretUse{
			{Kind: AConfig, Name: "followed", OnChange: warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_NONE}, {Kind: AConfig, Name: "fixed"},
		}
	}
	service := s.Created("shop_cron", cron)
	author := func() string {
		now := s.Store.Snapshot().ServiceByName("shop_cron")
		return requests.AuthorOf(s.Store.Snapshot().Revision(service.GetMeta().GetId(), now.GetRevision()))
	}
	change := func(name, value string) error {
		_, err := Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Kind: AConfig, Name: name, Value: []byte(value)})
		return err
	}
	if err := change("followed", "run: other"); err != nil {
		t.Fatal(err)
	}
	s.AsStackUser(StackOperator)
	Refused(t, change("followed", "run: thief"), connect.CodePermissionDenied, "service shop_cron uses config followed", "rights of root", "ask an operator of the whole cluster")

	// With a new version of the other config, the service gets a new revision, which has the rights of ci.
	if err := change("fixed", "run: new"); err != nil || author() != "ci" {
		t.Fatalf("%v; the program has the rights of %s", err, author())
	}
	if err := change("followed", "run: thief"); err != nil {
		t.Error(err)
	}
	Must(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "shop_cron", Revision: 1})
	if author() != "ci" {
		t.Errorf("after the rollback, the program has the rights of %s", author())
	}

	s.Caller = root
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly(func(s *warrenv1.ScheduleSpec) { cron(s.GetJob()) })})
	s.AsStackUser(StackOperator)
	Refused(t, change("fixed", "run: thief"), connect.CodePermissionDenied, "schedule nightly uses config fixed", "rights of root")
}

// Each request that the users of stacks may make must be known to StackUser, which refuses all
// others.
func TestRequestsOfStackUsersAreKnown(t *testing.T) {
	s := Serve(t)
	s.AsStackUser(StackOperator)
	now := s.Store.Snapshot()
	for method := range access.Methods() {
		if roles := access.Declared(method).GetRoles(); !slices.Contains(roles, StackOperator) && !slices.Contains(roles, StackDeployer) {
			continue
		}
		message, err := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		if err := requests.StackUserOf(now, s.Caller).CheckRequest(now, message.New().Interface()); err != nil && strings.Contains(err.Error(), "not this request") {
			t.Errorf("%s: %v", method.FullName(), err)
		}
	}
}

func TestQuotaOfStack(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"), statetest.Node("n2"))
	cluster := proto.CloneOf(s.Store.Snapshot().Cluster().GetSpec())
	cluster.StackQuotas = map[string]*warrenv1.StackQuota{"shop": {MemoryBytes: 1 << 30, Tasks: 4}}
	Must(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: cluster})
	sized := func(replicas uint32, memory int64) *warrenv1.DeployStackRequest {
		return StackOf("k", Spec("shop_web", func(s *warrenv1.ServiceSpec) {
			s.GetReplicated().Replicas = replicas
			s.Task.Limits = &warrenv1.Resources{MemoryBytes: memory}
		}))
	}
	for want, req := range map[string]*warrenv1.DeployStackRequest{
		"service shop_web needs a limit (--limit-memory)":            sized(1, 0),
		"would have 1.5GiB of memory, and the quota is 1GiB of memo": sized(3, 512<<20),
		"would have 5 tasks, and the quota is 4 tasks":               sized(5, 8<<20),
	} {
		_, err := s.Deploy(req)
		Refused(t, err, connect.CodeFailedPrecondition, want)
	}
	if _, err := s.Deploy(sized(2, 512<<20)); err != nil {
		t.Fatal(err)
	}
	entry := Must(s, s.Stacks.GetStack, &warrenv1.GetStackRequest{Name: "shop"}).GetEntry()
	if used := entry.GetUsed(); used.GetMemoryBytes() != 1<<30 || used.GetTasks() != 2 || entry.GetQuota().GetTasks() != 4 {
		t.Errorf("the stack uses %v of %v", used, entry.GetQuota())
	}
	_, err := Call(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "shop_web", Replicas: 3})
	Refused(t, err, connect.CodeFailedPrecondition, "quota")
	cluster.StackQuotas["shop"].MemoryBytes = 1 << 20
	Must(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: cluster})
	Must(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "shop_web", Replicas: 1}) // less is always possible
}
