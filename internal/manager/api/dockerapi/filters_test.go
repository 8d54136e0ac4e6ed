package dockerapi_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/cuemby/warren/test/simcluster"
)

// filterQuery converts conditions such as "name=web label=a=b" to the parameter `filters`.
func filterQuery(conditions string) string {
	all := map[string][]string{}
	for condition := range strings.FieldsSeq(conditions) {
		key, value, _ := strings.Cut(condition, "=")
		all[key] = append(all[key], value)
	}
	text, _ := json.Marshal(all)
	return "filters=" + url.QueryEscape(string(text))
}

// awaitEvent returns the first event, also an earlier one, that meets the conditions.
func awaitEvent(t *testing.T, d *client.Client, conditions string) events.Message {
	t.Helper()
	filters := client.Filters{}
	for condition := range strings.FieldsSeq(conditions) {
		key, value, _ := strings.Cut(condition, "=")
		filters.Add(key, value)
	}
	stream := d.Events(t.Context(), client.EventsListOptions{Since: "1", Filters: filters})
	select {
	case e := <-stream.Messages:
		return e
	case err := <-stream.Err:
		t.Fatal(err)
	case <-time.After(time.Minute):
		t.Fatalf("no event has %s", conditions)
	}
	return events.Message{}
}

// Each key that a route accepts has a row that selects some objects and leaves out others, or that
// selects none.
func TestFilters(t *testing.T) {
	c := simcluster.Start(t, "n1", "n10")
	d := dial(t, c.DockerSocket())
	for _, request := range [][2]string{
		{"/networks/create", `{"Name": "back", "Labels": {"team": "a"}}`}, {"/networks/create", `{"Name": "spare"}`},
		{"/volumes/create", `{"Name": "unused", "Labels": {"team": "a"}}`},
		{"/secrets/create", `{"Name": "key", "Data": "b25l", "Labels": {"team": "a"}}`}, {"/secrets/create", `{"Name": "key2", "Data": "b25l"}`},
	} {
		if status, body := send(t, c, http.MethodPost, request[0], request[1]); status != http.StatusCreated {
			t.Fatal(body)
		}
	}
	web, db, once := specOf("web", "web:1"), specOf("db", "team/db:2"), specOf("once", "once:1")
	web.Labels, web.TaskTemplate.ContainerSpec.Labels = map[string]string{"team": "a"}, map[string]string{"tier": "front"}
	web.TaskTemplate.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "true"}, Interval: time.Second}
	web.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==n1"}}
	web.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishedPort: 8080}}}
	db.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data-{{.Task.Slot}}", Target: "/data"}}
	db.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "back"}}
	db.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==n10"}}
	db.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 5432, PublishedPort: 15432, PublishMode: "host"}}}
	once.Mode.ReplicatedJob, once.TaskTemplate.Placement = &swarm.ReplicatedJob{}, db.TaskTemplate.Placement
	var ids []string // placeholders in the rows, and their values
	for i, spec := range []swarm.ServiceSpec{web, db, once} {
		created, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec})
		if err != nil {
			t.Fatal(err)
		}
		e := awaitEvent(t, d, "container="+spec.Name+" event="+[]string{"health_status", "start", "die"}[i])
		name := strings.ToUpper(spec.Name)
		ids = append(ids, name+"-SERVICE", created.ID, name+"-CONTAINER", e.Actor.ID[:12], name+"-NAME", e.Actor.Attributes["name"],
			name+"-TASK", e.Actor.Attributes["com.docker.swarm.task.id"], name+"-NODE", e.Actor.Attributes["com.docker.swarm.node.id"])
	}
	back, _ := d.NetworkInspect(t.Context(), "back", client.NetworkInspectOptions{})
	key, _ := d.SecretInspect(t.Context(), "key", client.SecretInspectOptions{})
	placeholders := strings.NewReplacer(append(ids, "BACK", back.Network.ID, "KEY", key.Secret.ID)...)

	past := fmt.Sprintf("/events?since=1&until=%d.%09d", time.Now().Unix(), time.Now().Nanosecond())
	for path, route := range map[string]struct {
		name string            // finds the names in the answer
		rows map[string]string // by conditions: the sorted names, or the status of an error
	}{
		"/containers/json?all=1": {`"Names":\["/(\w+)`, map[string]string{
			"": "db once web", "id=DB-CONTAINER": "db", "name=b.1": "db web", `name=^(web|once)\.`: "once web", "name=^/db": "db", "name=*": "",
			"label=tier=front": "web", "status=exited": "once", "status=up": "400", "exited=0": "once", "exited=1": "", "exited=x": "400",
			"health=healthy": "web", "health=none": "db once", "health=good": "400", "ancestor=docker.io/team/db:2": "db", "ancestor=web:2": "",
			"before=DB-CONTAINER": "web", "since=DB-NAME": "once", "since=WEB-NAME before=ONCE-NAME": "db", "since=nothing": "404",
			"volume=data-1": "db", "volume=/data": "db", "network=back": "db", "network=BACK": "db",
			"expose=80": "web", "expose=80/udp": "", "publish=15000-16000/tcp": "db", "publish=8080": "", "publish=1:2": "400",
			"is-task=1": "db once web", "is-task=false": "", "isolation=hyperv": "", "colour=red": "400",
		}},
		"/containers/json?limit=2": {`"Names":\["/(\w+)`, map[string]string{"": "db once"}},
		"/services?": {`"Spec":{"Name":"(\w+)`, map[string]string{
			"name=w": "web", "id=DB-SERVICE": "db", "label=team": "web", "mode=replicated-job": "once", "mode=x": "400", "runtime=plugin": "",
		}},
		"/tasks?": {`"Image":"([\w/]+)`, map[string]string{
			"name=web.1": "web", "id=DB-TASK": "team/db", "label=team=a": "web", "label=tier": "web", "service=db": "team/db",
			"node=n1": "web", "node=WEB-NODE": "web", "desired-state=Complete": "once", "desired-state=x": "400",
			"runtime=container": "once team/db web", "runtime=plugin": "",
		}},
		"/nodes?": {`"Hostname":"(\w+)`, map[string]string{
			"name=n10": "n10", "id=WEB-NODE": "n1", "role=manager": "", "role=Worker": "n1 n10", "role=boss": "400",
			"membership=pending": "", "label=a": "", "node.label=a": "",
		}},
		"/networks?": {`"Name":"(\w+)`, map[string]string{
			"dangling=true": "spare", "dangling=0 scope=swarm": "back default ingress", "dangling=x": "400", "driver=host": "host", "id=BACK": "back",
			"label=team": "back", "name=^b.*k$": "back", "type=builtin scope=swarm": "ingress", "type=x": "400",
		}},
		"/volumes?": {`"Name":"([\w-]+)`, map[string]string{
			"dangling=1": "unused", "dangling=false": "data-1", "dangling=x": "400", "driver=nfs": "", "label=team": "unused", "name=^d": "data-1",
		}},
		"/secrets?": {`"Name":"(\w+)`, map[string]string{"name=key2": "key2", "names=key": "key", "id=KEY": "key", "label=team": "key"}},
		"/images/json?": {`"RepoTags":\["([\w/]+)`, map[string]string{
			"reference=web": "web", "reference=team/*:2": "team/db", "dangling=true": "", "label=a": "", "before=web:1": "", "since=once:1": "",
			"since=nothing": "404", "until=1h": "", "until=2999-01-01": "once team/db web", "until=x": "400",
		}},
		past: {`"Action":"([^"]+)`, map[string]string{
			"event=health_status": "health_status: healthy", "label=tier=front": "health_status: healthy start", "image=once": "die start",
			"image=team/db:2": "start", "image=team/db:3": "", "container=DB-CONTAINER": "start", "service=DB-SERVICE": "create",
			"service=once type=container": "die start", "network=BACK": "create", "secret=KEY": "create", "config=none": "",
			"volume=unused scope=local": "create", "node=none": "", "daemon=none": "", "plugin=none": "", "type=image": "",
		}},
	} {
		for conditions, want := range route.rows {
			status, body := send(t, c, http.MethodGet, path+"&"+filterQuery(placeholders.Replace(conditions)), "")
			var names []string
			for _, found := range regexp.MustCompile(route.name).FindAllStringSubmatch(body, -1) {
				names = append(names, found[1])
			}
			if slices.Sort(names); status != http.StatusOK {
				names = []string{strconv.Itoa(status)}
			}
			if got := strings.Join(names, " "); got != want {
				t.Errorf("%s with %s: got %q, want %q", path, conditions, got, want)
			}
		}
	}
}

func TestCrashingProgramGivesStartAndDieEvents(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	stream := d.Events(t.Context(), client.EventsListOptions{Since: "1", Filters: client.Filters{}.Add("type", "container")})
	c.Create(t, "web", "crash:1", 1)
	for i := range 6 {
		want, code := []events.Action{events.ActionStart, events.ActionDie}[i%2], []string{"", "1"}[i%2]
		select {
		case e := <-stream.Messages:
			if has := e.Actor.Attributes; e.Action != want || has["exitCode"] != code || has["image"] != "crash:1" {
				t.Fatalf("event %d: got %+v, want %s", i, e, want)
			}
		case err := <-stream.Err:
			t.Fatal(err)
		}
	}
}

// The managers delete the task and the service, but their events still have labels.
func TestDieEventOfRemovedService(t *testing.T) {
	c := simcluster.Start(t, "n1")
	d := dial(t, c.DockerSocket())
	spec := specOf("MyShop", "app:1")
	spec.TaskTemplate.ContainerSpec.Labels = map[string]string{"team": "a"}
	if _, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: spec}); err != nil {
		t.Fatal(err)
	}
	awaitEvent(t, d, "event=start")
	if _, err := d.ServiceRemove(t.Context(), "MyShop", client.ServiceRemoveOptions{}); err != nil {
		t.Fatal(err)
	}
	awaitEvent(t, d, "service=MyShop event=remove")
	e := awaitEvent(t, d, "event=die label=team=a label=com.docker.swarm.service.name=MyShop")
	if e.Actor.Attributes["exitCode"] == "" {
		t.Errorf("got %+v, want an exit code", e)
	}
}
