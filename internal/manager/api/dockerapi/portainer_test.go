package dockerapi_test

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// send makes a request without a version in its path, as a page of Portainer does, and returns the answer.
func send(t *testing.T, c *simcluster.Cluster, method, path, body string) (int, string) {
	t.Helper()
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", c.DockerSocket())
	}}
	request, err := http.NewRequestWithContext(t.Context(), method, "http://docker"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, strings.TrimSpace(string(answer))
}

// These are requests of Portainer (commit cc7516743 of October 2024), with the file and the line that makes them or reads the
// answer. The answer must contain the text `want`. Portainer's server answers with an error if the
// identifier of a new object is missing, and upper and lower case matter.
var portainerRequests = []struct{ source, method, path, body, want string }{
	{"api/docker/snapshot.go:97", "GET", "/info", "", `"ControlAvailable":true`},
	{"api/docker/snapshot.go:107", "GET", "/nodes", "", `"NanoCPUs":`},
	{"api/docker/snapshot.go:150", "GET", "/containers/json?all=1", "", `[]`},
	{"api/docker/snapshot.go:229", "GET", "/images/json", "", `[]`},
	{"api/http/proxy/factory/docker/volumes.go:51", "GET", "/volumes", "", `"Volumes":[]`},
	{"app/react/docker/proxy/queries/useSwarm.ts:27", "GET", "/swarm", "", `"ID":"`},
	{"app/react/docker/proxy/queries/usePlugins.ts:24", "GET", "/plugins", "", `[]`},
	{"app/react/docker/proxy/queries/secrets/useCreateSecretMutation.ts:13", "POST", "/secrets/create", `{"Name": "key", "Data": "b25l", "Labels": {}}`, `{"ID":"`},
	{"app/react/docker/configs/queries/useCreateConfigMutation.ts:14", "POST", "/configs/create", `{"Name": "conf", "Data": "b25l", "Labels": {}}`, `{"ID":"`},
	{"app/react/docker/networks/queries/useCreateNetworkMutation.ts:77", "POST", "/networks/create", `{"Name": "back", "Driver": "overlay", "Options": {}, "Labels": {}, "Attachable": true, "IPAM": {"Driver": "default", "Config": []}}`, `{"Id":"`},
	{"app/react/docker/volumes/queries/useCreateVolume.ts:13", "POST", "/volumes/create", `{"Name": "data", "Driver": "local", "DriverOpts": {}}`, `"Name":"data"`},
	{
		"app/docker/views/services/create/createServiceController.js:485", "POST", "/services/create",
		`{"Name": "web", "TaskTemplate": {"ContainerSpec": {"Mounts": [], "Image": "app:1", "Env": [], "Labels": {}, "Hosts": [], "Configs": [], "Secrets": []},
		"Placement": {"Constraints": [], "Preferences": []}, "Resources": {"Limits": {}, "Reservations": {}}, "RestartPolicy": {"Condition": "any", "Delay": 5000000000, "MaxAttempts": 0, "Window": 0}},
		"Mode": {"Replicated": {"Replicas": 1}}, "EndpointSpec": {"Ports": []}, "Labels": {}, "Networks": [], "UpdateConfig": {"Parallelism": 1, "Delay": 0, "FailureAction": "pause", "Order": "stop-first"}}`, `{"ID":"`,
	},
	{"app/docker/views/services/edit/serviceController.js:756", "GET", `/tasks?filters={"service":["web"]}`, "", `"ServiceID":"`},
	{"app/react/docker/proxy/queries/useEvents.ts:33", "GET", "/events?since=1&until=2", "", ``},
	{"app/react/docker/services/queries/useServiceLogs.ts:22", "GET", "/services/web/logs?stdout=true&stderr=true&tail=100", "", ``},
}

func TestPortainerRequests(t *testing.T) {
	c := simcluster.Start(t, "n1")
	for _, r := range portainerRequests {
		if strings.HasPrefix(r.path, "/tasks") { // a moment after the service was created, it has no tasks yet
			if err := c.Await(t.Context(), "web", 1); err != nil {
				t.Fatal(err)
			}
		}
		if status, answer := send(t, c, r.method, r.path, r.body); status >= http.StatusBadRequest || !strings.Contains(answer, r.want) {
			t.Errorf("%s: %s %s: got %d %s; want %s", r.source, r.method, r.path, status, answer, r.want)
		}
	}
}

// Portainer's list of services changes the number of replicas. It sends the parts of the spec that
// app/react/docker/services/common/convertServiceToConfig.ts:5 selects, with {} for a missing one.
func TestPortainerScalesServiceAndKeepsTheRest(t *testing.T) {
	c := simcluster.Start(t, "n1")
	request := simcluster.NewService("web", "app:1", 1)
	request.Spec.Routes = []*warrenv1.Route{{Host: "shop.example.com", Port: 80}}
	if _, err := c.Client.Services.CreateService(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	before, err := c.Client.Services.GetService(t.Context(), &warrenv1.GetServiceRequest{Ref: "web"})
	if err != nil {
		t.Fatal(err)
	}
	_, answer := send(t, c, http.MethodGet, "/services/web", "")
	var service struct {
		Version struct{ Index json.Number }
		Spec    map[string]any
	}
	if err := json.Unmarshal([]byte(answer), &service); err != nil {
		t.Fatal(err)
	}
	config := map[string]any{"Mode": map[string]any{"Replicated": map[string]any{"Replicas": 3}}}
	for name, missing := range map[string]any{"Name": "", "Labels": struct{}{}, "TaskTemplate": struct{}{}, "UpdateConfig": struct{}{}, "Networks": []any{}, "EndpointSpec": struct{}{}} {
		if config[name] = service.Spec[name]; config[name] == nil {
			config[name] = missing
		}
	}
	body, err := json.Marshal(config)
	if err != nil {
		t.Fatal(err)
	}
	if status, answer := send(t, c, http.MethodPost, "/services/web/update?version="+service.Version.Index.String(), string(body)); status != http.StatusOK {
		t.Fatalf("got %d %s", status, answer)
	}
	want := proto.CloneOf(before.GetEntry().GetService().GetSpec())
	want.GetReplicated().Replicas = 3
	after, err := c.Client.Services.GetService(t.Context(), &warrenv1.GetServiceRequest{Ref: "web"})
	if err != nil || !proto.Equal(after.GetEntry().GetService().GetSpec(), want) {
		t.Errorf("got %v, %v; want %v", after.GetEntry().GetService().GetSpec(), err, want)
	}
}
