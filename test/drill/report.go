//go:build linux

package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// clock formats a moment as minutes and seconds.
func clock(m moment) string {
	return fmt.Sprintf("%02d:%04.1f", m/time.Minute, (m % time.Minute).Truncate(time.Second/10).Seconds())
}

// render returns the timeline and its violations as text, in the order of time. Of the requests it
// shows only the outages, and of the views only the changes.
func render(t *timeline) string {
	var lines []line
	add := func(at moment, format string, args ...any) {
		if at != never {
			lines = append(lines, line{at, clock(at) + "  " + fmt.Sprintf(format, args...)})
		}
	}
	for _, f := range t.faults {
		add(f.from, "FAULT %s of %s", f.name, f.machine)
		add(f.to, "REPAIR after %s of %s", f.name, f.machine)
	}
	for _, c := range t.commands {
		add(c.from, "$ warrenctl %s", c.text)
		for _, l := range c.output {
			add(l.at, "    | %s", l.text)
		}
		add(c.to, "    exit code %d", c.exit)
	}
	for _, o := range outages(t.requests) {
		add(o.from, "requests to %s fail: %s", o.service, o.problem)
		add(o.to, "requests to %s: the last of %d failures: %s", o.service, o.count, o.lastProblem)
	}
	var last map[object]condition
	for _, v := range t.views {
		if v.conditions == nil {
			add(v.to, "the lists fail: %s", v.problem)
			continue
		}
		byName := func(a, b object) int { return cmp.Compare(a.String(), b.String()) }
		for _, o := range slices.SortedFunc(maps.Keys(v.conditions), byName) {
			if now, was := v.conditions[o], last[o]; now.String() != was.String() && (last != nil || !now.fine()) {
				add(v.to, "%s is %s", o, now)
			}
		}
		last = v.conditions
	}
	for _, a := range t.alerts {
		add(a.at, "ALERT %s: %s", a.Status, a.Problem)
	}
	for _, trial := range t.trials {
		add(trial.to, "tried `%s`: exit code %d %s", trial.remedy, trial.exit, trial.problem)
	}
	for _, at := range t.recoveries {
		add(at, "the round ends\n")
	}
	for _, name := range slices.Sorted(maps.Keys(t.after.figures)) {
		add(t.after.at, "%s: from %.0f to %.0f", name, t.before.figures[name], t.after.figures[name])
	}
	for _, s := range t.overloads {
		add(s.from, "the host is overloaded")
	}
	for _, v := range allViolations(t) {
		if t.overloaded(v) {
			add(v.at, "not counted because of the overload, check %d: %s", v.check, v.text)
		} else {
			lines = append(lines, line{v.at, v.String()})
		}
	}
	slices.SortStableFunc(lines, func(a, b line) int { return cmp.Compare(a.at, b.at) })
	var text strings.Builder
	for _, l := range lines {
		text.WriteString(l.text + "\n")
	}
	return text.String()
}

// oneLine shortens the output of a program for a message.
func oneLine(text string) string {
	return fmt.Sprintf("%.400s", strings.Join(strings.Fields(text), " "))
}
