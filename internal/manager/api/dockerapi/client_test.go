package dockerapi_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// dial returns a client of Docker for the manager of a cluster.
func dial(t *testing.T, socket string) *client.Client {
	t.Helper()
	c, err := client.New(client.WithHost("unix://" + socket))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func specOf(name, image string) swarm.ServiceSpec {
	return swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}},
	}
}

// A program reads a spec, changes one field and sends everything back. The rest stays, also what
// Docker's format cannot express.
func TestUpdateByDockerClientChangesOnlyItsField(t *testing.T) {
	c := simcluster.Start(t, "n1", "n2")
	d := dial(t, c.DockerSocket())
	request := simcluster.NewService("web", "app:1", 2)
	request.Spec.Routes = []*warrenv1.Route{{Host: "shop.example.com", Port: 80}}
	request.Spec.Update = &warrenv1.UpdatePolicy{Strategy: warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN}
	request.Spec.Task.Health = &warrenv1.HealthCheck{Probe: &warrenv1.HealthCheck_Tcp{Tcp: &warrenv1.TcpProbe{Port: 80}}}
	if _, err := c.Client.Services.CreateService(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	if err := c.Await(t.Context(), "web", 2); err != nil {
		t.Fatal(err)
	}
	before, err := c.Client.Services.GetService(t.Context(), &warrenv1.GetServiceRequest{Ref: "web"})
	if err != nil {
		t.Fatal(err)
	}

	read, err := d.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	changed := read.Service.Spec
	changed.TaskTemplate.ContainerSpec.Env = []string{"LEVEL=debug"}
	changed.Labels["team"] = "a"
	update := client.ServiceUpdateOptions{Version: read.Service.Version, Spec: changed}
	if _, err := d.ServiceUpdate(t.Context(), read.Service.ID, update); err != nil {
		t.Fatal(err)
	}

	want := proto.CloneOf(before.GetEntry().GetService().GetSpec())
	want.Task.Container.Env, want.Labels = []string{"LEVEL=debug"}, map[string]string{"team": "a"}
	after, err := c.Client.Services.GetService(t.Context(), &warrenv1.GetServiceRequest{Ref: "web"})
	if err != nil || !proto.Equal(after.GetEntry().GetService().GetSpec(), want) {
		t.Errorf("got %v, %v; want %v", after.GetEntry().GetService().GetSpec(), err, want)
	}

	if _, err := d.ServiceUpdate(t.Context(), "web", update); err == nil || !strings.Contains(err.Error(), "update out of sequence") {
		t.Errorf("an update of an old version: %v", err)
	}
}

func TestNewTagWithOldDigestWarns(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d, digest := dial(t, c.DockerSocket()), "@sha256:"+strings.Repeat("a", 64)
	c.Create(t, "web", "registry.invalid/app:1"+digest, 1)
	for _, step := range []struct {
		image string
		warns bool
	}{{"app:1" + digest, false}, {"app:2" + digest, true}, {"app:3", false}} {
		read, err := d.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{})
		if err != nil {
			t.Fatal(err)
		}
		spec := read.Service.Spec
		spec.TaskTemplate.ContainerSpec.Image = "registry.invalid/" + step.image
		res, err := d.ServiceUpdate(t.Context(), "web", client.ServiceUpdateOptions{Version: read.Service.Version, Spec: spec})
		if err != nil || strings.Contains(strings.Join(res.Warnings, " "), "still has the digest") != step.warns {
			t.Errorf("%s: got the warnings %q, %v", step.image, res.Warnings, err)
		}
	}
}

func TestServiceOfDockerClientRunsAndIsRemoved(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: the agent changes the owner of a secret")
	}
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	network, err := d.NetworkCreate(t.Context(), "back", client.NetworkCreateOptions{Driver: "overlay"})
	if err != nil {
		t.Fatal(err)
	}
	secret, err := d.SecretCreate(t.Context(), client.SecretCreateOptions{Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"}, Data: []byte("k")}})
	if err != nil {
		t.Fatal(err)
	}
	spec := specOf("web", "app:1")
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: network.ID, Aliases: []string{"front"}}}
	spec.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: secret.ID, SecretName: "key", File: &swarm.SecretReferenceFileTarget{Name: "key", UID: "0", GID: "0", Mode: 0o444}}}
	created, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Await(t.Context(), "web", 1); err != nil {
		t.Fatal(err)
	}

	services, err := d.ServiceList(t.Context(), client.ServiceListOptions{Status: true, Filters: make(client.Filters).Add("name", "we")})
	if err != nil || len(services.Items) != 1 || services.Items[0].ServiceStatus.RunningTasks != 1 {
		t.Fatalf("got %+v, %v", services.Items, err)
	}
	got := services.Items[0]
	if got.ID != created.ID || got.Spec.TaskTemplate.Networks[0].Target != network.ID || got.Spec.TaskTemplate.ContainerSpec.Secrets[0].SecretID != secret.ID {
		t.Errorf("got %+v", got)
	}
	tasks, err := d.TaskList(t.Context(), client.TaskListOptions{Filters: make(client.Filters).Add("service", "web").Add("_up-to-date", "true")})
	if err != nil || len(tasks.Items) != 1 || tasks.Items[0].Status.State != swarm.TaskStateRunning {
		t.Fatalf("got %+v, %v", tasks.Items, err)
	}
	containers, err := d.ContainerList(t.Context(), client.ContainerListOptions{})
	if err != nil || len(containers.Items) != 1 || containers.Items[0].ID != tasks.Items[0].Status.ContainerStatus.ContainerID {
		t.Errorf("got %+v, %v", containers.Items, err)
	}

	if _, err := d.NetworkRemove(t.Context(), network.ID, client.NetworkRemoveOptions{}); err == nil {
		t.Error("a network that a service uses was removed")
	}
	if back, err := d.NetworkInspect(t.Context(), "back", client.NetworkInspectOptions{}); err != nil || back.Network.Containers[containers.Items[0].ID].Name != strings.TrimPrefix(containers.Items[0].Names[0], "/") {
		t.Errorf("got %+v, %v; want the container of the service", back.Network.Containers, err)
	}
	if _, err := d.ServiceRemove(t.Context(), "web", client.ServiceRemoveOptions{}); err != nil {
		t.Error(err)
	}
	// As with Docker, the service is gone at once, and everything that it has used is free.
	if _, err := d.ServiceInspect(t.Context(), created.ID, client.ServiceInspectOptions{}); !errdefs.IsNotFound(err) {
		t.Errorf("inspect a removed service: %v", err)
	}
	if _, err := d.TaskList(t.Context(), client.TaskListOptions{Filters: make(client.Filters).Add("service", created.ID)}); !errdefs.IsNotFound(err) {
		t.Errorf("list the tasks of a removed service: %v", err)
	}
	if _, err := d.NetworkRemove(t.Context(), network.ID, client.NetworkRemoveOptions{}); err != nil {
		t.Error(err)
	}
	if _, err := d.SecretRemove(t.Context(), secret.ID[:12], client.SecretRemoveOptions{}); err != nil {
		t.Error(err)
	}
	if _, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: specOf("web", "app:1")}); err != nil {
		t.Error(err)
	}
	if _, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: specOf("web!", "app:1")}); err == nil {
		t.Error("a service with an invalid name was created")
	}
}

// Docker has no schedules, so a user who deletes all services that Docker shows has not asked to delete them.
func TestScheduleOfStackStaysAfterItsLastService(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	job := simcluster.NewService("", "once:1", 0).GetSpec()
	job.Mode = &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: 1}}
	schedule := &warrenv1.ScheduleSpec{Name: "shop_report", Cron: "@daily", Action: &warrenv1.ScheduleSpec_Job{Job: job}}
	for _, schedules := range [][]*warrenv1.ScheduleSpec{{schedule}, nil} {
		if _, err := c.Client.Stacks.DeployStack(t.Context(), &warrenv1.DeployStackRequest{
			Name: "shop", Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{simcluster.NewService("shop_web", "app:1", 1).GetSpec()}, Schedules: schedules},
		}); err != nil {
			t.Fatal(err)
		}
		if _, err := d.ServiceRemove(t.Context(), "shop_web", client.ServiceRemoveOptions{}); err != nil {
			t.Fatal(err)
		}
		stack, err := c.Client.Stacks.GetStack(t.Context(), &warrenv1.GetStackRequest{Name: "shop"})
		removed := err != nil || stack.GetEntry().GetStack().GetRemoving()
		if removed != (schedules == nil) {
			t.Errorf("with the schedules %v: got %v, %v", schedules, stack, err)
		}
		if schedules == nil {
			break
		}
		if _, err := c.Client.Schedules.DeleteSchedule(t.Context(), &warrenv1.DeleteScheduleRequest{Name: "shop_report"}); err != nil {
			t.Errorf("the schedule is gone: %v", err)
		}
	}
}

func TestDockerClientRunsProgramInContainer(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	c.Create(t, "web", "app:1", 1)
	if err := c.Await(t.Context(), "web", 1); err != nil {
		t.Fatal(err)
	}
	containers, err := d.ContainerList(t.Context(), client.ContainerListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	program, err := d.ExecCreate(t.Context(), containers.Items[0].ID[:12], client.ExecCreateOptions{Cmd: []string{"cat"}, AttachStdin: true, AttachStdout: true, AttachStderr: true})
	if err != nil {
		t.Fatal(err)
	}
	attached, err := d.ExecAttach(t.Context(), program.ID, client.ExecAttachOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer attached.Close()
	if _, err := io.WriteString(attached.Conn, "hello"); err != nil {
		t.Fatal(err)
	}
	if err := attached.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	var out, failed bytes.Buffer
	if _, err := stdcopy.StdCopy(&out, &failed, attached.Reader); err != nil || out.String() != "hello" {
		t.Errorf("got %q, %q, %v", &out, &failed, err)
	}
	if ended, err := d.ExecInspect(t.Context(), program.ID, client.ExecInspectOptions{}); err != nil || ended.Running || ended.ExitCode != 0 {
		t.Errorf("got %+v, %v", ended, err)
	}
}

func TestReadOnlySocketRefusesChanges(t *testing.T) {
	c := simcluster.Start(t, "n1")
	c.Create(t, "web", "app:1", 1)
	d := dial(t, strings.TrimSuffix(c.DockerSocket(), ".sock")+"-read.sock")
	if services, err := d.ServiceList(t.Context(), client.ServiceListOptions{}); err != nil || len(services.Items) != 1 {
		t.Errorf("got %+v, %v", services.Items, err)
	}
	if _, err := d.ServiceRemove(t.Context(), "web", client.ServiceRemoveOptions{}); err == nil || !strings.Contains(err.Error(), "read-only") {
		t.Errorf("got %v", err)
	}
}

// Programs for Docker's API with these versions exist.
func TestClientVersions(t *testing.T) {
	c := simcluster.Start(t, "n1")
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", c.DockerSocket())
	}
	for version, want := range map[string]int{"1.39": http.StatusBadRequest, "1.40": http.StatusOK, "1.57": http.StatusOK, "1.58": http.StatusBadRequest} {
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://docker/v"+version+"/services", http.NoBody)
		response, err := (&http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}).Do(request)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(response.Body)
		_ = response.Body.Close()
		if response.StatusCode != want || want == http.StatusOK && string(bytes.TrimSpace(body)) != "[]" {
			t.Errorf("%s: got %d %s", version, response.StatusCode, body)
		}
	}
}

func TestRefusalComesBeforeVersionCheck(t *testing.T) {
	if _, answer := send(t, simcluster.Start(t), http.MethodPost, "/v1.22/images/load", ""); !strings.Contains(answer, "warrenctl image push") {
		t.Errorf("got %s", answer)
	}
}

func TestNamesWithUpperCaseLetters(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d, ctx := dial(t, c.DockerSocket()), t.Context()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	made, err := d.NetworkCreate(ctx, "BackEnd", client.NetworkCreateOptions{})
	check(made, err)
	spec := specOf("MyShop", "app:1")
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "BackEnd"}}
	check(d.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec}))
	check(nil, c.Await(ctx, "myshop", 1))
	if _, err := d.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: specOf("MYSHOP", "app:1")}); !errdefs.IsConflict(err) {
		t.Errorf("the same name in another spelling: got error %v, want a conflict", err)
	} else if !strings.Contains(err.Error(), "service MYSHOP already exists") {
		t.Errorf("got error %v, want the name as it was sent", err)
	}
	if _, err := d.NetworkCreate(ctx, "BackEnd", client.NetworkCreateOptions{}); !strings.Contains(fmt.Sprint(err), "network BackEnd already exists") {
		t.Errorf("got error %v, want the name as it was sent", err)
	}
	if _, err := d.ServiceInspect(ctx, "MyBlog", client.ServiceInspectOptions{}); !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "MyBlog") {
		t.Errorf("got error %v, want the name as it was sent", err)
	}

	read, err := d.ServiceInspect(ctx, "MyShop", client.ServiceInspectOptions{})
	check(read, err)
	spec = read.Service.Spec
	spec.Labels = map[string]string{"team": "a"}
	check(d.ServiceUpdate(ctx, "MyShop", client.ServiceUpdateOptions{Version: read.Service.Version, Spec: spec}))
	list, err := d.ServiceList(ctx, client.ServiceListOptions{Filters: client.Filters{}.Add("name", "MyS")})
	if err != nil || len(list.Items) != 1 || list.Items[0].Spec.Name != "MyShop" || len(list.Items[0].Spec.Labels) != 1 {
		t.Errorf("got services %v and error %v, want MyShop with one label", list.Items, err)
	}
	if tasks, err := d.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", "MyShop")}); err != nil || len(tasks.Items) != 1 {
		t.Errorf("got tasks %v and error %v, want one task", tasks.Items, err)
	}
	found, err := d.NetworkInspect(ctx, "BackEnd", client.NetworkInspectOptions{})
	if n := found.Network; err != nil || n.Name != "BackEnd" || n.ID != made.ID || len(n.Labels) != 0 || len(n.Containers) != 1 {
		t.Errorf("got network %v and error %v, want BackEnd with one container", n, err)
	}
	check(d.ServiceRemove(ctx, "MyShop", client.ServiceRemoveOptions{}))
	check(d.NetworkRemove(ctx, "BackEnd", client.NetworkRemoveOptions{}))
}

func TestInitIsReturnedAsItWasSent(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	for name, sent := range map[string]*bool{"missing": nil, "on": new(true), "off": new(false)} {
		spec := specOf(name, "app:1")
		spec.TaskTemplate.ContainerSpec.Init = sent
		if _, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}); err != nil {
			t.Fatal(err)
		}
		got, err := d.ContainerInspect(t.Context(), awaitEvent(t, d, "event=start container="+name).Actor.ID, client.ContainerInspectOptions{})
		if err != nil || !reflect.DeepEqual(got.Container.HostConfig.Init, sent) {
			t.Errorf("%s: got %s, %v", name, got.Raw, err)
		}
		read, err := d.ServiceInspect(t.Context(), name, client.ServiceInspectOptions{})
		if spec = read.Service.Spec; err != nil || !reflect.DeepEqual(spec.TaskTemplate.ContainerSpec.Init, sent) || len(spec.Labels) > 0 {
			t.Errorf("%s: got %s, %v", name, read.Raw, err)
		}
	}
}
