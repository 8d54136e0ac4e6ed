package exec

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/moby/sys/signal"

	"github.com/cuemby/warren/internal/agent/runtime"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// codeNotStarted is the exit code that shells use if a program cannot be run.
const codeNotStarted = 126

// Attach connects a user to the program of a task. If the program runs only for this user
// (TaskSpec.attached), Attach starts the program. If Attach returns before the program has ended,
// the supervisor stops the program.
func (s *Server) Attach(ctx context.Context, p *warrenv1.AttachPurpose, stream Stream) error {
	ctx, cancel := context.WithCancelCause(ctx)
	end := &exit{done: make(chan struct{})}
	user := s.Claim(p.GetTaskId())
	if user != nil {
		defer func() { user.Leave(end.known()) }()
	}
	var working sync.WaitGroup
	defer working.Wait()
	defer cancel(nil)

	find := s.running
	if user != nil {
		find = s.task
	}
	task, err := find(p.GetTaskId())
	if err != nil {
		return err
	}
	a := &attachment{
		Server: s, stream: stream, start: p.GetStart(),
		container: task.Status.GetContainerId(), spec: task.Spec, owned: user != nil,
	}
	output, err := s.Runtime.View(a.container, a.owned)
	if err != nil && !specs.KeepsOutput(a.spec) {
		return fmt.Errorf("the output of %s is discarded, because its log driver is none: set the log driver local, or give the service a standard input (--stdin)", task.Name)
	}
	if err != nil {
		return err
	}
	defer output.Close()
	working.Go(func() { end.wait(ctx, s.Runtime, a.container) })
	a.fitTerminal(ctx)
	if user != nil {
		if err := user.Start(ctx); err != nil {
			if ctx.Err() != nil {
				return err
			}
			return a.sendEnd(codeNotStarted, err.Error())
		}
	}
	if err := a.send(&warrenv1.ProgramOutput{Started: &warrenv1.ProgramStarted{
		TaskId: task.ID, TaskName: task.Name, Terminal: a.spec.GetContainer().GetTty(),
	}, InputLimit: inputWindow}); err != nil {
		return err
	}
	working.Go(func() {
		if err := a.receive(ctx); err != nil {
			cancel(err)
		}
	})
	if err := a.sendOutput(ctx, output); err != nil {
		return err
	}
	select {
	case <-end.done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if end.err != nil {
		return end.err
	}
	return a.sendEnd(end.code, "")
}

// exit describes the end of a container's program.
type exit struct {
	done chan struct{} // closed when the other fields are set
	code uint32
	err  error
}

func (e *exit) wait(ctx context.Context, r *runtime.Runtime, container string) {
	defer close(e.done)
	e.code, e.err = r.WaitExit(ctx, container)
}

// known reports whether the program has ended.
func (e *exit) known() bool {
	select {
	case <-e.done:
		return e.err == nil
	default:
		return false
	}
}

// attachment is the connection of one user to the program of a task.
type attachment struct {
	*Server
	stream    Stream
	start     *warrenv1.AttachStart
	container string
	spec      *warrenv1.TaskSpec
	owned     bool // the program runs only for this user
}

func (a *attachment) send(m *warrenv1.ProgramOutput) error {
	return a.stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Program{Program: m}})
}

func (a *attachment) sendEnd(code uint32, problem string) error {
	return a.send(&warrenv1.ProgramOutput{Ended: &warrenv1.ProgramEnded{Code: code, Problem: problem}})
}

// sendOutput sends the program's output until the program closes it.
func (a *attachment) sendOutput(ctx context.Context, output *runtime.Viewer) error {
	for {
		chunk, err := output.Next(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		m := &warrenv1.ProgramOutput{Stdout: chunk.Data}
		if chunk.Stream == warrenv1.OutputStream_OUTPUT_STREAM_STDERR {
			m = &warrenv1.ProgramOutput{Stderr: chunk.Data}
		}
		if err := a.send(m); err != nil {
			return err
		}
	}
}

// fitTerminal gives the program's terminal the size of the user's terminal.
func (a *attachment) fitTerminal(ctx context.Context) {
	size := a.start.GetTerminal()
	if size.GetRows() > 0 && !a.owned {
		// A program draws its screen again only if the size changes, and the previous user may have
		// had the same size. So set a different size first, like `docker attach` (resizeTTY in
		// docker/cli, cli/command/container/attach.go).
		a.resize(ctx, &warrenv1.TerminalSize{Rows: size.GetRows() + 1, Columns: size.GetColumns()})
	}
	a.resize(ctx, size)
}

// resize changes the size of the program's terminal, if it has one and the size is known.
func (a *attachment) resize(ctx context.Context, size *warrenv1.TerminalSize) {
	if a.spec.GetContainer().GetTty() && size.GetRows() > 0 && size.GetColumns() > 0 {
		// If this fails, the program has probably just ended. A wrong size is no reason to disconnect.
		_ = a.Runtime.ResizeTerminal(ctx, a.container, size.GetRows(), size.GetColumns())
	}
}

// receive passes the user's input to the program until ctx ends.
func (a *attachment) receive(ctx context.Context) error {
	var in *input // nil if the program receives no input
	if a.start.GetStdin() && a.spec.GetContainer().GetStdin() {
		pipe, err := a.Runtime.Stdin(a.container)
		if err != nil {
			return err
		}
		in = newInput(ctx)
		var writing sync.WaitGroup
		defer writing.Wait()
		writing.Go(func() { a.write(ctx, pipe, in) })
	}
	for {
		m, err := a.stream.Receive(ctx)
		if err != nil {
			return err
		}
		a.resize(ctx, m.GetInput().GetTerminal())
		if name := m.GetInput().GetSignal(); name != "" {
			number, err := signal.ParseSignal(name)
			if err != nil {
				return fmt.Errorf("%s is not a signal", name)
			}
			if err := a.Runtime.Signal(ctx, a.container, number); err != nil {
				return err
			}
		}
		if in != nil {
			in.add(m.GetInput())
		}
	}
}

// write writes the user's input to the program's standard input, until the input or ctx ends.
func (a *attachment) write(ctx context.Context, pipe io.WriteCloser, in *input) {
	defer context.AfterFunc(ctx, func() { pipe.Close() })() // also ends a write
	defer pipe.Close()
	for data := range in.all {
		// If this fails, the program has closed its standard input, and needs no more.
		_, _ = pipe.Write(data)
		if limit := in.allowed.Use(len(data)); limit > 0 && a.send(&warrenv1.ProgramOutput{InputLimit: limit}) != nil {
			return
		}
	}
	if ctx.Err() == nil {
		pipe.Close()
		a.endInput(ctx)
	}
}

// endInput ends the program's standard input if the program runs only for this user. Otherwise the
// input stays open for the next user. The input of a terminal stays open, too: users send Ctrl-D
// instead.
func (a *attachment) endInput(ctx context.Context) {
	if a.owned && !a.spec.GetContainer().GetTty() {
		// If this fails, the program has just ended.
		_ = a.Runtime.CloseStdin(ctx, a.container)
	}
}
