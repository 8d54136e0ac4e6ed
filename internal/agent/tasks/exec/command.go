package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cuemby/warren/internal/agent/runtime"
	"github.com/cuemby/warren/internal/texts"
)

// problemBytes is how much of the end of a command's error output an error contains.
const problemBytes = 600

// lateOutput is how long the output of an ended command may stay open without data. Tests change it.
var lateOutput = 30 * time.Second

// Run runs a command in a task. It returns nil only if the exit code is 0, and stdout has received
// every byte. stdin may be nil. If reading it fails, the command is killed before its input ends.
func (s *Server) Run(ctx context.Context, taskID string, command []string, stdin io.Reader, stdout io.Writer) error {
	task, err := s.running(taskID)
	if err != nil {
		return err
	}
	if len(command) == 0 {
		return errors.New("the command is empty")
	}
	container := task.Status.GetContainerId()
	program, err := s.Runtime.StartProgram(ctx, runtime.Program{Container: container, Command: command, Stdin: stdin != nil})
	if err == nil {
		err = finish(ctx, program, stdin, stdout)
	}
	// The removal of a container drops the output that its shim has not passed on yet.
	if now, _ := s.running(taskID); now.Status.GetContainerId() != container {
		err = errors.New("the task has stopped meanwhile")
	}
	if err != nil {
		return fmt.Errorf("run %s in task %s: %w", command[0], task.Name, err)
	}
	return nil
}

// finish waits for the end of a program and of its output, and closes the program.
func finish(ctx context.Context, program *runtime.RunningProgram, stdin io.Reader, stdout io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer program.Close()
	if stdin != nil {
		go func() {
			// A write fails if the program needs no more input. Its exit code decides then.
			_, err := io.Copy(writerFunc(func(b []byte) { _, _ = program.Write(b) }), stdin)
			if err != nil {
				cancel(err)
			} else {
				_ = program.CloseInput(ctx) // fails if the program has ended
			}
		}()
	}
	var problem string
	var reading sync.WaitGroup
	var writes atomic.Int64 // odd while stdout takes data, which can take any time
	reading.Go(func() {
		keepEnd := func(b []byte) { problem = texts.Tail(problem+string(b), problemBytes) }
		_, _ = io.Copy(writerFunc(keepEnd), program.Stderr)
	})
	reading.Go(func() {
		if _, err := io.Copy(writerFunc(func(b []byte) {
			writes.Add(1)
			defer writes.Add(1)
			if _, err := stdout.Write(b); err != nil {
				cancel(err)
			}
		}), program.Stdout); err != nil {
			cancel(err)
		}
	})
	read := make(chan struct{})
	go func() {
		reading.Wait()
		close(read)
	}()
	code, err := program.Wait(ctx)
	// RunningProgram.Drain would take a short silence for the end of the output.
	for err == nil && ctx.Err() == nil {
		before := writes.Load()
		select {
		case <-read:
			if code != 0 {
				return fmt.Errorf("exit code %d%s", code, texts.WithPrefix(": ", strings.TrimSpace(texts.Clean(problem, false))))
			}
			_, err = program.Wait(ctx) // fails if the output has ended because the shim has died
			return cmp.Or(context.Cause(ctx), err)
		case <-time.After(lateOutput):
			if before%2 == 0 && writes.Load() == before {
				err = fmt.Errorf("it has ended with exit code %d, but a child keeps its output open: let it wait for its children", code)
			}
		case <-ctx.Done():
		}
	}
	return cmp.Or(context.Cause(ctx), err)
}

// writerFunc is a writer that never fails.
type writerFunc func([]byte)

func (f writerFunc) Write(b []byte) (int, error) {
	f(b)
	return len(b), nil
}
