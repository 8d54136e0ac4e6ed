package taskops

import (
	"context"
	"errors"
	"io"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ForwardPort implements warrenv1connect.ExecServiceHandler.
func (h *ExecHandler) ForwardPort(ctx context.Context, stream warrenv1connect.ExecServiceForwardPortServerStream) error {
	first, err := stream.Receive()
	start := first.GetStart()
	if err := checkFirst(err, start != nil); err != nil {
		return err
	}
	s := h.Store.Snapshot()
	t, err := target(s, start.GetTask())
	if err != nil {
		return err
	}
	ctx, cancel := h.whileAllowed(ctx, t)
	defer cancel(nil)
	agent, err := h.open(ctx, t, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Forward{Forward: &warrenv1.ForwardPurpose{
		TaskId: t.GetMeta().GetId(), Start: &warrenv1.ForwardStart{Port: start.GetPort(), Protocol: start.GetProtocol()},
	}}})
	if err != nil {
		return err
	}
	defer agent.Close()
	if _, err := agent.Receive(ctx); err != nil { // the first message has no data: the connection is open
		return requests.StreamError(ctx, h.Store, agent.Node(), err, requests.ConnectionEnded)
	}
	err = stream.Send(&warrenv1.ForwardPortResponse{Connected: &warrenv1.PortConnected{
		TaskId: t.GetMeta().GetId(), TaskName: requests.TaskName(s, t), Node: s.Hostname(t.GetNodeId()),
	}})
	if err != nil {
		return err
	}
	// This goroutine ends at the latest when the handler has returned, because the server then closes
	// the request's body.
	go func() {
		if err := sendToPort(ctx, agent, stream); err != nil {
			cancel(err)
		}
	}()
	for {
		m, err := agent.Receive(ctx)
		if errors.Is(err, io.EOF) && ctx.Err() == nil {
			return nil // both sides have closed the connection
		}
		if err != nil {
			return requests.StreamError(ctx, h.Store, agent.Node(), err, requests.ConnectionEnded)
		}
		if err := stream.Send(&warrenv1.ForwardPortResponse{Data: m.GetPort().GetData(), End: m.GetPort().GetEnd()}); err != nil {
			return err
		}
	}
}

// sendToPort passes the user's data to the agent. It returns an error only if the user's side has
// failed.
func sendToPort(ctx context.Context, agent *relay.Stream, user warrenv1connect.ExecServiceForwardPortServerStream) error {
	for {
		m, err := user.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = checkLater(m.GetStart() != nil)
		}
		if err != nil {
			return err
		}
		if agent.Send(ctx, &warrenv1.RelayResponse{Data: m.GetData(), Done: m.GetEnd()}) != nil {
			return nil //nolint:nilerr // agent.Receive returns the reason
		}
	}
}
