//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// cleanUpAtMost is the time that a check has to remove its machines after SIGTERM.
const cleanUpAtMost = 45 * time.Second

var errHangs = errors.New("stopped at its time limit")

// runner works through a queue.
type runner struct {
	file   string // of the record
	logs   string // the folder for the output of the checks
	out    io.Writer
	began  time.Time
	budget time.Duration // 0 is no limit
	made   map[string]bool

	mu      sync.Mutex
	record  record
	results map[string]result // of this run, by name
}

type result struct {
	failure error
	tries   int
	took    time.Duration // the last try
}

func (r *runner) left() time.Duration {
	if r.budget == 0 {
		return math.MaxInt64
	}
	return r.budget - time.Since(r.began)
}

// runAll runs the checks of the queue that fit into the budget. If they end early, it chooses more.
// Failed checks are no error.
func (r *runner) runAll(ctx context.Context, queue []*check) error {
	r.made, r.results = map[string]bool{}, map[string]result{}
	queue = slices.Clone(queue)
	for ctx.Err() == nil {
		batch := r.record.choose(queue, r.made, r.left())
		if len(batch) == 0 {
			break
		}
		queue = slices.DeleteFunc(queue, func(c *check) bool { return slices.Contains(batch, c) })
		// What has failed before must not lose its time to other checks that are slower than expected.
		urgent := 0
		for urgent < len(batch) && r.record.urgency(batch[urgent]) <= unstable {
			urgent++
		}
		for _, part := range [][]*check{batch[:urgent], batch[urgent:]} {
			for _, l := range []lane{alone, stories, goTests} {
				inLane := slices.DeleteFunc(slices.Clone(part), func(c *check) bool { return c.lane != l })
				if err := r.runLane(ctx, inLane, checksAtOnce[l]); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// runLane makes what the checks need, and then runs them, the longest ones first.
func (r *runner) runLane(ctx context.Context, checks []*check, atOnce int) error {
	known := r.record // r.record is replaced while checks run
	var ready []*check
	for _, c := range checks {
		if known.preparing(c, r.made)+known.expected(c) > r.left() {
			continue
		}
		prepared, err := r.prepare(ctx, c)
		if err == nil && prepared && atOnce == 1 && known.expected(c) <= r.left() {
			err = r.run(ctx, c, known.limit(c))
		} else if prepared && atOnce > 1 {
			ready = append(ready, c)
		}
		if err != nil {
			return err
		}
	}
	slices.SortStableFunc(ready, func(a, b *check) int { return cmp.Compare(known.expected(b), known.expected(a)) })
	var group errgroup.Group
	group.SetLimit(atOnce)
	for _, c := range ready {
		group.Go(func() error {
			if known.expected(c) > r.left() {
				return nil
			}
			return r.run(ctx, c, known.limit(c))
		})
	}
	return group.Wait()
}

// prepare makes the targets that a check needs, once in a run. It reports whether all have succeeded.
func (r *runner) prepare(ctx context.Context, c *check) (bool, error) {
	for _, target := range c.needs {
		step := preparation(target)
		if !r.made[target] {
			r.made[target] = true
			if err := r.run(ctx, step, r.record.limit(step)); err != nil {
				return false, err
			}
		}
		if r.results[step.name].failure != nil {
			return false, nil //nolint:nilerr // the report names the failure, and other checks continue
		}
	}
	return true, nil
}

// run runs a check, and records and prints its result. An interrupted check has no result.
func (r *runner) run(ctx context.Context, c *check, limit time.Duration) error {
	if ctx.Err() != nil {
		return nil
	}
	if c.lane == alone {
		fmt.Fprintf(r.out, "%-8s %s\n", "start", c.name)
	}
	res, output := r.try(ctx, c, 1, limit)
	// A race does not show in every run, so a second try would hide it.
	final := c.cached || bytes.Contains(output, []byte("WARNING: DATA RACE")) || errors.Is(res.failure, errHangs) && limit > r.left()
	firstOutput := output
	if res.failure != nil && !final && ctx.Err() == nil {
		res, output = r.try(ctx, c, 2, limit)
	}
	if ctx.Err() != nil && res.failure != nil {
		return nil
	}
	if res.failure == nil {
		output = firstOutput
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.results[c.name] = res
	r.printResult(c, res, output)
	updated, err := updateRecord(r.file, func(rec record) { rec.add(c, res, time.Now()) })
	if err == nil {
		r.record = updated
	}
	return err
}

func (r *runner) logFile(name string, try int) string {
	return filepath.Join(r.logs, fmt.Sprintf("%s.%d.log", name, try))
}

// try runs the command of a check once, and returns its result and its output.
func (r *runner) try(ctx context.Context, c *check, try int, limit time.Duration) (result, []byte) {
	file, began := r.logFile(c.name, try), time.Now()
	_ = os.Remove(r.logFile(c.name, try+1)) // of an earlier run
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("%w of %v", errHangs, limit.Round(time.Second)))
	defer cancel()
	err := r.execute(ctx, c, file, max(limit-time.Minute, time.Minute))
	output, _ := os.ReadFile(file)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	} else if err == nil && bytes.Contains(output, []byte("no tests to run")) {
		err = errors.New("it has found no test")
	}
	return result{failure: err, tries: try, took: time.Since(began)}, output
}

// execute runs the command of a check. When ctx ends, it ends the command and all of its children.
func (r *runner) execute(ctx context.Context, c *check, file string, timeout time.Duration) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	log, err := os.Create(file)
	if err != nil {
		return err
	}
	defer log.Close()
	command := exec.CommandContext(ctx, "bash", "-c", c.command)
	// Variables of the caller's make, such as RUN, must not reach the make of a check.
	command.Env = append(os.Environ(), "MAKEFLAGS=", "MAKELEVEL=0", "TIMEOUT="+timeout.String())
	// Because this is not a file, Run also waits for children that clean up after bash has ended.
	command.Stdout = io.MultiWriter(log)
	if c.live {
		command.Stdout = io.MultiWriter(log, r.out)
	}
	command.Stderr = command.Stdout
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGTERM) }
	command.WaitDelay = cleanUpAtMost
	err = command.Run()
	if command.Process != nil {
		_ = syscall.Kill(-command.Process.Pid, syscall.SIGKILL) // usually no process is left
	}
	return err
}
