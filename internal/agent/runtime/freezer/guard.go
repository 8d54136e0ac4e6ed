package freezer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
)

// HelperCommand is the argument with which the agent starts its own binary as a guard.
const HelperCommand = "freeze-tasks"

// ErrTooLong means that the groups were thawed because the time limit had passed.
var ErrTooLong = errors.New("the time limit of the pause has passed")

const (
	exitTooLong = 3
	// patience is how long the agent waits for the guard after the time limit.
	patience = 500 * time.Millisecond
)

type order struct {
	Groups []Group
	Limit  time.Duration
}

// Guard is a process that freezes control groups once. It reads an order, and thaws at the end of
// its input. It writes one byte when it has started, and one when the groups are frozen.
type Guard struct {
	cmd     *exec.Cmd
	in      io.WriteCloser
	out     io.Reader
	problem bytes.Buffer
	ended   chan struct{}
	err     error // valid after ended is closed
}

// Start starts a guard, which ends with ctx. Call it early, so that its start prolongs no pause.
func Start(ctx context.Context) (_ *Guard, err error) {
	args := []string{fmt.Sprintf("/proc/%d/exe", os.Getpid()), HelperCommand}
	if os.Getenv("INVOCATION_ID") != "" && os.Getppid() == 1 {
		// Leave the agent's unit, because `systemctl kill` signals all its processes.
		scope := []string{"systemd-run", "--scope", "--quiet", "--collect", "--description=Warren: pause for a backup"}
		args = append(scope, args...)
	}
	g := &Guard{cmd: exec.CommandContext(ctx, args[0], args[1:]...), ended: make(chan struct{})}
	g.cmd.Stderr, g.cmd.SysProcAttr = &g.problem, &syscall.SysProcAttr{Setsid: true}
	if g.in, err = g.cmd.StdinPipe(); err == nil {
		g.out, err = g.cmd.StdoutPipe()
	}
	if err == nil {
		g.cmd.Cancel, g.cmd.WaitDelay = g.in.Close, patience
		err = g.cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start the process that pauses tasks: %w", err)
	}
	go func() {
		defer close(g.ended)
		if err := g.cmd.Wait(); g.cmd.ProcessState.ExitCode() == exitTooLong {
			g.err = ErrTooLong
		} else if err != nil {
			g.err = fmt.Errorf("pause the tasks: %w%s", err, texts.WithPrefix(": ", texts.LastLine(g.problem.String())))
		}
	}()
	return g, g.await()
}

func (g *Guard) await() error {
	if _, err := g.out.Read(make([]byte, 1)); err != nil {
		return cmp.Or(g.Thaw(), err)
	}
	return nil
}

// Freeze returns when all processes of the groups are frozen. Even if it fails, `thawed` is called
// once they run again, with the result of Thaw.
func (g *Guard) Freeze(groups []Group, limit time.Duration, thawed func(error)) error {
	overdue := time.AfterFunc(limit+patience, func() { _ = g.cmd.Process.Kill() })
	go func() {
		<-g.ended
		overdue.Stop()
		thaw(groups) // the guard may have been killed
		thawed(g.err)
	}()
	_ = json.NewEncoder(g.in).Encode(order{groups, limit}) // if the guard has ended, await says why
	return g.await()
}

// Thaw ends the guard. It returns nil only if the groups were frozen until now.
func (g *Guard) Thaw() error {
	_ = g.in.Close() // it may be closed already
	<-g.ended
	return g.err
}

// Help runs the guard, and returns its exit code.
func Help(stdin io.Reader, stdout io.Writer) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT, syscall.SIGPIPE)
	defer stop()
	fmt.Fprintln(stdout)
	var o order
	err := json.NewDecoder(stdin).Decode(&o)
	if err == nil {
		err = o.hold(ctx, stdin, stdout)
	}
	switch {
	case errors.Is(err, io.EOF):
		return 0
	case errors.Is(err, ErrTooLong):
		return exitTooLong
	}
	fmt.Fprintln(os.Stderr, err)
	return 1
}

// hold keeps the groups frozen, and returns why it has thawed them: io.EOF at the end of the input.
func (o order) hold(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer time.AfterFunc(o.Limit, func() { cancel(ErrTooLong) }).Stop()
	go func() {
		_, _ = io.Copy(io.Discard, stdin)
		cancel(io.EOF)
	}()
	defer thaw(o.Groups)
	// Version 1 has no event for the end of freezing, and can need the request again.
	for slices.ContainsFunc(o.Groups, Group.running) {
		for _, g := range o.Groups {
			if err := g.freeze(); err != nil {
				return err
			}
		}
		if !times.Wait(ctx, time.Millisecond) {
			return context.Cause(ctx)
		}
	}
	fmt.Fprintln(stdout)
	<-ctx.Done()
	if slices.ContainsFunc(o.Groups, Group.running) {
		return errors.New("another program has thawed a container")
	}
	return context.Cause(ctx)
}
