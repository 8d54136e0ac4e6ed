package stackops_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/archives/filetree"
	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// deployFiles deploys the service shop_web and the job shop_migrate, which both mount a file with the
// given content, as a client does. It reports whether it had to upload the file.
func deployFiles(s *Server, content string, want ...string) (uploaded bool) {
	s.T.Helper()
	name := s.T.TempDir() + "/app.conf"
	if err := os.WriteFile(name, []byte(content), 0o644); err != nil {
		s.T.Fatal(err)
	}
	tree, _ := filetree.Scan(s.T.Context(), name, false, nil)
	packed, err := tree.Pack(s.T.Context(), "shop", filetree.MaxInline, io.Discard)
	if err != nil {
		s.T.Fatal(err)
	}
	mounts := func(spec *warrenv1.ServiceSpec) {
		spec.Task.Container.Mounts = []*warrenv1.Mount{
			{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: "/src/app.conf", Target: "/app.conf", ReadOnly: true},
		}
	}
	req := &warrenv1.DeployStackRequest{Name: "shop", AllowWaiting: true, Spec: &warrenv1.StackSpec{
		Services: []*warrenv1.ServiceSpec{Spec("shop_web", mounts), Spec("shop_migrate", mounts, AsJob)},
		Folders: []*warrenv1.FolderSource{{
			Path: "./app.conf", Source: "/src/app.conf", Exists: true, File: true, Choice: warrenv1.FolderKind_FOLDER_KIND_TRAVELS,
		}},
	}}
	index := s.Store.Snapshot().Index()
	files := Must(s, s.Stacks.DeployStack, req).GetFiles()
	if len(files) != 1 || !files[0].GetMissing() || s.Store.Snapshot().Index() != index {
		s.T.Fatalf("a request without digests has written, or has returned %v", files)
	}
	req.Files, req.DryRun = []*warrenv1.FilesDigest{{Path: "./app.conf", Sha256: packed.GetSha256()}}, true
	if uploaded = Must(s, s.Stacks.DeployStack, req).GetFiles()[0].GetMissing(); uploaded {
		value, _ := proto.Marshal(packed)
		Must(s, s.Stacks.UploadStackValue, &warrenv1.UploadStackValueRequest{Kind: specs.FilesKind, Name: files[0].GetName(), Value: value})
	}
	req.DryRun = false
	s.WantDeploy(req, want...)
	return uploaded
}

var createdWithFiles = []string{"create files ./app.conf", "create service shop_migrate", "create service shop_web"}

func TestFilesRollOutAndBack(t *testing.T) {
	s := ServeSecrets(t)
	template := func(name string) *warrenv1.TaskSpec {
		return s.Store.Snapshot().ServiceByName(name).GetSpec().GetTask()
	}
	updated := []string{"update files ./app.conf", "update service shop_migrate", "update service shop_web"}
	deployFiles(s, "one", createdWithFiles...)
	first := template("shop_web")
	if deployFiles(s, "one") {
		t.Error("the same file was uploaded again")
	}
	deployFiles(s, "two", updated...)
	Must(s, s.Stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	if !proto.Equal(template("shop_web"), first) {
		t.Errorf("got %v after the rollback, want %v", template("shop_web"), first)
	}
	if deployFiles(s, "one") || deployFiles(s, "two", updated...) {
		t.Error("the file of an earlier deploy was uploaded again")
	}
}

func TestOnlyDeploysGiveFiles(t *testing.T) {
	s := ServeSecrets(t)
	deployFiles(s, "one", createdWithFiles...)
	web := func() *warrenv1.ServiceSpec {
		return proto.CloneOf(s.Store.Snapshot().ServiceByName("shop_web").GetSpec())
	}
	for _, labels := range []map[string]string{nil, {specs.StackLabel: "shop"}, {specs.StackLabel: "shop", specs.ScheduleLabel: "nightly"}} {
		_, err := s.Create("copy", func(spec *warrenv1.ServiceSpec) { spec.Task, spec.Labels = web().GetTask(), labels })
		Refused(t, err, connect.CodeInvalidArgument, "only its deploys")
	}
	_, err := s.Deploy(&warrenv1.DeployStackRequest{Name: "blog", AllowWaiting: true, Spec: &warrenv1.StackSpec{
		Services: []*warrenv1.ServiceSpec{Spec("blog_web", func(spec *warrenv1.ServiceSpec) { spec.Task = web().GetTask() })},
	}})
	Refused(t, err, connect.CodeInvalidArgument, "only its deploys")

	schedule := Nightly(func(spec *warrenv1.ScheduleSpec) { spec.GetJob().Labels = web().GetLabels() })
	reading := proto.CloneOf(schedule)
	reading.GetJob().Task = web().GetTask()
	for _, dryRun := range []bool{true, false} {
		_, err = Call(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: reading, DryRun: dryRun})
		Refused(t, err, connect.CodeInvalidArgument, "only its deploys")
	}
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: schedule})
	_, err = Call(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: reading})
	Refused(t, err, connect.CodeInvalidArgument, "only its deploys")

	name := specs.FilesName("shop", "./app.conf")
	_, listed := Call(s, s.Secrets.ListSecrets, &warrenv1.ListSecretsRequest{Kind: specs.FilesKind})
	_, updated := Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Kind: specs.FilesKind, Name: name, Value: []byte("x")})
	_, created := s.CreateSecret(specs.FilesKind, "other", "x")
	_, got := Call(s, s.Secrets.GetSecret, &warrenv1.GetSecretRequest{Kind: specs.FilesKind, Name: name})
	_, deleted := Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Kind: specs.FilesKind, Name: name})
	for _, list := range []string{"/secrets", "/configs"} {
		var found []any
		if status := s.Docker(http.MethodGet, list, "", &found); status != http.StatusOK || len(found) > 0 {
			t.Errorf("%s of Docker's API: got status %d and %v", list, status, found)
		}
	}
	for _, err := range []error{listed, updated, created, got, deleted} {
		Refused(t, err, connect.CodeInvalidArgument, "only deploys manage")
	}

	// A service loses its files with the mount, and gets them back with a rollback.
	spec := web()
	spec.Task.Container.Mounts = nil
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "shop_web", Spec: spec})
	if uses := web().GetTask().GetContainer().GetSecrets(); len(uses) > 0 {
		t.Errorf("the service still receives %v", uses)
	}
	Must(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "shop_web"})
}

func TestScheduleKeepsFilesOfItsDeploy(t *testing.T) {
	s := ServeSecrets(t, Olga)
	deployFiles(s, "one", createdWithFiles...)
	web := s.Store.Snapshot().ServiceByName("shop_web").GetSpec()
	report := Nightly(func(spec *warrenv1.ScheduleSpec) { spec.Name, spec.GetJob().Task = "shop_report", web.GetTask() })
	Must(s, s.Stacks.DeployStack, &warrenv1.DeployStackRequest{Name: "shop", AllowWaiting: true, Spec: &warrenv1.StackSpec{
		Schedules: []*warrenv1.ScheduleSpec{report},
	}})
	s.As(OperatorRole)
	report = proto.CloneOf(s.Store.Snapshot().Schedule("shop_report").GetSpec())
	report.Cron = "@hourly"
	Must(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: report})

	// Only the schedules loop creates its jobs.
	_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: specs.ScheduledJob(report, 7)})
	Refused(t, err, connect.CodePermissionDenied, "label warren.schedule", "warrenctl schedule run shop_report")
}

func TestFilesSurviveUpdateThroughDockerAPI(t *testing.T) {
	s := ServeSecrets(t)
	deployFiles(s, "one", createdWithFiles...)
	container := func() *warrenv1.ContainerSpec {
		return proto.CloneOf(s.Store.Snapshot().ServiceByName("shop_web").GetSpec().GetTask().GetContainer())
	}
	want := container()
	var read swarm.Service
	s.Docker(http.MethodGet, "/services/shop_web", "", &read)
	c := read.Spec.TaskTemplate.ContainerSpec
	if len(c.Secrets) > 0 || len(c.Mounts) != 1 || c.Mounts[0].Type != "bind" {
		t.Fatalf("got the secrets %v and the mounts %v", c.Secrets, c.Mounts)
	}
	c.Env, want.Env = []string{"A=1"}, []string{"A=1"}
	body, _ := json.Marshal(read.Spec)
	status := s.Docker(http.MethodPost, fmt.Sprintf("/services/shop_web/update?version=%d", read.Version.Index), string(body), nil)
	if status != http.StatusOK || !proto.Equal(container(), want) {
		t.Errorf("got status %d and %v, want %v", status, container(), want)
	}
}
