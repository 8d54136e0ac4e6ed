package dockerapi_test

import (
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// With skip-running, swarm-cronjob starts a service only if no task is desired to run
// (internal/docker/service.go of swarm-cronjob 1.16.0).
func TestEndedTaskIsNotDesiredToRun(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	request := simcluster.NewService("backup", "once:1", 1)
	request.Spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
	if _, err := c.Client.Services.CreateService(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	ended := d.Events(t.Context(), client.EventsListOptions{Since: "1", Filters: make(client.Filters).Add("type", "container").Add("event", "die")})
	select {
	case <-ended.Messages:
	case err := <-ended.Err:
		t.Fatal(err)
	}
	for state, want := range map[string]int{"running": 0, "shutdown": 1} {
		tasks, err := d.TaskList(t.Context(), client.TaskListOptions{Filters: make(client.Filters).Add("desired-state", state)})
		if err != nil || len(tasks.Items) != want {
			t.Errorf("desired-state %s: got %+v, %v", state, tasks.Items, err)
		}
	}
}

// `docker service create` waits until the tasks of the job's current run are complete. It reads this run
// directly after it has created the job (cli/command/service/progress/progress.go of docker/cli).
func TestTasksOfJobHaveItsIteration(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	spec := specOf("import", "once:1")
	spec.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}
	created, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec})
	if err != nil {
		t.Fatal(err)
	}
	job, err := d.ServiceInspect(t.Context(), created.ID, client.ServiceInspectOptions{})
	if err != nil || job.Service.JobStatus == nil {
		t.Fatalf("got %+v, %v", job.Service, err)
	}
	if _, err := c.AwaitJob(t.Context(), "import"); err != nil {
		t.Fatal(err)
	}
	tasks, err := d.TaskList(t.Context(), client.TaskListOptions{})
	if err != nil || len(tasks.Items) != 1 {
		t.Fatalf("got %+v, %v", tasks.Items, err)
	}
	task := tasks.Items[0]
	if task.JobIteration == nil || *task.JobIteration != job.Service.JobStatus.JobIteration || task.DesiredState != swarm.TaskStateComplete {
		t.Errorf("got %+v; want the iteration %+v", task, job.Service.JobStatus)
	}
}

// For a global job, `docker service ls` prints the sum of the desired and the completed tasks as their
// number (cli/command/service/formatter.go of docker/cli).
func TestCompletedTasksOfGlobalJobAreNotDesired(t *testing.T) {
	c := simcluster.Start(t, "n1", "n2")
	d := dial(t, c.DockerSocket())
	spec := specOf("clean", "once:1")
	spec.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}
	if _, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.AwaitJob(t.Context(), "clean"); err != nil {
		t.Fatal(err)
	}
	services, err := d.ServiceList(t.Context(), client.ServiceListOptions{Status: true})
	if err != nil || len(services.Items) != 1 {
		t.Fatalf("got %+v, %v", services.Items, err)
	}
	if got, want := *services.Items[0].ServiceStatus, (swarm.ServiceStatus{CompletedTasks: 2}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// Ansible's modules docker_secret and docker_config read the field ID of the answer (community.docker
// 3.4.7). Docker's own client also accepts Id.
func TestNewSecretIsReportedAsID(t *testing.T) {
	c := simcluster.Start(t, "n1")
	for _, kind := range []string{"secrets", "configs"} {
		_, answer := send(t, c, http.MethodPost, "/"+kind+"/create", `{"Name": "key", "Data": "b25l"}`)
		if !regexp.MustCompile(`^{"ID":"\w+"}$`).MatchString(answer) {
			t.Errorf("%s: got %s", kind, answer)
		}
	}
}

// Terraform (kreuzwerker/docker 4.5.0) and Ansible replace a network whose setting Attachable or
// EnableIPv6 has changed.
func TestNetworkKeepsSettings(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	for name, on := range map[string]bool{"open": true, "closed": false} {
		labels := map[string]string{"team": "a"}
		if _, err := d.NetworkCreate(t.Context(), name, client.NetworkCreateOptions{Driver: "overlay", Attachable: on, EnableIPv6: &on, Labels: labels}); err != nil {
			t.Fatal(err)
		}
		got, err := d.NetworkInspect(t.Context(), name, client.NetworkInspectOptions{})
		if err != nil || got.Network.Attachable != on || got.Network.EnableIPv6 != on || !maps.Equal(got.Network.Labels, labels) {
			t.Errorf("%s: got %+v, %v", name, got.Network, err)
		}
	}
}

func TestNetworkOfStackHasIPv6OnlyOnRequest(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	for name, options := range map[string]client.NetworkCreateOptions{
		"plain":  {},
		"field":  {EnableIPv6: new(true)},
		"option": {Options: map[string]string{"com.docker.network.enable_ipv6": "true"}},
	} {
		options.Labels = map[string]string{"com.docker.stack.namespace": "shop"}
		if _, err := d.NetworkCreate(t.Context(), name, options); err != nil {
			t.Fatal(err)
		}
		stored, err := c.Client.Networks.GetNetwork(t.Context(), &warrenv1.GetNetworkRequest{Ref: name})
		spec, want := stored.GetEntry().GetNetwork().GetSpec(), name != "plain"
		if err != nil || spec.EnableIpv6 == nil || spec.GetEnableIpv6() != want {
			t.Errorf("%s: got %v, %v", name, spec, err)
		}
		shown, err := d.NetworkInspect(t.Context(), name, client.NetworkInspectOptions{})
		if err != nil || shown.Network.EnableIPv6 != want {
			t.Errorf("%s: got %+v, %v", name, shown.Network, err)
		}
	}
}

// Ansible's module docker_swarm_service compares the text of the log options (community.docker 3.4.7).
func TestServiceKeepsTextOfLogSize(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	for name, size := range map[string]string{"small": "50k", "usual": "10m", "large": "1g", "odd": "1234567"} {
		spec := specOf(name, "app:1")
		spec.TaskTemplate.LogDriver = &swarm.Driver{Name: "json-file", Options: map[string]string{"max-size": size}}
		if _, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}); err != nil {
			t.Fatal(err)
		}
		got, err := d.ServiceInspect(t.Context(), name, client.ServiceInspectOptions{})
		if err != nil || got.Service.Spec.TaskTemplate.LogDriver.Options["max-size"] != size {
			t.Errorf("%s: got %+v, %v", size, got.Service.Spec.TaskTemplate.LogDriver, err)
		}
	}
}

// After each update, Shepherd compares the image of PreviousSpec with the current one, and ends if there
// is none (update_services in the script of Shepherd 1.8.1). As in Swarm, the images are the same after an
// update without changes, also if an earlier update has changed the image.
func TestPreviousSpecAfterUpdateWithoutChanges(t *testing.T) {
	for name, labels := range map[string]map[string]string{"alone": nil, "in a stack": {"com.docker.stack.namespace": "shop"}} {
		t.Run(name, func(t *testing.T) {
			c := simcluster.Start(t, "n1")
			d := dial(t, c.DockerSocket())
			spec := specOf("web", "app:1")
			spec.Labels = labels
			if _, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}); err != nil {
				t.Fatal(err)
			}
			read, err := d.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{})
			if err != nil || read.Service.PreviousSpec != nil {
				t.Fatalf("before the first update: got %+v, %v", read.Service.PreviousSpec, err)
			}
			for _, update := range []struct{ image, previous string }{{"app:1", "app:1"}, {"app:2", "app:1"}, {"app:2", "app:2"}, {"app:2", "app:2"}, {"app:1", "app:2"}} {
				read.Service.Spec.TaskTemplate.ContainerSpec.Image = update.image
				if _, err := d.ServiceUpdate(t.Context(), "web", client.ServiceUpdateOptions{Version: read.Service.Version, Spec: read.Service.Spec}); err != nil {
					t.Fatal(err)
				}
				if read, err = d.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{}); err != nil {
					t.Fatal(err)
				}
				if previous := read.Service.PreviousSpec; previous == nil || previous.TaskTemplate.ContainerSpec.Image != update.previous {
					t.Errorf("after an update to %s: got %+v, want the image %s", update.image, previous, update.previous)
				}
			}
		})
	}
}

// `docker service inspect` asks for defaults. Programs that send such a spec back, as Portainer does, must not
// change the service.
func TestInsertedDefaultsAreNotStored(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	c.Create(t, "web", "app:1", 1)
	stored := func() *warrenv1.ServiceSpec {
		res, err := c.Client.Services.GetService(t.Context(), &warrenv1.GetServiceRequest{Ref: "web"})
		if err != nil {
			t.Fatal(err)
		}
		return res.GetEntry().GetService().GetSpec()
	}
	before := stored()
	plain, err := d.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{})
	if err != nil || plain.Service.Spec.UpdateConfig != nil || plain.Service.Spec.TaskTemplate.ContainerSpec.StopGracePeriod != nil {
		t.Errorf("without defaults: got %+v, %v", plain.Service.Spec, err)
	}
	read, err := d.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{InsertDefaults: true})
	if err != nil {
		t.Fatal(err)
	}
	spec := read.Service.Spec
	update := swarm.UpdateConfig{Parallelism: 1, Monitor: 5 * time.Second, FailureAction: "rollback", Order: "start-first"}
	rollback := update
	rollback.FailureAction = "pause"
	if *spec.UpdateConfig != update || *spec.RollbackConfig != rollback || *spec.TaskTemplate.ContainerSpec.StopGracePeriod != 10*time.Second || *spec.TaskTemplate.RestartPolicy.Delay != 0 {
		t.Errorf("got %+v, %+v, %+v", spec.UpdateConfig, spec.RollbackConfig, spec.TaskTemplate)
	}
	spec.Labels["team"] = "a"
	if _, err := d.ServiceUpdate(t.Context(), "web", client.ServiceUpdateOptions{Version: read.Service.Version, Spec: spec}); err != nil {
		t.Fatal(err)
	}
	want := proto.CloneOf(before)
	want.Labels = map[string]string{"team": "a"}
	if got := stored(); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Ansible's module docker_swarm_service compares the policies with those that it has sent (community.docker
// 3.4.7), also if they contain only defaults.
func TestServiceKeepsPoliciesWithDefaults(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	spec := specOf("web", "app:1")
	spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1}
	spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: "any"}
	if _, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}); err != nil {
		t.Fatal(err)
	}
	got, err := d.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{})
	if err != nil || got.Service.Spec.UpdateConfig == nil || got.Service.Spec.UpdateConfig.Parallelism != 1 || got.Service.Spec.TaskTemplate.RestartPolicy.Condition != "any" {
		t.Errorf("got %+v, %v", got.Service.Spec, err)
	}
}

func TestRollbackOfStaleVersionFails(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	c.Create(t, "web", "app:1", 1)
	var read [3]client.ServiceInspectResult
	for i := range read {
		var err error
		if read[i], err = d.ServiceInspect(t.Context(), "web", client.ServiceInspectOptions{}); err != nil {
			t.Fatal(err)
		}
		if i == len(read)-1 {
			break
		}
		spec := read[i].Service.Spec
		spec.TaskTemplate.ForceUpdate++
		if _, err := d.ServiceUpdate(t.Context(), "web", client.ServiceUpdateOptions{Version: read[i].Service.Version, Spec: spec}); err != nil {
			t.Fatal(err)
		}
	}
	// After the second step, both versions are outdated, and the service has no earlier revision.
	for _, step := range []struct {
		read int
		want string
	}{{1, "update out of sequence"}, {2, ""}, {1, "update out of sequence"}, {2, "update out of sequence"}} {
		i, want := step.read, step.want
		_, err := d.ServiceUpdate(t.Context(), "web", client.ServiceUpdateOptions{Version: read[i].Service.Version, Spec: read[i].Service.Spec, Rollback: "previous"})
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("version %d: got %v, want %q", read[i].Service.Version.Index, err, want)
		}
	}
}

// `docker node ls` says that a node needs a new certificate if its CA is not the cluster's, and `docker node
// inspect --pretty` shows the node's drivers.
func TestNodeHasPluginsAndCA(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	info, err := d.Info(t.Context(), client.InfoOptions{})
	if err != nil {
		t.Fatal(err)
	}
	node, err := d.NodeInspect(t.Context(), "n1", client.NodeInspectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	got := node.Node.Description
	if got.TLSInfo.TrustRoot == "" || !reflect.DeepEqual(got.TLSInfo, info.Info.Swarm.Cluster.TLSInfo) {
		t.Errorf("got %+v, want %+v", got.TLSInfo, info.Info.Swarm.Cluster.TLSInfo)
	}
	if !slices.Contains(got.Engine.Plugins, swarm.PluginDescription{Type: "Network", Name: "overlay"}) {
		t.Errorf("got %v", got.Engine.Plugins)
	}
}
