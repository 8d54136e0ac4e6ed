//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// shownLines is how much of the output of a failed check is printed, from its start and from its end.
const shownLines = 150

// printResult prints one line, and before it the output of a try that has failed.
func (r *runner) printResult(c *check, res result, output []byte) {
	word, more := "ok", ""
	if res.failure != nil {
		word, more = "FAILED", fmt.Sprintf("  %v; see %s", res.failure, r.logFile(c.name, res.tries))
	} else if res.tries > 1 {
		word, more = "UNSTABLE", "  passed at its second try; see "+r.logFile(c.name, 1)
	}
	if word != "ok" && !c.live {
		lines := slices.Collect(strings.Lines(strings.TrimSpace(string(output)) + "\n"))
		if len(lines) > 2*shownLines {
			lines = slices.Replace(lines, shownLines, len(lines)-shownLines, "[…]\n")
		}
		fmt.Fprint(r.out, "    "+strings.Join(lines, "    "))
	}
	fmt.Fprintf(r.out, "%-8s %-50s %4.0f s%s\n", word, c.name, res.took.Seconds(), more)
}

// report prints which checks of the queue were left out, and which are unstable or have failed. It
// returns an error unless all checks that have run have passed.
func (r *runner) report(ctx context.Context, queue []*check) error {
	var passes int
	var failures []string
	leftOut := map[string][]string{} // by heading
	for _, c := range queue {
		e := r.record[c.name]
		res, ran := r.results[c.name]
		switch kind, _, _ := strings.Cut(c.name, "/"); {
		case ran && res.failure == nil:
			passes++
		case !ran && r.budget > 0 && r.record.expected(c) > r.budget:
			heading := fmt.Sprintf("%s, last pass %s, too long for this run (only in \"make test-all\" with more time)", kind, lastPass(e))
			leftOut[heading] = append(leftOut[heading], c.name)
		case !ran:
			heading := fmt.Sprintf("%s, last pass %s", kind, lastPass(e))
			leftOut[heading] = append(leftOut[heading], c.name)
		}
		if !e.Unstable.IsZero() {
			fmt.Fprintf(r.out, "Unstable: %s stays first in the queue until a commit ends with \"Repairs: %[1]s\".\n", c.name)
		}
	}
	if len(queue) == 0 {
		fmt.Fprintln(r.out, "Nothing to run: all chosen checks have passed on this code, or none covers the change.")
	} else if len(leftOut) > 0 {
		fmt.Fprintln(r.out, "Left out (\"make test-list\" prints each check):")
	}
	for _, heading := range slices.Sorted(maps.Keys(leftOut)) {
		names := leftOut[heading]
		if len(names) > 4 {
			names = append(names[:3], fmt.Sprintf("and %d more", len(names)-3))
		}
		fmt.Fprintf(r.out, "  %s: %s\n", heading, strings.Join(names, " "))
	}
	for _, name := range slices.Sorted(maps.Keys(r.results)) {
		if r.results[name].failure != nil {
			failures = append(failures, name)
		}
	}
	fmt.Fprintf(r.out, "%d passed, %d failed\n", passes, len(failures))
	if len(failures) > 0 {
		return errors.New("failed: " + strings.Join(failures, " "))
	}
	if ctx.Err() != nil {
		return errors.New("interrupted: \"make test-all\" continues with the checks that have not passed")
	}
	return nil
}

// printQueue prints a table of the checks.
func printQueue(out io.Writer, queue []*check, r record) {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "CHECK\tSTATE\tLAST PASS\tTAKES")
	var total time.Duration
	for _, c := range queue {
		total += r.expected(c)
		takes := r.expected(c).Round(time.Second).String()
		if r[c.name].Took == 0 {
			takes += " (estimate)"
		}
		fmt.Fprintf(table, "%s\t%v\t%s\t%s\n", c.name, r.urgency(c), lastPass(r[c.name]), takes)
	}
	_ = table.Flush()
	fmt.Fprintf(out, "%d checks, which take %v one after another\n", len(queue), total.Round(time.Minute))
}

func lastPass(e entry) string {
	if e.Passed.IsZero() {
		return "never"
	}
	return e.Passed.Format(time.DateOnly)
}
