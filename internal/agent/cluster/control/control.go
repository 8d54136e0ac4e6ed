// Package control serves AgentService and the agent's Go profiles on the agent's unix socket. Only
// root and the group warren may use them.
//
// Start with Serve. For each request, it checks who calls, whether the access rules in the proto
// allow the call, and whether the request's fields are valid. Then a Node carries out the request.
package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/cuemby/warren/internal/daemon"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// maxRequestBytes limits the size of a request. All valid requests are smaller.
	maxRequestBytes = 64 << 10
	headerTimeout   = 10 * time.Second
	idleTimeout     = 3 * time.Minute
	// shutdownTimeout limits how long running calls may continue when the agent stops.
	shutdownTimeout = time.Second
)

// Node carries out the requests. An error that tells users what to do is a *connect.Error with a
// code. The interceptor authorize adds a code to all other errors.
type Node interface {
	// Join makes the machine a member of a cluster.
	Join(ctx context.Context, token string, managers []string) (cluster, node string, err error)
	// Leave stops the node's tasks and ends the machine's membership in its cluster.
	Leave(ctx context.Context, force bool) error
	// Describe returns the agent's status.
	Describe() *warrenv1.GetAgentResponse
}

// Serve serves requests on a unix socket until ctx ends. It closes the listener.
func Serve(ctx context.Context, l net.Listener, node Node, logger *slog.Logger) error {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true) // for curl
	protocols.SetUnencryptedHTTP2(true)
	server := &http.Server{
		Handler: NewHandler(node, logger), Protocols: protocols,
		ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout,
		ErrorLog:    slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		ConnContext: caller.Connected,
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	select {
	case err := <-ended:
		return fmt.Errorf("serve the agent's API on %s: %w", l.Addr(), err)
	case <-ctx.Done():
	}
	bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	if server.Shutdown(bounded) != nil {
		server.Close()
	}
	if err := <-ended; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the agent's API on %s: %w", l.Addr(), err)
	}
	return nil
}

// NewHandler returns the HTTP handler of AgentService. The server must use caller.Connected as its
// ConnContext, so that the handler can identify the caller.
func NewHandler(node Node, logger *slog.Logger) http.Handler {
	mux := http.NewServeMux()
	server := connect.NewServer(authorize(access.NewRules(), logger), validateRequests)
	warrenv1connect.RegisterAgentServiceHandler(server, service{node})
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxRequestBytes))
	return caller.Identify(pki.NewHolder(nil), daemon.WithProfiles(mux))
}

// authorize returns an interceptor that refuses callers without permission, and adds a code to
// errors that have no code. It logs failed calls, and calls that change something.
func authorize(rules access.Rules, logger *slog.Logger) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			who := caller.From(ctx)
			err := rules.Check(who, spec.Procedure)
			if err == nil {
				err = next(ctx, spec, stream)
			}
			if already := new(connect.Error); err != nil && !errors.As(err, &already) {
				err = rpc.NewError(codeOf(err), err)
			}
			switch {
			case err != nil:
				logger.Info("call refused", "rpc", spec.Procedure, "by", who.String(), "code", connect.CodeOf(err).String(), "error", err)
			case rules[spec.Procedure].GetWrite():
				logger.Info("call answered", "rpc", spec.Procedure, "by", who.String())
			}
			return err
		}
	}
}

func codeOf(err error) connect.Code {
	switch {
	case errors.Is(err, context.Canceled):
		return connect.CodeCanceled
	case errors.Is(err, context.DeadlineExceeded):
		return connect.CodeDeadlineExceeded
	}
	return connect.CodeInternal
}

// service implements AgentService.
type service struct{ node Node }

var _ warrenv1connect.AgentServiceHandler = service{}

// JoinCluster implements warrenv1connect.AgentServiceHandler.
func (s service) JoinCluster(ctx context.Context, req *warrenv1.JoinClusterRequest) (*warrenv1.JoinClusterResponse, error) {
	cluster, node, err := s.node.Join(ctx, req.GetToken(), req.GetManagers())
	if err != nil {
		return nil, err
	}
	return &warrenv1.JoinClusterResponse{ClusterId: cluster, NodeId: node}, nil
}

// LeaveCluster implements warrenv1connect.AgentServiceHandler.
func (s service) LeaveCluster(ctx context.Context, req *warrenv1.LeaveClusterRequest) (*warrenv1.LeaveClusterResponse, error) {
	if err := s.node.Leave(ctx, req.GetForce()); err != nil {
		return nil, err
	}
	return &warrenv1.LeaveClusterResponse{}, nil
}

// GetAgent implements warrenv1connect.AgentServiceHandler.
func (s service) GetAgent(context.Context, *warrenv1.GetAgentRequest) (*warrenv1.GetAgentResponse, error) {
	return s.node.Describe(), nil
}
