package requests_test

import (
	"net/http"
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// folderVolume returns a volume of the stack shop that a deploy has created for /srv/x.
func folderVolume(name string) *warrenv1.Volume {
	return &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v-" + name}, Spec: &warrenv1.VolumeSpec{
		Name: name, Labels: map[string]string{specs.StackLabel: "shop"}, Folder: &warrenv1.VolumeFolder{Path: "/srv/x", NodePath: "/srv/x"},
	}}
}

func onHost(s *warrenv1.ServiceSpec) { s.Task.Container.CapAdd = []string{"SYS_ADMIN"} }

func TestVolumeOfNodeFolderIsHostAccessOnEveryWay(t *testing.T) {
	s := ServeSecrets(t, Olga, statetest.Node("n1"), folderVolume("shop_x2"), folderVolume("shop_nightly-30"))
	s.ReserveHostAccess()
	root := s.Caller
	refused := func(_ any, err error) {
		t.Helper()
		Refused(t, err, connect.CodePermissionDenied, "bind mount /srv/x", "reserves for admins")
	}
	scheduled := func(edit func(*warrenv1.ServiceSpec)) *warrenv1.ScheduleSpec {
		return Nightly(func(s *warrenv1.ScheduleSpec) { edit(s.GetJob()) })
	}
	s.As(OperatorRole)
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly()})
	for _, source := range []string{"shop_x2", "shop_x{{.Task.Slot}}"} {
		mount := mounting(source, false, nil)
		other := scheduled(mount)
		other.Name = "other"
		refused(s.Create("web", mount, func(s *warrenv1.ServiceSpec) { s.GetReplicated().Replicas = 1 }))
		refused(s.Create("once", mount, AsJob))
		refused(Call(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: scheduled(mount)}))
		for _, dryRun := range []bool{true, false} {
			refused(Call(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: other, DryRun: dryRun}))
			req := shopWith(true, mount)
			req.DryRun = dryRun
			refused(s.Deploy(req))
		}
		body := `{"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "nginx", "Mounts": [{"Type": "volume", "Source": "` + source + `", "Target": "/v"}]}}}`
		if status := s.Docker(http.MethodPost, "/services/create", body, nil); status != http.StatusForbidden {
			t.Errorf("Docker's API answers with the status %d for %s", status, source)
		}
	}
	refused(s.Deploy(shopWith(true, mounting("{{.Service.Name}}", false, nil)))) // in its 30th run

	s.AsStackUser(StackDeployer)
	deployer, mount := s.Caller, mounting("shop_x2", false, nil)
	refused(s.Deploy(shopWith(true, mount)))

	// What an admin has deployed can be deployed again, but cannot be changed or restored.
	s.Caller = root
	Must(s, s.Stacks.DeployStack, shopWith(true, mount))
	s.Caller = deployer
	s.WantDeploy(shopWith(true, mount))
	refused(s.Deploy(shopWith(true, mount, func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "other" })))
	Must(s, s.Stacks.DeployStack, shopWith(true))
	refused(Call(s, s.Stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"}))
}

func TestOperatorCannotAdoptNodeFolderForProgram(t *testing.T) {
	s := ServeSecrets(t, Olga, statetest.Node("n1"), &warrenv1.VolumeCopy{
		Meta: &warrenv1.Meta{Id: state.VolumeCopyID("v", "n1")}, VolumeId: "v", VolumeName: "shop_x", NodeId: "n1",
		Stored: true, Unknown: folderVolume("shop_x").GetSpec(),
	})
	s.ReserveHostAccess()
	s.As(OperatorRole)
	Must(s, s.Stacks.DeployStack, shopWith(true, mounting("shop_x", false, nil)))
	_, err := Call(s, s.Volumes.AdoptVolume, &warrenv1.AdoptVolumeRequest{Name: "shop_x"})
	Refused(t, err, connect.CodePermissionDenied, "would give schedule shop_nightly access to /srv/x")
	Must(s, s.Schedules.DeleteSchedule, &warrenv1.DeleteScheduleRequest{Name: "shop_nightly"})
	Must(s, s.Volumes.AdoptVolume, &warrenv1.AdoptVolumeRequest{Name: "shop_x"})
}

func TestOperatorCannotWidenWritesToVolumeOfAdmin(t *testing.T) {
	s := ServeSecrets(t, Olga)
	s.ReserveHostAccess()
	uploads := mounting("site", false, &warrenv1.VolumeMount{Subpath: "uploads"})
	s.Created("cms", onHost, mounting("site", true, nil))
	s.Created("uploader", uploads)
	s.As(OperatorRole)
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "uploader", Spec: Spec("uploader", uploads, Publishing(8080))})
	_, err := Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "uploader", Spec: Spec("uploader", mounting("site", false, nil))})
	Refused(t, err, connect.CodePermissionDenied, "service cms uses volume site")
}

func TestOperatorCannotAnswerUnderHostNameOfAdmin(t *testing.T) {
	const users = "ada:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="
	s := ServeSecrets(t, Olga, statetest.Node("n1"))
	s.CreatedSecret(AConfig, "page", "<p>Sorry")
	s.CreatedSecret(ASecret, "users", users)
	s.CreatedSecret(ASecret, "tls", "a certificate")
	routed := func(r *warrenv1.Route) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) { s.Routes = []*warrenv1.Route{r} }
	}
	s.Created("gate")
	s.Created("pages")
	s.Created("docs", routed(&warrenv1.Route{Host: "admin.test", Path: "/docs"}))
	s.Created("console", onHost, routed(&warrenv1.Route{
		Host: "admin.test", AuthSecret: "users", CertificateSecret: "tls", ForwardAuth: authOf("gate", "/verify"),
		ErrorPages: []*warrenv1.ErrorPage{{Config: "page"}, {Statuses: []string{"404"}, Backend: authOf("pages", "/404").GetBackend()}},
	}))
	routes := warrenv1connect.NewRouteServiceClient(rpc.NewClient(s.HTTP.Client(), s.URL))
	maintain := func(service string, m *warrenv1.Maintenance) error {
		_, err := Call(s, routes.SetMaintenance, &warrenv1.SetMaintenanceRequest{Ref: service, Maintenance: m})
		return err
	}
	update := func(name string, edits ...func(*warrenv1.ServiceSpec)) error {
		_, err := Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: name, Spec: Spec(name, edits...)})
		return err
	}
	if err := maintain("console", &warrenv1.Maintenance{Page: "<p>Back soon"}); err != nil {
		t.Fatal(err)
	}
	s.ReserveHostAccess()
	s.As(OperatorRole)

	for name, kind := range map[string]warrenv1.SecretKind{"page": AConfig, "users": ASecret, "tls": ASecret} {
		_, err := Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Kind: kind, Name: name, Value: []byte("olga" + users)})
		Refused(t, err, connect.CodePermissionDenied, "service console uses "+specs.SecretKindName(kind)+" "+name, "ask an admin")
	}
	Refused(t, maintain("console", &warrenv1.Maintenance{Page: "<script>"}), connect.CodePermissionDenied, "ask an admin", "--message")
	otherImage := func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "other" }
	for _, name := range []string{"gate", "pages"} {
		Refused(t, update(name, otherImage), connect.CodePermissionDenied, "of service console, whose routes call it")
	}
	_, err := s.Create("extra", routed(&warrenv1.Route{Host: "admin.test", Path: "/extra"}))
	Refused(t, err, connect.CodePermissionDenied, "service console answers for admin.test", "ask an admin to add the route admin.test/extra")

	s.Created("extra", routed(&warrenv1.Route{Host: "extra.test"}))
	for i, err := range []error{
		maintain("console", &warrenv1.Maintenance{Page: "<p>Back soon", Message: "at 14:00"}),
		maintain("console", &warrenv1.Maintenance{Message: "at 15:00"}),
		maintain("console", nil),
		maintain("extra", &warrenv1.Maintenance{Page: "<script>"}),
		update("gate", func(s *warrenv1.ServiceSpec) { s.GetReplicated().Replicas = 3 }),
		update("docs", otherImage, routed(&warrenv1.Route{Host: "admin.test", Path: "/docs"})),
	} {
		if err != nil {
			t.Errorf("change %d: %v", i, err)
		}
	}
	Must(s, routes.MoveRoute, &warrenv1.MoveRouteRequest{Host: "admin.test", Path: "/docs", Service: "extra"})
}
