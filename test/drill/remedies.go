//go:build linux

package main

import (
	"context"
	"errors"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/google/shlex"
)

var (
	printedCommand = regexp.MustCompile("`warrenctl ([^`\n]+)`")
	placeholder    = regexp.MustCompile(`\b[A-Z]{3,}\b|…`)
	// readingVerbs contains the commands that change nothing.
	readingVerbs = []string{"why", "ls", "ps", "logs", "df", "describe", "inspect", "history", "info", "events", "check"}
)

// remedies is the queue of the commands that Warren has recommended. Each is tried once in a round.
type remedies struct {
	*recorder
	queue chan trial
	seen  sync.Map
}

func newRemedies(r *recorder) *remedies { return &remedies{recorder: r, queue: make(chan trial, 1000)} }

// collect adds the commands in a text of Warren to the queue.
func (r *remedies) collect(text string) {
	for _, match := range printedCommand.FindAllStringSubmatch(text, -1) {
		if _, seen := r.seen.LoadOrStore(match[1], true); !seen {
			r.queue <- trial{span: span{from: r.now()}, remedy: match[1]}
		}
	}
}

// tryRemedies tries the commands in the queue until ctx ends.
func (d *drill) tryRemedies(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case next := <-d.remedies.queue:
			if err := d.try(ctx, next.remedy); err != nil {
				next.exit, next.problem = 2, err.Error()
				if exit, ended := errors.AsType[*exec.ExitError](err); ended {
					next.exit = exit.ExitCode()
				}
			}
			if next.to = d.now(); ctx.Err() == nil {
				d.with(func(t *timeline) { t.trials = append(t.trials, next) })
			}
		}
	}
}

// try tests a command as far as that is possible without a change of the cluster.
func (d *drill) try(ctx context.Context, remedy string) error {
	args, err := shlex.Split(remedy)
	if err != nil {
		return err
	}
	help, err := d.ctl(ctx, append(slices.Clone(beforeFlags(args)), "--help")...)
	if err != nil {
		return err
	}
	if args, err = harmlessForm(args, help); err != nil || args == nil {
		return err
	}
	output, err := d.ctl(ctx, args...)
	d.remedies.collect(output)
	return err
}

func beforeFlags(args []string) []string {
	if i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }); i >= 0 {
		return args[:i]
	}
	return args
}

// harmlessForm returns the arguments with which a command changes nothing. It returns nil if there
// are none, or if the user must complete the command. It returns an error if the command's help
// lacks one of the flags.
func harmlessForm(args []string, help string) ([]string, error) {
	for _, arg := range args {
		flag, _, _ := strings.Cut(arg, "=")
		if strings.HasPrefix(flag, "--") && !regexp.MustCompile(regexp.QuoteMeta(flag)+`[=\s]`).MatchString(help) {
			return nil, errors.New("the command has no flag " + flag)
		}
	}
	text, path := strings.Join(args, " "), beforeFlags(args)
	lacksValue := strings.Contains(help, " "+args[len(args)-1]+"=")
	usage := `^Usage: warrenctl ` + regexp.QuoteMeta(strings.Join(path, " "))
	lacksArgument := regexp.MustCompile(usage + `( \[flags\])? (<|--)`).MatchString(help)
	switch {
	case placeholder.MatchString(text), lacksValue, lacksArgument && len(path) == len(args):
		return nil, nil
	case slices.Contains(args, "-f"), slices.Contains(args, "--follow"): // it would not end
		return nil, nil
	case slices.ContainsFunc(path[:min(2, len(path))], func(word string) bool { return slices.Contains(readingVerbs, word) }),
		slices.Contains(args, "--dry-run"):
		return args, nil
	case slices.Contains(args, "--latest"): // `volume restore` has --dry-run only for the backups of stacks
		return nil, nil
	case strings.Contains(help, "  --dry-run "):
		return slices.Concat(path, []string{"--dry-run"}, args[len(path):]), nil
	}
	return nil, nil
}
