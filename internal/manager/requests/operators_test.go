package requests_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func clusterBackup(s *warrenv1.ScheduleSpec) {
	s.Name, s.Action = "cluster-backup", &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: BackupTo("phrase")}
}

func TestServicesCannotReceiveSecretsOfBackups(t *testing.T) {
	s := ServeSecrets(t, Olga)
	for _, name := range []string{"phrase", "other"} {
		s.CreatedSecret(ASecret, name, "a passphrase")
	}
	Must(s, s.Volumes.CreateVolume, &warrenv1.CreateVolumeRequest{Spec: &warrenv1.VolumeSpec{Name: "data"}})
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly(clusterBackup)})
	s.As(OperatorRole)
	const words = "secret phrase is only for the managers"
	with := func(spec *warrenv1.ServiceSpec) {
		spec.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: "phrase"}}
	}
	_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("thief", with)})
	Refused(t, err, connect.CodeInvalidArgument, words, "create another secret")
	_, err = Call(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly(func(s *warrenv1.ScheduleSpec) { with(s.GetJob()) })})
	Refused(t, err, connect.CodeInvalidArgument, words)
	_, err = Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("thief", func(s *warrenv1.ServiceSpec) {
		s.Endpoint = &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Target: 80}}}
		s.Routes = []*warrenv1.Route{{Host: "shop.example.com", Port: 80, CertificateSecret: "phrase"}}
	})})
	Refused(t, err, connect.CodeInvalidArgument, words)

	_, err = Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "phrase", Value: []byte("known to olga")})
	Refused(t, err, connect.CodePermissionDenied, "schedule cluster-backup", "only an admin")
	_, err = Call(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: VolumeBackup("phrase")})
	Refused(t, err, connect.CodePermissionDenied, "choose another secret")
	// Operators can schedule backups of volumes. Their secrets are protected, too.
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: VolumeBackup("other")})
	Must(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "other", Value: []byte("new")})

	// The files of a deleted schedule still exist.
	Must(s, s.Schedules.DeleteSchedule, &warrenv1.DeleteScheduleRequest{Name: "backup-data"})
	_, err = Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("thief", Using(&warrenv1.SecretUse{Name: "other"}))})
	Refused(t, err, connect.CodeInvalidArgument, "secret other is only for the managers")
	stack := &warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{Secrets: []*warrenv1.StackSecret{{Spec: &warrenv1.SecretSpec{Name: "other"}}}}, SecretValues: [][]byte{[]byte("x")}}
	Must(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "other", Labels: &warrenv1.SecretLabels{Labels: map[string]string{"com.docker.stack.namespace": "shop", "warren.stack": "shop"}}})
	_, _ = s.Deploy(stack)
	if !s.Store.Snapshot().Secret("secret/other").GetSpec().GetForBackups() {
		t.Error("a stack has removed the mark from the secret")
	}
}

// Released versions accepted secrets that both services and backups use.
func TestSharedSecretsOfBackupsKeepWorking(t *testing.T) {
	s := ServeSecrets(t)
	s.CreatedSecret(ASecret, "phrase", "a passphrase")
	with := Using(&warrenv1.SecretUse{Name: "phrase"})
	s.Created("web", with)
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly(func(s *warrenv1.ScheduleSpec) { with(s.GetJob()) })})
	res := Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly(clusterBackup)})
	for i, remedy := range []string{"warrenctl service update --secret-rm phrase web", "warrenctl schedule update --secret-rm phrase nightly"} {
		if len(res.GetWarnings()) != 2 || !strings.Contains(res.GetWarnings()[i], remedy) {
			t.Errorf("the warnings are %q", res.GetWarnings())
		}
	}
	job := specs.ScheduledJob(s.Store.Snapshot().Schedule("nightly").GetSpec(), 1)
	if _, err := admission.Create(s.Store.Snapshot(), state.New(time.Now()), "run", job, "", "", ""); err != nil {
		t.Errorf("the next run of the schedule: %v", err)
	}
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", with, func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "web:2" })})
	Must(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: Nightly(func(s *warrenv1.ScheduleSpec) { s.Cron = "@daily"; with(s.GetJob()) })})

	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web")})
	_, err := Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", with)})
	Refused(t, err, connect.CodeInvalidArgument, "only for the managers")
}

func TestHostAccessReservedForAdmins(t *testing.T) {
	s := ServeSecrets(t, Olga)
	s.CreatedSecret(AConfig, "exporter", "web: false")
	bind := func(source string) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: source, Target: "/host"}}
			s.Task.Container.Secrets = []*warrenv1.SecretUse{{Kind: AConfig, Name: "exporter", OnChange: warrenv1.SecretChangeAction_SECRET_CHANGE_ACTION_NONE}}
		}
	}
	volume := map[string]string{"type": "none", "device": "/srv/media", "o": "bind"}
	mounting := func(options map[string]string) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "media", Target: "/m", Volume: &warrenv1.VolumeMount{Options: options}}}
		}
	}
	s.As(OperatorRole)
	s.Created("before", bind("/srv")) // as in every cluster that does not reserve anything
	s.As(AdminRole)
	s.ReserveHostAccess()
	s.Created("exporter", bind("/"))

	s.As(OperatorRole)
	for access, edit := range map[string]func(*warrenv1.ServiceSpec){
		"bind mount /srv":       bind("/srv"),
		"bind mount /srv/media": mounting(volume),
		"device /dev/sda":       func(s *warrenv1.ServiceSpec) { s.Task.Container.Devices = []*warrenv1.Device{{Source: "/dev/sda"}} },
		"host network":          func(s *warrenv1.ServiceSpec) { s.Task.Network = warrenv1.NetworkMode_NETWORK_MODE_HOST },
		"capability SYS_ADMIN":  func(s *warrenv1.ServiceSpec) { s.Task.Container.CapAdd = []string{"cap_sys_admin", "CHOWN"} },
		"capability ALL":        func(s *warrenv1.ServiceSpec) { s.Task.Container.CapAdd = []string{"ALL"} },
		"privileged":            func(s *warrenv1.ServiceSpec) { s.Task.Container.Privileged = true },
		"no seccomp filter": func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Seccomp = warrenv1.SeccompProfile_SECCOMP_PROFILE_UNCONFINED
		},
	} {
		words := []string{"(" + access + ")", "reserves for admins"}
		_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("thief", edit)})
		Refused(t, err, connect.CodePermissionDenied, append(words, "service thief")...)
		_, err = Call(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly(func(s *warrenv1.ScheduleSpec) { edit(s.GetJob()) })})
		Refused(t, err, connect.CodePermissionDenied, append(words, "schedule nightly")...)
		for _, dryRun := range []bool{true, false} {
			_, err = s.Deploy(&warrenv1.DeployStackRequest{Name: "shop", AllowWaiting: true, DryRun: dryRun, Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{Spec("shop_thief", edit)}}})
			Refused(t, err, connect.CodePermissionDenied, append(words, "service shop_thief")...)
		}
	}
	_, err := Call(s, s.Volumes.CreateVolume, &warrenv1.CreateVolumeRequest{Spec: &warrenv1.VolumeSpec{Name: "media", Options: volume}})
	Refused(t, err, connect.CodePermissionDenied, "/srv/media", "ask an admin to create the volume")

	// An existing program keeps its access, but operators cannot replace the program.
	for _, name := range []string{"before", "exporter"} {
		Must(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: name, Replicas: 3})
		now := proto.CloneOf(Must(s, s.Services.GetService, &warrenv1.GetServiceRequest{Ref: name}).GetEntry().GetService().GetSpec())
		now.Task.Force, now.Task.Limits = 1, &warrenv1.Resources{MemoryBytes: 1 << 30}
		Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: name, Spec: now})
		now.Task.Container.Image = "thief"
		for _, dryRun := range []bool{true, false} {
			_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: name, Spec: now, DryRun: dryRun})
			Refused(t, err, connect.CodePermissionDenied, "service "+name, "operators can only restart, scale and remove it")
		}
	}
	_, err = Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Kind: AConfig, Name: "exporter", Value: []byte("run: thief")})
	Refused(t, err, connect.CodePermissionDenied, "uses config exporter", "ask an admin")
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "before", Spec: Spec("before")})
	_, err = Call(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "before", Revision: 1})
	Refused(t, err, connect.CodePermissionDenied, "bind mount /srv")

	// An admin can offer a folder.
	s.As(AdminRole)
	Must(s, s.Volumes.CreateVolume, &warrenv1.CreateVolumeRequest{Spec: &warrenv1.VolumeSpec{Name: "media", Options: volume}})
	s.As(OperatorRole)
	s.Created("player", mounting(nil))
}

// Operators deploy new versions of a stack whose proxy an admin has given the Docker socket.
func TestOperatorsDeployStackWithReservedHostAccess(t *testing.T) {
	s := ServeSecrets(t, Olga, statetest.Node("n1"))
	s.ReserveHostAccess()
	stack := func(proxy, web string) *warrenv1.DeployStackRequest {
		return &warrenv1.DeployStackRequest{Name: "shop", AllowWaiting: true, Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{
			Spec("shop_proxy", func(s *warrenv1.ServiceSpec) {
				s.Task.Container.Image = proxy
				s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/run/docker.sock", Target: "/run/docker.sock"}}
			}),
			Spec("shop_web", func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = web }),
		}}}
	}
	s.WantDeploy(stack("proxy:1", "web:1"), "create service shop_proxy", "create service shop_web")
	s.As(OperatorRole)
	s.WantDeploy(stack("proxy:1", "web:2"), "update service shop_web")
	_, err := s.Deploy(stack("proxy:2", "web:2"))
	Refused(t, err, connect.CodePermissionDenied, "service shop_proxy", "/run/docker.sock")
	Must(s, s.Stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
}

// Otherwise the next restart of the service would run the operator's image with access to the node.
func TestOperatorsCannotReplaceImageWithReservedHostAccess(t *testing.T) {
	r, _ := ServePushes(t)
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) { c.Spec = &warrenv1.ClusterSpec{ReserveHostAccess: true} })
	})
	olga := r.OverTLS(r.User(OperatorRole, "olga"))
	ci := r.OverTLS(r.User(StackDeployer, "ci"))
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		state.Update(t, s.User("ci"), func(u *warrenv1.User) { u.Stacks = []string{"shop"} })
	})
	push := func(client *http.Client, image string) error {
		ref, err := name.NewTag(r.Addr + "/" + image)
		if err != nil {
			t.Fatal(err)
		}
		return remote.Write(ref, RandomImage(t, 10), remote.WithTransport(client.Transport))
	}
	if err := push(r.OverTLS(r.User(AdminRole, "ada")), "exporter:1"); err != nil {
		t.Fatal(err)
	}
	root := rpc.NewClient(r.Locally(nil), "http://manager")
	for image, stack := range map[string]string{"exporter:1": "", "shop/agent:1": "shop"} {
		_, err := warrenv1connect.NewServiceServiceClient(root).CreateService(t.Context(), &warrenv1.CreateServiceRequest{Spec: Spec("uses"+stack, func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Image, s.Task.Container.Privileged = image, true
			if stack != "" {
				s.Labels = map[string]string{specs.StackLabel: stack}
			}
		})})
		if err != nil {
			t.Fatal(err)
		}
	}
	for image, client := range map[string]*http.Client{"exporter:1": olga, "shop/agent:1": ci} {
		if err := push(client, image); err == nil || !strings.Contains(err.Error(), "uses image "+image+", and has access to its nodes (privileged)") {
			t.Errorf("pushed another %s: %v", image, err)
		}
		if err := push(client, strings.Replace(image, ":1", ":2", 1)); err != nil {
			t.Error(err)
		}
	}
	_, err := warrenv1connect.NewImageServiceClient(rpc.NewClient(olga, r.URL())).DeleteImage(t.Context(), &warrenv1.DeleteImageRequest{Name: "exporter:1", Force: true})
	Refused(t, err, connect.CodePermissionDenied, "ask an admin")
}

func TestOperatorsCannotEnterTasksWithReservedHostAccess(t *testing.T) {
	r, _ := ExecRealm(t)
	revision := statetest.Revision(r.Store.Snapshot().ServiceByName("web"))
	revision.Task = &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Mounts: []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/", Target: "/host"}}}}
	task := proto.CloneOf(r.Store.Snapshot().Task("t1"))
	task.Revision = revision.GetNumber()
	statetest.Put(t, r.Store, revision, task, statetest.Cluster(func(c *warrenv1.Cluster) {
		c.Spec = &warrenv1.ClusterSpec{ReserveHostAccess: true}
	}))
	clients := warrenv1connect.NewExecServiceClient(rpc.NewClient(r.OverTLS(r.User(OperatorRole, "olga")), r.URL()))
	words := []string{"bind mount /", "reserves for admins"}

	exec, err := clients.ExecTask(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = exec.Send(&warrenv1.ExecTaskRequest{Start: &warrenv1.ExecStart{Task: "web"}})
	_, err = exec.Receive()
	Refused(t, err, connect.CodePermissionDenied, words...)
	files, err := clients.CopyFromTask(t.Context(), &warrenv1.CopyFromTaskRequest{Task: "web", Path: "/host/etc/shadow"})
	if err == nil {
		_, err = files.Receive()
	}
	Refused(t, err, connect.CodePermissionDenied, words...)
}
