package taskops

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// CopyFromTask implements warrenv1connect.ExecServiceHandler.
func (h *ExecHandler) CopyFromTask(ctx context.Context, req *warrenv1.CopyFromTaskRequest, stream warrenv1connect.ExecServiceCopyFromTaskServerStream) error {
	t, err := target(h.Store.Snapshot(), req.GetTask())
	if err != nil {
		return err
	}
	ctx, cancel := h.whileAllowed(ctx, t)
	defer cancel(nil)
	from, err := h.open(ctx, t, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_ReadFiles{ReadFiles: &warrenv1.ReadFilesPurpose{
		TaskId: t.GetMeta().GetId(), Path: req.GetPath(), FollowLink: req.GetFollowLink(),
	}}})
	if err != nil {
		return err
	}
	defer from.Close()
	for {
		part, err := h.receiveFiles(ctx, from)
		if err != nil {
			return err
		}
		if err := stream.Send(&warrenv1.CopyFromTaskResponse{
			Data: part.GetData(), ReadBytes: part.GetReadBytes(), TotalBytes: part.GetTotalBytes(), Done: part.GetDone(),
		}); err != nil || part.GetDone() {
			return err
		}
	}
}

func (h *ExecHandler) receiveFiles(ctx context.Context, from *relay.Stream) (*warrenv1.FilesData, error) {
	m, err := from.Receive(ctx)
	if err != nil {
		return nil, requests.StreamError(ctx, h.Store, from.Node(), err, requests.ConnectionEnded)
	}
	return m.GetFiles(), nil
}

// CopyToTask implements warrenv1connect.ExecServiceHandler.
func (h *ExecHandler) CopyToTask(ctx context.Context, stream warrenv1connect.ExecServiceCopyToTaskServerStream) (*warrenv1.CopyToTaskResponse, error) {
	first, err := stream.Receive()
	start := first.GetStart()
	if err := checkFirst(err, start != nil); err != nil {
		return nil, err
	}
	t, err := target(h.Store.Snapshot(), start.GetTask())
	if err != nil {
		return nil, err
	}
	ctx, cancel := h.whileAllowed(ctx, t)
	defer cancel(nil)
	start = proto.CloneOf(start) // the audit log reads the request
	start.Task = ""
	to, err := h.open(ctx, t, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_WriteFiles{
		WriteFiles: &warrenv1.WriteFilesPurpose{TaskId: t.GetMeta().GetId(), Start: start},
	}})
	if err != nil {
		return nil, err
	}
	defer to.Close()
	// This goroutine ends at the latest when the handler has returned, because the server then closes
	// the request's body.
	go func() {
		if err := sendArchive(ctx, to, stream); err != nil {
			cancel(err)
		}
	}()
	// The agent may end the copy while the user sends nothing, for example because the task has ended.
	result, err := h.receiveFiles(ctx, to)
	if err != nil {
		return nil, err
	}
	return &warrenv1.CopyToTaskResponse{Files: result.GetFiles(), SizeBytes: result.GetReadBytes()}, nil
}

// sendArchive passes the user's archive to the agent. It returns an error only if the user's side has
// failed.
func sendArchive(ctx context.Context, agent *relay.Stream, user warrenv1connect.ExecServiceCopyToTaskServerStream) error {
	for m, err := range rpc.Messages(user) {
		if err != nil {
			return err
		}
		if err := checkLater(m.GetStart() != nil); err != nil {
			return err
		}
		if agent.Send(ctx, &warrenv1.RelayResponse{Data: m.GetData(), Done: m.GetDone()}) != nil {
			return nil // agent.Receive returns the reason
		}
		if m.GetDone() {
			return nil
		}
	}
	return refusal.Errorf(refusal.Mistake, "the archive is incomplete: the last message must contain the field done")
}
