package requests_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/caller"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// fromTool makes a request of Docker's API as the task `tool1` on node n1 does through its socket.
func fromTool(s *Server, method, path string) (status int, body string) {
	s.T.Helper()
	before := s.Caller
	s.Caller = caller.Caller{Role: warrenv1.Role_ROLE_AGENT, Name: "n1"}
	defer func() { s.Caller = before }()
	ctx, cancel := context.WithTimeout(s.T.Context(), 20*time.Second) // a stream that was not refused has no end
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, s.URL+"/v1.45"+path, http.NoBody)
	if err != nil {
		s.T.Fatal(err)
	}
	r.Header.Set(caller.TaskHeader, "tool1")
	response, err := s.HTTP.Client().Do(r)
	if err != nil {
		s.T.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		s.T.Fatal(err)
	}
	return response.StatusCode, string(text)
}

// startTool creates the service `tool` as the current caller, and its task `tool1` on node n1.
func startTool(s *Server, socket warrenv1.DockerSocket) {
	s.T.Helper()
	s.Created("tool", func(spec *warrenv1.ServiceSpec) { spec.Task.Container.DockerSocket = socket })
	id := s.Store.Snapshot().ServiceByName("tool").GetMeta().GetId()
	statetest.Put(s.T, s.Store, statetest.Task("tool1", id, 1, "n1"))
}

// serveBank returns a cluster in which each value that a task with `read` must not see contains "hunter".
// The task near1 runs on node n1, and far2 on node n2.
func serveBank(t *testing.T) *Server {
	share := map[string]string{"type": "cifs", "device": "//files/bank", "o": "password=hunter-volume"}
	bank := statetest.Replicated("bank", 2, func(s *warrenv1.Service) {
		s.Spec.Labels = map[string]string{"traefik.enable": "true"}
		s.Spec.Task.Container.Env = []string{"PASSWORD=hunter-old"}
		s.Spec.Task.Container.Mounts = []*warrenv1.Mount{
			{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "share", Target: "/share", Volume: &warrenv1.VolumeMount{Options: share}},
		}
		s.Spec.Task.Log = &warrenv1.LogOptions{Driver: warrenv1.LogDriver_LOG_DRIVER_SPLUNK, Options: map[string]string{"splunk-token": "hunter-log"}}
	})
	first := statetest.Revision(proto.CloneOf(bank))
	bank.Spec.Task.Container.Env, bank.Revision, bank.PreviousRevision = []string{"PASSWORD=hunter-env"}, 2, 1
	bank.Rollout = &warrenv1.Rollout{From: 1, To: 2, State: warrenv1.RolloutState_ROLLOUT_STATE_PAUSED, Message: "unhealthy: hunter-rollout"}
	s := ServeSecrets(t, statetest.Node("n1"), statetest.Node("n2"), bank, first, statetest.Revision(bank),
		&warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "share", Options: share}},
		statetest.Task("near1", "bank", 1, "n1", statetest.Of(2)),
		statetest.Task("far2", "bank", 2, "n2", statetest.In(warrenv1.TaskState_TASK_STATE_FAILED), func(t *warrenv1.Task) {
			t.Status.Message, t.Status.Error = "unhealthy: hunter-message", "pre_start failed: hunter-error"
		}))
	s.CreatedSecret(AConfig, "settings", "hunter")
	return s
}

func TestReachOfTaskSockets(t *testing.T) {
	const config = "aHVudGVy" // "hunter" in base64
	// The values that each request shows with read-all and write, but not with read.
	hidden := map[string][]string{
		"/services":             {"hunter-env", "hunter-log", "hunter-volume", "hunter-rollout"},
		"/services/bank":        {"hunter-env", "hunter-old", "hunter-log", "hunter-volume", "hunter-rollout"},
		"/tasks":                {"hunter-env", "hunter-log", "hunter-message", "hunter-error"},
		"/tasks/far2":           {"hunter-old", "hunter-log", "hunter-message", "hunter-error"},
		"/tasks/near1":          {"hunter-env"},
		"/containers/far2/json": {"hunter-old", "hunter-log", "hunter-error"},
		"/configs":              {config},
		"/configs/settings":     {config},
		"/volumes":              {"hunter-volume"},
		"/volumes/share":        {"hunter-volume"},
	}
	for _, socket := range []warrenv1.DockerSocket{warrenv1.DockerSocket_DOCKER_SOCKET_READ_ALL, warrenv1.DockerSocket_DOCKER_SOCKET_WRITE} {
		s := serveBank(t)
		startTool(s, socket)
		for path, values := range hidden {
			status, body := fromTool(s, http.MethodGet, path)
			for _, value := range values {
				if status != http.StatusOK || !strings.Contains(body, value) {
					t.Errorf("%v: GET %s lacks %s: %d %s", socket, path, value, status, body)
				}
			}
		}
		status, body := fromTool(s, http.MethodDelete, "/services/bank")
		if (status == http.StatusOK) != (socket == warrenv1.DockerSocket_DOCKER_SOCKET_WRITE) {
			t.Errorf("%v: DELETE got %d %s", socket, status, body)
		}
	}

	s := serveBank(t)
	startTool(s, warrenv1.DockerSocket_DOCKER_SOCKET_READ)
	for path := range hidden {
		if _, body := fromTool(s, http.MethodGet, path); strings.Contains(body, "hunter") || strings.Contains(body, config) {
			t.Errorf("GET %s: %s", path, body)
		}
	}
	for _, c := range []struct {
		path   string
		status int
		text   string
	}{
		{"/services", http.StatusOK, `"traefik.enable":"true"`},
		{"/services/bank", http.StatusOK, `"Env":["PASSWORD="]`},
		{"/tasks/far2", http.StatusOK, `"NodeID":"n2"`},
		{"/nodes/n2", http.StatusOK, `"Hostname":"n2"`},
		{"/configs", http.StatusOK, `"Name":"settings"`},
		{"/containers/near1/json", http.StatusOK, "PASSWORD=hunter-env"},
		{"/containers/far2/json", http.StatusNotFound, "read-all"},
		{"/containers/far2/logs?stdout=1", http.StatusNotFound, "read-all"},
		{"/containers/far2/stats", http.StatusNotFound, "read-all"},
		{"/tasks/far2/logs?stdout=1", http.StatusForbidden, "read-all"},
		{"/containers/near1/top", http.StatusForbidden, "read-only"},
	} {
		if status, body := fromTool(s, http.MethodGet, c.path); status != c.status || !strings.Contains(body, c.text) {
			t.Errorf("GET %s: got %d %s, want %d and %s", c.path, status, body, c.status, c.text)
		}
	}
}

func TestReadSocketHasOnlyContainerEventsOfOwnNode(t *testing.T) {
	for socket, far := range map[warrenv1.DockerSocket]bool{warrenv1.DockerSocket_DOCKER_SOCKET_READ: false, warrenv1.DockerSocket_DOCKER_SOCKET_READ_ALL: true} {
		s := serveBank(t)
		startTool(s, socket)
		for task, node := range map[string]string{"near1": "n1", "far2": "n2"} {
			s.Events.Append(&warrenv1.Event{
				Time: timestamppb.New(time.Now().Add(-time.Minute)), Object: warrenv1.EventObject_EVENT_OBJECT_TASK, ObjectId: task, NodeId: node, Action: "running",
			})
		}
		_, body := fromTool(s, http.MethodGet, fmt.Sprintf("/events?since=1&until=%d", time.Now().Unix()-1))
		if !strings.Contains(body, "near1") || strings.Contains(body, "far2") != far {
			t.Errorf("%v: got %s", socket, body)
		}
	}
}

// The value read-all gives a task no more than its author may read.
func TestReadAllOfStackUserCoversOnlyOwnStack(t *testing.T) {
	s := serveBank(t)
	s.AsStackUser(StackOperator)
	if _, err := s.Deploy(StackOf("k", Spec("shop_tool", func(s *warrenv1.ServiceSpec) {
		s.Task.Container.DockerSocket = warrenv1.DockerSocket_DOCKER_SOCKET_READ_ALL
	}))); err != nil {
		t.Fatal(err)
	}
	statetest.Put(t, s.Store, statetest.Task("tool1", s.Store.Snapshot().ServiceByName("shop_tool").GetMeta().GetId(), 1, "n1"))
	if _, body := fromTool(s, http.MethodGet, "/services"); !strings.Contains(body, "shop_tool") || strings.Contains(body, "bank") {
		t.Errorf("got %s", body)
	}
	for _, path := range []string{"/services/bank", "/tasks/far2", "/containers/near1/json", "/services/bank/logs?stdout=1"} {
		if status, body := fromTool(s, http.MethodGet, path); status != http.StatusForbidden {
			t.Errorf("GET %s: got %d %s", path, status, body)
		}
	}
	s.Events.Append(&warrenv1.Event{
		Time: timestamppb.New(time.Now().Add(-time.Minute)), Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, ObjectName: "bank", Action: "created",
	})
	status, body := fromTool(s, http.MethodGet, fmt.Sprintf("/events?since=1&until=%d", time.Now().Unix()-1))
	if status != http.StatusOK || strings.Contains(body, "bank") {
		t.Errorf("events: got %d %s", status, body)
	}
}

func TestNameAtIdentityProviderGivesTaskNoRights(t *testing.T) {
	for _, name := range []string{"root", "olga"} {
		s := Serve(t, proto.CloneOf(Olga), statetest.Node("n1"))
		s.Caller = caller.Caller{Role: OperatorRole, Name: name, Subject: "4711", Local: true} // Local skips the check of the session
		startTool(s, warrenv1.DockerSocket_DOCKER_SOCKET_WRITE)
		if status, body := fromTool(s, http.MethodGet, "/services"); status != http.StatusForbidden || !strings.Contains(body, "oidc:"+name+", who is no user") {
			t.Errorf("%s: got %d %s", name, status, body)
		}
	}
}

func TestOnlyAdminCanBeNamedRoot(t *testing.T) {
	r := ServeTLS(t)
	users := warrenv1connect.NewUserServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	create := &warrenv1.CreateUserRequest{Name: "root", Role: StackDeployer, Stacks: []string{"shop"}, Certificate: NewRequest(t, NewKey(t))}
	_, err := users.CreateUser(t.Context(), create)
	Refused(t, err, connect.CodeInvalidArgument, "only an admin can have this name")
	create.Role, create.Stacks = AdminRole, nil
	if _, err := users.CreateUser(t.Context(), create); err != nil {
		t.Error(err)
	}
}

func TestRefusedDockerStreamsFail(t *testing.T) {
	own := statetest.Replicated("shop_web", 1, InStack("shop"))
	s := Serve(t, statetest.Node("n1"), own, statetest.Revision(own), statetest.Task("t1", "shop_web", 1, "n1"))
	for request, want := range map[string]int{
		"GET /events":                                   http.StatusForbidden,
		"GET /containers/t1/stats":                      http.StatusForbidden,
		"GET /containers/t1/stats?stream=0":             http.StatusForbidden,
		"POST /containers/t1/wait":                      http.StatusForbidden,
		"GET /containers/t1/logs?stdout=1&follow=1":     http.StatusNotImplemented, // this API has no service for logs
		"GET /services/shop_web/logs?stdout=1&follow=1": http.StatusNotImplemented,
	} {
		role := StackOperator
		if want == http.StatusForbidden {
			role = StackDeployer
		}
		s.AsStackUser(role)
		method, path, _ := strings.Cut(request, " ")
		if got := s.Docker(method, path, "", nil); got != want {
			t.Errorf("%s: got %d, want %d", request, got, want)
		}
	}
	s.Caller = caller.Caller{Role: warrenv1.Role_ROLE_ANONYMOUS}
	if got := s.Docker(http.MethodGet, "/events", "", nil); got != http.StatusUnauthorized {
		t.Errorf("without a certificate: got %d", got)
	}
}

// These requests change nothing through Warren's API, so that API does not check them.
func TestViewerCannotControlContainers(t *testing.T) {
	web := statetest.Replicated("web", 1)
	s := Serve(t, statetest.Node("n1"), web, statetest.Revision(web), statetest.Task("t1", "web", 1, "n1"),
		statetest.Task("t2", "web", 1, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_FAILED)))
	for request, accepted := range map[string]int{
		"POST /containers/t1/resize?h=5&w=9": http.StatusOK,
		"POST /containers/t1/exec":           http.StatusCreated,
		"DELETE /containers/t2":              http.StatusNoContent,
	} {
		method, path, _ := strings.Cut(request, " ")
		for role, want := range map[warrenv1.Role]int{warrenv1.Role_ROLE_VIEWER: http.StatusForbidden, OperatorRole: accepted} {
			s.As(role)
			if got := s.Docker(method, path, `{"Cmd": ["sh"]}`, nil); got != want {
				t.Errorf("%v: %s got %d, want %d", role, request, got, want)
			}
		}
	}
}

func TestOperatorsCannotChangeLabelsOfProgramsWithHostAccess(t *testing.T) {
	s := Serve(t)
	privileged := func(s *warrenv1.ServiceSpec) { s.Task.Container.Privileged = true }
	s.Created("agent", privileged)
	s.Created("web")
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: Nightly(func(s *warrenv1.ScheduleSpec) { privileged(s.GetJob()) })})
	s.ReserveHostAccess()
	s.As(OperatorRole)
	labels := map[string]string{"traefik.enable": "true"}
	relabel := func(name string) error {
		changed := proto.CloneOf(s.Store.Snapshot().ServiceByName(name).GetSpec())
		changed.Labels = labels
		_, err := Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: name, Spec: changed})
		return err
	}
	Refused(t, relabel("agent"), connect.CodePermissionDenied, "reserves for admins")
	if err := relabel("web"); err != nil {
		t.Error(err)
	}
	for _, edit := range []func(*warrenv1.ScheduleSpec){
		func(s *warrenv1.ScheduleSpec) { s.Labels = labels },
		func(s *warrenv1.ScheduleSpec) { s.GetJob().Labels = labels },
	} {
		changed := proto.CloneOf(s.Store.Snapshot().Schedule("nightly").GetSpec())
		edit(changed)
		_, err := Call(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: changed})
		Refused(t, err, connect.CodePermissionDenied, "reserves for admins")
	}
	Must(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "agent", Replicas: 3})
}

// An older leader does not know read-all, and an older agent would mount the node's Docker instead.
func TestReadAllNeedsUpgradedManagers(t *testing.T) {
	s := Serve(t, &statev1.Member{Meta: &warrenv1.Meta{Id: "m1"}, Hostname: "m1", Version: "2"},
		&statev1.Member{Meta: &warrenv1.Meta{Id: "m2"}, Hostname: "m2", Version: "1"})
	EditCluster(s, func(c *warrenv1.Cluster) { c.Format = 3 })
	_, err := s.Create("tool", func(s *warrenv1.ServiceSpec) {
		s.Task.Container.DockerSocket = warrenv1.DockerSocket_DOCKER_SOCKET_READ_ALL
	})
	Refused(t, err, connect.CodeFailedPrecondition, "--docker-socket read-all", "upgrade the older one")
	startTool(s, warrenv1.DockerSocket_DOCKER_SOCKET_READ)
}
