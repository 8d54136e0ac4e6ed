//go:build linux

// Queue runs Warren's checks, the most urgent ones first, until its time is used. It keeps their
// results and durations in a record outside the checkout. "make test", "make test-change" and "make
// test-all" run it, as root, in the root folder of the checkout.
//
// docs/design/tests.md explains the rules. Start reading at checks.go, which lists all checks.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"syscall"
	"time"
)

// options choose the checks of one run.
type options struct {
	run, skip regexp.Regexp
	base      string
	minutes   float64
	again     bool
	list      bool
	record    string
}

func main() {
	var o options
	flag.TextVar(&o.run, "run", regexp.MustCompile(""), "run only checks whose names match this `regexp`")
	flag.TextVar(&o.skip, "skip", regexp.MustCompile("^$"), "ignore checks whose names match this `regexp`")
	flag.StringVar(&o.base, "base", "", "run only checks that cover the changes since this `commit`")
	flag.Float64Var(&o.minutes, "minutes", 0, "start only checks that will end within this time; 0 is no limit")
	flag.BoolVar(&o.again, "again", false, "also run checks that have passed on this code")
	flag.BoolVar(&o.list, "list", false, "print the queue, and run nothing")
	flag.StringVar(&o.record, "record", "", "`file` with the results of earlier runs")
	flag.Parse()
	if err := work(&o); err != nil {
		fmt.Fprintln(os.Stderr, "queue:", err)
		os.Exit(1)
	}
}

func work(o *options) error {
	if o.record == "" || flag.NArg() > 0 {
		return errors.New("expected -record, and no arguments: run \"make help\"")
	}
	if !(o.minutes >= 0 && o.minutes < 1e6) {
		return errors.New("MINUTES must be a positive number, or 0 for no limit")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	r := &runner{file: o.record, logs: "build/tests", out: os.Stdout, budget: time.Duration(o.minutes * float64(time.Minute))}
	r.began = time.Now()
	checks, err := chooseChecks(ctx, o, r)
	if err != nil {
		return err
	}
	if o.list {
		printQueue(r.out, checks, r.record)
		return nil
	}
	if !o.again {
		checks = slices.DeleteFunc(checks, func(c *check) bool { return r.record[c.name].passedOn(c) })
	}
	if err := r.runAll(ctx, checks); err != nil {
		return err
	}
	return r.report(ctx, checks)
}

// chooseChecks loads the record of r, and returns the checks that the options select, in order.
func chooseChecks(ctx context.Context, o *options, r *runner) ([]*check, error) {
	files, err := readTree(ctx)
	if err != nil {
		return nil, err
	}
	checks, err := allChecks(files)
	if err != nil {
		return nil, err
	}
	repairs, err := readRepairs(ctx)
	if err != nil {
		return nil, err
	}
	if r.record, err = updateRecord(r.file, func(rec record) { rec.prepare(checks, repairs) }); err != nil {
		return nil, err
	}
	checks = slices.DeleteFunc(checks, func(c *check) bool { return !o.run.MatchString(c.name) || o.skip.MatchString(c.name) })
	if len(checks) == 0 {
		return nil, fmt.Errorf("no check matches %q: \"make test-list\" prints their names", &o.run)
	}
	if o.base != "" {
		changed, err := changedSince(ctx, o.base)
		if err != nil {
			return nil, err
		}
		checks = slices.DeleteFunc(checks, func(c *check) bool { return !slices.ContainsFunc(changed, c.concerns) })
	}
	commit, err := git(ctx, "rev-parse", "HEAD")
	sortQueue(checks, r.record, commit)
	return checks, err
}
