//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

const (
	// commandTimeout ends a command that hangs although it has the flag --timeout.
	commandTimeout = 5 * time.Minute
	// answerTimeout ends a command that waits for nothing but the managers.
	answerTimeout = time.Minute
)

// warrenctl returns a command that runs on the user's machine.
func (d *drill) warrenctl(ctx context.Context, args ...string) *exec.Cmd {
	return d.desk.Command(ctx, append([]string{"warrenctl"}, args...)...)
}

// ctl runs warrenctl without a record in the timeline, and returns its standard output.
func (d *drill) ctl(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := d.warrenctl(ctx, args...)
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, oneLine(stderr.String()))
	}
	return string(stdout), err
}

// command runs warrenctl, and records the run in the timeline.
func (d *drill) command(ctx context.Context, i intent, args ...string) command {
	return d.commandWith(ctx, nil, i, args...)
}

// commandWith is like command, with more environment variables.
func (d *drill) commandWith(ctx context.Context, variables []string, i intent, args ...string) command {
	limited, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	c := command{span: span{from: d.now()}, text: strings.Join(args, " "), intent: i}
	if len(variables) > 0 {
		c.text += " # " + strings.Join(variables, " ")
	}
	output := &lineWriter{each: func(text string) {
		c.output = append(c.output, line{d.now(), text})
		d.remedies.collect(text)
	}}
	cmd := d.warrenctl(limited, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(cmd.Env, variables...), output, output
	_ = cmd.Run() // the exit code is -1 if the command did not start, or was killed
	c.to, c.exit = d.now(), cmd.ProcessState.ExitCode()
	if ctx.Err() == nil {
		d.with(func(t *timeline) { t.commands = append(t.commands, c) })
	}
	if i.works && c.exit == 0 {
		pause(ctx, proofTime)
	}
	return c
}

// lineWriter calls a function for each complete line.
type lineWriter struct {
	each func(string)
	rest []byte
}

// Write implements io.Writer.
func (w *lineWriter) Write(data []byte) (int, error) {
	w.rest = append(w.rest, data...)
	for {
		text, rest, complete := bytes.Cut(w.rest, []byte("\n"))
		if !complete {
			return len(data), nil
		}
		w.each(string(text))
		w.rest = rest
	}
}

// pause waits for a duration, or until ctx ends.
func pause(ctx context.Context, length time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(length):
	}
}
