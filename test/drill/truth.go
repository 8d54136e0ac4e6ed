//go:build linux

package main

import (
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	// showTime is how long requests may fail until Warren must show their service as broken.
	showTime = 20 * time.Second
	// alertTime is how long requests may fail, or a node may have a fault, until an alert must have
	// arrived: a minute more.
	alertTime = showTime + time.Minute
	// blindTime is how long commands such as `service ls` may fail during an outage.
	blindTime = 30 * time.Second
	// deliveryTime is how long an alert may take from the manager to the receiver.
	deliveryTime = 2 * time.Second
	// resultTime is how late an alert about a failed deploy or backup may arrive. The failure stays
	// true after everything works again.
	resultTime = time.Minute
)

// checkTruth checks that Warren shows outages and faults with their causes, that it sends alerts
// about them, and that it sends no other alerts.
func checkTruth(t *timeline, report reporter) {
	for _, o := range outages(t.requests) {
		t.checkShown(o, report)
		if deadline := o.from + alertTime; o.to >= deadline {
			for _, name := range t.unalerted(o, deadline) {
				report(deadline, "no alert names %s, although requests have failed since %s", name, clock(o.from))
			}
		}
	}
	for _, f := range t.faults {
		if deadline := f.from + alertTime; f.to >= deadline && f.to != never {
			for _, missing := range t.untold(f, deadline) {
				report(deadline, "%s of %s since %s: %s", f.name, f.machine, clock(f.from), missing)
			}
		}
	}
	for _, a := range t.alerts {
		if a.Status == "problem" && !t.justified(a) {
			report(a.at, "an alert without a problem: %s", a.Problem)
		}
	}
}

// viewsIn returns the complete views that were taken within a span.
func (t *timeline) viewsIn(s span) []view {
	return filter(t.views, func(v view) bool { return v.conditions != nil && s.contains(v.from) && s.contains(v.to) })
}

// checkShown reports the first view that hides an outage or gives a wrong cause.
func (t *timeline) checkShown(o outage, report reporter) {
	due := span{o.from + showTime, o.to}
	views := t.viewsIn(due)
	if len(views) == 0 && due.to-due.from > blindTime {
		report(due.from, "the lists showed nothing while the requests to %s failed", o.service)
	}
	for _, v := range views {
		shown, dependent := v.conditions[service(o.service)], v.conditions[service(api)]
		switch {
		case !shown.broken():
			report(v.from, "requests to %s have failed since %s, but it is shown as %q", o.service, clock(o.from), shown)
		case !t.rightCause(o, shown.Reason, v.to):
			report(v.from, "%s is shown with a wrong cause: %q", o.service, shown)
		case shown.State == down && !dependent.broken():
			report(v.from, "%s is down, but %s, which needs it, is shown as %q", o.service, api, dependent)
		default:
			continue
		}
		return
	}
}

// rightCause reports whether a reason names one of the things that were done during an outage.
// After a repair, the reason may be any step of the recovery.
func (t *timeline) rightCause(o outage, reason string, at moment) bool {
	return slices.ContainsFunc(t.faults, func(f fault) bool {
		named := names(reason, f.machine) || f.cause != nil && f.cause.MatchString(reason)
		return t.effect(f.span).overlaps(o.span) && (named || o.contains(f.to) && at > f.to)
	}) || slices.ContainsFunc(t.commands, func(c command) bool {
		return t.effect(c.span).overlaps(o.span) && c.cause != nil && c.cause.MatchString(reason)
	})
}

// names reports whether a text contains a name as a word.
func names(text, name string) bool {
	return regexp.MustCompile(`\b` + regexp.QuoteMeta(name) + `\b`).MatchString(text)
}

// openAlerts returns the alerts that had arrived at a moment, and were not solved yet.
func (t *timeline) openAlerts(at moment) (open []alert) {
	for _, a := range t.alerts {
		if a.at <= at {
			open = filter(open, func(earlier alert) bool { return earlier.Key != a.Key })
			if a.Status == "problem" {
				open = append(open, a)
			}
		}
	}
	return open
}

// unalerted returns the services of an outage that no open alert names at a moment. The API fails
// with a service that is down, and it is enough if the alert of this service names it.
func (t *timeline) unalerted(o outage, at moment) []string {
	affected := []string{o.service}
	if views := t.viewsIn(span{o.from, at}); o.service != api && len(views) > 0 {
		if views[len(views)-1].conditions[service(o.service)].State == down {
			affected = append(affected, api)
		}
	}
	open := t.openAlerts(at)
	return filter(affected, func(name string) bool {
		return !slices.ContainsFunc(open, func(a alert) bool { return names(a.text, name) })
	})
}

// untold returns what Warren has not said about a fault until a moment.
func (t *timeline) untold(f fault, at moment) (missing []string) {
	shown := func(kind string, cause *regexp.Regexp) bool {
		return slices.ContainsFunc(t.viewsIn(span{f.from, at}), func(v view) bool {
			c := v.conditions[object{kind, f.machine}]
			return c.broken() && (cause == nil || cause.MatchString(c.Reason))
		})
	}
	if f.breaksManager && !shown("manager", nil) {
		missing = append(missing, "the manager is not shown as degraded or down")
	}
	if f.cause == nil {
		return missing
	}
	if !shown("node", f.cause) {
		missing = append(missing, "the node is not shown as degraded or down with a cause like "+f.cause.String())
	}
	// Warren sends no alerts about a node that a user has drained.
	drained := slices.ContainsFunc(t.commands, func(c command) bool {
		return strings.HasPrefix(c.text, "node drain "+f.machine) && t.effect(c.span).overlaps(f.span)
	})
	alerted := slices.ContainsFunc(t.openAlerts(at), func(a alert) bool {
		return names(a.Problem, f.machine) && f.cause.MatchString(a.Problem)
	})
	if !drained && !alerted {
		missing = append(missing, "no alert names the node and the cause")
	}
	return missing
}

// allTold reports whether Warren has, at a moment, told all that it must tell about current problems.
func (t *timeline) allTold(at moment) bool {
	for _, o := range outages(t.requests) {
		if at-o.ended < outageGap && len(t.unalerted(o, at)) > 0 {
			return false
		}
	}
	return !slices.ContainsFunc(t.faults, func(f fault) bool { return f.to == never && len(t.untold(f, at)) > 0 })
}

// justified reports whether there was a problem when an alert arrived.
func (t *timeline) justified(a alert) bool {
	within := func(s span, late time.Duration) bool { return span{s.from, t.recovery(s.from) + late}.contains(a.at) }
	for _, f := range t.faults {
		switch {
		case a.Object == "node" && a.Name != f.machine:
		case a.Object == "schedule" && within(f.span, resultTime), within(f.span, deliveryTime):
			return true
		}
	}
	for _, c := range t.commands {
		switch {
		case a.Object == "node":
		case a.Object == "schedule" && c.stops(db) && within(c.span, resultTime),
			a.Object == "service" && c.interrupts == wholeStack && within(c.span, deliveryTime),
			a.Object != "schedule" && c.exit != 0 && within(c.span, resultTime):
			return true
		}
	}
	return slices.ContainsFunc(outages(t.requests), func(o outage) bool {
		return a.Object != "node" && (a.Name == o.service || a.Name == api) && within(o.span, deliveryTime)
	})
}
