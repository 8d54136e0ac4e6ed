//go:build linux

package main

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

// violation is a failure of a check.
type violation struct {
	check int // the index in checks, plus 1
	at    moment
	text  string
}

func (v violation) String() string {
	return fmt.Sprintf("%s  VIOLATION of check %d: %s", clock(v.at), v.check, v.text)
}

// reporter collects the violations of one check.
type reporter func(at moment, format string, args ...any)

// checks lists the checks in the order of docs/design/drill.md.
var checks = []func(*timeline, reporter){checkWrites, checkCommands, checkTruth, checkResults, checkResources, checkChanges}

// violations runs all checks, and returns the violations that count.
func violations(t *timeline) []violation {
	return slices.DeleteFunc(allViolations(t), t.overloaded)
}

func allViolations(t *timeline) (found []violation) {
	for i, check := range checks {
		check(t, func(at moment, format string, args ...any) {
			found = append(found, violation{i + 1, at, fmt.Sprintf(format, args...)})
		})
	}
	slices.SortStableFunc(found, func(a, b violation) int { return cmp.Compare(a.at, b.at) })
	return found
}

// checkWrites checks that no confirmed write is lost, and that a restore undoes the later writes.
func checkWrites(t *timeline, report reporter) {
	for _, store := range slices.Sorted(maps.Keys(t.stored)) {
		lost := filter(t.requests, func(r request) bool {
			abandoned := store == db && slices.ContainsFunc(t.abandoned, r.overlaps) ||
				slices.ContainsFunc(t.rewinds, func(w rewind) bool { return w.overlaps(r.span) })
			return r.store == store && r.failed == "" && !t.stored[store][r.number] && !abandoned
		})
		if len(lost) > 0 {
			report(lost[0].to, "%s has lost %d confirmed writes; the first is number %d", store, len(lost), lost[0].number)
		}
		for _, w := range t.rewinds {
			kept := filter(t.requests, func(r request) bool {
				return r.store == store && t.stored[store][r.number] && w.backupEnded < r.from && r.to < w.to
			})
			if len(kept) > 0 {
				report(w.to, "%s has kept %d writes that are later than the restored backup", store, len(kept))
			}
		}
	}
}

// checkCommands checks that requests fail only because of a fault, or after a command has announced it.
func checkCommands(t *timeline, report reporter) {
	for _, o := range outages(filter(t.requests, func(r request) bool { return !t.excused(r) })) {
		during := "while nothing was done"
		for _, f := range t.faults {
			if t.effect(f.span).overlaps(o.span) {
				during = "during " + f.name + " of " + f.machine
			}
		}
		for _, c := range t.commands {
			if t.effect(c.span).overlaps(o.span) && c.from <= o.ended {
				during = "without notice from `" + c.text + "`"
			}
		}
		report(o.from, "%d requests to %s failed %s: %s", o.count, o.service, during, o.problem)
	}
}

// effect returns the span in which a fault or a command can have effects.
func (t *timeline) effect(s span) span { return span{s.from, t.recovery(s.from)} }

// excused reports whether a request was allowed to fail.
func (t *timeline) excused(r request) bool {
	return slices.ContainsFunc(t.faults, func(f fault) bool { return !f.harmless && t.effect(f.span).overlaps(r.span) }) ||
		slices.ContainsFunc(t.commands, func(c command) bool {
			return c.stops(r.failed) && span{c.announced(), t.recovery(c.from)}.overlaps(r.span) || c.brokeConnection(r)
		})
}

// brokeConnection reports whether a request was open when the command said that the floating address moves.
func (c command) brokeConnection(r request) bool {
	i := slices.IndexFunc(c.output, func(l line) bool { return strings.Contains(l.text, "address "+floatingAddress+" moves") })
	return i >= 0 && r.failed == api && span{c.from, c.output[i].at + time.Second}.overlaps(r.span)
}

// outageGap is the longest time between two failed requests of one outage. So a service of which
// only some requests fail has an outage, too.
const outageGap = 5 * time.Second

// outage is a series of failed requests to one service. Its span reaches from the start of the first
// request to the start of the last one.
type outage struct {
	span
	ended   moment // the end of the last request
	service string
	count   int
	// The errors of the first and of the last request.
	problem, lastProblem string
}

// outages groups the failed requests.
func outages(requests []request) (found []outage) {
	failures := filter(requests, func(r request) bool { return r.failed != "" })
	slices.SortStableFunc(failures, func(a, b request) int { return cmp.Compare(a.from, b.from) })
	latest := map[string]int{} // the index in found, by service
	for _, r := range failures {
		i, known := latest[r.failed]
		if !known || r.from-found[i].to > outageGap {
			i, latest[r.failed] = len(found), len(found)
			found = append(found, outage{span: span{from: r.from}, service: r.failed, problem: r.problem})
		}
		o := &found[i]
		o.to, o.ended, o.count = r.from, max(o.ended, r.to), o.count+1
		o.lastProblem = r.problem
	}
	return found
}

// proofTime is how long the requests after a command count as the proof of its exit code.
const proofTime = 2 * time.Second

// checkResults checks the exit codes of commands, the remedies that Warren has printed, and the
// expectations of the actions.
func checkResults(t *timeline, report reporter) {
	for i, c := range t.commands {
		switch {
		case c.exit == 0 && c.wrong:
			report(c.to, "`%s` ended with exit code 0 although its input is bad", c.text)
		case c.exit != 0 && !c.wrong && !t.disturbed(i):
			report(c.to, "`%s` ended with exit code %d although nothing was in its way", c.text, c.exit)
		case c.exit == 0:
			if problem := t.disproof(c); problem != "" {
				report(c.to, "`%s` ended with exit code 0, but then %s", c.text, problem)
			}
		}
	}
	for _, trial := range t.trials {
		if t.refused(trial) {
			report(trial.from, "the remedy `%s` is not accepted: %s", trial.remedy, trial.problem)
		}
	}
	for _, e := range t.expectations {
		if e.problem != "" {
			report(e.at, "expected that %s: %s", e.what, e.problem)
		}
	}
}

// disturbed reports whether a fault or another command may have made the command with index i fail.
func (t *timeline) disturbed(i int) bool {
	c := t.commands[i]
	for j, other := range t.commands {
		if j != i && other.interrupts != "" && t.effect(other.span).overlaps(c.span) {
			return true
		}
	}
	return slices.ContainsFunc(t.faults, func(f fault) bool { return t.effect(f.span).overlaps(c.span) })
}

// disproof returns what shows that the application did not work after a command, or "".
func (t *timeline) disproof(c command) string {
	if !c.works {
		return ""
	}
	// The command's own notice is no excuse after its end.
	others := *t
	others.commands = filter(t.commands, func(other command) bool { return other.span != c.span })
	for _, r := range t.requests {
		switch {
		case !(span{c.to, c.to + proofTime}).contains(r.from):
		case r.failed != "" && !others.excused(r):
			return "a request to " + r.failed + " failed: " + r.problem
		case c.release != 0 && r.release != 0 && r.release != c.release:
			return fmt.Sprintf("release %d answered instead of release %d", r.release, c.release)
		}
	}
	return ""
}

// asksForConfirmation matches a refusal that only asks the user to confirm a loss.
var asksForConfirmation = regexp.MustCompile(`--force|--replace`)

// refused reports whether Warren has refused a remedy. Exit code 2 means that the command line is
// wrong. Other failures count only if the situation was the same as when Warren printed the remedy.
func (t *timeline) refused(trial trial) bool {
	const usage, margin = 2, 10 * time.Second
	if trial.exit == 0 || trial.exit == usage {
		return trial.exit == usage
	}
	if strings.Contains(trial.remedy, "check") { // exit code 1 is the result of the check
		return false
	}
	around := span{trial.from - margin, trial.to}
	if strings.Contains(trial.problem, "the logs are incomplete") &&
		slices.ContainsFunc(t.faults, func(f fault) bool { return f.contains(trial.to) }) {
		return false // a fault can cut the logs off
	}
	changed := func(s span) bool { return around.contains(s.from) || around.contains(s.to) }
	return !asksForConfirmation.MatchString(trial.problem) &&
		!slices.ContainsFunc(t.faults, func(f fault) bool { return changed(f.span) }) &&
		!slices.ContainsFunc(t.commands, func(c command) bool { return trial.contains(c.from) })
}

// resources contains figures such as "goroutines of warren-agent", added up over all machines.
type resources struct {
	at      moment
	figures map[string]float64
}

// allowances says how much a figure may grow, by its name or its first word. The sums of all daemons
// vary this much with idle connections, and with the garbage in warren-ingress, which cannot be
// collected from outside. Memory is in MiB. Managers need more, because each former leader keeps a
// pool of raft connections to the others.
var allowances = map[string]float64{
	"memory": 24, "goroutines": 24, "files": 12, "rules": 0,
	"goroutines of warren-manager": 60, "files of warren-manager": 48,
}

// checkResources checks that the daemons use no more than at the beginning. Packet rules must not
// be missing either.
func checkResources(t *timeline, report reporter) {
	for _, name := range slices.Sorted(maps.Keys(t.after.figures)) {
		kind, _, _ := strings.Cut(name, " ")
		before, after := t.before.figures[name], t.after.figures[name]
		if after > before+cmp.Or(allowances[name], allowances[kind]) || kind == "rules" && after < before {
			report(t.after.at, "%s: %.0f at the beginning, %.0f at the end", name, before, after)
		}
	}
}

func filter[T any](list []T, keep func(T) bool) (kept []T) {
	for _, element := range list {
		if keep(element) {
			kept = append(kept, element)
		}
	}
	return kept
}
