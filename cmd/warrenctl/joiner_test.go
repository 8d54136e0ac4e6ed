package main

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/validate"
	"github.com/rogpeppe/go-internal/testscript"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// joiner simulates the manager and the agent of a machine that joins and leaves clusters. It gives
// the answers that warrenctl expects, but there is no cluster.
type joiner struct {
	warrenv1connect.UnimplementedClusterServiceHandler
	warrenv1connect.UnimplementedMembershipServiceHandler
	warrenv1connect.UnimplementedManagerServiceHandler
	warrenv1connect.UnimplementedAgentServiceHandler

	mu        sync.Mutex
	cluster   string // the manager's cluster; empty if it is in none
	node      string // the agent's node id; empty if it is in no cluster
	tasks     uint32
	rotations byte // number of rotations of the join tokens
}

// startJoiner implements the script command "joiner": it starts a simulated manager and a simulated
// agent of one machine.
func startJoiner(ts *testscript.TestScript, _ bool, _ []string) {
	dir, err := os.MkdirTemp("", "j") // short: the path of a unix socket has at most 107 bytes
	ts.Check(err)
	ts.Defer(func() { _ = os.RemoveAll(dir) })
	j, mux := &joiner{}, http.NewServeMux()
	srv := connect.NewServer(validate.NewServerInterceptor())
	warrenv1connect.RegisterClusterServiceHandler(srv, j)
	warrenv1connect.RegisterMembershipServiceHandler(srv, j)
	warrenv1connect.RegisterManagerServiceHandler(srv, j)
	warrenv1connect.RegisterAgentServiceHandler(srv, j)
	connecthttp.Mount(mux, srv)

	server := &http.Server{Handler: mux, Protocols: new(http.Protocols), ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)}
	server.Protocols.SetUnencryptedHTTP2(true)
	socket := filepath.Join(dir, "sock")
	listener, err := net.Listen("unix", socket)
	ts.Check(err)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = server.Serve(listener) // returns after Close
	}()
	ts.Defer(func() {
		_ = server.Close()
		<-served
	})
	ts.Setenv("WARREN_SOCKET", socket)
	ts.Setenv("WARREN_AGENT_SOCKET", socket)
}

// InitCluster implements warrenv1connect.ClusterServiceHandler.
func (j *joiner) InitCluster(_ context.Context, req *warrenv1.InitClusterRequest) (*warrenv1.InitClusterResponse, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.cluster = "cluster"
	return &warrenv1.InitClusterResponse{
		Cluster: &warrenv1.Cluster{Meta: &warrenv1.Meta{Id: j.cluster}, Spec: req.GetSpec()}, AgentAddr: "127.0.0.1:7401",
	}, nil
}

// GetJoinToken implements warrenv1connect.MembershipServiceHandler. The token changes only when it
// is rotated.
func (j *joiner) GetJoinToken(_ context.Context, req *warrenv1.GetJoinTokenRequest) (*warrenv1.GetJoinTokenResponse, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if req.GetRotate() {
		j.rotations++
	}
	secret := make([]byte, tokens.JoinSecretBytes)
	secret[0] = j.rotations << 3
	end := time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)
	if ttl := req.GetTtl(); ttl != nil {
		end = time.Now().Add(ttl.AsDuration())
	}
	token := tokens.Join{Digest: strings.Repeat("a", 52), Role: req.GetRole(), Secret: secret}
	return &warrenv1.GetJoinTokenResponse{
		Token: token.String(), ExpiresAt: timestamppb.New(end), Managers: []string{"10.0.0.5:7420", "10.0.0.6:7420"},
	}, nil
}

// CreateJoinToken implements warrenv1connect.MembershipServiceHandler.
func (j *joiner) CreateJoinToken(_ context.Context, req *warrenv1.CreateJoinTokenRequest) (*warrenv1.CreateJoinTokenResponse, error) {
	secret := bytes.Repeat([]byte{1}, tokens.JoinSecretBytes)
	token := tokens.Join{Digest: strings.Repeat("a", 52), Role: req.GetRole(), Secret: secret}
	return &warrenv1.CreateJoinTokenResponse{Token: token.String(), ExpiresAt: timestamppb.Now(), Managers: []string{"10.0.0.5:7420"}}, nil
}

// GetManager implements warrenv1connect.ManagerServiceHandler.
func (j *joiner) GetManager(context.Context, *warrenv1.GetManagerRequest) (*warrenv1.GetManagerResponse, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	state := warrenv1.ManagerState_MANAGER_STATE_WAITING
	if j.cluster != "" {
		state = warrenv1.ManagerState_MANAGER_STATE_LEADING
	}
	return &warrenv1.GetManagerResponse{Id: "m1", State: state, ClusterId: j.cluster}, nil
}

// JoinManager implements warrenv1connect.ManagerServiceHandler.
func (j *joiner) JoinManager(_ context.Context, req *warrenv1.JoinManagerRequest) (*warrenv1.JoinManagerResponse, error) {
	return &warrenv1.JoinManagerResponse{ClusterId: "cluster", ManagerId: "manager" + req.GetAdvertiseAddr()}, nil
}

// LeaveManager implements warrenv1connect.ManagerServiceHandler.
func (j *joiner) LeaveManager(_ context.Context, req *warrenv1.LeaveManagerRequest) (*warrenv1.LeaveManagerResponse, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !req.GetForce() {
		return nil, connect.NewError(connect.CodeFailedPrecondition, "this is the last manager of the cluster: use --force to end the cluster with it")
	}
	j.cluster = ""
	return &warrenv1.LeaveManagerResponse{}, nil
}

// JoinCluster implements warrenv1connect.AgentServiceHandler. After joining, the node runs one
// task.
func (j *joiner) JoinCluster(_ context.Context, req *warrenv1.JoinClusterRequest) (*warrenv1.JoinClusterResponse, error) {
	if req.GetManagers()[0] == "10.0.0.9:7420" {
		return nil, connect.NewError(connect.CodeUnavailable, "join the cluster: 10.0.0.9:7420: connection refused: is warren-manager running there, and on this port?")
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.node, j.tasks = "node", 1
	return &warrenv1.JoinClusterResponse{ClusterId: "cluster", NodeId: j.node}, nil
}

// LeaveCluster implements warrenv1connect.AgentServiceHandler.
func (j *joiner) LeaveCluster(_ context.Context, req *warrenv1.LeaveClusterRequest) (*warrenv1.LeaveClusterResponse, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.tasks > 0 && !req.GetForce() {
		return nil, connect.NewError(connect.CodeFailedPrecondition, "1 task runs on this node: use --force to stop what runs here")
	}
	j.node, j.tasks = "", 0
	return &warrenv1.LeaveClusterResponse{}, nil
}

// GetAgent implements warrenv1connect.AgentServiceHandler.
func (j *joiner) GetAgent(context.Context, *warrenv1.GetAgentRequest) (*warrenv1.GetAgentResponse, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	res := &warrenv1.GetAgentResponse{NodeId: j.node, Tasks: j.tasks}
	if j.node != "" {
		res.ClusterId, res.Manager = "cluster", "10.0.0.5:7420"
	}
	return res, nil
}
