package deploycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// sync makes the leader look for a new commit, and waits for the result of its deploy.
func (c *StackFollow) sync(ctx context.Context, s *command.Session, approve string) error {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.Timeout > 0 {
		limited, cancel = context.WithTimeout(limited, c.Timeout)
		defer cancel()
	}
	w := syncWatch{StackFollow: c, session: s}
	// An approval is sent only once, because the lost leader may have deployed the commit.
	for err := w.receive(limited, approve); err != nil; err = w.receive(limited, "") {
		switch {
		case ctx.Err() != nil:
			s.Err.Printf("Stopped watching; the deploy of %s continues.", c.Stack)
			return failure.ErrInterrupted
		case limited.Err() != nil, connect.CodeOf(err) == connect.CodeDeadlineExceeded:
			return fmt.Errorf("no result after %v%s: see `warrenctl why stack %s`", c.Timeout, texts.WithPrefix(": ", w.last.GetStatus().GetMessage()), c.Stack)
		}
		if err := w.Broke(limited, err, func() { s.Err.Printf("Lost the connection to the managers; reconnecting.") }); err != nil {
			return err
		}
	}
	return w.result()
}

// syncWatch shows the messages of SyncStack.
type syncWatch struct {
	*StackFollow
	client.Resumption
	session *command.Session
	last    *warrenv1.SyncStackResponse
}

func (w *syncWatch) receive(ctx context.Context, approve string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.Open()
	stream, err := w.session.Git.SyncStack(ctx, &warrenv1.SyncStackRequest{Stack: w.Stack, Approve: approve})
	if err != nil {
		return err
	}
	defer stream.Close()
	for res, err := range rpc.Messages(stream) {
		if err != nil {
			return err
		}
		w.Heard()
		if res.GetOutput() != w.last.GetOutput() {
			err = w.printLines(w.session, res.GetOutput())
		}
		if specs.GitIsOpen(res.GetStatus()) {
			w.showProgress(res)
		}
		if w.last = res; err != nil || w.Detach {
			cancel()
			return err
		}
	}
	return nil
}

// showProgress prints what is new about a commit that has no result yet.
func (w *syncWatch) showProgress(res *warrenv1.SyncStackResponse) {
	if status := res.GetStatus(); status.GetMessage() != w.last.GetStatus().GetMessage() {
		w.session.Err.Printf("%s: %s%s", w.Stack, status.GetMessage(), texts.WithPrefix("; ", status.GetRemedy()))
	}
	if c := res.GetCondition(); c.GetReason() != "" && c.GetReason() != w.last.GetCondition().GetReason() {
		w.session.Err.Printf("%s: %s", w.Stack, output.OneLine(c.GetReason()))
	}
}

// result prints the last status. For --now and --approve, it returns an error unless the newest commit works.
func (w *syncWatch) result() (err error) {
	status, services := w.last.GetStatus(), w.last.GetCondition()
	if w.Output != "text" {
		err = output.Document(w.session.Out, w.Output, status)
	}
	text := status.GetMessage() + texts.WithPrefix("; ", status.GetRemedy())
	intended := status.GetState() == warrenv1.GitState_GIT_STATE_PAUSED || status.GetState() == warrenv1.GitState_GIT_STATE_DRIFTED
	switch {
	case specs.GitIsOpen(status): // --detach
		return err
	case intended && !w.Now && w.Approve == nil:
	case status.GetState() != warrenv1.GitState_GIT_STATE_DEPLOYED:
		return errors.New(text)
	case specs.IsProblem(services.GetState()):
		return fmt.Errorf("%s, but the stack is %s: %s", text, texts.Enum(services.GetState()), services.GetReason())
	}
	return cmp.Or(err, w.printLines(w.session, w.Stack+": "+text))
}
