package taskops

import (
	"cmp"
	"context"
	"errors"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ExecTask implements warrenv1connect.ExecServiceHandler.
func (h *ExecHandler) ExecTask(ctx context.Context, stream warrenv1connect.ExecServiceExecTaskServerStream) error {
	first, err := stream.Receive()
	start := first.GetStart()
	if err = checkFirst(err, start != nil); err != nil {
		return err
	}
	t, err := target(h.Store.Snapshot(), start.GetTask())
	if err != nil {
		return err
	}
	start = proto.CloneOf(start) // the audit log reads the request
	start.Task = ""
	return h.relayProgram(ctx, t, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Exec{
		Exec: &warrenv1.ExecPurpose{TaskId: t.GetMeta().GetId(), Start: start},
	}}, programUser{
		receive: func() (*warrenv1.ProgramInput, error) {
			m, err := stream.Receive()
			return m.GetInput(), cmp.Or(err, checkLater(m.GetStart() != nil))
		},
		send: func(m *warrenv1.ProgramOutput) error { return stream.Send(&warrenv1.ExecTaskResponse{Output: m}) },
	})
}

// checkFirst returns an error if the first message of a stream does not say what the stream is for.
// The parameter err is the error of the call that received the message.
func checkFirst(err error, hasStart bool) error {
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if !hasStart {
		return refusal.Errorf(refusal.Mistake, "the first message must contain the field start")
	}
	return nil
}

// checkLater returns an error if a message after the first one contains the field start.
func checkLater(hasStart bool) error {
	if hasStart {
		return refusal.Errorf(refusal.Mistake, "only the first message may contain the field start")
	}
	return nil
}

// programUser is the user's end of a stream with a program.
type programUser struct {
	receive func() (*warrenv1.ProgramInput, error)
	send    func(*warrenv1.ProgramOutput) error
}

// relayProgram connects a user with a program on the task's node. It returns when the program has
// ended, and also when the user disconnects, when the user or the task is removed, and when this
// manager stops. The agent then stops what it has started for the user.
func (h *ExecHandler) relayProgram(ctx context.Context, t *warrenv1.Task, ask *warrenv1.OpenStream, user programUser) error {
	needed := t
	if ask.GetAttach() != nil {
		// The agent reports the end of the program, and the last output may arrive after the task was
		// removed.
		needed = nil
	}
	ctx, cancel := h.whileAllowed(ctx, needed)
	defer cancel(nil)
	agent, err := h.open(ctx, t, ask)
	if err != nil {
		return err
	}
	defer agent.Close()
	starting, started := context.WithCancel(ctx)
	defer started()
	if ask.GetExec() != nil {
		go h.watchRuntime(starting, t, cancel)
	}
	// This goroutine ends at the latest when the handler has returned, because the server then closes
	// the request's body.
	go func() {
		if err := sendInput(ctx, agent, user); err != nil && !errors.Is(err, io.EOF) {
			cancel(err)
		}
	}()
	for {
		m, err := agent.Receive(ctx)
		if err != nil {
			return requests.StreamError(ctx, h.Store, t.GetNodeId(), err, requests.ConnectionEnded)
		}
		out := m.GetProgram()
		if out.GetStarted() != nil {
			started()
			s := h.Store.Snapshot()
			out.Started.TaskId, out.Started.TaskName, out.Started.Node = t.GetMeta().GetId(), requests.TaskName(s, t), s.Hostname(t.GetNodeId())
		}
		if out.GetEnded() != nil && ask.GetAttach() != nil {
			explainDrain(h.Store.Snapshot(), t, out.GetEnded())
		}
		if err := user.send(out); err != nil {
			return err
		}
		if out.GetEnded() != nil {
			return nil
		}
	}
}

// watchRuntime calls `cancel` if the task's node reports that containerd does not answer, before ctx ends.
// A node needs some seconds to notice this.
func (h *ExecHandler) watchRuntime(ctx context.Context, t *warrenv1.Task, cancel context.CancelCauseFunc) {
	for ctx.Err() == nil {
		changed := h.Store.Changed()
		if err := checkRuntime(h.Store.Snapshot(), t); err != nil {
			cancel(err)
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// sendInput passes the user's input to the agent. It returns an error only if the user's side has
// ended or failed. Standard input ends only when the user sends the field ProgramInput.end, and not
// when the request ends. Otherwise, a program such as psql could regard half of its input as
// complete, because the request also ends when a client is interrupted.
func sendInput(ctx context.Context, agent *relay.Stream, user programUser) error {
	for {
		in, err := user.receive()
		if err != nil {
			return err
		}
		if agent.Send(ctx, &warrenv1.RelayResponse{Input: in}) != nil {
			return nil //nolint:nilerr // agent.Receive returns the reason
		}
	}
}

// whileAllowed returns a context that ends when the caller or the task is removed from the cluster.
// The task may be nil. The context's cause is the error for the user.
func (h *ExecHandler) whileAllowed(ctx context.Context, t *warrenv1.Task) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	who := caller.From(ctx)
	go func() { // ends with ctx
		for {
			changed := h.Store.Changed()
			if err := requests.RefuseRemoved(h.Store.Snapshot(), who); err != nil {
				cancel(err)
				return
			}
			if t != nil && h.Store.Snapshot().Task(t.GetMeta().GetId()) == nil {
				cancel(refusal.NotPossible("the task was removed"))
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}()
	return ctx, cancel
}
