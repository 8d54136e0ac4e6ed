package terminal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/output"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ErrDetached means that the user has typed the detach keys.
var ErrDetached = errors.New("detached from the program")

// Options describe the connection between the user and the program.
type Options struct {
	// Stdin means that the program receives standard input.
	Stdin bool
	// Terminal means that the program has a terminal. Call CheckInput first.
	Terminal bool
	// DetachKeys end the connection when the user types them on a terminal. ParseKeys returns them.
	// If there are none, all keys go to the program.
	DetachKeys []byte
	// KeepSignals means that signals such as Ctrl-C end the connection, and do not go to the program.
	KeepSignals bool
	// Started, if set, is called when the program has started.
	Started func(*warrenv1.ProgramStarted)
	// Lost is what the user should know when the connection is lost, such as "the program was
	// stopped".
	Lost string
}

// CheckInput returns an error if the user requests a terminal for the program and for standard
// input, but standard input is not a terminal. `docker exec` refuses the same.
func CheckInput(s *output.Streams, o Options) error {
	if o.Terminal && o.Stdin && file(s.In) == nil {
		return failure.Usagef("the input device is not a TTY: leave out -t (--tty) if standard input is a pipe or a file")
	}
	return nil
}

// Interactive reports whether standard input and standard output are terminals.
func Interactive(s *output.Streams) bool { return file(s.In) != nil && file(s.Out.Writer) != nil }

// Exec runs a program in a task and connects the user to it. Exec sets the fields of start that the
// options determine.
func Exec(ctx context.Context, c warrenv1connect.ExecServiceClient, s *output.Streams, start *warrenv1.ExecStart, o Options) error {
	return run(ctx, s, o, func(ctx context.Context, size *warrenv1.TerminalSize) (program, error) {
		start.Stdin, start.Terminal = o.Stdin, size
		call, err := c.ExecTask(ctx)
		if err != nil {
			return program{}, err
		}
		return program{
			send:    func(m *warrenv1.ProgramInput) error { return call.Send(&warrenv1.ExecTaskRequest{Input: m}) },
			receive: func() (*warrenv1.ProgramOutput, error) { return outputOf(call.Receive()) },
		}, call.Send(&warrenv1.ExecTaskRequest{Start: start})
	})
}

// Attach connects the user to the program of a task. Attach sets the fields of start that the
// options determine.
func Attach(ctx context.Context, c warrenv1connect.ExecServiceClient, s *output.Streams, start *warrenv1.AttachStart, o Options) error {
	return run(ctx, s, o, func(ctx context.Context, size *warrenv1.TerminalSize) (program, error) {
		start.Stdin, start.Terminal = o.Stdin, size
		call, err := c.AttachTask(ctx)
		if err != nil {
			return program{}, err
		}
		return program{
			send:    func(m *warrenv1.ProgramInput) error { return call.Send(&warrenv1.AttachTaskRequest{Input: m}) },
			receive: func() (*warrenv1.ProgramOutput, error) { return outputOf(call.Receive()) },
		}, call.Send(&warrenv1.AttachTaskRequest{Start: start})
	})
}

// program is the client's end of a stream with a program.
type program struct {
	// send fails with io.EOF if the stream has ended. Then receive returns the reason.
	send    func(*warrenv1.ProgramInput) error
	receive func() (*warrenv1.ProgramOutput, error)
}

func outputOf(m interface {
	GetOutput() *warrenv1.ProgramOutput
}, err error,
) (*warrenv1.ProgramOutput, error) {
	if err != nil {
		return nil, err
	}
	return m.GetOutput(), nil
}

// run connects the user to the program that `open` starts. Until the program has started, the end
// of ctx ends the call. After that, signals go to the program: see signals.go.
func run(ctx context.Context, s *output.Streams, o Options, open func(context.Context, *warrenv1.TerminalSize) (program, error)) error {
	calling, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancel(nil)
	ignoreInterrupt := context.AfterFunc(ctx, func() { cancel(failure.ErrInterrupted) })
	c := &connection{Options: o, streams: s, ctx: calling, cancel: cancel}
	if o.Terminal {
		c.last = c.size()
	}
	var err error
	if c.program, err = open(calling, c.last); err != nil && !errors.Is(err, io.EOF) {
		return c.reason(err)
	}
	first, err := c.program.receive()
	if err != nil {
		return c.reason(err)
	}
	signals := notify()
	defer signals.stop()
	if !ignoreInterrupt() {
		return failure.ErrInterrupted
	}
	err = c.serve(first, signals)
	if panicked := new(panicError); errors.As(err, &panicked) {
		panic(panicked)
	}
	return err
}

// connection is the connection between the user and a program.
type connection struct {
	Options
	program program
	streams *output.Streams
	ctx     context.Context // the context of the call
	cancel  context.CancelCauseFunc
	last    *warrenv1.TerminalSize // the size that was sent last
	where   string                 // the task and the node
	screen  modes
}

// reason returns the reason why a call has ended. The parameter `err` is the error that the call
// has returned.
func (c *connection) reason(err error) error {
	if cause := context.Cause(c.ctx); cause != nil {
		return cause
	}
	if errors.Is(err, io.EOF) {
		err = errors.New("the manager has ended the connection early")
	}
	if c.where == "" {
		return err
	}
	said := "lost the connection to " + c.where
	if c.Lost != "" {
		said += ", and " + c.Lost
	}
	return fmt.Errorf("%s: %w", said, err)
}

// serve passes data between the user and the program until the program ends.
func (c *connection) serve(m *warrenv1.ProgramOutput, signals notifier) error {
	if started := m.GetStarted(); started != nil {
		c.where = started.GetTaskName() + " on " + started.GetNode()
		if c.Started != nil {
			c.Started(started)
		}
	}
	if c.Stdin && c.Terminal {
		restore, err := c.makeRaw()
		if err != nil {
			return err
		}
		defer restore()
	}
	// This also runs when the connection is lost. It must run before the terminal leaves raw mode.
	defer func() { _, _ = io.WriteString(c.streams.Out, c.screen.reset()) }()
	in := newInput(c)
	in.allowed.Raise(m.GetInputLimit())
	in.start(signals)
	for {
		if err := c.print(m); err != nil {
			return err
		}
		if ended := m.GetEnded(); ended != nil {
			return result(ended)
		}
		var err error
		if m, err = c.program.receive(); err != nil {
			return c.reason(err)
		}
		in.allowed.Raise(m.GetInputLimit())
	}
}

func (c *connection) print(m *warrenv1.ProgramOutput) error {
	if c.Terminal && file(c.streams.Out.Writer) != nil {
		c.screen.watch(m.GetStdout())
	}
	for _, part := range []struct {
		data []byte
		to   io.Writer
		name string
	}{{m.GetStdout(), c.streams.Out, "output"}, {m.GetStderr(), c.streams.Err, "error"}} {
		if len(part.data) == 0 {
			continue
		}
		if _, err := part.to.Write(part.data); err != nil {
			return fmt.Errorf("write to standard %s: %w", part.name, err)
		}
	}
	return nil
}

// result returns the error for the end of a program: nil if the program has succeeded.
func result(ended *warrenv1.ProgramEnded) error {
	if ended.GetCode() == 0 && ended.GetProblem() == "" {
		return nil
	}
	return &failure.ExitError{Code: int(ended.GetCode()), Text: ended.GetProblem()}
}

// file returns the terminal behind a stream, or nil if the stream is not a terminal.
func file(stream any) *os.File {
	if out, ok := stream.(*output.Writer); ok {
		stream = out.File
	}
	f, ok := stream.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return nil
	}
	return f
}

// size returns the size of the user's terminal. It is 0 if there is none.
func (c *connection) size() *warrenv1.TerminalSize {
	for _, stream := range []any{c.streams.Out.Writer, c.streams.In} {
		if f := file(stream); f != nil {
			if columns, rows, err := term.GetSize(int(f.Fd())); err == nil {
				return &warrenv1.TerminalSize{Rows: uint32(rows), Columns: uint32(columns)}
			}
		}
	}
	return &warrenv1.TerminalSize{}
}

// makeRaw puts the user's terminal into raw mode.
func (c *connection) makeRaw() (restore func(), err error) {
	tty := file(c.streams.In)
	if tty == nil {
		return func() {}, nil
	}
	before, err := term.MakeRaw(int(tty.Fd()))
	if err != nil {
		return nil, fmt.Errorf("prepare the terminal: %w", err)
	}
	return func() { _ = term.Restore(int(tty.Fd()), before) }, nil
}
