package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// compareTurns is how often each commit is measured at most. If nothing has changed, the chance that
	// all turns of one commit are slower than all turns of the other one is 1 in 252.
	compareTurns = 5
	// leastTurns is how often each commit is measured even if no figure can be slower any more.
	leastTurns = 2
	// leastDifference is the smallest difference that counts. Smaller ones can have causes such as the
	// placement of the code in memory.
	leastDifference = 0.03
)

// errSlower means that the current commit is slower than the other one.
var errSlower = errors.New("slower")

// comparison compares the programs in `bin` with those of another commit.
type comparison struct {
	// other is a folder with the other commit, in which build/bench and the programs in bin exist. The
	// last part of its path is the commit's name.
	other  string
	bin    string
	rounds int // in each turn
	load   time.Duration
}

// measured contains the figures of one commit: one value for each turn in which the figure exists.
type measured map[string][]float64

// run measures both commits in turn, so that both are affected alike if the machine becomes slower
// or faster meanwhile. Each commit is measured by its own benchmarks. The method prints a row for
// each figure, and returns errSlower if something became slower.
func (c comparison) run(ctx context.Context, chosen *regexp.Regexp) error {
	here, err := os.Executable()
	if err != nil {
		return err
	}
	name := filepath.Base(c.other)
	fmt.Printf("%-32s %12s %12s %7s\n", "median of the turns", name, "now", "ratio")
	var slower []string
	var failures []error
	for _, m := range benchmarks {
		if !chosen.MatchString(m.name) || strings.HasPrefix(m.name, "swarm_") { // Docker Swarm is the same for both
			continue
		}
		fmt.Printf("\n%s\n", m.name)
		before, now := measured{}, measured{}
		var missing, failed error
		began, turn := time.Now(), 0
		for ; turn < leastTurns || turn < compareTurns && mayBeWorse(before, now); turn++ {
			both := []func(){
				func() {
					if missing == nil {
						missing = c.turn(ctx, filepath.Join(c.other, "build", "bench"), filepath.Join(c.other, "bin"), m.name, before)
					}
				},
				func() { failed = errors.Join(failed, c.turn(ctx, here, c.bin, m.name, now)) },
			}
			if turn%2 == 1 {
				slices.Reverse(both)
			}
			for _, measure := range both {
				measure()
			}
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if failed != nil {
				break
			}
		}
		if missing != nil {
			fmt.Printf("  cannot be measured in %s: %v\n", name, missing)
		}
		if failed != nil {
			fmt.Printf("  failed: %v\n", failed)
			failures = append(failures, fmt.Errorf("%s failed", m.name))
			continue
		}
		slower = append(slower, compareFigures(name, before, now)...)
		fmt.Printf("  (%d turns, %v)\n", turn, time.Since(began).Round(time.Second))
	}
	if len(slower) > 0 {
		failures = append(failures, fmt.Errorf("%w than %s: %s", errSlower, name, strings.Join(slower, ", ")))
	} else if len(failures) == 0 {
		fmt.Printf("\nNothing is slower than in %s.\n", name)
	}
	return errors.Join(failures...)
}

// turn runs one benchmark, and adds its figures to `to`. A program without this benchmark measures
// nothing.
func (c comparison) turn(ctx context.Context, program, bin, benchmark string, to measured) error {
	dir, err := os.MkdirTemp("", "warren-bench-compare-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "figures.json")
	command := exec.CommandContext(ctx, program, "-run", "^"+benchmark+"$", "-json", file, "-bin", bin,
		"-rounds", strconv.Itoa(c.rounds), "-load", c.load.String())
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGTERM) } // it removes its containers
	var messages bytes.Buffer
	command.Stderr = &messages
	if err := command.Run(); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(messages.Bytes()))
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var figures map[string]float64
	if err := json.Unmarshal(content, &figures); err != nil {
		return err
	}
	for name, value := range figures {
		to[name] = append(to[name], value)
	}
	return nil
}

// compareFigures prints the figures of one benchmark in both commits. It returns the names of the
// figures that became worse.
func compareFigures(other string, before, now measured) (worse []string) {
	all := maps.Clone(before)
	maps.Copy(all, now)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		switch {
		case len(before[name]) == 0:
			value := median(now[name])
			fmt.Printf("  %-30s %12s %12.*f         not in %s\n", name, "-", digits(value), value, other)
			continue
		case len(now[name]) == 0:
			value := median(before[name])
			fmt.Printf("  %-30s %12.*f %12s         only in %s\n", name, digits(value), value, "-", other)
			continue
		}
		a, b := median(before[name]), median(now[name])
		ratio, verdict := "", verdictOn(name, before[name], now[name])
		if verdict == changeBetter && len(now[name]) < compareTurns { // too few values to exclude chance
			verdict = changeNone
		}
		if a != 0 {
			ratio = fmt.Sprintf("%.2f", b/a)
		}
		fmt.Printf("  %-30s %12.*f %12.*f %7s %s\n", name, digits(a), a, digits(b), b, ratio, verdict)
		if verdict == changeWorse {
			worse = append(worse, name)
		}
	}
	return worse
}

const (
	changeWorse  = "SLOWER"
	changeBetter = "faster"
	changeNone   = "" // or smaller than the noise
)

// verdictOn compares the values of a figure. The figure has changed only if all values of one commit are
// better than all values of the other one, and if the medians differ by at least leastDifference.
func verdictOn(name string, before, now []float64) string {
	a, b := median(before), median(now)
	lower, higher := changeBetter, changeWorse
	if moreIsBetter(name) {
		lower, higher = higher, lower
	}
	switch {
	case slices.Max(now) < slices.Min(before) && b <= a*(1-leastDifference):
		return lower
	case slices.Min(now) > slices.Max(before) && b >= a*(1+leastDifference):
		return higher
	}
	return changeNone
}

// mayBeWorse reports whether more turns could show that a figure has become worse. This is impossible
// as soon as one of its values is as good as one value of the other commit.
func mayBeWorse(before, now measured) bool {
	for name, values := range now {
		switch {
		case len(before[name]) == 0:
		case moreIsBetter(name) && slices.Max(values) < slices.Min(before[name]):
			return true
		case !moreIsBetter(name) && slices.Min(values) > slices.Max(before[name]):
			return true
		}
	}
	return false
}

// rates matches the names of the figures that are better if they are higher: rates, and ratios of
// rates.
var rates = regexp.MustCompile(`_per_s|_(mbit|requests)_s$|_(speed|rate)_ratio$|^(overlay|port_forward|vip|ingress)_(.*_)?ratio$`)

func moreIsBetter(name string) bool {
	return rates.MatchString(name) && !strings.HasSuffix(name, "_p99_ratio")
}
