package apitest

import (
	"context"
	"encoding/json"
	"io"
	"iter"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/api"
	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/backup/stacks"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Server is a running API on a state in memory, with one client for each service of the API.
type Server struct {
	T        *testing.T
	Store    *state.Store
	Proposer *proposer
	Member   *member
	Caller   caller.Caller // the caller of every call
	Events   *events.Log
	CA       *authority.Authority
	Kept     map[string]*warrenv1.KeptService // by node: removed services with output
	Close    context.CancelFunc
	URL      string
	HTTP     *httptest.Server

	Clusters  warrenv1connect.ClusterServiceClient
	Nodes     warrenv1connect.NodeServiceClient
	Networks  warrenv1connect.NetworkServiceClient
	Secrets   warrenv1connect.SecretServiceClient
	Volumes   warrenv1connect.VolumeServiceClient
	Services  warrenv1connect.ServiceServiceClient
	Stacks    warrenv1connect.StackServiceClient
	Schedules warrenv1connect.ScheduleServiceClient
	Tasks     warrenv1connect.TaskServiceClient
	Watch     warrenv1connect.EventServiceClient
	Explain   warrenv1connect.ExplainServiceClient
}

// Serve starts the API of a cluster with the given objects. The test sets the caller in Server.Caller.
func Serve(t *testing.T, objects ...state.Object) *Server {
	t.Helper()
	store := statetest.New(t, append(objects, statetest.Cluster())...)
	s := &Server{T: t, Store: store, Proposer: &proposer{Proposer: statetest.NewProposer(store)}, Member: &member{}, Events: events.NewLog()}
	s.Caller = caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true}
	s.CA = authority.New(store, s.Proposer)
	closing, cancel := context.WithCancel(context.Background())
	s.Close = cancel
	handler, err := api.New(api.Options{
		Store: store, Proposer: s.Proposer, Membership: s.Member, Events: s.Events,
		Authority:    s.CA,
		Sessions:     warrenv1connect.UnimplementedSessionServiceHandler{},
		Logs:         warrenv1connect.UnimplementedLogServiceHandler{},
		Exchange:     relay.New(noAgents{}),
		KeptOutput:   func() iter.Seq2[string, *warrenv1.KeptService] { return maps.All(s.Kept) },
		BackupSets:   backupSets(store, s.CA),
		StackBackups: stackBackups(store, s.CA, relay.New(noAgents{})),
		Closing:      closing,
		Docker:       true,
		Logger:       slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	s.HTTP = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(w, r.WithContext(caller.With(r.Context(), s.Caller)))
	}))
	s.HTTP.EnableHTTP2 = true
	s.HTTP.StartTLS()
	t.Cleanup(func() {
		cancel()
		s.HTTP.Close()
	})
	client := s.HTTP.Client()
	s.URL = s.HTTP.URL
	s.Clusters = warrenv1connect.NewClusterServiceClient(rpc.NewClient(client, s.URL))
	s.Nodes = warrenv1connect.NewNodeServiceClient(rpc.NewClient(client, s.URL))
	s.Networks = warrenv1connect.NewNetworkServiceClient(rpc.NewClient(client, s.URL))
	s.Secrets = warrenv1connect.NewSecretServiceClient(rpc.NewClient(client, s.URL))
	s.Volumes = warrenv1connect.NewVolumeServiceClient(rpc.NewClient(client, s.URL))
	s.Services = warrenv1connect.NewServiceServiceClient(rpc.NewClient(client, s.URL))
	s.Stacks = warrenv1connect.NewStackServiceClient(rpc.NewClient(client, s.URL))
	s.Schedules = warrenv1connect.NewScheduleServiceClient(rpc.NewClient(client, s.URL))
	s.Tasks = warrenv1connect.NewTaskServiceClient(rpc.NewClient(client, s.URL))
	s.Watch = warrenv1connect.NewEventServiceClient(rpc.NewClient(client, s.URL))
	s.Explain = warrenv1connect.NewExplainServiceClient(connect.NewClient(connecthttp.NewTransport(client, s.URL)))
	return s
}

func backupSets(store *state.Store, ca *authority.Authority) *sets.Store {
	return sets.New(sets.Options{
		Store: store, Secret: ca.OpenSecret, Manager: func() string { return "" }, Logger: slog.New(slog.DiscardHandler),
		Permit: requests.CheckBackupSource,
	})
}

func stackBackups(store *state.Store, ca *authority.Authority, x *relay.Exchange) *stacks.Runner {
	return stacks.New(stacks.Options{Store: store, Sets: backupSets(store, ca), Open: stacks.Through(x), Secret: ca.OpenSecret})
}

// Call makes a unary call and returns the response.
func Call[Q, R any](s *Server, f func(context.Context, *Q) (*R, error), req *Q) (*R, error) {
	s.T.Helper()
	return f(s.T.Context(), req)
}

// Must makes a call like Call, but fails the test if the call returns an error.
func Must[Q, R any](s *Server, f func(context.Context, *Q) (*R, error), req *Q) *R {
	s.T.Helper()
	res, err := Call(s, f, req)
	if err != nil {
		s.T.Fatal(err)
	}
	return res
}

// Refused fails the test unless err has the given code and its text contains all the words.
func Refused(t *testing.T, err error, code connect.Code, words ...string) {
	t.Helper()
	if connect.CodeOf(err) != code || err == nil {
		t.Fatalf("got %v, want %v", err, code)
	}
	for _, w := range words {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("%q does not contain %q", err, w)
		}
	}
}

// Docker makes a request of Docker's API, and converts the answer to `into`, unless this is nil.
func (s *Server) Docker(method, path, body string, into any) int {
	s.T.Helper()
	r, err := http.NewRequestWithContext(s.T.Context(), method, s.URL+"/v1.45"+path, strings.NewReader(body))
	if err != nil {
		s.T.Fatal(err)
	}
	response, err := s.HTTP.Client().Do(r)
	if err != nil {
		s.T.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		s.T.Fatal(err)
	}
	if response.StatusCode >= http.StatusBadRequest {
		s.T.Logf("%s %s: %s", method, path, answer)
	} else if into != nil {
		if err := json.Unmarshal(answer, into); err != nil {
			s.T.Fatalf("%s %s answered %s: %v", method, path, answer, err)
		}
	}
	return response.StatusCode
}

// Create creates a service with the result of Spec.
func (s *Server) Create(name string, edits ...func(*warrenv1.ServiceSpec)) (*warrenv1.Service, error) {
	res, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec(name, edits...)})
	return res.GetService(), err
}

// Created is like Create, but fails the test after an error.
func (s *Server) Created(name string, edits ...func(*warrenv1.ServiceSpec)) *warrenv1.Service {
	s.T.Helper()
	service, err := s.Create(name, edits...)
	if err != nil {
		s.T.Fatal(err)
	}
	return service
}

// As makes the next calls in the name of olga, with this role.
func (s *Server) As(role warrenv1.Role) {
	s.Caller.Name, s.Caller.Role = "olga", role
}

// ReserveHostAccess reserves access to the hosts for admins.
func (s *Server) ReserveHostAccess() {
	cluster := proto.CloneOf(s.Store.Snapshot().Cluster().GetSpec())
	cluster.ReserveHostAccess = true
	Must(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: cluster})
}

// CreateSecret creates a secret or a config.
func (s *Server) CreateSecret(kind warrenv1.SecretKind, name, value string) (*warrenv1.Secret, error) {
	res, err := Call(s, s.Secrets.CreateSecret, &warrenv1.CreateSecretRequest{
		Spec: &warrenv1.SecretSpec{Kind: kind, Name: name}, Value: []byte(value),
	})
	return res.GetSecret(), err
}

// CreatedSecret is like CreateSecret, but fails the test after an error.
func (s *Server) CreatedSecret(kind warrenv1.SecretKind, name, value string) {
	s.T.Helper()
	if _, err := s.CreateSecret(kind, name, value); err != nil {
		s.T.Fatal(err)
	}
}

// Deploy deploys a copy of the request, because the helpers of this package change their arguments.
func (s *Server) Deploy(req *warrenv1.DeployStackRequest) (*warrenv1.DeployStackResponse, error) {
	s.T.Helper()
	return Call(s, s.Stacks.DeployStack, proto.CloneOf(req))
}

// WantDeploy deploys a stack after a dry run, and fails the test unless both have the wanted changes.
func (s *Server) WantDeploy(req *warrenv1.DeployStackRequest, want ...string) *warrenv1.DeployStackResponse {
	s.T.Helper()
	planned := proto.CloneOf(req)
	planned.DryRun = true
	index := s.Store.Snapshot().Index()
	plan, err := s.Deploy(planned)
	if err != nil {
		s.T.Fatal(err)
	}
	if now := s.Store.Snapshot().Index(); now != index {
		s.T.Errorf("the dry run has written")
	}
	res, err := s.Deploy(req)
	if err != nil {
		s.T.Fatal(err)
	}
	if got := DescribeChanges(res.GetChanges()); !slices.Equal(got, want) {
		s.T.Errorf("got the changes %q, want %q", got, want)
	}
	if got := DescribeChanges(plan.GetChanges()); !slices.Equal(got, want) {
		s.T.Errorf("the dry run returned the changes %q, want %q", got, want)
	}
	if len(want) == 0 && s.Store.Snapshot().Index() != index {
		s.T.Error("a deploy without changes has written")
	}
	return res
}

// AsStackUser makes the next calls in the name of the user ci, who has this role for the stack
// shop.
func (s *Server) AsStackUser(role warrenv1.Role) {
	s.T.Helper()
	s.Caller = caller.Caller{Role: role, Name: "ci", Key: []byte("key")}
	statetest.Put(s.T, s.Store, &warrenv1.User{Meta: &warrenv1.Meta{Id: "ci"}, Role: role, KeyDigest: []byte("key"), Stacks: []string{"shop"}})
}

// EditCluster changes the cluster in the state, without the API's checks.
func EditCluster(s *Server, edit func(*warrenv1.Cluster)) {
	s.T.Helper()
	change := state.New(time.Now())
	state.Update(change, s.Store.Snapshot().Cluster(), edit)
	statetest.Commit(s.T, statetest.NewProposer(s.Store), change)
}

// ServeSecrets is like Serve, but also sets the cluster's key, which encrypts the secrets.
func ServeSecrets(t *testing.T, objects ...state.Object) *Server {
	s := Serve(t, objects...)
	s.CA.SetKey(authority.NewKey())
	return s
}
