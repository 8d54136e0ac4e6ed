package client

import (
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// olderManager answers like a manager of the release that has introduced its format. It accepts every
// other call, and records the request.
type olderManager struct {
	warrenv1connect.UnimplementedClusterServiceHandler
	warrenv1connect.UnimplementedManagerServiceHandler
	format    uint32
	stackUser bool
	starting  bool // only the calls that it forwards to the leader know the user
	received  chan []byte
	warnings  []string
}

// reported returns the format in the calls that have it since format 4.
func (m *olderManager) reported() uint32 {
	if m.format < 4 {
		return 0
	}
	return m.format
}

func (m *olderManager) GetVersion(context.Context, *warrenv1.GetVersionRequest) (*warrenv1.GetVersionResponse, error) {
	if m.starting {
		return nil, connect.NewError(connect.CodeUnauthenticated, "this user does not exist any more")
	}
	return &warrenv1.GetVersionResponse{Initialized: true, Format: m.reported()}, nil
}

func (m *olderManager) GetManager(context.Context, *warrenv1.GetManagerRequest) (*warrenv1.GetManagerResponse, error) {
	return &warrenv1.GetManagerResponse{Format: m.reported()}, nil
}

func (m *olderManager) GetCluster(context.Context, *warrenv1.GetClusterRequest) (*warrenv1.GetClusterResponse, error) {
	if m.stackUser {
		return nil, connect.NewError(connect.CodePermissionDenied, "not for users of a stack")
	}
	return &warrenv1.GetClusterResponse{Cluster: &warrenv1.Cluster{Format: m.format}}, nil
}

func (m *olderManager) connect(t *testing.T) *Client {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	api, reads := connect.NewServer(), http.NewServeMux()
	warrenv1connect.RegisterClusterServiceHandler(api, m)
	warrenv1connect.RegisterManagerServiceHandler(api, m)
	connecthttp.Mount(reads, api)
	m.received = make(chan []byte, 10)
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/Get") {
			reads.ServeHTTP(w, r)
		} else if body, err := io.ReadAll(r.Body); err == nil {
			m.received <- body
			w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		}
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	c, err := New(Options{Socket: socket, Warn: func(text string) { m.warnings = append(m.warnings, text) }})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestNewSettingsRefusedBeforeTheirFormat(t *testing.T) {
	type call func(*Client) error
	service := func(spec *warrenv1.ServiceSpec) call {
		return func(c *Client) error {
			_, err := c.Services.CreateService(t.Context(), &warrenv1.CreateServiceRequest{Spec: spec})
			return err
		}
	}
	task := func(spec *warrenv1.TaskSpec) call { return service(&warrenv1.ServiceSpec{Task: spec}) }
	socket := func(value warrenv1.DockerSocket) call {
		return task(&warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{DockerSocket: value}})
	}
	port := func(address string) []*warrenv1.PortSpec {
		return []*warrenv1.PortSpec{{Target: 5432, Address: address}}
	}
	for _, c := range []struct {
		name  string
		since uint32
		call  call
	}{
		{"", 0, task(&warrenv1.TaskSpec{HostPorts: port("")})},
		{"", 0, task(&warrenv1.TaskSpec{HostPorts: port("0.0.0.0")})},
		{"ports on one address", 2, task(&warrenv1.TaskSpec{HostPorts: port("127.0.0.1")})},
		{"ports on one address", 2, service(&warrenv1.ServiceSpec{Endpoint: &warrenv1.EndpointSpec{Ports: port("127.0.0.1")}})},
		{"routes", 2, service(&warrenv1.ServiceSpec{Routes: []*warrenv1.Route{{Host: "shop.test"}}})},
		{"--docker-socket", 3, socket(warrenv1.DockerSocket_DOCKER_SOCKET_READ)},
		{"--docker-socket", 4, socket(warrenv1.DockerSocket_DOCKER_SOCKET_READ_ALL)},
		{"pre_start", 4, task(&warrenv1.TaskSpec{PreStart: []*warrenv1.Step{{}}})},
		{"shared namespaces", 4, task(&warrenv1.TaskSpec{Sharing: &warrenv1.Sharing{Ipc: "shareable", Pid: "host"}})},
		{"network back: internal networks", 4, func(c *Client) error {
			spec := &warrenv1.NetworkSpec{Name: "back", Internal: true}
			_, err := c.Networks.CreateNetwork(t.Context(), &warrenv1.CreateNetworkRequest{Spec: spec})
			return err
		}},
		{"--witness", 4, func(c *Client) error {
			_, err := c.Managers.JoinManager(t.Context(), &warrenv1.JoinManagerRequest{Witness: true})
			return err
		}},
	} {
		for _, m := range []*olderManager{
			{format: 0}, {format: 1}, {format: 2}, {format: 3}, {format: 4}, {format: 3, stackUser: true}, {format: 4, stackUser: true},
		} {
			err := c.call(m.connect(t))
			if m.format >= c.since {
				if err != nil || len(m.received) != 1 || m.warnings != nil {
					t.Errorf("%s in format %d: error %v, %d requests, warnings %q", c.name, m.format, err, len(m.received), m.warnings)
				}
			} else if err == nil || !strings.Contains(err.Error(), c.name) || !strings.Contains(err.Error(), ": upgrade ") ||
				len(m.received) != 0 {
				t.Errorf("%s in format %d: error %v, %d requests; want a refusal", c.name, m.format, err, len(m.received))
			}
		}
	}
}

func TestInputOfOlderVersionLeftOutWithWarning(t *testing.T) {
	deploy := func(sharing *warrenv1.Sharing, folders ...*warrenv1.FolderSource) *warrenv1.DeployStackRequest {
		return &warrenv1.DeployStackRequest{ChosenImages: []string{"harmless"}, Spec: &warrenv1.StackSpec{
			Services: []*warrenv1.ServiceSpec{{Name: "web", Task: &warrenv1.TaskSpec{Sharing: sharing}}}, Folders: folders,
		}}
	}
	request := deploy(&warrenv1.Sharing{Ipc: "shareable"}, &warrenv1.FolderSource{Path: "./data"})
	given := proto.CloneOf(request)
	for format, want := range map[uint32]*warrenv1.DeployStackRequest{3: deploy(nil), 4: given} {
		m := &olderManager{format: format}
		c := m.connect(t)
		for range 2 {
			if _, err := c.Stacks.DeployStack(t.Context(), request); err != nil {
				t.Fatal(err)
			}
			got := &warrenv1.DeployStackRequest{}
			if err := proto.Unmarshal(<-m.received, got); err != nil || !proto.Equal(got, want) {
				t.Errorf("format %d: the manager got %v (%v), want %v", format, got, err, want)
			}
		}
		warned := len(m.warnings) == 2 && strings.HasPrefix(m.warnings[0], "service web: continuing without ipc: shareable")
		if format == 3 && !warned || format == 4 && m.warnings != nil {
			t.Errorf("format %d: the warnings are %q", format, m.warnings)
		}
	}
	if !proto.Equal(request, given) {
		t.Errorf("the caller's request was changed to %v", request)
	}
}

func TestFormatCheckAsksLeaderWhileManagerStarts(t *testing.T) {
	request := &warrenv1.CreateNetworkRequest{Spec: &warrenv1.NetworkSpec{Name: "back", Internal: true}}
	for _, c := range []struct {
		manager olderManager
		want    string // a part of the error
	}{
		{olderManager{format: 4}, ""},
		{olderManager{format: 3}, "when the whole cluster has been upgraded"},
		{olderManager{format: 4, stackUser: true}, "has just started"},
	} {
		c.manager.starting = true
		_, err := c.manager.connect(t).Networks.CreateNetwork(t.Context(), request)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("format %d: got the error %v, want %q", c.manager.format, err, c.want)
		}
	}
}
